"""Decides which members may connect. Each side checks the other after authenticating it. No I/O.

Raft accepts messages from unknown members, because the receiver's configuration may be outdated (thesis 4.1). But three
kinds of members would break its assumptions or disrupt it, so they are rejected: members of another cluster, members
that lost their disk, and removed members.
"""

from collections.abc import Set as AbstractSet
from dataclasses import dataclass
from enum import IntEnum

from sybline.membership.configuration import Configuration


class RejectionKind(IntEnum):
    """Why a peer is rejected. On LOST_DISK the rejected member exits; on REMOVED it records its removal."""

    OTHER = 0
    ANOTHER_CLUSTER = 1
    REMOVED = 2
    LOST_DISK = 3


@dataclass(frozen=True, slots=True)
class Rejection:
    """A rejected connection, and the reason."""

    kind: RejectionKind
    text: str


@dataclass(frozen=True, slots=True)
class Introduction:
    """The identity and versions that a member announces in the peer handshake."""

    member: int
    name: str = ""
    cluster_uid: int = 0  # 0 if, as far as it knows, its cluster has not formed yet
    version: int = 0  # of its effective configuration
    is_blank: bool = False  # it has never voted and has no entries
    known_state_version: int = 1  # the newest version of the replicated state that it supports


@dataclass(frozen=True, slots=True)
class AdmissionContext:
    """The local cluster state against which a peer's admission is checked."""

    own: Introduction
    configuration: Configuration  # the effective one
    committed_version: int
    # Members of the committed configuration or a later one, and removed members that are still being notified.
    known: AbstractSet[int]
    is_authenticated: bool = True  # whether members authenticate, with a secret or with certificates
    state_version: int = 1  # the effective version of the replicated state
    floor: int = 1  # the version that every peer must know, even while the state is older


def check_admission(context: AdmissionContext, peer: Introduction) -> Rejection | None:
    """Return the reason to reject a member, or None to accept it."""
    own, configuration = context.own, context.configuration
    if own.cluster_uid and peer.cluster_uid and own.cluster_uid != peer.cluster_uid:
        text = (
            f"member {peer.member} belongs to cluster {peer.cluster_uid:016x}, member {own.member} "
            f"to cluster {own.cluster_uid:016x}"
        )
        return Rejection(RejectionKind.ANOTHER_CLUSTER, text)
    if peer.known_state_version < context.state_version:
        text = (
            f"member {peer.member} knows the replicated state up to version {peer.known_state_version}, and the "
            f"cluster uses version {context.state_version}: start a newer version of Sybline there"
        )
        return Rejection(RejectionKind.OTHER, text)
    if peer.known_state_version < context.floor:
        text = (
            f"member {peer.member} is too old for a rolling upgrade: it knows state version "
            f"{peer.known_state_version}, and member {own.member} needs {context.floor}. Take a backup, stop all "
            f"members, and start them all on the new release; or start member {own.member} on the old one again"
        )
        return Rejection(RejectionKind.OTHER, text)
    if peer.is_blank and configuration.cluster_uid:
        return _check_empty_disk(configuration, peer)
    if peer.member in context.known or not configuration.members:
        return None
    if configuration.ids == (own.member,):
        # The only member of a cluster has no peers. If its disk was emptied and it started with `bootstrap`, it began
        # another cluster and must not vote in the old one. The comparison above misses this as long as the peer does
        # not know the old cluster's UID.
        text = f"member {peer.member} was not added to this cluster of one member"
        return Rejection(RejectionKind.OTHER, text)
    if not context.is_authenticated:
        text = f"member {peer.member} is not known here, and without a cluster secret it cannot authenticate"
        return Rejection(RejectionKind.OTHER, text)
    if peer.version <= context.committed_version:
        text = f"member {peer.member} is not in the cluster, as of configuration {context.committed_version}"
        return Rejection(RejectionKind.REMOVED, text)
    return None  # it may know a newer configuration than this member


def _check_empty_disk(configuration: Configuration, peer: Introduction) -> Rejection | None:
    """Check a member with an empty disk after the cluster has formed.

    Only a learner in the local configuration is accepted. A voter with an empty disk has lost its data.
    """
    if peer.member in configuration.learners:
        return None
    if peer.member in configuration.voters:
        text = (
            f"the disk of member {peer.member} is empty, but the cluster has formed with it: it "
            "must come back as a new member"
        )
        return Rejection(RejectionKind.LOST_DISK, text)
    text = f"member {peer.member} is not in the cluster, as of configuration {configuration.version}"
    return Rejection(RejectionKind.REMOVED, text)
