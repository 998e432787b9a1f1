"""Sends the tasks of an application with `setup`: tenants, unique keys, countdowns, confirms and duplicates."""

import inspect
from collections.abc import Callable, Mapping, Sequence
from contextvars import ContextVar
from datetime import datetime
from functools import cache, partial, wraps
from typing import Any, Final

from celery import Celery, chord
from celery._state import _task_stack
from celery.app.task import Context
from celery.utils.time import maybe_iso8601, maybe_make_aware

from sybline import limits
from sybline.amqp_codec.extensions import LAST_ATTEMPT_HEADER, RETURN_DUPLICATE_HEADER
from sybline.amqp_codec.properties import (
    DELAY_HEADER,
    DELIVERY_COUNT_HEADER,
    GROUP_HEADER,
    UNIQUE_FOR_HEADER,
    UNIQUE_KEY_HEADER,
    UNIQUE_REPLACE_HEADER,
    UNIQUE_RETRY_HEADER,
    UNIQUE_UNTIL_HEADER,
)
from sybline.celery.application.task_options import options_of
from sybline.celery.envelope import ETA_HEADER, EXPIRY_GRACE_S
from sybline.celery.links import AmqpLink, BrokerLink, link_of
from sybline.job_options import OPTION_NAMES, JobOptions, is_next_run, to_delay_ms
from sybline.schedule_headers import SCHEDULE_HEADER, SCHEDULE_HEADERS

# A retry copies its task's headers. The first kind is true of one delivery only, and the second of the whole job.
_DELIVERY_HEADERS: Final = (DELAY_HEADER, ETA_HEADER, DELIVERY_COUNT_HEADER, LAST_ATTEMPT_HEADER, "x-death")
_JOB_HEADERS: Final = (GROUP_HEADER, UNIQUE_KEY_HEADER, UNIQUE_UNTIL_HEADER, UNIQUE_FOR_HEADER)
_UNIQUE_HEADERS: Final = {*_JOB_HEADERS, UNIQUE_RETRY_HEADER, UNIQUE_REPLACE_HEADER} - {GROUP_HEADER}
_PARAMETERS: Final = tuple(inspect.signature(Celery.send_task).parameters)[2:]
# Among the arguments of kombu's `Producer._publish`. The last has the task's queue, unless the task is broadcast.
_HEADERS_AT, _PROPERTIES_AT, _DECLARE_AT = 4, 5, 10
# The header and the arguments of the chord that is being sent.
_chord: ContextVar[tuple[Any, Sequence[Any]] | None] = ContextVar("chord", default=None)


