"""The sender's part: it stores a revocation before Celery broadcasts it, and dates each task."""

import logging
from collections.abc import Mapping, Sequence
from functools import partial
from typing import Any, Final

from celery import Celery
from celery.utils.imports import instantiate
from kombu.exceptions import KombuError
from kombu.serialization import dumps

from sybline.celery.application.connections import as_kombu_error, new_send
from sybline.celery.application.senders.commands import broadcast_confirmed
from sybline.celery.application.workers.broker_calls import call_broker
from sybline.celery.channels import uses_amqp
from sybline.celery.mixins import Extension, extend
from sybline.celery.revocations.records import encode_records, keys_of_command
from sybline.celery.revocations.stream import RevocationStream
from sybline.clock import SystemClock

_CELERY_NOW: Final = Celery.now
_CLOCK: Final = SystemClock()
log = logging.getLogger(__name__)


def extend_control(app: Any) -> None:
    """Extend an application's `Control` class. This does not load its settings."""
    app.control_cls = partial(_create_control, app.control_cls)
    if "control" in vars(app):
        extend(app.control, _Control)


def _create_control(base: Any, app: Any) -> Any:
    return extend(instantiate(base, app=app), _Control)


class _Control(Extension):
    app: Any

    def broadcast(self, command: str, arguments: Any = None, *values: Any, **options: Any) -> Any:
        broadcast = partial(
            broadcast_confirmed, self, self._inherited.broadcast, command, arguments, *values, **options
        )
        if keys := keys_of_command(command, dict(arguments or {}, **options)):
            dumps(arguments, self.app.control.mailbox.serializer)  # A call that raises, as for a set, revokes nothing.
            with as_kombu_error(), new_send(self.app.conf.broker_transport_options):
                if not signs_messages(self.app):
                    store_revocation(self.app, keys, options.get("connection"))
                if not (values or options.get("reply")):  # The wait for replies has its own timeout.
                    return broadcast()
        return broadcast()


def signs_messages(app: Any) -> bool:
    """Return whether an application obeys only signed commands. Records have no signature."""
    return bool(app.conf.task_serializer == "auth")


def store_revocation(app: Any, keys: Sequence[str], connection: Any = None, at_s: float | None = None) -> bool:
    """Return whether keys were stored. A failure is only logged, because the running workers must still hear them."""
    if not uses_amqp(connection or app.connection_for_write()):
        return False
    records = list(encode_records(keys, at_s or _read_clock(app)))
    try:
        call_broker(app, lambda used: RevocationStream(app, used).append(records), connection)
    except KombuError as error:
        log.warning("The revocation of %s is not stored, so a worker that starts later may miss it: %s", keys[0], error)
        return False
    return True


def date_task(app: Any, call: Mapping[str, Any], continued: Any) -> dict[str, Any]:
    """Return a task's property `timestamp`, which tells it from an earlier one with the same id or stamp.

    A task is as old as the request that it continues. Otherwise a countdown before it would outlast its revocation.
    """
    if "timestamp" in call:
        return {}
    sent_s = (getattr(continued, "properties", None) or {}).get("timestamp")
    return {"timestamp": sent_s if isinstance(sent_s, int) and sent_s > 0 else max(0, int(_read_clock(app)))}


def _read_clock(app: Any) -> float:
    """Return `app.now()` in Unix time. Unless that is replaced, skip its slow conversions between time zones."""
    return _CLOCK.wall_ms() / 1000 if getattr(app.now, "__func__", None) is _CELERY_NOW else app.now().timestamp()
