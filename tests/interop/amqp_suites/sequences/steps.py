"""The steps of a sequence. They are plain data, so a sequence can be played again and shortened.

A step never names what a broker has chosen. It picks the n-th unacked message or consumer, counted round the ones that
exist when it is played, and `GENERATED` stands for the last queue that the broker has named.
"""

from dataclasses import dataclass, field
from typing import Any, Literal, TypeAlias

GENERATED = "<generated>"
# The connection of each channel. Sybline looks at the product that a client announces.
CHANNELS = {"A": "first", "B": "first", "C": "second", "D": "py-amqp"}
CLOSE = {"reply_code": 200, "reply_text": "", "class_id": 0, "method_id": 0}


@dataclass(frozen=True)
class Call:
    """Any method without content."""

    channel: str
    method: str
    fields: dict[str, Any] = field(default_factory=dict)


@dataclass(frozen=True)
class Publish:
    """Messages in one write, with a method right behind them."""

    channel: str
    exchange: str
    key: str
    count: int = 1
    mandatory: bool = False
    properties: dict[str, Any] = field(default_factory=dict)
    body_bytes: int = 4
    header_bytes: int = 0  # of a further header
    then: tuple[str, dict[str, Any]] | None = None


@dataclass(frozen=True)
class Settle:
    """An ack, nack or reject of an unacked message, on its channel."""

    pick: int
    method: str
    fields: dict[str, bool]


@dataclass(frozen=True)
class Cancel:
    """The cancellation of a consumer, on its channel."""

    pick: int


@dataclass(frozen=True)
class Disconnect:
    """The end of a channel's connection. After `close`, the client writes once more, as amqplib does."""

    channel: str
    how: Literal["close", "drop", "unknown frame", "stray content"]


@dataclass(frozen=True)
class Login:
    """A further connection, which ends after the broker's answer."""

    options: dict[str, Any]


@dataclass(frozen=True)
class SetPolicy:
    """A request to the management API that sets a policy, or deletes it if there is no definition."""

    name: str
    definition: dict[str, Any] | None
    pattern: str = ""
    apply_to: str = "all"
    is_operator: bool = False


Step: TypeAlias = Call | Publish | Settle | Cancel | Disconnect | Login | SetPolicy


def describe(step: Call | Publish | Disconnect | Login | SetPolicy) -> str:
    """Return a step as a line that begins with its channel and its method. Flags that are not set are left out."""
    fields = dict(vars(step))
    words = [fields.pop("channel", "-"), fields.pop("method", type(step).__name__.lower())]
    fields |= fields.pop("fields", {})
    shown = {name: value for name, value in fields.items() if value is not False and value not in (None, {})}
    return " ".join([*words, *(f"{name}={value!r}" for name, value in sorted(shown.items()))])
