"""Read-only queries of how the state grows beside its messages (Z-8, Z-9)."""

from typing import Final, NamedTuple

from sybline.state_machine import table_shares
from sybline.state_machine.queues.dead_lettering.deaths import BY_CONSUMER
from sybline.state_machine.queues.structures.key_table import KeyTable
from sybline.state_machine.state import State
from sybline.state_machine.vhosts.names import QueueKey

_MOVE_BYTES: Final = 34  # The record of a moved message.


class DeliveryResults(NamedTuple):
    """What became of a queue's deliveries. Requeued messages are in neither count, because they are delivered first."""

    number: int  # Of the queue.
    acked: int
    not_acked: int  # They are unacked or wait for a retry, or consumers have made dead letters of them.


class GrowthReads:
    """Mixed into `StateMachine`."""

    _state: State

    def delivery_results(self, queue: QueueKey) -> DeliveryResults | None:
        """Return what became of a queue's deliveries, or None if it is unknown."""
        if (found := self._state.queues.get(queue)) is None:
            return None
        counters = found.read_only_counters
        dead = found.parked.messages + sum([counters.dead_lettered.get(reason, 0) for reason in BY_CONSUMER])
        return DeliveryResults(found.number, counters.settled, found.leased.messages + found.delayed.messages + dead)

    def table_sizes(self) -> dict[str, tuple[int, int]]:
        """Return the rows and the limit of each table that grows with the rate of calls (Z-9)."""
        state = self._state
        rows = {
            table_shares.IDEMPOTENCY_KEYS: len(state.idempotency),
            table_shares.REMEMBERED_ACKS: state.retries.cost,
            table_shares.PRODUCERS: len(state.producers),
            table_shares.CACHED_REPLIES: state.requests.cost,
            table_shares.CANCELLATIONS: sum([each.cost for each in state.cancellations.values()]),
            table_shares.SESSIONS: len(state.sessions),
            table_shares.ENDED_SESSIONS: state.outside.count_revoked("")[1],
            table_shares.SCHEDULES: sum([each.schedules for each in state.vhosts.values()]),
        } | {table: state.queue_rows.total(table) for table in table_shares.OF_QUEUES}
        return {table.what: (count, state.rows_max(table)) for table, count in rows.items()}

    def count_queues_with_messages(self) -> int:
        """Return how many queues are not empty."""
        return sum([queue.total > 0 for queue in self._state.queues.values()])

    def weigh_backlog(self, message_bytes: int) -> int:
        """Return the bytes in all queues, plus `message_bytes` for each message."""
        return sum([queue.bytes + queue.total * message_bytes for queue in self._state.queues.values()])

    def timer_growth_bytes(self) -> int:
        """Return the memory that ticks will add as delays end and TTLs make dead letters. Nothing can stop them."""
        moves = 0
        for queue in self._state.queues.values():
            if (tables := queue.marked) is not None:
                moves += _count_batched(tables.schedule)
                moves += _count_batched(tables.expiries) if queue.has_dead_letter_target else 0
        return moves * _MOVE_BYTES


def _count_batched(table: KeyTable) -> int:
    """Return the messages that share a row with an earlier one. A row frees about as much as one move takes."""
    return table.messages and table.messages - table.count_rows()
