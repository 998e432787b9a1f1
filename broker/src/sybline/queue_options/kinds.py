"""The kinds of queue options. Each kind knows which values it allows, and how they are written as text."""

from abc import ABC, abstractmethod
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from datetime import timedelta
from typing import Any, Literal

from sybline import limits
from sybline.queue_options.rates import RATE_PREFIXES, parse_rate
from sybline.util.byte_sizes import to_bytes
from sybline.util.choices import to_choice
from sybline.util.durations import parse_duration_ms, write_duration


class InvalidOption(ValueError):
    """An option is out of range, or conflicts with another one. `option` is its name."""

    def __init__(self, option: str, text: str) -> None:
        super().__init__(option, text)
        self.option = option

    def __str__(self) -> str:
        return str(self.args[1])


@dataclass(frozen=True, slots=True, kw_only=True)
class QueueField(ABC):
    """The definition of one queue option: its names, default, help text and allowed values."""

    name: str = ""  # in Python, in definitions, in the audit log and in the proto message QueueOptions
    since: int  # The first state version that has the option. Until then, a queue can have only its default.
    label: str
    description: str
    default: int | str
    is_fixed: bool = False  # it cannot change after the queue is created
    applies_to_dead_letters: bool = False  # a queue's own dead-letter queue can have it too

    @property
    def name_without_unit(self) -> str:
        """The option's name in flags and Kubernetes resources.

        Durations drop the `_ms` suffix, because their values there carry a unit, as in `30s`.
        """
        return self.name

    @property
    def flag(self) -> str:
        """The command-line flag."""
        return "--" + self.name_without_unit.replace("_", "-")

    @property
    def help(self) -> str:
        """The description, including the meaning of special values."""
        return self.description

    @property
    @abstractmethod
    def allowed(self) -> str:
        """The allowed values, in words."""

    @abstractmethod
    def allows(self, value: object) -> bool:
        """Return whether a value has the right type and is in range."""

    def check(self, value: object) -> None:
        """Raise InvalidOption unless the value is allowed."""
        if not self.allows(value):
            shown = ascii(value)[: limits.QUOTED_NAME_CHARACTERS_MAX]
            raise InvalidOption(self.name, f"{self.name} must be {self.allowed}, not {shown}")

    def normalize(self, value: object) -> object:
        """Normalize an alternative spelling of a value. Other values are left to `check`."""
        return value

    def format_value(self, value: Any) -> str:
        """Return a value as text."""
        return str(value)


@dataclass(frozen=True, slots=True, kw_only=True)
class Number(QueueField):
    """An integer option."""

    default: int = 0
    minimum: int = 0
    maximum: int
    zero: str = ""  # what 0 means, if it is special
    is_size: bool = False  # as text, it may have a unit such as GiB

    @property
    def help(self) -> str:
        return f"{self.description}; 0: {self.zero}" if self.zero else self.description

    @property
    def allowed(self) -> str:
        return f"a whole number from {self.minimum} to {self.maximum}"

    def allows(self, value: object) -> bool:
        return isinstance(value, int) and not isinstance(value, bool) and self.minimum <= value <= self.maximum

    def normalize(self, value: object) -> object:
        return to_bytes(value) if self.is_size else value


@dataclass(frozen=True, slots=True, kw_only=True)
class Limit(Number):
    """Max messages, bytes or attempts. A cluster setting gives the default, and 0 means no limit."""

    key: str  # in the proto message QueueLimits and in the stored setting; a definitions file may use it too
    stored: str  # the attribute of commands and of QueueStats
    stored_no_limit: int = 0
    unit: Literal["messages", "bytes", "attempts"]
    is_optional_in_proto: bool = False  # QueueLimits expresses "no limit" by leaving it out, and rejects 0

    @property
    def setting(self) -> str:
        """The internal key of the cluster setting that holds this limit's default, such as `queues.deliveries`.

        The Raft log stores this key; users see `setting_name`.
        """
        return f"queues.{self.key}"

    @property
    def setting_name(self) -> str:
        """The user-facing name of the cluster setting with this limit's default, such as `queues.max_attempts`."""
        return f"queues.{self.name}"


