"""Extends the classes through which an application sends its tasks (ADR-0059).

`Celery.send_task` gets its arguments unchanged, and builds the message. The application's `AMQP` class then adds our
headers, and gives Celery's own sender a producer that confirms the task, alone or in a batch.
"""

import weakref
from collections.abc import Callable
from contextlib import nullcontext
from contextvars import ContextVar
from functools import cached_property, partial
from typing import TYPE_CHECKING, Any, Final

from celery import Celery
from celery._state import _task_stack
from celery.app.amqp import task_message
from celery.utils.imports import instantiate
from kombu.common import Broadcast
from kombu.utils.uuid import uuid

from sybline.amqp_codec.extensions import RETURN_DUPLICATE_HEADER
from sybline.amqp_codec.properties import UNIQUE_KEY_HEADER
from sybline.celery.application import chords, connections
from sybline.celery.application.backends import JobBackend
from sybline.celery.application.options import SetupOptions
from sybline.celery.application.senders import outboxes, unsent_links
from sybline.celery.application.senders.batches import batch_of, flush_batches
from sybline.celery.application.senders.expiry import with_expiry
from sybline.celery.application.senders.outgoing import OutgoingTask
from sybline.celery.application.senders.pipeline import Pipeline, can_pipeline, needs_own_channel
from sybline.celery.application.senders.results import ResultSending, choose_pool
from sybline.celery.application.senders.settings import read_setting
from sybline.celery.application.senders.task_headers import TaskHeaders, resend_headers, resend_number
from sybline.celery.application.workers.cancelled_runs import ask_unless_noticed, is_marked
from sybline.celery.application.workers.result_guards import outlast
from sybline.celery.application.workers.time_limits import note_outcome, stopped_clock
from sybline.celery.channels import uses_amqp
from sybline.celery.messages import ETA_HEADER, pack_properties
from sybline.celery.mixins import Extension, extend
from sybline.celery.send_hook import send_hook
from sybline.client.amqp_workers.failover import CONNECT_S
from sybline.client.amqp_workers.producers import ProducerPool
from sybline.jobs.schedule_headers import SCHEDULE_HEADER
from sybline.util.signatures import read_signature

if TYPE_CHECKING:
    from sybline.client.amqp_workers.tunnel import Tunnel

_PARAMETERS: Final = tuple(read_signature(Celery.send_task).parameters)[2:]
_outgoing: ContextVar[OutgoingTask | None] = ContextVar("outgoing", default=None)


def extend_sending(app: Any) -> None:
    """Give an application the classes of this module. This does not load its settings."""
    extend(app, _Application)
    app.amqp_cls = partial(_create_amqp, app.amqp_cls)
    if "amqp" in vars(app):
        vars(extend(app.amqp, _Amqp)).pop("send_task_message", None)


def has_setup(app: Any) -> bool:
    """Return whether `setup` has been called for an application."""
    return isinstance(app, _Application)


def _create_amqp(base: Any, app: Any) -> Any:
    return extend(instantiate(base, app=app), _Amqp)


class _Application(Extension):
    """Tasks pass through `send_task`, except in eager mode and in the relay of an outbox."""

    conf: Any
    sybline_options = SetupOptions()
    _sybline_connect_s = CONNECT_S

    def send_task(self, name: str, *values: Any, **options: Any) -> Any:
        call = options | dict(zip(_PARAMETERS, values, strict=False))
        send = partial(self._inherited.send_task, name)
        if (hook := send_hook.get()) is not None:
            return hook(name, call, lambda changed: _send(self, OutgoingTask(name, changed), send, (), changed))
        return _send(self, OutgoingTask(name, call), send, values, options)

    def connection_for_read(self, *values: Any, **options: Any) -> Any:
        return self._create_watched(self._inherited.connection_for_read, *values, **options)

    def connection_for_write(self, *values: Any, **options: Any) -> Any:
        return self._create_watched(self._inherited.connection_for_write, *values, **options)

    def _create_watched(self, create: Callable[..., Any], *values: Any, **options: Any) -> Any:
        """Keep the last timeout, because a worker under gevent removes the setting."""
        self._sybline_connect_s = self.conf.broker_connection_timeout or self._sybline_connect_s
        options["connect_timeout"] = options.get("connect_timeout") or self._sybline_connect_s
        return connections.create_watched(create, self.conf, *values, **options)

    def finalize(self, *values: Any, **options: Any) -> None:
        """In a spawned process, `setup` runs before the signal `on_after_finalize` exists."""
        was_finalized = vars(self)["finalized"]
        self._inherited.finalize(*values, **options)
        if not was_finalized:
            chords.extend_chord_polling(self)
            unsent_links.add_task(self)

    def _get_backend(self) -> Any:
        return extend(self._inherited._get_backend(), _Backend)


