"""The queues and bindings that a kombu connection has declared, and their creation in the cluster."""

import logging
import math
from dataclasses import dataclass, field, replace
from typing import Any, Final

from sybline import limits
from sybline.celery.transport import countdowns, results
from sybline.celery.transport.notices import log_once
from sybline.celery.transport.routing import Destination
from sybline.client.blocking import BlockingBroker
from sybline.client.errors import BrokerError
from sybline.queue_options import FEATURE_FIELDS

TEMPORARY: Final = "temporary/"  # The prefix of auto-delete queues.
QUEUE_SIZE: Final = 1_000_000  # Unless `queue_size` or the cluster sets one. Released programs rely on it.
# Of auto-delete queues, except for results. Release 0.2.0 cannot declare one that exists with another size.
TEMPORARY_QUEUE_SIZE: Final = 10_000
_OPTIONS_CACHED_S: Final = 30.0  # A sender notices a changed queue after this time.
_TIMEOUT: Final = "consumer_timeout_ms"
_FIXED: Final = {each.name for each in FEATURE_FIELDS if each.is_fixed}


@dataclass(slots=True)
class KombuDeclaration:
    """A queue as declared through kombu."""

    queue: str
    is_auto_delete: bool = False
    is_durable: bool = True
    options: dict[str, Any] = field(default_factory=dict)  # from its arguments
    can_hold_until_eta: bool = True  # as `countdowns.can_hold_until_eta` says
    checked_s: float = -math.inf  # when that was looked up

    @property
    def name(self) -> str:
        """The name of the queue in the cluster."""
        return TEMPORARY + self.queue if self.is_auto_delete else self.queue

    @property
    def is_temporary(self) -> bool:
        """Whether the cluster deletes the queue when it has no consumer."""
        return self.is_auto_delete or "expires_ms" in self.options

    @property
    def holds_results(self) -> bool:
        """Whether this is a result queue of Celery's `rpc://` backend."""
        return self.is_auto_delete and self.is_durable and results.is_result_queue(self.queue)


class Declarations:
    """The queues and bindings that one kombu connection has declared."""

    def __init__(self, queue_size: int | None) -> None:
        self._queue_size = queue_size  # None: the cluster's default
        self._queues: dict[str, KombuDeclaration] = {}
        self._bound: dict[str, set[str]] = {}  # queues, by exchange
        self._bindings: dict[str, frozenset[Destination]] = {}  # by queue; consumers' threads read them too

    def __contains__(self, queue: str) -> bool:
        return queue in self._queues

    def __getitem__(self, queue: str) -> KombuDeclaration:
        """Return the declaration of a queue, or that of a plain queue if there is none."""
        return self._queues.get(queue) or KombuDeclaration(queue)

    def forget(self, queue: str) -> None:
        """Forget a queue that was deleted."""
        self._queues.pop(queue, None)
        self._bindings.pop(queue, None)
        for queues in self._bound.values():
            queues.discard(queue)

    def note_binding(self, queue: str, exchange: str, binding: Destination) -> None:
        """Remember that an exchange routes to a queue."""
        self._bound.setdefault(exchange, set()).add(queue)
        self._bindings[queue] = self._bindings.get(queue, frozenset()) | {binding}

    def forget_binding(self, queue: str, binding: Destination) -> None:
        """Forget a binding that was removed."""
        self._bindings[queue] = self._bindings.get(queue, frozenset()) - {binding}

    def recreate(self, broker: BlockingBroker, declared: KombuDeclaration) -> None:
        """Create a deleted queue again, with its bindings."""
        self.declare(broker, declared)
        for binding in self._bindings.get(declared.queue, ()):
            broker.bind(declared.name, binding.key, exchange=binding.exchange)

    def declare(self, broker: BlockingBroker, declared: KombuDeclaration) -> None:
        """Create a queue unless it exists. Options that cannot be applied are logged and ignored, for compatibility."""
        self._queues[declared.queue] = declared
        if declared.holds_results and results.is_consumed(declared.name, broker):  # Celery declares it for each task.
            return
        options, size = declared.options, self._length_limit_kwargs(broker, declared)
        if declared.is_auto_delete and not declared.holds_results:
            options = {**options, "auto_delete": True}
        try:
            is_as_declared = _try_create_queue(broker, declared, size | options)
        except BrokerError as error:
            # Earlier releases ignored this argument, so it must not cost the queue its other options.
            if _TIMEOUT in options and error.reason in ("MEMBERS_TOO_OLD", "INVALID_ARGUMENT"):
                others = {name: value for name, value in declared.options.items() if name != _TIMEOUT}
                self.declare(broker, replace(declared, options=others))
                _log_queue_problem(declared, f"is used without its consumer timeout: {error}")
                return
            if error.reason != "MEMBERS_TOO_OLD":
                raise
            _try_create_queue(broker, declared, size)
            advice = "Upgrade all members, then delete the queue so that it is declared again."
            _log_queue_problem(
                declared,
                f"is used without {_format_options(options)}, which the cluster does not support yet. {advice}",
            )
        else:
            if options and not is_as_declared:
                _log_option_mismatches(broker, declared, options)
        if declared.holds_results:
            results.delete_at_exit(declared.name, broker)

    def _length_limit_kwargs(self, broker: BlockingBroker, declared: KombuDeclaration) -> dict[str, Any]:
        """Return the `create_queue` arguments for the queue's length limit.

        The transport option `queue_size` sets an explicit limit. Otherwise the limit is a default that policies may
        raise.
        """
        if declared.is_auto_delete and not declared.holds_results:
            return {"defaults": {"max_messages": TEMPORARY_QUEUE_SIZE}}
        if self._queue_size is None and broker.queue_defaults().max_messages == limits.QUEUE_MESSAGES_DEFAULT:
            return {"defaults": {"max_messages": QUEUE_SIZE}}
        return {"max_messages": self._queue_size}

    def can_hold_until_eta(self, broker: BlockingBroker, exchange: str, routing_key: str) -> bool:
        """Return whether `countdowns.can_hold_until_eta` is true for every declared queue the task may be routed to."""
        queues = list(self._bound.get(exchange, ())) if exchange else [routing_key]
        return all(_can_hold_until_eta(broker, self[queue]) for queue in queues if queue in self)


