"""The options of a queue as the state keeps them. `queue_options` has their ranges and descriptions."""

import sys
from collections.abc import Mapping
from typing import Any, ClassVar, Final, Literal, NamedTuple, TypeAlias

from msgspec import structs

from sybline import limits
from sybline.queue_options import FEATURE_FIELDS, FLOW_OPTIONS
from sybline.queue_options.rates import Rate
from sybline.state_machine.versions import DELIVERY_FEATURES, Stored, StoredMap

Overflow: TypeAlias = Literal["reject", "skip", "drop_oldest"]
Options: TypeAlias = Mapping[str, Any]  # By their names in `queue_options`.
NO_LIMITS: Final[Options] = {"max_messages": limits.QUEUE_NUMBER_MAX, "max_bytes": 0, "max_attempts": 0}
NO_RETRY_LIMIT: Final = -1


class QueueConfig(Stored, frozen=True):
    """The limits of a queue."""

    size: int  # the length limit, in messages
    retry_limit: int  # -1 means no limit and 0 means unset; see `requeuing.py`
    dead_letter: bool
    max_bytes: int  # 0 means no limit


class QueueFeatures(StoredMap, frozen=True, kw_only=True):
    """The queue options that are not in QueueConfig. Their state versions come from `queue_options`."""

    message_ttl_ms: int = 0
    overflow: Overflow = "reject"
    max_priority: int = 0
    retry_delay_ms: int = 0
    retry_delay_max_ms: int = 3_600_000
    retry_factor: int = 2
    retry_jitter_percent: int = 20
    dead_letter_exchange: str = ""
    dead_letter_routing_key: str = ""  # If it is empty, see `keeps_routing_keys`.
    single_active_consumer: bool = False
    exclusive: bool = False
    auto_delete: bool = False
    expires_ms: int = 0
    limits_exclude_unacked: bool = False
    drop_unroutable_dead_letters: bool = False
    empty_dead_letter_routing_key: bool = False
    retention_ms: int = 0  # Only a stream has these two.
    retention_bytes: int = 0
    paused: bool = False
    rate_limit: int = 0
    rate_period_ms: int = 0
    rate_burst: int = 0
    max_unacked: int = 0
    group_max_unacked: int = 0
    consumer_timeout_ms: int = 0  # Only the explicit option; see `consumer_timeout.py`.
    unique_until: Literal["", "delivery", "ack"] = ""
    unique_for_ms: int = 0
    group_rate_limit: int = 0
    group_rate_period_ms: int = 0
    group_rate_burst: int = 0
    job_figures: Literal["", "always", "never"] = ""
    job_history_ms: int = 0
    since = DELIVERY_FEATURES
    fields_since: ClassVar = {each.name: each.since for each in FEATURE_FIELDS}

    @property
    def has_flow_control(self) -> bool:
        """Return whether any option of flow control is set."""
        return any(getattr(self, name) for name in FLOW_OPTIONS)

    @property
    def is_unique(self) -> bool:
        """Return whether the queue reads the unique keys of publishes."""
        return self.unique_until != "" or self.unique_for_ms > 0

    @property
    def rate(self) -> Rate | None:
        """Return the rate limit with its defaults filled in, or None if there is none."""
        return Rate.of(self.rate_limit, self.rate_period_ms, self.rate_burst) if self.rate_limit else None

    @property
    def routes_dead_letters(self) -> bool:
        """Return whether dead letters go to an exchange. A routing key alone means the default exchange."""
        return bool(self.dead_letter_exchange or self.dead_letter_routing_key)

    @property
    def keeps_routing_keys(self) -> bool:
        """Return whether dead letters go to an exchange with their original routing key (D-8)."""
        return bool(self.dead_letter_exchange) and not (
            self.dead_letter_routing_key or self.empty_dead_letter_routing_key
        )

    @property
    def skips_dead_letters_when_full(self) -> bool:
        """Return whether a dead letter skips this queue when it is full, provided another target accepts it."""
        return self.overflow == "skip" and (self.exclusive or self.auto_delete)

    @property
    def is_temporary(self) -> bool:
        """Return whether the cluster deletes the queue once it is unused."""
        return self.exclusive or self.auto_delete or self.expires_ms > 0


DEFAULT_FEATURES: Final = QueueFeatures()
FIXED_FIELDS: Final = ("max_priority", "exclusive", "auto_delete")  # They cannot change after creation.


class StoredOptions(NamedTuple):
    """The complete options of a queue, in the form that the state machine stores."""

    config: QueueConfig
    features: QueueFeatures = DEFAULT_FEATURES

    @classmethod
    def of(cls, options: Options, *, dead_letters: bool) -> "StoredOptions":
        """Build the stored form from a mapping of option names to values; the inverse of `by_name`."""
        others = dict(options)
        size, max_bytes, attempts = map(others.pop, NO_LIMITS)
        if "overflow" in others:  # msgspec omits a default only if it is the same object, as it is after a restart.
            others["overflow"] = sys.intern(others["overflow"])
        return cls(QueueConfig(size, attempts or NO_RETRY_LIMIT, dead_letters, max_bytes), QueueFeatures(**others))

    def by_name(self) -> dict[str, Any]:
        """Return the options by name. A legacy retry limit of 0 with a dead-letter queue becomes one attempt (N-4)."""
        config = self.config
        attempts = max(0, config.retry_limit or int(config.dead_letter))
        named = {"max_messages": config.size, "max_bytes": config.max_bytes, "max_attempts": attempts}
        return named | structs.asdict(self.features)
