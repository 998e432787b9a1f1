"""Forced recovery after a permanent loss of quorum: picks the survivor with the longest log as the sole voter.

This is the only membership change that needs no quorum. It therefore works only on stopped members, reports what will
be lost, and requires a token that the dry run prints. The survivor becomes the first member of a *new* cluster. Members
of the old cluster cannot connect to it, so they can never bring back entries that it does not have.
"""

import contextlib
import hashlib
from collections.abc import Sequence
from dataclasses import dataclass

from msgspec import structs

from sybline.membership import quorums
from sybline.membership.configuration import (
    ClusterOrigin,
    Configuration,
    MemberInfo,
    encode_configuration,
    with_origins_of,
)
from sybline.replication.calls.codec import UnknownFormat, decode_header
from sybline.replication.calls.machine_state import verify_checkpoint_loads
from sybline.replication.recovery.damaged_logs import (
    MergedLog,
    count_lost_vhosts,
    list_closing_commands,
    merge_survivor_logs,
    write_merged_log,
)
from sybline.replication.recovery.inspection import Survivor, read_survivor
from sybline.storage.data_directory import DataDirectory
from sybline.storage.files import Files
from sybline.storage.journal import COMMAND, CONFIGURATION, DamagePolicy, Entry, Journal, JournalOptions
from sybline.storage.salvage.startup import plan_local_repair
from sybline.storage.salvage.store import LOST_INDEX

TOKEN_CHARACTERS = 16


class RecoveryRefused(Exception):
    """The recovery would be unsafe, or was not confirmed with the token. The message says why."""


@dataclass(frozen=True, slots=True)
class SurvivorComparison:
    """A comparison of the given data directories."""

    survivors: tuple[Survivor, ...]
    best: Survivor  # the survivor with the longest log
    voters: int  # in the latest configuration of `best`
    voters_here: int  # how many of these voters are among the survivors

    @property
    def quorum(self) -> int:
        """Return how many voters make a majority."""
        return quorums.majority_of(self.voters)

    @property
    def is_damaged(self) -> bool:
        return any(each.damage for each in self.survivors)

    @property
    def merged_log(self) -> MergedLog:
        """Return the log merged from all survivors, which replaces that of `best` if any of their logs is damaged."""
        return merge_survivor_logs(self.best, self.survivors)

    @property
    def can_start_without_recovery(self) -> bool:
        """Return whether these members would elect a leader that has every committed entry."""
        if not self.is_damaged:
            return self.voters_here >= self.quorum
        joined = self.merged_log
        voters = [each for each in self.survivors if each.member in self.best.configuration.voters]
        can_vote = sum(each.floor <= joined.runs[-1].end for each in voters) >= self.quorum
        can_lower_floors = 1 < self.voters == len(voters) and any(each.floor.log_index != LOST_INDEX for each in voters)
        return not joined.gaps and (can_vote or can_lower_floors)


def compare_survivors(survivors: Sequence[Survivor]) -> SurvivorComparison:
    """Compare the surviving members' data directories, and choose the one with the most up-to-date log.

    If any directory is damaged, the one with the newest checkpoint is chosen instead.

    Raises:
        RecoveryRefused: they belong to different clusters, two belong to the same member, or none has a state.
    """
    members = [each.member for each in survivors]
    if len(set(members)) < len(members):
        raise RecoveryRefused("two directories belong to the same member; one must be a copy")
    # Prefer the UID in the configuration, because an interrupted recovery has changed the other one already.
    numbers = {each.configuration.cluster_uid or each.cluster_uid for each in survivors}
    if len({each.identity.cluster_hash for each in survivors}) > 1 or len(numbers - {0}) > 1:
        raise RecoveryRefused("the directories belong to different clusters")
    best = max(survivors, key=lambda each: each.position)
    if any(each.damage for each in survivors):  # All get the same entries, so the newest state has the fewest gaps.
        best = max(survivors, key=lambda each: (each.checkpoint_index, each.position))
        if not best.checkpoint_index and not any(run.first == 1 for each in survivors for run in each.runs):
            raise RecoveryRefused("no directory has an intact checkpoint or the beginning of the log: restore a backup")
    voters = best.configuration.voters
    return SurvivorComparison(tuple(survivors), best, len(voters), len(voters.intersection(members)))


def confirmation_token(survivor: Survivor) -> str:
    """Return the token that confirms recovery from this survivor. It changes with the directory's content."""
    fields = (survivor.identity, survivor.cluster_uid, survivor.term, survivor.position, survivor.configuration)
    return hashlib.sha256(repr((fields, survivor.runs)).encode()).hexdigest()[:TOKEN_CHARACTERS]


