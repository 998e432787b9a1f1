"""Publishes the messages of one kombu connection, with a fallback for clusters too old for publish options."""

import asyncio
import itertools
import logging
import math
import re
from time import monotonic
from typing import Any, Final, TypeAlias

from kombu.exceptions import InconsistencyError
from kombu.utils.json import dumps

from sybline.amqp_codec.properties import UNIQUE_RULE_HEADERS
from sybline.celery.envelope import ETA_HEADER
from sybline.celery.transport import countdowns
from sybline.celery.transport.arguments import read_properties
from sybline.celery.transport.declarations import TEMPORARY, Declarations
from sybline.celery.transport.notices import log_once
from sybline.celery.transport.results import is_result_queue
from sybline.celery.transport.routing import Destination, destinations_of
from sybline.celery.transport.sends import publish_once
from sybline.client.blocking import BlockingBroker
from sybline.client.errors import BrokerError, PublishError
from sybline.client.frame import NO_ROUTE, Skipped
from sybline.client.publish_options import PublishKeywords
from sybline.jobs.frameworks import CELERY
from sybline.jobs.schedule_headers import SCHEDULE_HEADER

TOO_OLD_S: Final = 5.0  # After MEMBERS_TOO_OLD, which ends the publish stream, options are left out for this long.
# Unlike a unary call's error, a publish stream's rejection has no metadata: only its text names the full queue.
_FULL_AND_TEMPORARY: Final = re.compile(f"queue is full: '({re.escape(TEMPORARY)}.*)' holds ")
_HOSTNAME_MAX: Final = 255
_ABANDONED_MAX: Final = 100  # queues deleted for one message
_TRANSIENT: Final = 1  # delivery mode of messages that may be lost, such as events
_Outcomes: TypeAlias = dict[Destination, Skipped | BaseException | None]
log = logging.getLogger(__name__)


