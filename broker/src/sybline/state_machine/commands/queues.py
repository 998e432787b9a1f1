"""Commands that manage queues. Their msgpack tags are 16 to 31, and from 200 on."""

from typing import ClassVar, Literal, TypeAlias

from sybline.queue_options.job_limits import JobLimits
from sybline.state_machine.commands.base import Caller, Command, Owner, PositionRange
from sybline.state_machine.declared.declared_queue import Declared
from sybline.state_machine.declared.queue_definition import QueueDefinition
from sybline.state_machine.declared.stored_options import (
    DEFAULT_FEATURES,
    QueueConfig,
    QueueFeatures,
    StoredOptions,
)
from sybline.state_machine.versions import (
    CHANGED_JOBS,
    EXTRA_RUNS,
    GROUP_LIMITS,
    JOB_DEFAULTS,
    JOB_ENDINGS,
    JOB_HISTORY,
    JOB_LIMITS,
    KEYS_FREED_BEFORE_RESULTS,
    ORPHANS,
    PURGE_OF_BACKLOG,
    RESCHEDULING,
    SCHEDULES,
)


class DeclareQueue(Command, frozen=True, tag=16):
    caller: Caller
    name: str
    routing_key: str
    size: int  # the length limit, in messages
    retry_limit: int
    dead_letter: bool
    max_bytes: int = 0  # 0 means no limit
    features: QueueFeatures | None = None  # None gives a new queue the defaults, and matches any existing one.
    declaration: bytes = b""  # See `Declared`.
    definition: QueueDefinition | None = None  # The fields above have the options that it gives the queue.
    since = 1
    fields_since: ClassVar = {"max_bytes": 1, "features": 3, "declaration": 3, "definition": 5}

    @property
    def declared(self) -> Declared:
        """Return the declaration to store for a new queue."""
        if self.definition is not None:
            return Declared.of(self.definition)
        config = QueueConfig(self.size, self.retry_limit, self.dead_letter, self.max_bytes)
        return Declared(StoredOptions(config, self.features or DEFAULT_FEATURES), declaration=self.declaration)


class DeleteQueue(Command, frozen=True, tag=17):
    caller: Caller
    queue: str
    if_empty: bool = False  # Reject the command if the queue has messages that are not leased.
    since = 1
    fields_since: ClassVar = {"if_empty": 3}


class Purge(Command, frozen=True, tag=18):
    caller: Caller
    queue: str
    include_leased: bool = False
    positions: tuple[PositionRange, ...] = ()  # If set, purge only these messages.
    # Purge only ready and blocked messages. Send it again if it has removed MOVES_PER_COMMAND_MAX of them.
    only_backlog: bool = False
    since = 1
    fields_since: ClassVar = {"include_leased": 1, "positions": 2, "only_backlog": PURGE_OF_BACKLOG}


class CancelByKey(Command, frozen=True, tag=210):
    """Delete up to KEY_HOLDERS_PER_COMMAND_MAX messages that take a unique key and are not leased (F-23)."""

    caller: Caller
    queue: str
    digest: bytes
    since = CHANGED_JOBS


class FreeKey(Command, frozen=True, tag=211):
    """Free a unique key of its time, and of up to KEY_HOLDERS_PER_COMMAND_MAX messages, which stay (F-23)."""

    caller: Caller
    queue: str
    digest: bytes
    since = CHANGED_JOBS


class FreeLeasedKey(Command, frozen=True, tag=217):
    """Free a unique key of its oldest leased message, whose job has finished. The key's time runs on (F-23)."""

    caller: Caller
    queue: str
    digest: bytes
    since = KEYS_FREED_BEFORE_RESULTS


class ClaimOrphan(Command, frozen=True, tag=218):
    """Claim a job whose worker died at its last attempt, or report that its failure is stored (N-13)."""

    caller: Caller
    queue: str
    position: int
    is_done: bool
    is_released: bool = False  # With `is_done`: the result backend has failed, so it is offered again.
    since = ORPHANS
    fields_since: ClassVar = {"is_released": JOB_ENDINGS}


class RunNow(Command, frozen=True, tag=212):
    """End the delay or the backoff of these messages (F-24)."""

    caller: Caller
    queue: str
    positions: tuple[PositionRange, ...]
    since = CHANGED_JOBS


class Reschedule(Command, frozen=True, tag=213):
    """Make these scheduled or delayed messages due after `delay_ms` from now (F-24)."""

    caller: Caller
    queue: str
    positions: tuple[PositionRange, ...]
    delay_ms: int
    since = RESCHEDULING


class Redrive(Command, frozen=True, tag=19):
    """Move up to `amount` dead letters, oldest first, back to their origin or to `target` (D-7).

    One command moves at most MOVES_PER_COMMAND_MAX; send it again to move more. All commands with the same idempotency
    key share `amount`, and the reply counts their total.
    """

    caller: Caller
    queue: str
    amount: int
    target: str = ""
    positions: tuple[PositionRange, ...] = ()  # If set, move only these messages, provided they are ready.
    idempotency_key: str = ""
    since = 1
    fields_since: ClassVar = {"target": 1, "positions": 2, "idempotency_key": 2}


