"""Every private name of pysyncobj that we use or replace, and a check that the installed release is the reviewed one.

`SyncObjAdapter` is `pysyncobj.SyncObj` with its private names translated to ours. The library keeps term, vote, role,
leader, commit index and the queue of proposals; we plug in our own Node and Journal. The unsafe parts of 0.3.17 are
overridden here or in `node.py` (ADR-0001). Another release of the library could silently bypass an override, so
`check_library` verifies the hash of its source.

| name | what we do | why |
| --- | --- | --- |
| `_SyncObj__raftLog` | our journal, the constructor's is ignored | no fsync, no checksums, pickles |
| `_onTick` | replaced by `RaftNode` | commits and responds before anything is on disk |
| `_SyncObj__onMessageReceived` | never called | trusts responses of old terms, counts votes twice |
| `_checkCommandsToApply` | replaced by `RaftNode` | forwards through pickles, indefinite errors |
| `_SyncObj__generateRaftTimeout` | our random source | the library's is global |
| `dir(self)` | names only what SyncObj has | its constructor reads each name, in search of methods to replicate |
| `_FastQueue__queue` | emptied in one step | `get_nowait` ends each batch with an exception |
| `__setCurrentTerm`, `__setState`, the queue, `_applyCommand` | the library's | |
"""

import hashlib
from collections.abc import Callable
from operator import attrgetter
from pathlib import Path
from typing import Any

import pysyncobj.syncobj as library
from pysyncobj import SyncObj, SyncObjConf
from pysyncobj.node import Node
from pysyncobj.transport import Transport
from pysyncobj.version import VERSION

from sybline.storage.journal import Journal

CHECKED_VERSION = "0.3.17"
CHECKED_SHA256 = "e8bdf06797085d734df86e24ab4802fe87893dff77268565ec036f7ad4a1cfe4"
FOLLOWER, CANDIDATE, LEADER = 0, 1, 2  # the library's numbers
QUEUE_FULL, NOT_LEADER = 1, 4  # of its FAIL_REASON
ROLE_NAMES = {FOLLOWER: "follower", CANDIDATE: "candidate", LEADER: "leader"}


def check_library(version: str, source: bytes) -> None:
    """Reject a pysyncobj whose private names have not been checked.

    Raises:
        ImportError: the version or the source differs from the checked one.
    """
    digest = hashlib.sha256(source).hexdigest()
    if (version, digest) != (CHECKED_VERSION, CHECKED_SHA256):
        raise ImportError(
            f"Sybline's Raft overrides were checked against pysyncobj {CHECKED_VERSION} ({CHECKED_SHA256[:12]}), "
            f"found {version} ({digest[:12]}): review the diff, run the simulator, then update CHECKED_SHA256"
        )


check_library(VERSION, Path(library.__file__).read_bytes())


class MemberNode(Node):
    """A pysyncobj `Node` for a member. Its hash does not depend on PYTHONHASHSEED."""

    def __hash__(self) -> int:
        return int(self.id)


class _TransportAdapter(Transport):
    """A no-op pysyncobj transport. Messages bypass it, because the library handles none of them."""

    def addNode(self, node: Node) -> None:
        """Do nothing: membership changes go through the log."""

    def dropNode(self, node: Node) -> None:
        """Do nothing; see `addNode`."""

    def destroy(self) -> None:
        """Do nothing: our transport owns the connections."""


class _LogView:
    """Adapts our journal to the few journal methods that pysyncobj still calls."""

    def __init__(self, journal: Journal) -> None:
        self._journal = journal

    def __len__(self) -> int:
        return self._journal.last + 1  # never empty: the library would add an entry of its own

    def __getitem__(self, at: int) -> tuple[bytes, int, int]:
        journal = self._journal
        return b"", journal.last, journal.term(journal.last)

    def getCurrentTerm(self) -> int:
        return self._journal.current_term

    def getVotedForNodeId(self) -> int | None:
        return self._journal.voted_for

    def setCurrentTerm(self, term: int, vote: int | None) -> None:
        self._journal.set_vote(term, vote)

    def getRaftCommitIndex(self) -> int:
        return self._journal.checkpoint_index

    def setRaftCommitIndex(self, index: int) -> None:
        """Do nothing: the commit index is rediscovered after a restart."""


def _alias_property(private_name: str) -> Any:
    """Return a read-only property that aliases the attribute `private_name`."""
    return property(attrgetter(private_name))


class SyncObjAdapter(SyncObj):
    """A `pysyncobj.SyncObj` that exposes its private attributes under readable names."""

    def __init__(
        self,
        *,
        member: int,
        others: list[int],
        journal: Journal,
        proposals_max: int,
    ) -> None:
        self._log_view = _LogView(journal)
        self._port = _TransportAdapter(None, None, None)
        self.leader: int | None = None  # as far as this member knows; `set_leader` changes it
        conf = SyncObjConf(
            autoTick=False,  # its thread would start inside the constructor
            useFork=False,
            appendEntriesUseBatch=True,  # else it opens a pipe to wake its own poller
            commandsQueueSize=proposals_max,
            journalFile=None,
            fullDumpFile=None,
        )
        super().__init__(MemberNode(member), [MemberNode(o) for o in others], conf, transport=self._port)

    def __dir__(self) -> list[str]:
        return dir(SyncObj)  # the library's constructor would read our properties before they have a value

    # --- seams ---
    @property
    def _SyncObj__raftLog(self) -> _LogView:
        return self._log_view

    @_SyncObj__raftLog.setter
    def _SyncObj__raftLog(self, value: Any) -> None:
        """Ignore the journal the constructor makes."""

    def _SyncObj__generateRaftTimeout(self) -> float:
        return self.election_timeout_s()

    def _onTick(self, timeToWait: float = 0.0) -> None:
        self.run_tick()

    def run_tick(self) -> None:
        """Run one Raft tick. `RaftNode` overrides this."""

    def election_timeout_s(self) -> float:
        """Return the next randomised election timeout. `RaftCore` overrides this."""
        return 1.0

    # --- the library's state under plain names ---
    # A tick reads these dozens of times, and such a property runs no Python code.
    term: int = _alias_property("_SyncObj__raftCurrentTerm")
    role_number: int = _alias_property("_SyncObj__raftState")
    commit_index: int = _alias_property("_SyncObj__raftCommitIndex")
    applied_index: int = _alias_property("_SyncObj__raftLastApplied")

    @property
    def voted_for(self) -> int | None:
        vote = self._SyncObj__votedForNodeId
        return None if vote is None else int(vote)

    def set_term(self, term: int, vote: int | None) -> None:
        """Persist term and vote, then adopt them."""
        self._SyncObj__setCurrentTerm(term, vote)

    def set_role(self, role: int) -> None:
        self._SyncObj__setState(role)

    def set_leader(self, member: int | None) -> None:
        self.leader = member
        self._SyncObj__raftLeader = None if member is None else MemberNode(member)

    def set_commit(self, index: int) -> None:
        self._SyncObj__raftCommitIndex = index

    def set_applied(self, index: int) -> None:
        self._SyncObj__raftLastApplied = index

    def queue_command(self, payload: bytes, callback: Callable[[Any, int], None]) -> None:
        """Put a proposal into the library's bounded queue; the callback gets QUEUE_FULL if it is full."""
        self._applyCommand(payload, callback)

    def take_commands(self) -> list[tuple[bytes, Callable[[Any, int], None]]]:
        """Empty the queue of proposals, and return them in order."""
        queue = self._SyncObj__commandsQueue._FastQueue__queue
        commands = list(queue)
        queue.clear()
        return commands
