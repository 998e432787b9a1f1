"""Commands that publish, lease and ack messages. Their msgpack tags are 1 to 15, and from 96 on."""

from collections.abc import Iterator
from itertools import islice
from typing import ClassVar, Final, TypeAlias

from sybline.conventions.exchange_kinds import BY_QUEUE_NAME
from sybline.state_machine.commands.base import Caller, Command, PositionRange
from sybline.state_machine.metadata.headers import NO_HEADERS, HeaderColumns
from sybline.state_machine.metadata.sizes import has_mixed_sizes
from sybline.state_machine.versions import (
    CONSUMER_TIMEOUTS,
    ERROR_TEXTS,
    HELD_JOBS,
    JOB_ENDINGS,
    KEYS_FREED_BEFORE_ACKS,
    LOOKAHEAD,
    MOVED_MESSAGES,
    NUMBERED_PUBLISHES,
    RESUMED_CONSUMERS,
    RESUMED_WORKERS,
    Stored,
)
from sybline.state_machine.vhosts.names import QueueKey
from sybline.util.binary import NUMBERS, column_from_bytes


class EnqueueRun(Stored, frozen=True):
    """Consecutive messages of a batch with the same routing key and delivery options. Their sizes may differ."""

    key_number: int  # index into Enqueue.routing_keys
    count: int
    size_bytes: int  # The size of each body, unless `has_mixed_sizes`: then see `EnqueueFrame.sizes`.


class DeliveryOptions(Stored, frozen=True):
    """The delivery options of a run of published messages. Unused options are 0 or empty."""

    delay_ms: int = 0
    deliver_at_ms: int = 0  # Unix time. At most one of this and `delay_ms` is set.
    ttl_ms: int = 0
    priority: int = 0
    group: str = ""
    since = 3
    fields_since: ClassVar = {"delay_ms": 3, "deliver_at_ms": 3, "ttl_ms": 3, "priority": 3, "group": 3}


NO_DELIVERY_OPTIONS: Final = DeliveryOptions()


class Enqueue(Command, frozen=True, tag=1):
    """Publish a batch atomically (P-2, P-4). The bodies stay in this log entry, and queues store only references."""

    caller: Caller
    routing_keys: tuple[str, ...]  # distinct
    runs: tuple[EnqueueRun, ...]  # in request order
    bodies: memoryview  # all bodies, joined in request order; once decoded, a view of the log entry
    batch: bool = False  # Selects the permission: SubmitBatchedMessages or SubmitMessage.
    idempotency_key: str = ""  # Optional (P-8).
    digest: bytes = b""  # SHA-256 over routing keys and bodies, only with an idempotency key
    since = 1
    fields_since: ClassVar = {"batch": 1, "idempotency_key": 1, "digest": 1}

    def destination(self, key_number: int) -> tuple[str, str]:
        """Return the (exchange, routing key) at the index `key_number`."""
        return "", self.routing_keys[key_number]


class EnqueueFrame(Enqueue, frozen=True, tag=7):
    """Publish one frame (message batch) of a streaming RPC. Each routing key succeeds or fails alone (T-1, T-2)."""

    producer: bytes = b""  # Identifies the sender across streams. If it is empty, frames are not deduplicated.
    sequence: int = 0  # The increasing sequence number of this frame.
    after: int = 0  # The sequence number of the producer's previous frame, or 0 for the first.
    headers: HeaderColumns = NO_HEADERS
    sizes: bytes = b""  # A column with the message sizes of all runs that have OWN_SIZES.
    exchanges: tuple[str, ...] = ()  # The exchange of each routing key, or empty if all use the default exchange.
    # The options of each run, or empty if no run has any. A frame with an empty body has them, to require version 3.
    delivery_options: tuple[DeliveryOptions, ...] = ()
    since = 2
    fields_since: ClassVar = {
        "producer": 2,
        "sequence": 2,
        "after": 2,
        "headers": 2,
        "sizes": 2,
        "exchanges": 3,
        "delivery_options": 3,
    }
    also_omitted = ("headers", "sizes")

    def destination(self, key_number: int) -> tuple[str, str]:
        return self.exchanges[key_number] if self.exchanges else "", self.routing_keys[key_number]


class EnqueuePart(EnqueueFrame, frozen=True, tag=96):
    """Publish one part of a message batch that the broker has split (T-10). It is never inside an EnqueueBatch."""

    part_of: int = 0  # The sequence number of the whole frame.
    since = 4
    fields_since: ClassVar = {"part_of": 4}


