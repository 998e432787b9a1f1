"""Commands that carry the commands of many callers. They share the tags of `messages.py`."""

from typing import TypeAlias

from sybline.state_machine.commands.base import Command
from sybline.state_machine.commands.messages import (
    Ack,
    AnnounceConsumers,
    AnnouncePriority,
    Discard,
    Enqueue,
    EnqueueFrame,
    LeaseMessages,
    Nack,
    Renew,
    Subscribe,
    Unsubscribe,
)
from sybline.state_machine.commands.sessions import CloseSession
from sybline.state_machine.commands.streams import StoreOffset


class EnqueueBatch(Command, frozen=True, tag=9):
    """The publishes of many callers in one entry. Each is decided separately, in order (ADR-0015).

    The messages are numbered across all publishes, including the rejected ones.
    """

    commands: tuple[Enqueue | EnqueueFrame, ...]
    since = 3


ConsumerCommand: TypeAlias = (
    LeaseMessages
    | Renew
    | Ack
    | Nack
    | Discard
    | CloseSession
    | AnnounceConsumers
    | AnnouncePriority
    | Subscribe
    | Unsubscribe
    | StoreOffset
)


class ConsumerBatch(Command, frozen=True, tag=10):
    """The commands of many consumers in one entry. Each is decided separately, in order (ADR-0015).

    It has no publishes, because the messages that it dead-letters take their keys from the entry's positions.
    """

    commands: tuple[ConsumerCommand, ...]
    since = 3


BatchCommand: TypeAlias = EnqueueBatch | ConsumerBatch