def _send(app: Any, task: OutgoingTask, send: Callable[..., Any], values: Any, options: dict[str, Any]) -> Any:
    if outboxes.has_outbox(app.__class__):
        options = options | outboxes.options_to_store(app, task)
    elif (task.call.get("countdown") or task.call.get("eta")) and _has_quorum_queues(app):
        values, options = (), task.call | {"countdown": None, "eta": None}  # Celery would use its delay queues.
    settings = read_setting(app, "broker_transport_options")
    task.parent, task.waits_for_room = task.continued_request(app), task.outlasts_outage(app)
    task.ancestor = task.find_ancestor(app) if _task_stack.stack else None
    if task.ends_ancestor():
        note_outcome()
    if task.is_link() and _is_cancelled(app):
        return app.AsyncResult(task.call.get("task_id") or uuid())  # The later links of a revoked task stay pending.
    attempts = connections.new_send(settings, continues_job=task.waits_for_room)
    token = _outgoing.set(task)
    try:
        with connections.as_kombu_error(), attempts, stopped_clock() if task.waits_for_room else nullcontext():
            result = send(*values, **options)
    finally:
        _outgoing.reset(token)
    if task.state in ("unconfirmed", "rejected"):
        task.result = weakref.ref(result)
    if task.is_debounced:
        result.ignored = True
    if task.state == "duplicate":
        result.is_duplicate = True
        if batch_of(app, task) is None:
            task.revoke(app)
    return result


def _is_cancelled(app: Any) -> bool:
    """Return whether the running task stays revoked. The cluster's results show that before a notice arrives."""
    backend, request = app.current_worker_task.backend, app.current_worker_task.request
    if "sybline_is_cancelled" not in vars(request):
        request.sybline_is_cancelled = is_marked(request, request.id) or (
            outlast(partial(backend.is_cancelled, request.id), request.id)
            if chords.is_in_cluster(backend)
            else ask_unless_noticed(app, request)
        )
    return bool(request.sybline_is_cancelled)


def _has_quorum_queues(app: Any) -> bool:
    types = [(each.queue_arguments or {}).get("x-queue-type") for each in list(app.amqp.queues.values())]
    return "quorum" in (*types, app.conf.get("task_create_missing_queue_type"))


class _Backend(ResultSending, JobBackend):
    """Ends the wait for confirms before a result is read. A task that is not stored would never get one."""

    def get_task_meta(self, *values: Any, **options: Any) -> Any:
        flush_batches()
        return self._inherited.get_task_meta(*values, **options)

    def wait_for_pending(self, *values: Any, **options: Any) -> Any:
        flush_batches()
        return self._inherited.wait_for_pending(*values, **options)

    def iter_native(self, *values: Any, **options: Any) -> Any:
        flush_batches()
        return self._inherited.iter_native(*values, **options)


class _Amqp(Extension):
    app: Any

    @cached_property
    def sybline_producers(self) -> ProducerPool:
        return ProducerPool()

    @cached_property
    def sybline_tunnel(self) -> Tunnel:
        from sybline.celery.application.tunnels import create_tunnel  # It imports protobuf, which is slow.

        return create_tunnel(self.app)

    @property
    def producer_pool(self) -> Any:
        return choose_pool(self.app, self._inherited.producer_pool)

    def _create_task_sender(self) -> Callable[..., Any]:
        send = self._inherited._create_task_sender()

        def send_task_message(producer: Any, name: str, message: Any, *values: Any, **options: Any) -> Any:
            def send_as(task: OutgoingTask, *, is_relayed: bool) -> Any:
                call = task.call | {"headers": options.get("headers")}
                own = TaskHeaders(self.app, name, call, is_relayed=is_relayed)
                changed = task.inherit_age(options | _adapt_message(task, message, own, producer.connection))
                if "id" not in message.headers:  # With task protocol 1, the broker needs it to cancel the task.
                    changed.setdefault("message_id", task.id)
                own_producer = _TaskProducer(self.app, task, message.headers, producer, options.get("queue"))
                return send(own_producer, name, message, *values, **changed)

            if not hasattr(message, "headers"):  # Celery's sender takes any tuple.
                message = task_message(*message)
            relayed = options.pop(outboxes.RELAYED_OPTION, None)
            if (task := _outgoing.get()) is not None and not task.id:
                return send_as(task, is_relayed=False)
            options["headers"] = {**(options.get("headers") or {}), **(relayed or {})}
            call = outboxes.read_call(self.app, message, options) | {"producer": producer}
            with connections.as_kombu_error(), connections.new_send(producer.connection.transport_options):
                return send_as(OutgoingTask(name, call, is_revocable=False), is_relayed=relayed is not None)

        return send_task_message