class EnqueueMigrated(EnqueueFrame, frozen=True, tag=150):
    """Publish messages migrated from another broker directly to `queue` (P-10). It is never inside an EnqueueBatch.

    The routing keys and exchanges are those of the original publish. Consumers see them, and dead-lettering uses them.
    """

    queue: str = ""
    since = MOVED_MESSAGES
    fields_since: ClassVar = {"queue": 5}

    def destination(self, key_number: int) -> tuple[str, str]:
        return BY_QUEUE_NAME, self.queue


class EnqueueNumbered(EnqueueFrame, frozen=True, tag=151):
    """Publish the messages of an AMQP producer with the numbers in (after, sequence] (T-15).

    A member chooses the bounds of these batches, so a resend has other ones. Outcomes are therefore kept by message.
    """

    since = NUMBERED_PUBLISHES


UNBATCHED_PUBLISHES: Final = (EnqueuePart, EnqueueMigrated)


def uniform_size_runs(command: Enqueue) -> Iterator[EnqueueRun]:
    """Yield the runs of a batch, split so that all messages within a run have the same size."""
    sizes = iter(column_from_bytes(NUMBERS, command.sizes) if isinstance(command, EnqueueFrame) else ())
    for run in command.runs:
        if has_mixed_sizes(run.size_bytes):
            yield from (EnqueueRun(run.key_number, 1, size) for size in islice(sizes, run.count))
        else:
            yield run


class LeaseMessages(Command, frozen=True, tag=2):
    """Lease up to `amount` messages to the caller (L-1)."""

    caller: Caller
    queue: str
    amount: int
    answer_bytes_max: int  # The size limit of the encoded MessageCollection (Z-3).
    lease_ms: int
    repeated: bool = False  # The previous response was lost, so redeliver the caller's leases first (L-2).
    # The session of the client that opened the stream. If set, the first lease creates the caller's own session (T-7).
    # A fetch from the queue of a connection also proves its owner by this (F-11).
    login: bytes = b""
    since = 1
    fields_since: ClassVar = {"repeated": 2, "login": 3}


class Renew(Command, frozen=True, tag=8):
    """Renew all of the caller's leases in a queue, until `lease_ms` from now (T-5)."""

    caller: Caller
    queue: str
    lease_ms: int
    since = 2


class RenewAll(Command, frozen=True, tag=11):
    """Like Renew, for the consumers of one broker process whose ids are between `first` and `last` (T-5)."""

    process: bytes  # The ids of its consumers end with this.
    first: bytes
    last: bytes
    lease_ms: int
    # If `end_key` is set, only the ranges whose keys begin in this interval are renewed.
    first_key: int = 0
    end_key: int = 0
    timeouts_ms: tuple[tuple[bytes, int], ...] = ()  # By consumer: the age up to which its leases are renewed (L-11).
    since = 3
    fields_since: ClassVar = {"first_key": 4, "end_key": 4, "timeouts_ms": CONSUMER_TIMEOUTS}


class AnnounceConsumers(Command, frozen=True, tag=12):
    """Notify the other members that this process has consumers waiting on a queue (T-8). It is only advisory."""

    process: bytes
    queue: QueueKey
    consumers: int
    since = 3


class AnnouncePriority(AnnounceConsumers, frozen=True, tag=97):
    """Like AnnounceConsumers, for waiting consumers whose highest priority is not 0 (T-11)."""

    priority: int
    since = 4


class Subscribe(Command, frozen=True, tag=13):
    """Register a consumer in the replicated state of a queue (T-9). `caller` is the client's session."""

    caller: Caller
    queue: str
    consumer: bytes  # The id that holds its leases, which ends with the id of its member process.
    name: str  # A later consumer of the same user with this name takes the subscription over. It may be empty.
    is_sole: bool = False  # No other consumer may use the queue meanwhile (F-13).
    since = 3
    fields_since: ClassVar = {"is_sole": 3}


class Unsubscribe(Command, frozen=True, tag=14):
    """End a consumer's subscription, at once or after `linger_ms` unless another consumer takes it over."""

    queue: QueueKey
    consumer: bytes
    linger_ms: int
    since = 3


class RenewSubscriptions(Command, frozen=True, tag=15):
    """A broker process's heartbeat, which keeps its subscriptions and connections alive for SUBSCRIPTION_MS."""

    process: bytes
    since = 3


class Ack(Command, frozen=True, tag=3):
    """Ack: remove messages that the caller leases (N-1, B-4)."""

    caller: Caller
    queue: str
    ranges: tuple[PositionRange, ...]  # sorted, disjoint
    batch: bool = False  # BatchAck or Ack permission
    is_final: bool = False  # The client cannot retry this ack, so it is not recorded for deduplication (G-4).
    since = 1
    fields_since: ClassVar = {"batch": 1, "is_final": 3}


