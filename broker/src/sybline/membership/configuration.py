"""The cluster configuration: its members, changes, encoding, and history. No I/O.

A configuration is a log entry, and the latest one is effective, committed or not (thesis 4.1). Each change affects one
member, so every majority before the change overlaps every majority after it. This module decides whether a change is
valid; `quorums.py` decides whether it may be made now.
"""

from bisect import bisect_right
from collections.abc import Iterable, Sequence
from enum import Enum
from typing import Annotated, ClassVar, Final, TypeAlias

import msgspec
from msgspec import Meta, Struct, structs

from sybline import limits
from sybline.errors import NotApplied

FORMAT_VERSION: Final = 1
MemberNumber = Annotated[int, Meta(ge=1, lt=limits.DRAWN_MEMBER_ID_END)]
Name = Annotated[str, Meta(max_length=limits.HOST_CHARACTERS_MAX)]
Address = Annotated[str, Meta(max_length=limits.ADDRESS_CHARACTERS_MAX)]


class UnknownConfiguration(Exception):
    """The bytes are not a configuration, or one of an unknown format."""


class ChangeReason(Enum):
    """The reason why a change is rejected."""

    VERSION = "version"
    PENDING = "pending"
    UNKNOWN_MEMBER = "unknown member"
    ALREADY_MEMBER = "already member"
    NOT_CAUGHT_UP = "not caught up"
    WOULD_BREAK_QUORUM = "would break quorum"
    LEADS = "leads"
    LAST_VOTER = "last voter"
    ADDRESS_TAKEN = "address taken"
    LIMIT = "limit"


class ChangeRejected(NotApplied):
    """A membership change was definitely not made."""

    status = "FAILED_PRECONDITION"
    retry_safe: ClassVar[bool] = False  # the same request would be rejected again

    def __init__(self, reason: ChangeReason, text: str) -> None:
        super().__init__(text)
        self.reason = reason
        self.text = text


class MemberInfo(Struct, frozen=True):
    """One member."""

    id: MemberNumber
    name: Name
    address: Address  # the "host:port" of its peer listener; empty if unknown
    voter: bool  # otherwise it is a learner, which gets the log but has no vote


class AddLearner(Struct, frozen=True, tag="add"):
    """Add a member, as a learner."""

    id: MemberNumber
    name: Name
    address: Address


class Promote(Struct, frozen=True, tag="promote"):
    """Make a learner a voter."""

    id: MemberNumber


class Remove(Struct, frozen=True, tag="remove"):
    """Remove a member."""

    id: MemberNumber


class UpdateAddress(Struct, frozen=True, tag="address"):
    """Change the address of a member."""

    id: MemberNumber
    address: Address


class StopAwaitingVoters(Struct, frozen=True, tag="take messages"):
    """Let a new cluster accept messages although it has fewer voters than it was bootstrapped for."""


MemberChange: TypeAlias = AddLearner | Promote | Remove | UpdateAddress | StopAwaitingVoters


class ClusterOrigin(Struct, frozen=True, omit_defaults=True):
    """The cluster from which this cluster was restored or recovered, and up to where both have the same log."""

    cluster_uid: int
    index: int
    has_own_ids: bool = False  # The ids of later messages differ from that cluster's (T-17). Set from 0.11.0 on.
    # Only if a recovery from damaged logs has lost the entry after `index`, and kept later ones:
    last_kept_index: int = 0
    now_ms: int = 0  # The log time at `index`, or 0 if it is unknown.


class Configuration(Struct, frozen=True, omit_defaults=True):
    """One version of the membership."""

    version: int  # each change adds one
    # Random, and picked once by the first leader that has heard from every bootstrap member; 0 until then.
    cluster_uid: int
    members: tuple[MemberInfo, ...]  # in the order in which they joined
    # A new cluster rejects messages until it has this many voters, because all of them could be lost with its first
    # disk. From then on it stays 0, whatever happens to the members.
    voters_awaited: int = 0
    origin: ClusterOrigin | None = None  # For backups (ADR-0018) and ids.
    earlier_origins: tuple[ClusterOrigin, ...] = ()  # Those of `origin`.

    @property
    def origins(self) -> tuple[ClusterOrigin, ...]:
        """Return the clusters from which this one descends, oldest first."""
        return () if self.origin is None else (*self.earlier_origins, self.origin)

    @property
    def voters(self) -> frozenset[int]:
        """Return the ids of the members that vote."""
        return frozenset(member.id for member in self.members if member.voter)

    @property
    def learners(self) -> frozenset[int]:
        """Return the ids of the members that get the log but have no vote."""
        return frozenset(member.id for member in self.members if not member.voter)

    @property
    def ids(self) -> tuple[int, ...]:
        """Return the ids of all members, in the order in which they joined."""
        return tuple(member.id for member in self.members)

    def get(self, member: int) -> MemberInfo | None:
        """Return a member, or None if the configuration does not have it."""
        return next((each for each in self.members if each.id == member), None)