class Bind(Command, frozen=True, tag=20):
    caller: Caller
    queue: str
    routing_key: str
    since = 1


class Unbind(Command, frozen=True, tag=21):
    caller: Caller
    queue: str
    routing_key: str
    since = 1


class SetQueueAccess(Command, frozen=True, tag=22):
    """Replace the access list of a queue (A-5): user names or "role:<name>"; empty means no restriction."""

    caller: Caller
    queue: str
    producers: tuple[str, ...]
    consumers: tuple[str, ...]
    since = 1


class ConfigureQueue(Command, frozen=True, tag=23):
    """Change the options of a queue (Q-9). Existing messages are kept, even if they exceed a new limit."""

    caller: Caller
    queue: str
    size: int
    retry_limit: int
    max_bytes: int
    features: QueueFeatures | None = None  # None keeps the features.
    # The size, retry limit, max bytes and features that the change was derived from. The queue must still have them.
    expected: tuple[int, int, int, QueueFeatures] | None = None
    explicit: tuple[str, ...] = ()  # These options become explicit even if their values stay. See also F-14.
    definition: QueueDefinition | None = None  # It replaces the queue's. The fields above have its options.
    since = 2
    fields_since: ClassVar = {"features": 3, "expected": 3, "explicit": 5, "definition": 5}


OptionChanges: TypeAlias = tuple[tuple[str, bool | int | str], ...]  # By the names in `queue_options`.


class AddDeadLetterQueue(Command, frozen=True, tag=200):
    """Give an existing queue its own dead-letter queue (Q-10)."""

    caller: Caller
    queue: str
    since = JOB_DEFAULTS


class SetJobDefaults(Command, frozen=True, tag=201):
    """Turn a queue's job defaults on or off (Q-10)."""

    caller: Caller
    queue: str
    enabled: bool
    history_ms: int | None = None  # Their value for `job_history_ms`. None keeps it.
    limits: JobLimits | None = None  # Those of the application. None keeps them.
    keeps_limits: bool = False  # `limits` apply only to a queue that has never had any.
    since = JOB_DEFAULTS
    fields_since: ClassVar = {"history_ms": JOB_HISTORY, "limits": JOB_LIMITS, "keeps_limits": JOB_LIMITS}


class ChangeQueue(Command, frozen=True, tag=27):
    """Change some options of flow control or unique jobs, whatever the queue's other options are (F-21)."""

    caller: Caller
    queue: str
    changes: OptionChanges
    since = GROUP_LIMITS


class ChangeGroups(Command, frozen=True, tag=28):
    """Change the pause or the own limits of some groups, by their names (F-21)."""

    caller: Caller
    queue: str
    groups: tuple[tuple[str, OptionChanges], ...]
    since = GROUP_LIMITS


class ChangeSchedule(Command, frozen=True, tag=220):
    """Pause, resume or forget a periodic job of a queue (F-25)."""

    caller: Caller
    queue: str
    name: str
    change: Literal["pause", "resume", "forget"]
    since = SCHEDULES


class RunSchedule(Command, frozen=True, tag=221):
    """Ask the schedulers for one extra run of a periodic job (F-25)."""

    caller: Caller
    queue: str
    name: str
    idempotency_key: str
    since = EXTRA_RUNS


class SetQueueOwner(Command, frozen=True, tag=24):
    """Set the owner of a queue. An owner with an empty name removes it (M-1)."""

    caller: Caller
    queue: str
    owner: Owner
    expected_owner: str
    since = 3


class DeleteOwnedQueue(Command, frozen=True, tag=25):
    """Delete a queue and its dead-letter queue, provided the queue's owner is `expected_owner` (M-2)."""

    caller: Caller
    queue: str
    expected_owner: str
    if_empty: bool
    since = 3


class RouteDeadLetters(Command, frozen=True, tag=26):
    """Supply the routing keys and headers that waiting dead letters need. The leader reads them from the log (D-8)."""

    queue: int  # Its number.
    routing_keys: tuple[tuple[int, str, bytes], ...]  # By order key, with the header set.
    since = 4


QueueCommand: TypeAlias = (
    DeclareQueue
    | DeleteQueue
    | Purge
    | CancelByKey
    | FreeKey
    | FreeLeasedKey
    | ClaimOrphan
    | RunNow
    | Reschedule
    | Redrive
    | Bind
    | Unbind
    | SetQueueAccess
    | ConfigureQueue
    | AddDeadLetterQueue
    | SetJobDefaults
    | ChangeQueue
    | ChangeGroups
    | ChangeSchedule
    | RunSchedule
    | SetQueueOwner
    | DeleteOwnedQueue
    | RouteDeadLetters
)
