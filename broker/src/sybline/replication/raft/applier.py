"""Applies committed entries to the state machine, a bounded amount in each tick."""

from collections.abc import Callable

from sybline import limits
from sybline.replication.interface import ReplicatedState
from sybline.replication.raft.checkpointing import Checkpointing
from sybline.replication.raft.core import NodeListener, RaftCore
from sybline.storage.journal import COMMAND

# A tick yields to the event loop after this much applying, so that a long replay does not stop heartbeats.
APPLY_ENTRIES_PER_TICK = 2_000
APPLY_BYTES_PER_TICK = 4 * limits.MIB
APPLY_S_PER_TICK = 0.05


class Applier:
    """Advances the applied index towards the commit index."""

    def __init__(
        self, core: RaftCore, state: ReplicatedState, checkpointing: Checkpointing, listener: NodeListener
    ) -> None:
        self._core = core
        self._state = state
        self._checkpointing = checkpointing
        self._listener = listener
        self._watched_index = 0
        self._on_watched_index: Callable[[], None] = lambda: None

    def apply_committed(self) -> None:
        """Apply committed entries, up to the limits for one tick."""
        core = self._core
        last = min(core.commit_index, core.applied_index + APPLY_ENTRIES_PER_TICK)
        if core.applied_index >= last:
            return
        applied_bytes, took_s, began_s = 0, 0.0, core.now_s()
        for index in range(core.applied_index + 1, last + 1):
            entry = core.journal.entry(index)
            core.set_applied(index)  # first: an entry is never applied twice
            if entry.kind == COMMAND:
                applied_bytes += len(entry.payload)
                self._state.apply_slice(index, entry.term, entry.payload)
                if self._state.is_mid_entry:  # The next tick continues it.
                    core.set_applied(index - 1)
                    applied_bytes, took_s = applied_bytes - len(entry.payload), core.now_s() - began_s
                    break
            if index == self._watched_index:
                self._on_watched_index()
            took_s = core.now_s() - began_s
            if applied_bytes >= APPLY_BYTES_PER_TICK or took_s >= APPLY_S_PER_TICK:
                break
        self._checkpointing.on_applied(applied_bytes, took_s)
        self._listener.applied(core.applied_index)

    def call_at_index(self, index: int, call: Callable[[], None]) -> None:
        """Run `call` when the applied index reaches `index`, replacing any earlier callback.

        The callback never runs if later entries are already applied.
        """
        self._watched_index, self._on_watched_index = index, call
        if index == self._core.applied_index and not self._state.is_mid_entry:
            call()