class Nack(Command, frozen=True, tag=4):
    """Nack: count a failed attempt, then requeue or dead-letter the messages (N-2, N-3)."""

    caller: Caller
    queue: str
    ranges: tuple[PositionRange, ...]
    batch: bool = False
    # The leader knows that another session polled this queue recently (N-6).
    others_polling: bool = False
    undelivered: bool = False  # The API could not deliver the messages, so no failed attempt is counted.
    delays_ms: tuple[int, ...] = ()  # The redelivery delay of each range, or empty for none.
    since = 1
    fields_since: ClassVar = {"batch": 1, "others_polling": 1, "undelivered": 2, "delays_ms": 2}


class Reject(Command, frozen=True, tag=5):
    """Dead-letter the messages at once, without another attempt (N-8)."""

    caller: Caller
    queue: str
    ranges: tuple[PositionRange, ...]
    since = 1


class NackWithError(Nack, frozen=True, tag=104):
    """A nack that says why the messages failed (N-10). `Nack` itself cannot grow, because batches contain it."""

    error: str = ""
    since = ERROR_TEXTS
    fields_since: ClassVar = {"error": ERROR_TEXTS}


class NackUnsent(Nack, frozen=True, tag=109):
    """Requeue messages that have not left their member, so that their lease does not count as a delivery (T-19)."""

    since = LOOKAHEAD
    fields_since: ClassVar = {}


class RejectWithError(Reject, frozen=True, tag=105):
    """Like `NackWithError`, for a reject."""

    error: str = ""
    since = ERROR_TEXTS
    fields_since: ClassVar = {"error": ERROR_TEXTS}


class FreeUniqueKeys(Command, frozen=True, tag=106):
    """Free the unique keys of messages that the caller is about to ack or reject. They stay leased (O-6)."""

    caller: Caller
    queue: str
    ranges: tuple[PositionRange, ...]
    since = KEYS_FREED_BEFORE_ACKS


class MarkHeld(Command, frozen=True, tag=107):
    """Note that the caller's worker does not start these leased jobs yet, because they have an ETA (N-12)."""

    caller: Caller
    queue: str
    waits_ms: tuple[tuple[int, int], ...]  # By message id, counted from now.
    since = HELD_JOBS


class MarkEnding(Command, frozen=True, tag=108):
    """Note how leased jobs have ended, right before their ack or reject."""

    caller: Caller
    queue: str
    ranges: tuple[PositionRange, ...]
    is_unstarted: bool  # They return their tokens (F-15).
    is_unstored: bool  # Their dead letters are orphans (N-13).
    since = JOB_ENDINGS


class ResumeConsumer(Command, frozen=True, tag=98):
    """Transfer a reconnected consumer's unacked messages to its new session, and end its old sessions (T-12).

    The reply lists the transferred messages.
    """

    caller: Caller  # The new session, which this opens.
    queue: str
    login: bytes  # As in `LeaseMessages`.
    former: bytes  # The last session that the client knows of.
    ranges: tuple[PositionRange, ...]  # What the client holds. Other leases never reached it, and are requeued.
    lease_ms: int
    timeout_ms: int = 0  # The age up to which the leases are renewed, or 0 for the default (L-11).
    since = RESUMED_CONSUMERS
    fields_since: ClassVar = {"timeout_ms": CONSUMER_TIMEOUTS}


class TakeOverQueue(Command, frozen=True, tag=118):
    """Move an exclusive queue to the caller from another connection of the same worker (T-16)."""

    caller: Caller
    queue: str
    former: bytes  # The session of that connection. Nothing changes if the queue has another owner by now.
    since = RESUMED_WORKERS


class Tick(Command, frozen=True, tag=6):
    """Run due timers: expire leases, sessions and messages, and release delayed messages. The leader proposes it."""

    since = 1


MessageCommand: TypeAlias = (
    Enqueue
    | EnqueueFrame
    | EnqueueNumbered
    | EnqueuePart
    | EnqueueMigrated
    | LeaseMessages
    | Renew
    | RenewAll
    | ResumeConsumer
    | TakeOverQueue
    | AnnounceConsumers
    | AnnouncePriority
    | Subscribe
    | Unsubscribe
    | RenewSubscriptions
    | Ack
    | Nack
    | Reject
    | NackWithError
    | NackUnsent
    | RejectWithError
    | FreeUniqueKeys
    | MarkHeld
    | MarkEnding
    | Tick
)
