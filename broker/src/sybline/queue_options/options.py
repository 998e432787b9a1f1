"""The table of queue options, and their encodings in the protos and in the log."""

from collections.abc import Mapping
from dataclasses import dataclass, field, fields, replace
from datetime import timedelta
from typing import Any, Final, Literal, TypeAlias, TypedDict, get_args

from sybline import limits
from sybline.queue_options.kinds import (
    Duration,
    Flag,
    Limit,
    Name,
    Number,
    OneOf,
    QueueField,
    RateLimit,
    expand_rate_limit_text,
)
from sybline.queue_options.rates import RATE_OPTIONS

Overflow: TypeAlias = Literal["reject", "skip", "drop_oldest"]
UniqueUntil: TypeAlias = Literal["delivery", "ack", "none", ""]
JobFiguresMode: TypeAlias = Literal["always", "never", "auto", ""]


def _option(definition: QueueField) -> Any:
    return field(default=None, metadata={"definition": definition})


@dataclass(frozen=True, slots=True, kw_only=True, repr=False)
class QueueOptions:
    """The options of a queue. None means unspecified, and a limit of 0 means unlimited."""

    max_messages: int | None = _option(
        Limit(
            since=1,
            key="messages",
            stored="size",
            unit="messages",
            minimum=1,
            maximum=limits.QUEUE_NUMBER_MAX,
            default=limits.QUEUE_MESSAGES_DEFAULT,
            applies_to_dead_letters=True,
            label="Max messages",
            description="maximum queue length, including scheduled messages, and by default unacked ones",
        )
    )
    max_bytes: int | None = _option(
        Limit(
            since=1,
            key="bytes",
            stored="max_bytes",
            unit="bytes",
            is_size=True,
            maximum=limits.QUEUE_BYTES_MAX,
            zero="no limit",
            applies_to_dead_letters=True,
            label="Max bytes",
            description="maximum total size of the message bodies, in bytes",
        )
    )
    max_attempts: int | None = _option(
        Limit(
            since=1,
            key="deliveries",
            stored="retry_limit",
            stored_no_limit=-1,
            unit="attempts",
            maximum=limits.QUEUE_NUMBER_MAX,
            zero="no limit, a failed message is always requeued",
            is_optional_in_proto=True,
            label="Max attempts",
            description="failed attempts until a message is dead-lettered",
        )
    )
    overflow: Overflow | None = _option(  # noqa: RUF009 - it returns a `field`
        OneOf(
            since=3,
            choices=get_args(Overflow),
            default="reject",
            applies_to_dead_letters=True,
            label="Overflow",
            description="what a full queue does: reject the publish, skip this queue only, or drop its oldest ready "
            "messages; exclusive and auto-delete queues skip by default, and cannot reject",
        )
    )
    limits_exclude_unacked: bool | None = _option(
        Flag(
            since=3,
            applies_to_dead_letters=True,
            label="Limits exclude unacked",
            description="do not count unacked messages toward the limits on messages and bytes",
        )
    )
    message_ttl_ms: int | None = _option(
        Duration(
            since=3,
            minimum=limits.TTL_MS_MIN,
            maximum=limits.TTL_MS_MAX,
            zero="no TTL",
            applies_to_dead_letters=True,
            label="Message TTL",
            description="time from when a message is first ready until it expires; a change applies to later messages",
        )
    )
    max_priority: int | None = _option(
        Number(
            since=3,
            maximum=limits.QUEUE_PRIORITY_MAX,
            zero="no priorities",
            is_fixed=True,
            label="Max priority",
            description="highest priority level; a message with a higher priority gets this one",
        )
    )
    retry_delay_ms: int | None = _option(
        Duration(
            since=3,
            maximum=limits.BACKOFF_MS_MAX,
            zero="no backoff",
            applies_to_dead_letters=True,
            label="Retry delay",
            description="backoff after the first failed attempt; a nack's own delay overrides it",
        )
    )
    retry_delay_max_ms: int | None = _option(
        Duration(
            since=3,
            minimum=1,
            maximum=limits.BACKOFF_MS_MAX,
            default=3_600_000,
            applies_to_dead_letters=True,
            label="Max retry delay",
            description="longest backoff; the default rises to a longer retry delay",
        )
    )
    retry_factor: int | None = _option(
        Number(
            since=3,
            minimum=1,
            maximum=limits.RETRY_FACTOR_MAX,
            default=2,
            applies_to_dead_letters=True,
            label="Retry factor",
            description="multiplies the retry delay after each further failed attempt",
        )
    )
    retry_jitter_percent: int | None = _option(
        Number(
            since=3,
            maximum=100,
            default=20,
            applies_to_dead_letters=True,
            label="Retry jitter",
            description="each backoff is longer by up to this many percent",
        )
    )
    dead_letter_exchange: str | None = _option(
        Name(
            since=3,
            label="Dead-letter exchange",
            description="exchange that receives the dead letters, in place of a dead-letter queue of its own",
        )
    )
    dead_letter_routing_key: str | None = _option(
        Name(
            since=3,
            label="Dead-letter routing key",
            description="routing key of the dead letters, which otherwise keep theirs; "
            "without a dead-letter exchange, they go to the queues bound to this key",
        )
    )
    empty_dead_letter_routing_key: bool | None = _option(
        Flag(
            since=4,
            label="Empty dead-letter routing key",
            description="dead letters go to the dead-letter exchange with the empty routing key, instead of their own",
        )
    )
    drop_unroutable_dead_letters: bool | None = _option(
        Flag(
            since=3,
            label="Drop unroutable dead letters",
            description="drop a dead letter whose exchange or routing key leads to no queue, instead of parking it",
        )
    )
    single_active_consumer: bool | None = _option(
        Flag(
            since=3,
            applies_to_dead_letters=True,
            label="Single active consumer",
            description="deliver only to the oldest consumer; the next one takes over when it ends",
        )
    )
    exclusive: bool | None = _option(
        Flag(
            since=3,
            is_fixed=True,
            label="Exclusive",
            description="allow one consumer, of the declaring user, and delete the queue when it ends, "
            f"or if none starts within {limits.UNCLAIMED_QUEUE_MS // 1000} s",
        )
    )
    auto_delete: bool | None = _option(
        Flag(since=3, is_fixed=True, label="Auto-delete", description="delete the queue when its last consumer ends")
    )
    expires_ms: int | None = _option(
        Duration(
            since=3,
            minimum=limits.QUEUE_EXPIRY_MS_MIN,
            maximum=limits.TTL_MS_MAX,
            zero="never",
            label="Expires when idle",
            description="delete the queue and its messages after this long without a consumer, fetch or declaration",
        )
    )
    retention_ms: int | None = _option(
        Duration(
            since=5,
            minimum=limits.RETENTION_MS_MIN,
            maximum=limits.RETENTION_MS_MAX,
            zero="no limit by age",
            is_age=True,
            label="Retention",
            description="streams only: delete the messages that are older than this",
        )
    )
    retention_bytes: int | None = _option(
        Number(
            since=5,
            maximum=limits.QUEUE_BYTES_MAX,
            zero="no limit by size",
            is_size=True,
            label="Retention bytes",
            description="streams only: keep this many bytes of the newest messages, and delete older ones",
        )
    )
    paused: bool | None = _option(
        Flag(
            since=6,
            applies_to_dead_letters=True,
            label="Paused",
            description="deliver no messages; publishes and acks go on",
        )
    )
    rate_limit: int | None = _option(
        RateLimit(
            since=6,
            maximum=limits.RATE_LIMIT_MAX,
            zero="no limit",
            applies_to_dead_letters=True,
            label="Rate limit",
            description="most deliveries per rate period, to all consumers together; 100/m sets the period too",
        )
    )
    rate_period_ms: int | None = _option(
        Duration(
            since=6,
            maximum=limits.RATE_PERIOD_MS_MAX,
            zero="one second",
            applies_to_dead_letters=True,
            label="Rate period",
            description="the time to which the rate limit refers",
        )
    )
    rate_burst: int | None = _option(
        Number(
            since=6,
            maximum=limits.RATE_LIMIT_MAX,
            zero="one second's worth, and at least 2",
            applies_to_dead_letters=True,
            label="Rate burst",
            description="most deliveries at once, after the rate limit was not used for a while",
        )
    )
    max_unacked: int | None = _option(
        Number(
            since=6,
            maximum=limits.QUEUE_NUMBER_MAX,
            zero="no limit",
            applies_to_dead_letters=True,
            label="Max unacked",
            description="most messages that all consumers together hold",
        )
    )
    group_max_unacked: int | None = _option(
        Number(
            since=6,
            maximum=limits.QUEUE_NUMBER_MAX,
            zero="one of each group, the oldest first",
            label="Max unacked per group",
            description="most messages of one group that consumers hold, and groups take turns",
        )
    )
    consumer_timeout_ms: int | None = _option(
        Duration(
            since=7,
            minimum=limits.CONSUMER_TIMEOUT_MS_MIN,
            maximum=limits.TTL_MS_MAX,
            zero="an hour over gRPC, and a day over AMQP",
            applies_to_dead_letters=True,
            label="Consumer timeout",
            description="how long a consumer may hold a message before it is requeued; a change applies at once",
        )
    )
    unique_until: UniqueUntil | None = _option(  # noqa: RUF009 - it returns a `field`
        OneOf(
            since=7,
            choices=("delivery", "ack", "none"),
            off="none",
            default="",
            label="Unique until",
            description="drop a publish while a message with the same unique key awaits its first delivery, or its ack",
        )
    )
    unique_for_ms: int | None = _option(
        Duration(
            since=7,
            maximum=limits.UNIQUE_FOR_MS_MAX,
            zero="no such time",
            label="Unique for",
            description="drop a publish for this long after a message with the same unique key was stored",
        )
    )
    group_rate_limit: int | None = _option(
        RateLimit(
            since=7,
            maximum=limits.RATE_LIMIT_MAX,
            zero="no limit",
            label="Rate limit per group",
            description="most deliveries of one group per period, and groups take turns; 100/m sets the period too",
        )
    )
    group_rate_period_ms: int | None = _option(
        Duration(
            since=7,
            maximum=limits.RATE_PERIOD_MS_MAX,
            zero="one second",
            label="Rate period per group",
            description="the time to which the rate limit per group refers",
        )
    )
    group_rate_burst: int | None = _option(
        Number(
            since=7,
            maximum=limits.RATE_LIMIT_MAX,
            zero="one second's worth, and at least 2",
            label="Rate burst per group",
            description="most deliveries of one group at once, after it has not used its rate limit for a while",
        )
    )
    job_figures: JobFiguresMode | None = _option(  # noqa: RUF009 - it returns a `field`
        OneOf(
            since=8,
            choices=("always", "never", "auto"),
            off="auto",
            default="",
            label="Job figures",
            description="count outcomes, wait and run time for each job name; auto does so with the job defaults",
        )
    )
    job_history_ms: int | None = _option(
        Duration(
            since=9,
            minimum=limits.RETENTION_MS_MIN,
            maximum=limits.JOB_HISTORY_MS_MAX,
            zero="no history",
            label="Job history",
            description="keep a record of each finished run for this long; turning it off deletes the records",
        )
    )

    def __repr__(self) -> str:
        return f"QueueOptions({', '.join(f'{name}={value!r}' for name, value in self.specified().items())})"

    @property
    def is_exclusive_or_auto_delete(self) -> bool:
        """Whether the queue is exclusive or auto-delete, and so belongs to the program that consumes from it."""
        return bool(self.exclusive or self.auto_delete)

    @property
    def has_zero_length_limit(self) -> bool:
        """Whether `max_messages=0` means a limit of zero, like RabbitMQ's `x-max-length: 0`, and not unlimited."""
        return type(self.max_messages) is int and not self.max_messages and self.limits_exclude_unacked is True

    def specified(self) -> dict[str, Any]:
        """Return the options that are specified, by name."""
        return {each.name: value for each in FIELDS if (value := getattr(self, each.name)) is not None}

    def limits(self) -> dict[str, Any]:
        """Return those of max_messages, max_bytes and max_attempts that are specified, by name."""
        return {each.name: value for each in LIMITS if (value := getattr(self, each.name)) is not None}

    def non_limit_options(self) -> dict[str, Any]:
        """Return the specified options other than max_messages, max_bytes and max_attempts, by name."""
        return {each.name: value for each in FEATURE_FIELDS if (value := getattr(self, each.name)) is not None}

    def non_default_non_limit_options(self) -> dict[str, Any]:
        """Return the options that differ from their defaults, except max_messages, max_bytes and max_attempts."""
        return {name: value for name, value in self.non_limit_options().items() if value != _FEATURE_DEFAULTS[name]}

    def with_defaults(self, defaults: "QueueOptions") -> "QueueOptions":
        """Return these options, with the unspecified ones taken from `defaults`."""
        return replace(defaults, **self.specified())

    def completed(self) -> "QueueOptions":
        """Return a copy with built-in defaults filled in, except for max_messages, max_bytes and max_attempts."""
        # A full exclusive or auto-delete queue skips messages instead of rejecting the publish (F-11).
        overflow: dict[str, Any] = {"overflow": "skip"} if self.is_exclusive_or_auto_delete else {}
        return QueueOptions(**_FEATURE_DEFAULTS | overflow | self.specified()).with_max_retry_delay_raised(self)

    def with_max_retry_delay_raised(self, requested: "QueueOptions") -> "QueueOptions":
        """Return these options with a default `retry_delay_max_ms` increased to at least `retry_delay_ms`.

        It is left unchanged if `requested` specifies it.
        """
        most_ms = _FEATURE_DEFAULTS["retry_delay_max_ms"]
        if requested.retry_delay_max_ms is None and self.retry_delay_max_ms == most_ms < (self.retry_delay_ms or 0):
            return replace(self, retry_delay_max_ms=self.retry_delay_ms)
        return self

    @classmethod
    def read(cls, given: Mapping[str, object]) -> "QueueOptions":
        """Parse and validate options given by name. Values may be text, such as `30s` or `drop-oldest`.

        Raises:
            InvalidOption: a value is out of range.
            TypeError: an option name is unknown.
        """
        given = expand_rate_limit_text(given)
        values: dict[str, Any] = {**given, **{each.name: each.normalize(given.get(each.name)) for each in FIELDS}}
        options = cls(**values)
        options.check()
        return options

    def check(self) -> None:
        """Raise InvalidOption, a ValueError, unless every specified option is in its range."""
        for each in FIELDS:
            if (value := getattr(self, each.name)) is not None and not (
                each.name == "max_messages" and self.has_zero_length_limit
            ):
                each.check(value)

    # --- settings and definitions ---
    @classmethod
    def from_settings(cls, settings: Mapping[str, Any]) -> "QueueOptions":
        """Return the cluster's default limits, given its settings by name, as numbers or as text."""
        values: dict[str, Any] = {each.name: int(settings.get(each.setting) or each.default) for each in LIMITS}
        return cls(**values)

    @classmethod
    def from_keys(cls, values: Mapping[str, Any]) -> "QueueOptions":
        """Parse a queue's options from a definitions file, where limits have other names, such as `deliveries`."""
        named: dict[str, Any] = {each.name: values.get(each.key) for each in LIMITS}
        return cls(**named | {each.name: values.get(each.name) for each in FEATURE_FIELDS})

    def to_keys(self) -> dict[str, Any]:
        """Return the options as an entry of a definitions file, without the non-limit options at their default."""
        by_key = {each.key: value for each in LIMITS if (value := getattr(self, each.name)) is not None}
        return by_key | self.non_default_non_limit_options()

    # --- protos ---
    @classmethod
    def from_proto(cls, options: Any) -> "QueueOptions":
        """Return the options in the proto message QueueOptions or PartialLimits."""
        return cls(**{described.name: value for described, value in options.ListFields()})

    @classmethod
    def from_limits(cls, message: Any) -> "QueueOptions":
        """Convert a QueueLimits proto. A 0 means unlimited where the limit allows that, and otherwise unspecified."""
        values: dict[str, Any] = {
            each.name: getattr(message, each.key) or (0 if each.zero else None) for each in LIMITS
        }
        return cls(**values)

    @classmethod
    def from_queue(cls, queue: Any) -> "QueueOptions":
        """Return all options of the proto message Queue."""
        return cls.from_proto(queue.options).completed()

    @classmethod
    def effective_of(cls, queue: Any) -> "QueueOptions":
        """Return the effective options of a Queue proto, after the matching policies are applied."""
        if not queue.HasField("effective_options"):
            return cls.from_queue(queue)
        return cls.from_proto(queue.effective_options).completed()

    def to_limits(self) -> dict[str, Any]:
        """Return the fields of the proto message QueueLimits."""
        return {each.key: value for each in LIMITS if (value := getattr(self, each.name))}

    # --- the log ---
    @classmethod
    def from_stored(cls, stored: object, *, dead_letters: bool) -> "QueueOptions":
        """Decode the limits stored in a command, a QueueConfig or QueueStats."""
        values: dict[str, Any] = {each.name: max(0, getattr(stored, each.stored, 0)) for each in LIMITS}
        if dead_letters and getattr(stored, "retry_limit", None) == 0:
            values["max_attempts"] = 1  # the original API's default (N-4)
        return cls(**values)

    @classmethod
    def from_stored_non_limit_options(cls, features: object) -> "QueueOptions":
        """Convert the state machine's stored options: all but max_messages, max_bytes and max_attempts."""
        return cls(**{each.name: getattr(features, each.name) for each in FEATURE_FIELDS})

    def to_stored(self) -> dict[str, Any]:
        """Return the limits as fields of a state machine command. All limits must be specified."""
        return {each.stored: getattr(self, each.name) or each.stored_no_limit for each in LIMITS}


