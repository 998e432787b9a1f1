"""The sender's part: it cancels tasks in the broker before Celery broadcasts their revocation."""

import json
from collections import defaultdict
from collections.abc import Iterable
from contextlib import ExitStack
from functools import partial
from typing import Any, Final

from celery.utils.imports import instantiate
from kombu.exceptions import OperationalError
from kombu.serialization import dumps

from sybline.celery.application.connections import new_send
from sybline.celery.application.senders.commands import broadcast_confirmed
from sybline.celery.channels import uses_amqp
from sybline.celery.mixins import Extension, extend
from sybline.celery.revocations.records import CANCELLED_ARGUMENT, keys_of_command
from sybline.jobs.support import UnsupportedBrokerError

_ENDING_SIGNALS: Final = ("TERM", "15", "KILL", "9")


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
        broadcast = partial(broadcast_confirmed, self, self._inherited.broadcast)
        options_by_name = options | dict(zip(("destination", "connection"), values, strict=False))
        given = dict(arguments or {}, **options)
        keys, connection = keys_of_command(command, given), options_by_name.get("connection")
        is_valid = isinstance(options_by_name.get("destination"), list | tuple | None)  # Otherwise Celery raises.
        if not (keys and is_valid and uses_amqp(connection or self.app.connection_for_write())):
            return broadcast(bool, command, arguments, *values, **options)
        dumps(arguments, self.app.control.mailbox.serializer)  # A call that raises, as for a set, revokes nothing.
        try:
            cancel_keys(self.app, keys, connection)
        except UnsupportedBrokerError:  # The running workers store it once the members are upgraded.
            broadcast(bool, command, arguments, *values, **options)
            raise
        # The broker can stop a task without the command, but only by its id, on any worker, and with SIGKILL.
        can_stop = _ends_process(command, given) and not options_by_name.get("destination")
        stop = partial(cancel_keys, self.app, keys, connection, terminate=True) if can_stop else bool
        # The command has the signal and the replies, and other workers know nothing else.
        return broadcast(stop, command, {**(arguments or {}), CANCELLED_ARGUMENT: True}, *values, **options)


def _ends_process(command: str, arguments: dict[str, Any]) -> bool:
    """Return whether a command terminates tasks by their ids, with a signal that they are not meant to survive."""
    terminates = command == "terminate" or (command == "revoke" and bool(arguments.get("terminate")))
    return terminates and str(arguments.get("signal") or "TERM").upper().removeprefix("SIG") in _ENDING_SIGNALS


def cancel_keys(app: Any, keys: Iterable[str], connection: Any = None, *, terminate: bool = False) -> None:
    """Return once the broker, or that of a kombu connection, has stored the cancellation.

    Raises:
        OperationalError: it was denied, or not confirmed in time.
        UnsupportedBrokerError: the members are too old.
    """
    from sybline.celery.application.tunnels import create_tunnel  # These import protobuf, which is slow.
    from sybline.client.amqp_workers.cancelling import CANCEL_S, cancel_jobs
    from sybline.client.amqp_workers.tunnel import CallRejectedError

    ids, stamps = list[str](), defaultdict[str, list[Any]](list)
    for each in map(json.loads, keys):
        ids.append(each) if isinstance(each, str) else stamps[each[0]].append(each[1])
    timeout_s, tunnel = min(CANCEL_S, new_send(app.conf.broker_transport_options).timeout_s), app.amqp.sybline_tunnel
    with ExitStack() as stack:
        if connection is not None:
            stack.callback((tunnel := create_tunnel(app, like=connection)).close)
        try:
            cancel_jobs(tunnel, ids, stamps, terminate=terminate, timeout_s=timeout_s)
        except ConnectionError as error:
            text = f"the revocation is not confirmed within {timeout_s:g} seconds, which send_timeout can shorten"
            raise OperationalError(f"{text}; it may still be stored: {error}") from error
        except CallRejectedError as error:
            kind = UnsupportedBrokerError if error.reason == "MEMBERS_TOO_OLD" else OperationalError
            raise kind(f"the revocation is not stored: {error}") from error