class TaskSender:
    """Replaces `send_task` of one application. Every task passes through that, except in eager mode."""

    def __init__(self, app: Any) -> None:
        self._app = app
        _track_chords()

    def __call__(self, name: str, *values: Any, **options: Any) -> Any:
        app = self._app
        if misplaced := sorted(options.keys() & OPTION_NAMES):  # Celery would ignore it.
            raise TypeError(f"{name}: {misplaced[0]} is an option of a task, not of a call; set it in @app.task(…)")
        options.update(zip(_PARAMETERS, values, strict=False))
        headers = options["headers"] = self._build_headers(name, options)
        given = options.pop("producer", None) or options.pop("publisher", None)
        if connection := options.pop("connection", None):
            given = app.amqp.Producer(connection, auto_declare=False)
        with app.producer_or_acquire(given) as producer:
            if (link := link_of(producer.connection)) is not None:
                self._debounce(name, options)
                headers |= self._take_countdown(name, options)
                if producer.connection.transport_options.get("confirm_publish", True):
                    options["mandatory"] = True
                    if UNIQUE_KEY_HEADER in headers or SCHEDULE_HEADER in headers:
                        headers[RETURN_DUPLICATE_HEADER] = True
            result = _send(link, producer, partial(app.__class__.send_task, app, name, producer=producer, **options))
        # The copies of an occurrence share their id with the task that runs.
        if result.is_duplicate and not options.get("ignore_result") and SCHEDULE_HEADER not in headers:
            request = Context(
                id=result.id, correlation_id=result.id, reply_to=options.get("reply_to") or app.thread_oid
            )
            reason = f"dropped as a duplicate of the task with the unique key {headers.get(UNIQUE_KEY_HEADER)}"
            app.backend.mark_as_revoked(result.id, reason, request=request)
        return result

    def _find_options(self, name: str) -> JobOptions | None:
        app = self._app
        task = app.tasks.get(name) if app.finalized or app.autofinalize else None
        return None if task is None else options_of(task)

    def _build_headers(self, name: str, options: Mapping[str, Any]) -> dict[str, Any]:
        running = self._app.current_worker_task
        request = running.request if running else Context()
        inherited, headers = request.headers or {}, dict(options.get("headers") or {})
        if SCHEDULE_HEADER in inherited:  # A retry, or another task with copied headers, is no further occurrence.
            headers = {key: value for key, value in headers.items() if key not in SCHEDULE_HEADERS}
        if options.get("retries"):
            headers = {key: value for key, value in headers.items() if key not in _DELIVERY_HEADERS}
            if options.get("task_id") == request.id:  # `retry(headers=…)` replaces them all.
                headers = {key: inherited[key] for key in _JOB_HEADERS if key in inherited} | headers
        elif running and _has_copied_key(headers, running):  # Its subtasks would be duplicates of each other.
            headers = {key: value for key, value in headers.items() if key not in _UNIQUE_HEADERS}
        args, kwargs = options.get("args") or (), options.get("kwargs") or {}
        if GROUP_HEADER not in headers and (tenant := self._tenant_of(name, args, kwargs) or _inherited_tenant()):
            headers[GROUP_HEADER] = tenant
        if (own := self._find_options(name)) is not None:
            headers = own.unique_headers(args, kwargs) | headers
        key = headers.get(UNIQUE_KEY_HEADER)
        if key is not None and (_is_part_of_job(options, request) or is_next_run(key, inherited)):
            headers[UNIQUE_RETRY_HEADER] = True
        return headers

    def _tenant_of(self, name: str, args: Sequence[Any], kwargs: Mapping[str, Any]) -> str:
        """Return a task's own tenant. The task that polls a chord, and sends its body, has that of the header."""
        if name == "celery.chord_unlock" and (sent := _chord.get()) is not None:
            return self._first_tenant_of(*sent)
        own = self._find_options(name)
        return "" if own is None else own.tenant_of(args, kwargs)

    def _first_tenant_of(self, signature: Any, args: Sequence[Any]) -> str:
        args = signature.args if signature.immutable else (*args, *signature.args)
        if signature.subtask_type:
            tasks = getattr(signature.tasks, "tasks", signature.tasks)  # A chord may have a group.
            if signature.subtask_type == "chain":  # Its later links get results, which are not known yet.
                tasks = tasks[:1]
            return next(filter(None, (self._first_tenant_of(self._app.signature(each), args) for each in tasks)), "")
        if explicit := (signature.options.get("headers") or {}).get(GROUP_HEADER):
            return str(explicit)
        try:
            return self._tenant_of(signature.task, args, signature.kwargs)
        except TypeError:  # The chord adds arguments later. If they are wrong, sending that task raises the error.
            return ""

    def _debounce(self, name: str, options: dict[str, Any]) -> None:
        """Let a call of a task with `debounce` wait, and replace its predecessor."""
        own, running = self._find_options(name), self._app.current_worker_task
        if own is None or not own.debounce_s:
            return
        if options.get("group_id") or _is_part_of_job(options, running.request if running else Context()):
            return
        for header, value in own.debounce_headers(options.get("args") or (), options.get("kwargs") or {}).items():
            options["headers"].setdefault(header, value)
        if options.get("countdown") is None and options.get("eta") is None:
            options["countdown"] = own.debounce_s
        options["ignore_result"] = True  # Nothing would end the wait for the result of a replaced call.

    def _take_countdown(self, name: str, options: dict[str, Any]) -> dict[str, Any]:
        """Turn a countdown or an eta into headers. Celery would hold the task in a worker, or in its delay queues."""
        countdown, given = options.pop("countdown", None), options.pop("eta", None)
        if not (countdown or given):
            return {}
        now: datetime = self._app.now()
        if countdown:
            eta = datetime.fromtimestamp(now.timestamp() + countdown, now.tzinfo)
        else:
            eta = maybe_make_aware(maybe_iso8601(given), self._app.timezone)
        return {DELAY_HEADER: to_delay_ms(name, eta.timestamp() - now.timestamp()), ETA_HEADER: eta.isoformat()}


