"""Commands that contain other commands. Their msgpack tags come from the ranges of `messages.py` and `vhosts.py`."""

from typing import TypeAlias

from sybline.state_machine import versions
from sybline.state_machine.commands.base import Caller, Command
from sybline.state_machine.commands.exchanges import AddBinding, ConfigureExchange, RemoveBinding
from sybline.state_machine.commands.messages import (
    Ack,
    AnnounceConsumers,
    AnnouncePriority,
    Enqueue,
    EnqueueFrame,
    EnqueueNumbered,
    FreeUniqueKeys,
    LeaseMessages,
    MarkEnding,
    MarkHeld,
    Nack,
    NackUnsent,
    NackWithError,
    Reject,
    RejectWithError,
    Renew,
    Subscribe,
    Unsubscribe,
)
from sybline.state_machine.commands.queues import Bind, ConfigureQueue, SetQueueAccess, Unbind
from sybline.state_machine.commands.results import StoreResults
from sybline.state_machine.commands.sessions import CloseSession
from sybline.state_machine.commands.streams import StoreOffset
from sybline.state_machine.commands.vhosts import DeletePolicy, PutPolicy


def _min_version_for_parts(commands: tuple[Command, ...]) -> int:
    return max(map(versions.required_state_version, commands), default=versions.FIRST)


class EnqueueBatch(Command, frozen=True, tag=9):
    """The publishes of many callers in one log entry. Each succeeds or fails separately, in order (ADR-0015).

    The messages are numbered across all publishes, including the rejected ones.
    """

    commands: tuple[Enqueue | EnqueueFrame | EnqueueNumbered | StoreResults, ...]
    since = 3

    def min_version_for_values(self) -> int:
        return _min_version_for_parts(self.commands)


ConsumerCommand: TypeAlias = (
    LeaseMessages
    | Renew
    | Ack
    | Nack
    | Reject
    | NackWithError
    | NackUnsent
    | RejectWithError
    | FreeUniqueKeys
    | MarkHeld
    | MarkEnding
    | CloseSession
    | AnnounceConsumers
    | AnnouncePriority
    | Subscribe
    | Unsubscribe
    | StoreOffset
)


class ConsumerBatch(Command, frozen=True, tag=10):
    """The commands of many consumers in one log entry. Each succeeds or fails separately, in order (ADR-0015).

    It cannot contain publishes. Published and dead-lettered messages both take their sort keys from the entry's key
    range, and would collide.
    """

    commands: tuple[ConsumerCommand, ...]
    since = 3

    def min_version_for_values(self) -> int:
        return _min_version_for_parts(self.commands)


# In the order of their execution. Options follow the final policies, and no access list denies another change.
UndoableChange: TypeAlias = Bind | AddBinding | DeletePolicy | PutPolicy  # Only these can exceed a limit together.
BatchedChange: TypeAlias = UndoableChange | ConfigureExchange | RemoveBinding | ConfigureQueue | Unbind | SetQueueAccess


class ChangeBatch(Command, frozen=True, tag=117):
    """Configuration changes that take effect together, or not at all (ADR-0038)."""

    caller: Caller
    commands: tuple[BatchedChange, ...]
    since = versions.CHANGE_BATCHES

    def min_version_for_values(self) -> int:
        has_unbind = Unbind in map(type, self.commands)
        return max(_min_version_for_parts(self.commands), versions.BATCHED_UNBINDS if has_unbind else versions.FIRST)


BatchCommand: TypeAlias = ChangeBatch | EnqueueBatch | ConsumerBatch