# The configuration of a joining member. It rejects messages until it knows whether its cluster accepts them.
NO_MEMBERS: Final = Configuration(0, 0, (), voters_awaited=1)


def first_configuration(
    members: Iterable[MemberInfo], cluster_uid: int = 0, *, voters_awaited: int = 0
) -> Configuration:
    """Return the configuration of a new cluster. It is the same for any order of `members`.

    Pass `cluster_uid` and `voters_awaited` only when bootstrapping from a single member. Several initial members each
    build this configuration independently, and could disagree on those values.
    """
    first = tuple(sorted(members, key=lambda member: member.id))
    return Configuration(0, cluster_uid, first, _voters_still_awaited(voters_awaited, first))


def static_configuration(voters: Iterable[int], cluster_uid: int = 0) -> Configuration:
    """Return a first configuration of voters without names and addresses."""
    members = (MemberInfo(voter, "", "", voter=True) for voter in voters)
    return first_configuration(members, cluster_uid)


# --- changes ---
def apply_change(configuration: Configuration, change: MemberChange) -> Configuration:
    """Return the configuration after a change.

    Raises:
        ChangeRejected: the change does not fit this configuration.
    """
    match change:
        case AddLearner():
            return with_learner(configuration, change.id, change.name, change.address)
        case Promote():
            return with_promoted(configuration, change.id)
        case Remove():
            return without_member(configuration, change.id)
        case UpdateAddress():
            return with_address(configuration, change.id, change.address)
        case StopAwaitingVoters():
            return structs.replace(configuration, version=configuration.version + 1, voters_awaited=0)


def with_learner(configuration: Configuration, member: int, name: str, address: str) -> Configuration:
    """Return the configuration with one more learner.

    Raises:
        ChangeRejected: ALREADY_MEMBER, ADDRESS_TAKEN, LIMIT.
    """
    if configuration.get(member) is not None:
        raise ChangeRejected(ChangeReason.ALREADY_MEMBER, f"member {member} is already in the cluster")
    if len(configuration.members) >= limits.MEMBERS_MAX:
        text = f"the cluster has {limits.MEMBERS_MAX} members, which is the maximum"
        raise ChangeRejected(ChangeReason.LIMIT, text)
    _check_address_is_free(configuration, member, address)
    learner = MemberInfo(member, name, address, voter=False)
    return _next_version(configuration, (*configuration.members, learner))


def with_promoted(configuration: Configuration, member: int) -> Configuration:
    """Return the configuration after a learner became a voter.

    Raises:
        ChangeRejected: UNKNOWN_MEMBER, ALREADY_MEMBER (it is a voter).
    """
    found = _require_member(configuration, member)
    if found.voter:
        raise ChangeRejected(ChangeReason.ALREADY_MEMBER, f"member {member} is already a voter")
    return _with_member_replaced(configuration, structs.replace(found, voter=True))


def without_member(configuration: Configuration, member: int) -> Configuration:
    """Return the configuration without a member.

    Raises:
        ChangeRejected: UNKNOWN_MEMBER, LAST_VOTER.
    """
    _require_member(configuration, member)
    if configuration.voters == {member}:
        text = f"member {member} is the only voter: no other member could lead"
        raise ChangeRejected(ChangeReason.LAST_VOTER, text)
    kept = tuple(each for each in configuration.members if each.id != member)
    return _next_version(configuration, kept)


def with_address(configuration: Configuration, member: int, address: str) -> Configuration:
    """Return the configuration with a new address for a member.

    Raises:
        ChangeRejected: UNKNOWN_MEMBER, ADDRESS_TAKEN.
    """
    found = _require_member(configuration, member)
    _check_address_is_free(configuration, member, address)
    return _with_member_replaced(configuration, structs.replace(found, address=address))