class QueueKeywords(TypedDict, total=False):
    """`QueueOptions` as keyword arguments, for editors and type checkers."""

    max_messages: int | None
    max_bytes: int | str | None
    max_attempts: int | None
    overflow: Overflow | None
    limits_exclude_unacked: bool | None
    message_ttl_ms: int | timedelta | str | None
    max_priority: int | None
    retry_delay_ms: int | timedelta | str | None
    retry_delay_max_ms: int | timedelta | str | None
    retry_factor: int | None
    retry_jitter_percent: int | None
    dead_letter_exchange: str | None
    dead_letter_routing_key: str | None
    empty_dead_letter_routing_key: bool | None
    drop_unroutable_dead_letters: bool | None
    single_active_consumer: bool | None
    exclusive: bool | None
    auto_delete: bool | None
    expires_ms: int | timedelta | str | None
    retention_ms: int | timedelta | str | None
    retention_bytes: int | str | None
    paused: bool | None
    rate_limit: int | str | None
    rate_period_ms: int | timedelta | str | None
    rate_burst: int | None
    max_unacked: int | None
    group_max_unacked: int | None
    consumer_timeout_ms: int | timedelta | str | None
    unique_until: UniqueUntil | None
    unique_for_ms: int | timedelta | str | None
    group_rate_limit: int | str | None
    group_rate_period_ms: int | timedelta | str | None
    group_rate_burst: int | None
    job_figures: JobFiguresMode | None
    job_history_ms: int | timedelta | str | None


FIELDS: Final[tuple[QueueField, ...]] = tuple(
    replace(each.metadata["definition"], name=each.name) for each in fields(QueueOptions)
)
BY_NAME: Final[Mapping[str, QueueField]] = {each.name: each for each in FIELDS}
GROUP_EXCEPTION_OPTIONS: Final = ("paused", *RATE_OPTIONS, "max_unacked")  # A single group can have them too.
FLOW_OPTIONS: Final = (*GROUP_EXCEPTION_OPTIONS, "group_max_unacked", *(f"group_{name}" for name in RATE_OPTIONS))
UNIQUE_OPTIONS: Final = ("unique_until", "unique_for_ms")
LIMITS: Final = tuple(each for each in FIELDS if isinstance(each, Limit))
FEATURE_FIELDS: Final = tuple(each for each in FIELDS if not isinstance(each, Limit))
_FEATURE_DEFAULTS: Final[dict[str, Any]] = {each.name: each.default for each in FEATURE_FIELDS}
DEFAULTS: Final = QueueOptions.from_settings({}).completed()
