"""Read-only queries of this member's state, for other packages.

A result may be stale unless the caller has waited for a read barrier. Results are copies, never parts of the state.
"""

from collections.abc import Sequence

from sybline import limits
from sybline.state_machine import table_shares
from sybline.state_machine.commands import Caller, Enqueue
from sybline.state_machine.declared.stored_options import DEFAULT_FEATURES, QueueFeatures
from sybline.state_machine.queues import live_bodies, recovered
from sybline.state_machine.queues.dead_lettering import dead_letter_routes, wait_lists
from sybline.state_machine.queues.enqueue import publishing
from sybline.state_machine.queues.live_bodies import LiveRuns
from sybline.state_machine.queues.routing import destinations
from sybline.state_machine.reads.results import KeptMessages
from sybline.state_machine.reads.vhost import VhostReads
from sybline.state_machine.replies import AnyReply
from sybline.state_machine.settings.common_settings import CommonSettings
from sybline.state_machine.state import State
from sybline.state_machine.timing import expiry
from sybline.state_machine.timing.calendar import LogTimeConverter
from sybline.state_machine.vhosts.names import QueueKey
from sybline.util.text import cut_to_bytes


class StateReads:
    """General state queries, mixed into `StateMachine`."""

    _state: State

    @property
    def now_ms(self) -> int:
        """Return the log time of the last applied entry."""
        return self._state.now_ms

    @property
    def log_time_converter(self) -> LogTimeConverter:
        """Return the converter from log time to wall-clock time. Callers must not modify it."""
        return self._state.calendar

    @property
    def applied_index(self) -> int:
        """Return the index of the last applied command."""
        return self._state.index

    @property
    def settings(self) -> CommonSettings:
        """Return the cluster settings. Each change creates a new object."""
        return self._state.settings

    def error_to_propose(self, text: str) -> str:
        """Return what this member puts into the log for a client's error text."""
        return cut_to_bytes(text, limits.NACK_ERROR_BYTES_MAX)

    def replies_of(self, origin: int) -> dict[int, AnyReply]:
        """Return the replies cached to deduplicate proposals of process `origin`, by sequence number, in log order."""
        return self._state.requests.replies_of(origin)

    def next_due_ms(self) -> int | None:
        """Return the log time of the earliest timer or deferred work, or None if there is none."""
        return expiry.next_due_ms(self._state)

    def live_bodies(self, start: int, end: int, runs_max: int) -> LiveRuns:
        """Return the position ranges in [start, end) whose bodies are still referenced.

        Beyond about `runs_max` ranges, only a prefix of [start, end) is covered.
        """
        return live_bodies.live_bodies(self._state, start, end, runs_max)

    def needs_body(self, start: int, end: int) -> bool:
        """Return whether a queue still references any message body with a log position in [start, end)."""
        return live_bodies.needs_body(self._state, start, end)

    def queue_options(self, queue: QueueKey) -> QueueFeatures:
        """Return the effective options of a queue, or the defaults if the queue is unknown."""
        found = self._state.queues.get(queue)
        return DEFAULT_FEATURES if found is None else found.options

    def has_dead_letters_awaiting_routing_keys(self) -> bool:
        """Return whether any dead letters are waiting for the leader to read their routing keys from the log (D-8)."""
        return wait_lists.ROUTING_KEYS in self._state.waits.lists

    def dead_letters_awaiting_routing_keys(self, most: int) -> tuple[int, list[tuple[int, int]]]:
        """Return the next queue with dead letters whose routing keys must be read from the log.

        Also return the (sort key, log position) of up to `most` of them.
        """
        number = next(iter(self._state.waits.lists[wait_lists.ROUTING_KEYS]))
        return number, dead_letter_routes.parked_without_routing_data(self._state, self._state.numbers[number], most)

    def reply_to_duplicate(self, command: Enqueue) -> AnyReply | None:
        """Return the reply to a publish whose idempotency key was used before (P-8), or None if the key is new."""
        return publishing.reply_to_duplicate(self._state, command)

    def last_sequence(self, caller: Caller, producer: bytes) -> int:
        """Return the sequence number of a producer's newest stored message, or 0 if it is unknown (T-2)."""
        return self._state.producers.last_sequence(self._state.accounts.dedup_namespace_of(caller), producer)

    @property
    def next_vhost(self) -> int:
        """Return the number that the next virtual host will get."""
        return self._state.next_vhost

    @property
    def lost_entries(self) -> int:
        """Return how many log entries the recoveries of this cluster have lost."""
        return self._state.gaps.entries

    def count_table_rejections(self) -> dict[str, int]:
        """Return how often each table has rejected new rows, since this member has loaded the state (Z-9)."""
        return {table.what: self._state.table_rejections[table] for table in table_shares.REJECTING}

    def count_kept_messages(self) -> list[KeptMessages]:
        """Return what the replay after a gap in the log has kept, and nobody has redriven or deleted since."""
        queues = filter(None, map(recovered.find_queue, self._state.named_vhosts.values()))
        return [
            KeptMessages(self._state.vhosts[each.vhost].name, each.name, each.total) for each in queues if each.total
        ]

    def vhost(self, number: int) -> VhostReads:
        """Return a read-only view of a virtual host, which is empty if the virtual host does not exist."""
        return VhostReads(self._state, number)

    def vhost_number(self, name: str) -> int | None:
        """Return the number of the virtual host called `name`, or None. The default virtual host's name is ""."""
        found = self._state.named_vhosts.get(name)
        return None if found is None else found.number

    def vhost_names(self) -> dict[int, str]:
        """Map the number of each existing virtual host to its name. The default virtual host's name is ""."""
        return {each.number: name for name, each in self._state.named_vhosts.items()}

    def may_route_by_headers(self, vhost: int, sets: Sequence[bytes]) -> bool:
        """Cheaply return whether routing could depend on any of the encoded message headers in `sets`."""
        found = self._state.vhosts.get(vhost)
        return found is not None and destinations.may_route_by_headers(found, sets)