def _can_hold_until_eta(broker: BlockingBroker, declared: KombuDeclaration) -> bool:
    if (now_s := countdowns.clock.monotonic_s()) >= declared.checked_s + _OPTIONS_CACHED_S:
        try:
            declared.can_hold_until_eta = countdowns.can_hold_until_eta(broker.queue_info(declared.name))
        except BrokerError as error:
            if error.reason not in ("QUEUE_NOT_FOUND", "FORBIDDEN"):  # publishing may work all the same
                raise
            declared.can_hold_until_eta = True
        declared.checked_s = now_s
    return declared.can_hold_until_eta


def _try_create_queue(broker: BlockingBroker, declared: KombuDeclaration, options: dict[str, Any]) -> bool:
    """Create a queue. Return False if it exists with another size, routing key or option."""
    try:
        broker.create_queue(declared.name, key=declared.queue, **options)
    except BrokerError as error:
        if error.reason != "QUEUE_EXISTS":
            raise
        return False
    return True


def _log_option_mismatches(broker: BlockingBroker, declared: KombuDeclaration, options: dict[str, Any]) -> None:
    try:
        actual = broker.queue_info(declared.name).options
    except BrokerError as error:
        if error.reason != "QUEUE_NOT_FOUND":  # otherwise it was deleted just now, which the next call reports
            raise
        return
    missing = {name: value for name, value in options.items() if getattr(actual, name) != value}
    if not missing:
        return
    if fixed := sorted(_FIXED & missing.keys()):
        advice = (
            f"{' and '.join(fixed)} cannot change after creation: use a new queue name, or stop the producers, let the "
            f"queue drain, run `sybline queues delete {declared.name}` and restart the workers."
        )
    else:
        advice = f"Change that with `sybline queues update {declared.name}`."
    _log_queue_problem(declared, f"exists without {_format_options(missing)}, and is used as it is. {advice}")


def _format_options(options: dict[str, Any]) -> str:
    return ", ".join(f"{name}={value}" for name, value in options.items())


def _log_queue_problem(declared: KombuDeclaration, text: str) -> None:
    """Log a queue problem once: as a warning, or as info for Celery's own result, event and control queues."""
    is_celerys = declared.is_auto_delete and "max_priority" not in declared.options
    level = logging.INFO if is_celerys else logging.WARNING
    log_once(f"The queue {declared.name} {text}", level, subject=declared.name)