def _adapt_message(task: OutgoingTask, message: Any, own: TaskHeaders, connection: Any) -> dict[str, Any]:
    """Move a message's delay to the broker, and return the options that its publish needs."""
    fields = outboxes.fields_of(message)
    task.id, delay, settings = fields["id"], own.delay_headers(), connection.transport_options
    headers = own.error_headers() | own.values if settings.get("send_exceptions", True) else own.values
    if not uses_amqp(connection):
        if task.call.get("countdown") or task.call.get("eta"):
            fields["eta"] = fields["eta"] or delay[ETA_HEADER]
        return {"headers": headers}
    if delay:  # Receivers of the publish signals still see it.
        task.eta = fields["eta"] = delay[ETA_HEADER] = fields["eta"] or delay[ETA_HEADER]
        if message.sent_event:
            message.sent_event["eta"] = task.eta
    headers = own.debounce_headers | headers | delay
    if own.debounce_headers:  # Nothing would end the wait for the result of a replaced call.
        fields["ignore_result"] = task.is_debounced = True
    if not settings.get("confirm_publish", True):
        return {"headers": headers}
    if UNIQUE_KEY_HEADER in headers or SCHEDULE_HEADER in headers:
        headers[RETURN_DUPLICATE_HEADER], task.number = True, resend_number(task.name)
    else:  # Such a duplicate is not reported, because it would revoke the task that has its id.
        headers = headers | resend_headers(task.name)
    return {"headers": headers, "mandatory": task.call.get("mandatory") is not False}


def _is_broadcast(app: Any, queue: Any, exchange: Any) -> bool:
    """Return whether a task is for the workers that run now. Their queues end with them, and there may be none."""
    if not (name := getattr(exchange, "name", exchange)):
        return False
    fanouts = [each for each in list(app.amqp.queues.values()) if getattr(each.exchange, "type", "") == "fanout"]
    return any(isinstance(each, Broadcast) and each.exchange.name == name for each in (queue, *fanouts))


class _TaskProducer:
    """Stands for a kombu producer while Celery publishes one task, and then the event `task-sent`."""

    def __init__(self, app: Any, task: OutgoingTask, headers: dict[str, Any], producer: Any, queue: Any) -> None:
        self._app, self._task, self._headers, self._producer, self._queue = app, task, headers, producer, queue
        self._pipeline: Pipeline | None = None

    def __getattr__(self, name: str) -> Any:
        return getattr(self._producer, name)

    def publish(self, body: Any, **options: Any) -> None:
        task = self._task
        if task.state == "unsent" or options.get("headers") is self._headers:
            task.body, task.options = body, options
            task.remove_eta()
            if uses_amqp(self._producer.connection):
                task.options = self._adapt_options(task.options)
            self._publish_task()
        elif task.state == "stored":  # A monitor would show a duplicate as pending forever.
            self._producer.publish(body, **options)
        else:
            task.send_event = lambda producer: producer.publish(body, **options)

    def _adapt_options(self, options: dict[str, Any]) -> dict[str, Any]:
        """Return the final options. Receivers of `before_task_publish` may have changed them until now."""
        if _is_broadcast(self._app, self._queue, options.get("exchange")):
            options = options | {"mandatory": False}
        if own := pack_properties(options):
            options = options | {"headers": options["headers"] | own}
        if options.get("expiration") is None:
            return options
        return with_expiry(options, has_backend=bool(self._app.backend_cls or self._app.conf.result_backend))

    def _publish_task(self) -> None:
        if (batch := batch_of(self._app, self._task)) is None:
            self._send_alone()
        else:
            batch.add(self._task, self._send_alone)

    def _send_alone(self) -> None:
        if can_pipeline(self._producer.connection) and not needs_own_channel(self._task):
            self._pipeline = self._pipeline or Pipeline(self._producer, self._app.amqp.sybline_producers)
            self._pipeline.send(self._task)
        else:
            self._task.publish(self._producer)