@dataclass(frozen=True, slots=True, kw_only=True)
class Duration(Number):
    """A duration option, stored in milliseconds and written with a unit, such as `30s`."""

    is_age: bool = False  # see `parse_duration_ms`

    @property
    def name_without_unit(self) -> str:
        return self.name.removesuffix("_ms")

    @property
    def allowed(self) -> str:
        in_range = f"milliseconds from {self.minimum} to {self.maximum} ({write_duration(self.maximum)})"
        return f"0, or {in_range}" if self.zero and self.minimum else in_range

    @property
    def allowed_duration_syntax(self) -> str:
        """A description of the values that `parse` accepts, for error messages."""
        in_range = (
            f"a duration such as 30s or 5m, from {self.format_value(self.minimum)} to {self.format_value(self.maximum)}"
        )
        return f"0, or {in_range}" if self.zero and self.minimum else in_range

    def allows(self, value: object) -> bool:
        return Number.allows(self, value) or (bool(self.zero) and type(value) is int and value == 0)

    def parse(self, text: str, warn: Callable[[str], object] | None = None) -> int | None:
        """Return the milliseconds of `30s` or `30`, or None if the text is malformed or out of range."""
        milliseconds = parse_duration_ms(text, default_unit="s", is_age=self.is_age, warn=warn)
        return milliseconds if self.allows(milliseconds) else None

    def normalize(self, value: object) -> object:
        if isinstance(value, timedelta):
            return -(-value // timedelta(milliseconds=1))
        milliseconds = parse_duration_ms(value, is_age=self.is_age) if isinstance(value, str) else None
        return value if milliseconds is None else milliseconds

    def format_value(self, value: Any) -> str:
        return write_duration(value)


@dataclass(frozen=True, slots=True, kw_only=True)
class RateLimit(Number):
    """A rate limit option. Its text may include the period, which `expand_rate_limit_text` moves to its own option."""

    @property
    def allowed(self) -> str:
        period = write_duration(limits.RATE_PERIOD_MS_MAX)
        return f"a rate such as 100/m or 5/10s, with a period of up to {period}, or an integer from 0 to {self.maximum}"


def expand_rate_limit_text(options: Mapping[str, Any]) -> dict[str, Any]:
    """Return options in which a `rate_limit` such as `100/m` is replaced by a number and a period.

    Raises:
        InvalidOption: the period is given twice.
    """
    expanded = dict(options)
    for prefix in RATE_PREFIXES:
        limit, period = f"{prefix}rate_limit", f"{prefix}rate_period_ms"
        if (parsed := parse_rate(options.get(limit))) is None:
            continue
        if options.get(period) is not None:
            raise InvalidOption(
                period, f"the rate limit {options[limit]} includes its period; leave out the rate period"
            )
        expanded[limit], expanded[period] = parsed
    return expanded


@dataclass(frozen=True, slots=True, kw_only=True)
class OneOf(QueueField):
    """An enumerated option."""

    default: str
    choices: tuple[str, ...]
    off: str = ""  # The choice that is stored as "", if the option can be turned off.

    @property
    def allowed(self) -> str:
        return f"{', '.join(self.choices[:-1])} or {self.choices[-1]}"

    def allows(self, value: object) -> bool:
        return value in self.choices or (bool(self.off) and value == "")

    def normalize(self, value: object) -> object:
        choice = to_choice(value, self.choices)
        return "" if choice == self.off else choice


@dataclass(frozen=True, slots=True, kw_only=True)
class Name(QueueField):
    """An option that names an exchange or a routing key, or "" for none. Only its length is validated here."""

    default: str = ""

    @property
    def allowed(self) -> str:
        return f"a text of at most {limits.QUEUE_NAME_BYTES_MAX} bytes"

    def allows(self, value: object) -> bool:
        return isinstance(value, str) and len(value.encode(errors="replace")) <= limits.QUEUE_NAME_BYTES_MAX


@dataclass(frozen=True, slots=True, kw_only=True)
class Flag(QueueField):
    """A boolean option."""

    default: bool = False

    @property
    def allowed(self) -> str:
        return "true or false"

    def allows(self, value: object) -> bool:
        return isinstance(value, bool)

    def format_value(self, value: Any) -> str:
        return str(value).lower()
