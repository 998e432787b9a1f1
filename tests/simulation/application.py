"""The interface of the application that a simulated process runs on top of its Raft node."""

import random
from collections.abc import Callable
from typing import Protocol

from sybline.membership.configuration import MemberChange
from sybline.replication.interface import ReplicatedState
from tests.simulation.watched import WatchedNode


class OpenEdge:
    """A fail-stop edge that lets everything through: the host ends the process."""

    is_broken = False

    def __enter__(self) -> None: ...

    def __exit__(self, *_error: object) -> None: ...


class Application(Protocol):
    """What runs above the node in one life of a process: its state, its clients, their proposals and reads.

    It is the node's listener and takes every frame, as the product's layers above the node do.
    """

    @property
    def state(self) -> ReplicatedState: ...

    def started(self, node: WatchedNode) -> None:
        """The process is up."""

    def stopped(self) -> None:
        """The process is gone, with everything that waits."""

    def ask(self, rng: random.Random) -> None:
        """Do what a client asks of this member."""

    def probe(self, rng: random.Random) -> None:
        """Write something, to see whether the cluster has healed."""

    def change_members(
        self, change: MemberChange, version: int, *, force: bool, done: Callable[[object], None]
    ) -> None:
        """Do what an administrator asks of this member; `done` gets the configuration or the error."""

    @property
    def is_quiet(self) -> bool:
        """Return whether no caller waits for an answer that must come."""

    def check_settled(self) -> None:
        """All is quiet and everybody has applied the same: the state is what all know it to be."""

    # --- a turn, and what is due later (monotonic seconds)
    def begin_iteration(self, now_s: float) -> None: ...

    @property
    def next_event_s(self) -> float: ...

    # --- the transport's receiver
    def connected(self, peer: int) -> None: ...

    def disconnected(self, peer: int) -> None: ...

    def frame(self, peer: int, kind: int, body: bytes) -> None: ...

    # --- the node's listener
    def leader_changed(self, leader: int | None, term: int) -> None: ...

    def applied(self, index: int) -> None: ...

    def installed(self) -> None: ...

    def checkpointed(self, index: int) -> None: ...

    def membership_changed(self) -> None: ...