def _has_copied_key(headers: Mapping[str, Any], running: Any) -> bool:
    """Return whether the headers have the key that was built from the running task's name and arguments."""
    key = (running.request.headers or {}).get(UNIQUE_KEY_HEADER)
    return str(key).startswith(f"{running.name}:") and key == headers.get(UNIQUE_KEY_HEADER)


def _inherited_tenant() -> Any:
    """Return the running task's tenant. One that another task runs with `apply()` has no headers of its own."""
    tenants = ((task.request.headers or {}).get(GROUP_HEADER) for task in reversed(_task_stack.stack))
    return next(filter(None, tenants), None)


def _is_part_of_job(options: Mapping[str, Any], running: Any) -> bool:
    """Return whether a task continues a job, or other tasks wait for it. Dropping it would break that job."""
    # Celery names the parent only of callbacks and of the later links of a chain.
    if any(map(options.get, ("retries", "chain", "chord", "link", "parent_id", "replaced_task_nesting"))):
        return True
    # The body of a chord has its id already, and is sent by the last task of the header, or by the task that polls it.
    may_send_body = _chord.get() is not None or running.chord or running.get("task") == "celery.chord_unlock"
    return bool(may_send_body and options.get("task_id"))


def _send(link: BrokerLink | None, producer: Any, send_task: Callable[[], Any]) -> Any:
    """Call `send_task` so that each of kombu's attempts to publish goes through the link, with its current channel."""
    publish, duplicates = producer._publish, list[bool]()

    def attempt(*values: Any, **named: Any) -> None:
        if link is None or duplicates:  # The task's event may follow it.
            publish(*values, **named)
            return
        link.check_broker(producer.channel)
        if isinstance(link, AmqpLink):  # The other transport always does this.
            properties = _with_expiry_grace(values[_HEADERS_AT], values[_PROPERTIES_AT])
            values = (*values[:_PROPERTIES_AT], properties, *values[_PROPERTIES_AT + 1 :])
        send = partial(publish, *values, **named)
        duplicates.append(link.publish(producer.channel, send, needs_route=bool(values[_DECLARE_AT])))

    producer._publish = attempt
    try:
        result = send_task()
    finally:
        producer._publish = publish
    result.is_duplicate = any(duplicates)
    return result


def _with_expiry_grace(headers: Mapping[str, Any], properties: dict[str, Any]) -> dict[str, Any]:
    """Keep an expired task for a worker to revoke. If the broker removed it, its result would stay pending."""
    if not headers.get("expires") or headers.get("ignore_result") or "expiration" not in properties:
        return properties
    ttl_ms = min(int(properties["expiration"]) + round(EXPIRY_GRACE_S * 1000), limits.TTL_MS_MAX)
    return properties | {"expiration": str(ttl_ms)}


@cache  # The class is patched once.
def _track_chords() -> None:
    run = chord.run

    @wraps(run)
    def run_tracked(self: Any, header: Any, body: Any, partial_args: Any, *values: Any, **options: Any) -> Any:
        token = _chord.set((header, partial_args or ()))
        try:
            return run(self, header, body, partial_args, *values, **options)
        finally:
            _chord.reset(token)

    chord.run = run_tracked