class Publisher:
    """Routes kombu messages, and reports those that a queue has rejected."""

    def __init__(self, declarations: Declarations, *, expiry_grace_s: float) -> None:
        self._declarations = declarations
        self._expiry_grace_s = expiry_grace_s
        self._too_old_until_s = -math.inf
        self.duplicates = 0  # The publishes that a queue has dropped.

    def publish(
        self, broker: BlockingBroker, message: dict[str, Any], exchange: str, kind: str | None, routing_key: str
    ) -> None:
        """Publish a message and wait until it is stored. An unroutable transient message is dropped, as in AMQP.

        Raises:
            InconsistencyError: a persistent message is unroutable.
            PublishError: a queue is full, or the message is invalid.
        """
        body = dumps(message).encode()
        delay_s = self._delay_s(broker, message, exchange, routing_key)
        options = read_properties(message, delay_s=delay_s, expiry_grace_s=self._expiry_grace_s)
        is_transient = message["properties"].get("delivery_mode") == _TRANSIENT
        is_broadcast = kind in ("fanout", "topic")
        is_routed, rejected = False, None
        own: dict[Destination, Any] = {
            to: _with_sender_header(options, message) if to.exchange else options
            for to in destinations_of(exchange, kind, routing_key)
        }
        outcomes = self._publish_together(broker, body, own) if len(own) > 1 else {}
        for destination, chosen in own.items():
            try:
                is_routed |= self._publish_to(broker, destination, body, chosen, outcomes, is_broadcast=is_broadcast)
            except PublishError as error:  # the queues of the other destinations still get the message
                rejected = error
        if rejected is not None:
            if not (kind == "topic" and is_transient and rejected.reason == "QUEUE_FULL"):
                raise rejected
            # A worker would buffer the event in memory, for as long as one monitor is stuck.
            log.warning("Dropping the event %s for some consumers: %s", routing_key, rejected)
        if is_routed or is_transient or kind == "fanout":
            return
        if exchange:
            raise InconsistencyError(f"no queue is bound to exchange {exchange!r} with routing key {routing_key!r}")
        if is_result_queue(routing_key) and routing_key not in self._declarations:
            log.info("Dropping a result for %s, because the process that sent the task has ended", routing_key)
            return
        self._declarations.declare(broker, self._declarations[routing_key])  # it was deleted since it was declared
        _raise_if_temporary_queue_skipped(self._publish_with_fallback(broker, Destination(routing_key), body, options))

    def _delay_s(self, broker: BlockingBroker, message: dict[str, Any], exchange: str, routing_key: str) -> float:
        """Return the broker-side delay for a task's eta, or 0 if the task is due soon and may wait in a worker."""
        if ETA_HEADER in (headers := message["headers"]) and not headers.get(CELERY.eta):
            return countdowns.seconds_in_broker(headers)
        due_in_s = countdowns.seconds_until_due(headers) if CELERY.name in headers else 0.0
        may_hold = 0 < due_in_s <= countdowns.HELD_S and countdowns.may_task_wait_in_worker(message["headers"])
        if may_hold and self._declarations.can_hold_until_eta(broker, exchange, routing_key):
            return 0.0
        return due_in_s

    def _publish_together(
        self, broker: BlockingBroker, body: bytes, destinations: dict[Destination, PublishKeywords]
    ) -> _Outcomes:
        """Publish to all destinations in one commit, and return the outcomes. Omit those that need the fallback."""
        if monotonic() < self._too_old_until_s:
            return {}
        client = broker._async_broker

        async def publish_all() -> _Outcomes:
            calls = [
                client.publish(to.key, body, **(own | {"exchange": to.exchange})) for to, own in destinations.items()
            ]
            return dict(zip(destinations, await asyncio.gather(*calls, return_exceptions=True), strict=True))

        outcomes = broker._loop.run(publish_all)
        return {to: each for to, each in outcomes.items() if getattr(each, "reason", "") != "MEMBERS_TOO_OLD"}

    def _publish_to(
        self,
        broker: BlockingBroker,
        to: Destination,
        body: bytes,
        options: PublishKeywords,
        outcomes: _Outcomes,
        *,
        is_broadcast: bool,
    ) -> bool:
        """Publish to one destination, unless `outcomes` has its outcome, and return whether a queue is bound to it.

        In release 0.2.0, one full auto-delete queue makes the publish fail for all queues with the same routing key.
        With `is_broadcast`, such a queue is deleted if it has no unacked messages: a live consumer would have
        prefetched some.
        """
        for attempt in itertools.count():
            try:
                is_sent = to in outcomes
                skipped = (
                    _or_raise(outcomes.pop(to)) if is_sent else self._publish_with_fallback(broker, to, body, options)
                )
                break
            except BrokerError as error:
                lacks_exchanges = error.reason == "MEMBERS_TOO_OLD" and not _has_rules(options)
                if lacks_exchanges or error.reason in (*NO_ROUTE, "EXCHANGE_NOT_FOUND"):
                    return False
                if error.reason == "FORBIDDEN" and to.is_optional:
                    text = f"Topic patterns may miss messages, because the user's roles deny a publish: {error}"
                    log_once(text, subject=error.reason)
                    return False
                full = _FULL_AND_TEMPORARY.match(str(error))
                if not (
                    is_broadcast
                    and full
                    and attempt < _ABANDONED_MAX
                    and _is_queue_missing_or_without_leases(broker, full[1])
                ):
                    raise
                log.warning("Deleting the queue %s: it is full and has no consumer", full[1])
                broker.delete_queue(full[1])
        _raise_if_temporary_queue_skipped(skipped)
        if skipped and skipped.duplicate_in:
            self.duplicates += 1
        return True

    def _publish_with_fallback(
        self, broker: BlockingBroker, to: Destination, body: bytes, options: PublishKeywords
    ) -> Skipped | None:
        """Publish with the options, or without them if the cluster is too old.

        Raises:
            PublishError: with the reason MEMBERS_TOO_OLD if the cluster predates exchanges and `to` names one, or
                predates the message's rules.
        """
        if _has_rules(options) or ((options or to.exchange) and monotonic() >= self._too_old_until_s):
            try:
                return publish_once(broker, to.key, body, **(options | {"exchange": to.exchange}))
            except BrokerError as error:
                if error.reason != "MEMBERS_TOO_OLD" or _has_rules(options):
                    raise
                self._too_old_until_s = monotonic() + TOO_OLD_S
        if to.exchange:
            raise PublishError("the cluster does not support exchanges yet", "MEMBERS_TOO_OLD")
        if options.keys() - {"delay"}:  # a worker delays the task itself
            log_once("Messages have no priority and do not expire in their queue until all members run release 0.3.0")
        return publish_once(broker, to.key, body)


def _or_raise(outcome: Skipped | BaseException | None) -> Skipped | None:
    if isinstance(outcome, BaseException):
        raise outcome
    return outcome


def _has_rules(options: Any) -> bool:
    """Return whether a message has its own rule of uniqueness or a schedule, which must never be left out."""
    return any(name in options.get("headers", ()) for name in (*UNIQUE_RULE_HEADERS, SCHEDULE_HEADER))


def _with_sender_header(options: Any, message: dict[str, Any]) -> Any:
    """Add the header of an event that names its worker.

    Through a topic exchange, the event also reaches workers on amqp://. They cannot read its body, and exit unless this
    header spares them from looking for the name there.
    """
    hostname = message["headers"].get("hostname")
    is_valid = isinstance(hostname, str) and hostname.isprintable() and len(hostname) <= _HOSTNAME_MAX
    return options | {"headers": {**options.get("headers", {}), "hostname": hostname}} if is_valid else options


def _raise_if_temporary_queue_skipped(skipped: Skipped | None) -> None:
    """Raise PublishError if an auto-delete queue dropped the message because it was full.

    For other queues that is not an error, because their user has chosen `overflow=skip` explicitly.
    """
    if full := [name for name in (skipped.full if skipped else ()) if name.startswith(TEMPORARY)]:
        raise PublishError(f"queue is full: {', '.join(map(repr, full))} did not receive the message", "QUEUE_FULL")


def _is_queue_missing_or_without_leases(broker: BlockingBroker, name: str) -> bool:
    try:
        return not broker.queue_info(name).leased
    except BrokerError as error:
        if error.reason != "QUEUE_NOT_FOUND":  # otherwise another publisher has deleted it
            raise
        return True