def with_cluster_uid(configuration: Configuration, uid: int) -> Configuration:
    """Return the configuration with its cluster UID assigned, which completes the bootstrap."""
    return structs.replace(configuration, version=configuration.version + 1, cluster_uid=uid)


def with_origins_of(configuration: Configuration, former: Configuration) -> Configuration:
    """Return the configuration of a restored or recovered cluster with the origins of the `former` cluster."""
    return structs.replace(configuration, earlier_origins=former.origins[1 - limits.ORIGINS_MAX :])


def _require_member(configuration: Configuration, member: int) -> MemberInfo:
    found = configuration.get(member)
    if found is None:
        raise ChangeRejected(ChangeReason.UNKNOWN_MEMBER, f"there is no member {member}")
    return found


def _check_address_is_free(configuration: Configuration, member: int, address: str) -> None:
    for each in configuration.members:
        if address and each.address == address and each.id != member:
            text = f"member {each.id} already has the address {address}"
            raise ChangeRejected(ChangeReason.ADDRESS_TAKEN, text)


def _with_member_replaced(configuration: Configuration, member: MemberInfo) -> Configuration:
    members = (member if each.id == member.id else each for each in configuration.members)
    return _next_version(configuration, tuple(members))


def _next_version(configuration: Configuration, members: tuple[MemberInfo, ...]) -> Configuration:
    awaited = _voters_still_awaited(configuration.voters_awaited, members)
    return structs.replace(configuration, version=configuration.version + 1, members=members, voters_awaited=awaited)


def _voters_still_awaited(voters_awaited: int, members: Iterable[MemberInfo]) -> int:
    """Return the number of voters to wait for, or 0 once there are that many."""
    return 0 if sum(member.voter for member in members) >= voters_awaited else voters_awaited


# --- bytes ---
_encoder = msgspec.msgpack.Encoder()
_decoder: "msgspec.msgpack.Decoder[tuple[int, Configuration]]" = msgspec.msgpack.Decoder(tuple[int, Configuration])


def encode_configuration(configuration: Configuration) -> bytes:
    """Return the payload of a CONFIGURATION entry: [format number, configuration]."""
    return _encoder.encode((FORMAT_VERSION, configuration))


def decode_configuration(data: bytes) -> Configuration:
    """Return the configuration in a payload.

    Raises:
        UnknownConfiguration: the payload is not a configuration, or one of an unknown format.
    """
    try:
        version, configuration = _decoder.decode(data)
    except msgspec.DecodeError as error:
        raise UnknownConfiguration(str(error)) from error
    if version != FORMAT_VERSION:
        text = f"unsupported format version {version}, this program supports {FORMAT_VERSION}"
        raise UnknownConfiguration(text)
    return configuration


class ConfigurationHistory:
    """The configurations in a log: a first one, called the base, and all later ones."""

    def __init__(self, base: Configuration, base_index: int = 0) -> None:
        """`base` is effective from `base_index` on."""
        self._indexes = [base_index]
        self._configurations = [base]
        # The effective configuration and its index. The base's index is at most that of the checkpoint.
        self.current, self.index = base, base_index

    def at(self, index: int) -> Configuration:
        """Return the configuration effective at log index `index`, or the oldest known one for earlier indexes."""
        return self._configurations[max(0, bisect_right(self._indexes, index) - 1)]

    def since(self, index: int) -> Sequence[Configuration]:
        """Return the configuration that was effective at `index`, and all later ones."""
        return self._configurations[max(0, bisect_right(self._indexes, index) - 1) :]

    def append(self, index: int, configuration: Configuration) -> None:
        """Add the configuration of a new entry."""
        self._indexes.append(index)
        self._configurations.append(configuration)
        self.current, self.index = configuration, index

    def truncate_from(self, index: int) -> None:
        """Remove the configurations from `index` on."""
        while len(self._indexes) > 1 and self._indexes[-1] >= index:
            self._indexes.pop()
            self._configurations.pop()
        self.current, self.index = self._configurations[-1], self._indexes[-1]

    def drop_before(self, index: int) -> None:
        """Discard the configurations older than the one effective at `index`, after a checkpoint there."""
        runs = max(0, bisect_right(self._indexes, index) - 1)
        del self._indexes[:runs], self._configurations[:runs]

    def includes(self, member: int) -> bool:
        """Return whether any of these configurations has the member."""
        return any(each.get(member) is not None for each in self._configurations)
