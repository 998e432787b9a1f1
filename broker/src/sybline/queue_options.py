"""The options of a queue, defined once.

`FIELDS` is the table from which the API, the client, the command line, definitions, the audit log, the console and the
reference take names, ranges and descriptions. Everywhere, an option that is left out has its default, and 0 means no
limit. Only this module knows how the released protos and the log encode that.

The command line imports this module at every start, so it must not import protobuf.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field, fields, replace
from typing import Any, Final, Literal, TypedDict

from sybline import limits


@dataclass(frozen=True, slots=True, kw_only=True)
class QueueField:
    """One option of a queue, with its spelling at each entry point."""

    name: str = ""  # in Python, in definitions, in the audit log and in the proto message QueueOptions
    key: str  # in the proto message QueueLimits, in exports and in the setting; also an alias of flag and name
    python_alias: str = ""  # the keyword of release 0.2.0
    stored: str  # the attribute of commands and of QueueStats
    stored_no_limit: int = 0
    unit: Literal["messages", "bytes", "attempts"]
    maximum: int
    no_limit: str = ""  # what 0 means; empty if 0 is not allowed
    default: int = 0  # if the setting is not set
    is_optional_in_proto: bool = False  # QueueLimits expresses "no limit" by leaving it out, and rejects 0
    applies_to_dead_letters: bool = True  # a dead-letter queue has it too, and starts with the value of its queue
    label: str
    description: str

    @property
    def minimum(self) -> int:
        """The smallest allowed value."""
        return 0 if self.no_limit else 1

    @property
    def flags(self) -> tuple[str, ...]:
        """The command-line flag, followed by its released alias."""
        return tuple(dict.fromkeys("--" + name.replace("_", "-") for name in (self.name, self.key)))

    @property
    def setting(self) -> str:
        """The cluster setting that gives the default."""
        return f"queues.{self.key}"

    @property
    def help(self) -> str:
        """The description, including the meaning of 0."""
        return f"{self.description}; 0: {self.no_limit}" if self.no_limit else self.description

    def check(self, value: object) -> None:
        """Raise ValueError unless the value is a whole number in the allowed range."""
        if not isinstance(value, int) or isinstance(value, bool) or not self.minimum <= value <= self.maximum:
            raise ValueError(f"{self.name} must be a whole number from {self.minimum} to {self.maximum}, not {value!r}")


def _option(definition: QueueField) -> Any:
    return field(default=None, metadata={"definition": definition})


@dataclass(frozen=True, slots=True, kw_only=True)
class QueueOptions:
    """The limits of a queue. An option is None if it is not specified, and 0 if there is no limit."""

    max_messages: int | None = _option(
        QueueField(
            key="messages",
            python_alias="size",
            stored="size",
            unit="messages",
            maximum=limits.QUEUE_NUMBER_MAX,
            default=limits.QUEUE_MESSAGES_DEFAULT,
            label="Max messages",
            description="maximum queue length, including unacked messages; a full queue rejects publishes",
        )
    )
    max_bytes: int | None = _option(
        QueueField(
            key="bytes",
            stored="max_bytes",
            unit="bytes",
            maximum=limits.QUEUE_BYTES_MAX,
            no_limit="no limit",
            label="Max bytes",
            description="maximum total size of the message bodies, in bytes",
        )
    )
    max_attempts: int | None = _option(
        QueueField(
            key="deliveries",
            python_alias="retry_limit",
            stored="retry_limit",
            stored_no_limit=-1,
            unit="attempts",
            maximum=limits.QUEUE_NUMBER_MAX,
            no_limit="no limit, a failed message is always requeued",
            is_optional_in_proto=True,
            applies_to_dead_letters=False,
            label="Max attempts",
            description="failed attempts until a message is dead-lettered, or deleted if there is no dead-letter queue",
        )
    )

    def specified(self) -> dict[str, int]:
        """Return the options that are specified, by name."""
        return {each.name: value for each in FIELDS if (value := getattr(self, each.name)) is not None}

    def with_defaults(self, defaults: "QueueOptions") -> "QueueOptions":
        """Return these options, with the unspecified ones taken from `defaults`."""
        return replace(defaults, **self.specified())

    def check(self) -> None:
        """Raise ValueError unless every specified option is in its range."""
        for each in FIELDS:
            if (value := getattr(self, each.name)) is not None:
                each.check(value)

    @classmethod
    def from_settings(cls, settings: Mapping[str, Any]) -> "QueueOptions":
        """Return the cluster's defaults, given its settings by name, as numbers or as text."""
        return cls(**{each.name: int(settings.get(each.setting) or each.default) for each in FIELDS})

    @classmethod
    def from_keys(cls, values: Mapping[str, Any]) -> "QueueOptions":
        """Return the options in a mapping by `QueueField.key`, such as the definition of a queue."""
        return cls(**{each.name: values.get(each.key) for each in FIELDS})

    def to_keys(self) -> dict[str, int]:
        """Return the specified options by `QueueField.key`."""
        return {each.key: value for each in FIELDS if (value := getattr(self, each.name)) is not None}

    @classmethod
    def from_proto(cls, options: Any) -> "QueueOptions":
        """Return the options in the proto message QueueOptions."""
        return cls(**{each.name: getattr(options, each.name) for each in FIELDS if options.HasField(each.name)})

    @classmethod
    def from_limits(cls, message: Any) -> "QueueOptions":
        """Return the options in the proto message QueueLimits, where only a mandatory limit can be unspecified."""
        return cls(**{each.name: getattr(message, each.key) or (0 if each.no_limit else None) for each in FIELDS})

    def to_limits(self) -> dict[str, Any]:
        """Return the fields of the proto message QueueLimits."""
        return {each.key: value for each in FIELDS if (value := getattr(self, each.name))}

    def to_request(self, defaults: "QueueOptions | None" = None) -> dict[str, Any]:
        """Return the fields of a CreateQueueRequest.

        Members of release 0.2.0 read only `limits`, which cannot leave a single limit unspecified. They get
        `defaults` for the others, or else no limit.
        """
        if not (specified := self.specified()):
            return {}
        return {"options": specified, "limits": self.with_defaults(defaults or self).to_limits()}

    @classmethod
    def from_stored(cls, stored: object, *, dead_letters: bool) -> "QueueOptions":
        """Return what the limits in a command, a QueueConfig or QueueStats mean."""
        values = {each.name: max(0, getattr(stored, each.stored, 0)) for each in FIELDS}
        if dead_letters and getattr(stored, "retry_limit", None) == 0:
            values["max_attempts"] = 1  # the original API's default (N-4)
        return cls(**values)

    def to_stored(self) -> dict[str, Any]:
        """Return the fields of a command. All options must be specified."""
        return {each.stored: getattr(self, each.name) or each.stored_no_limit for each in FIELDS}


class QueueKeywords(TypedDict, total=False):
    """`QueueOptions` as keyword arguments, for editors and type checkers."""

    max_messages: int | None
    max_bytes: int | None
    max_attempts: int | None


FIELDS: Final[tuple[QueueField, ...]] = tuple(
    replace(each.metadata["definition"], name=each.name) for each in fields(QueueOptions)
)
DEFAULTS: Final = QueueOptions.from_settings({})


def fill_ratios(messages: int, messages_max: int, size_bytes: int, bytes_max: int) -> dict[str, float]:
    """Return how much of each limit a queue uses, by "messages" and "bytes". At 1 or more, the queue is full.

    Args:
        messages: The messages in the queue, in all states.
        messages_max: Its limit of messages.
        size_bytes: The size of all bodies.
        bytes_max: Its limit of bytes. If a limit is 0, there is none, and the result has no ratio for it.
    """
    ratios = {"messages": messages / messages_max} if messages_max else {}
    if bytes_max:
        # Bodies rarely add up to the limit exactly, so the queue counts as full once no average body fits.
        is_full = messages > 0 and size_bytes + size_bytes / messages > bytes_max
        ratios["bytes"] = max(float(is_full), size_bytes / bytes_max)
    return ratios