def check_chosen_survivor(outlook: SurvivorComparison, chosen: Survivor, token: str) -> None:
    """Reject the chosen survivor if `compare_survivors` found a better one, or `token` is not the dry run's.

    Raises:
        RecoveryRefused: the recovery would be wrong, or the token does not match.
    """
    if outlook.can_start_without_recovery:
        raise RecoveryRefused(
            f"no recovery is needed: {outlook.voters_here} of {outlook.voters} voters survive, "
            "a quorum with all log entries: start them"
        )
    if outlook.is_damaged and chosen != outlook.best:
        raise RecoveryRefused(
            f"member {outlook.best.member} has the newest checkpoint: recover from {outlook.best.directory}"
        )
    if chosen.position < outlook.best.position:
        raise RecoveryRefused(f"member {outlook.best.member} has a longer log: recover from {outlook.best.directory}")
    _member_info_of(chosen)
    if token != confirmation_token(chosen):  # the token is no secret, it only shows that the dry run was read
        raise RecoveryRefused(
            "the confirmation token does not match: the dry run prints it, and it is valid until the directory changes"
        )


def make_sole_voter(
    files: Files, chosen: Survivor, *, others: Sequence[Survivor] = (), options: JournalOptions | None = None
) -> Configuration:
    """Make a member the only one of a new cluster, durably, and return the new configuration.

    If it or one of the `others` is damaged, the intact entries of all survivors are first merged into its log.

    If this is interrupted, the directory may have the new cluster UID but still the old configuration. The member then
    cannot win an election, and the dry run prints a new token.

    Raises:
        RecoveryRefused: the directory has changed since `read_survivor` read it.
        DirectoryInUse, CorruptData, OSError: as `read_survivor`.
    """
    if read_survivor(files, chosen.directory) != chosen:
        raise RecoveryRefused(f"{chosen.directory} has changed since it was inspected")
    with contextlib.closing(DataDirectory.open_to_read(files, chosen.directory)) as place:
        plan_local_repair(place).apply()
    identity, survivors = chosen.identity, [chosen, *others]
    is_damaged, log = any(each.damage for each in survivors), merge_survivor_logs(chosen, survivors)
    vhosts = count_lost_vhosts(files, chosen, survivors) if is_damaged else {}
    journal = Journal.open(
        chosen.directory,
        cluster_id=identity.cluster_id,
        member=identity.member,
        load_state=verify_checkpoint_loads,
        files=files,
        options=options,
        on_damage=DamagePolicy.FORCE if chosen.damage else DamagePolicy.REJECT,
    )
    with contextlib.closing(journal):
        uid = files.random32() << 31 | files.random32() | 1  # never 0
        journal.switch_to_new_cluster(uid)
        if is_damaged:
            journal.set_vote(max(each.term for each in survivors) + 1, None)
            write_merged_log(files, journal, log, others, vhosts)
        version = max(each.configuration.version for each in survivors) + 1
        alone = structs.replace(_member_info_of(chosen), voter=True)
        origin = _describe_origin(journal, chosen, survivors)
        configuration = with_origins_of(Configuration(version, uid, (alone,), origin=origin), chosen.configuration)
        payloads = [(COMMAND, each) for each in list_closing_commands(journal, log if is_damaged else None)]
        payloads.append((CONFIGURATION, encode_configuration(configuration)))  # It is last, as it ends the recovery.
        first, term = journal.last + 1, journal.current_term
        journal.append([Entry(index, term, kind, payload) for index, (kind, payload) in enumerate(payloads, first)])
        journal.sync()
        journal.lift_voting_restriction()
    return configuration


def _describe_origin(journal: Journal, chosen: Survivor, survivors: Sequence[Survivor]) -> ClusterOrigin:
    """Return what a recovered log shares with that of its former cluster."""
    uid, shared = chosen.configuration.cluster_uid or chosen.cluster_uid, journal.last
    if any(each.damage for each in survivors):
        shared = min([shared, *(gap.first - 1 for gap in merge_survivor_logs(chosen, survivors).gaps)])
        if uid != chosen.cluster_uid:  # An interrupted recovery may have filled gaps already.
            shared = chosen.checkpoint_index
    if shared == journal.last:
        return ClusterOrigin(uid, shared, has_own_ids=True)
    return ClusterOrigin(
        uid, shared, has_own_ids=True, last_kept_index=journal.last, now_ms=_read_log_time(journal, shared)
    )


def _read_log_time(journal: Journal, index: int) -> int:
    """Return the stamp of the last command up to an index, or 0 if the log no longer has one."""
    for entry in map(journal.read_stored_entry, range(index, journal.first - 1, -1)):
        if entry is not None and entry.kind == COMMAND:
            with contextlib.suppress(UnknownFormat):
                return decode_header(entry.payload).now_ms
    return 0


def _member_info_of(survivor: Survivor) -> MemberInfo:
    info = survivor.configuration.get(survivor.member)
    if info is None:
        raise RecoveryRefused(f"member {survivor.member} was removed from its cluster")
    return info
