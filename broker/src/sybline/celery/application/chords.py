"""Keeps a chord right if one of its tasks runs twice, as late acks allow (ADR-0066).

Celery still counts the parts and sends the body. This module only decides which calls reach it.
"""

import copy
import logging
import sys
import threading
import time
import traceback
import uuid
from collections.abc import Callable, Iterator
from contextlib import contextmanager, nullcontext
from contextvars import ContextVar
from functools import partial
from itertools import islice
from typing import Any, Final, cast
from weakref import WeakValueDictionary

import celery
from celery import states
from celery.app.task import Context
from celery.canvas import maybe_signature
from celery.utils.functional import maybe_list
from kombu.utils.compat import detect_environment

from sybline.celery.mixins import Extension, extend
from sybline.client.amqp_workers.outages import is_outage, outlast_outage

_REDIS: Final = "celery.backends.redis"
_DJANGO: Final = "django_celery_results.backends.database"
_SQLALCHEMY: Final = "celery.backends.database"
_SYBLINE: Final = "sybline.celery.application.results.backend"
_GUARDED: Final = (_REDIS, _DJANGO, _SQLALCHEMY, _SYBLINE)
_CLIENTS: Final = ("redis.", "django.db.", "sqlalchemy.")
_LEASE_S: Final = 20  # A process that dies while it counts a part delays the chord for this long.
_WAIT_MAX_S: Final = 900.0
_POLL_S: Final = 0.2
_IDS_PER_QUERY: Final = 500  # SQLite and Oracle limit them.
_held_polls: ContextVar[list[Callable[[], object]] | None] = ContextVar("held_polls", default=None)
_is_repeated: ContextVar[bool] = ContextVar("is_repeated", default=False)
_count_again: ContextVar[Callable[[], Any] | None] = ContextVar("count_again", default=None)
_body_locks: WeakValueDictionary[str, Any] = WeakValueDictionary()
log = logging.getLogger(__name__)


def _is_from(backend: Any, module: str) -> bool:
    """Importing a backend's class would need packages that the application may lack."""
    return any(each.__module__ == module for each in type(backend).__mro__)


def is_in_cluster(backend: Any) -> bool:
    """Return whether a backend is that of the option `results`."""
    return _is_from(backend, _SYBLINE)


def _is_guarded(backend: Any) -> bool:
    return any(_is_from(backend, each) for each in _GUARDED)


def counts_each_run(backend: Any) -> bool:
    """Return whether a backend counts the parts of a chord without a guard, as Memcached does."""
    return getattr(backend, "implements_incr", False) is True and not _is_guarded(backend)


def has_greenlets() -> bool:
    """Return whether gevent or eventlet has patched this process."""
    return detect_environment() in ("gevent", "eventlet")


@contextmanager
def repeating_report() -> Iterator[None]:
    """Report a task's end again after an interruption. Unlike a second run, that may take over the end of its chord."""
    token = _is_repeated.set(True)
    try:
        yield
    finally:
        _is_repeated.reset(token)


def sending_body_once(backend: Any, request: Any) -> Any:
    """Return a copy of a part's request for reports that may be repeated, also after one has sent the body."""
    if not (_is_guarded(backend) and request.chord):
        return request
    copied, sent = copy.copy(request), list[Any]()
    body = copied.chord = maybe_signature(dict(request.chord), app=backend.app)
    send = body.delay

    def send_once(*values: Any) -> Any:
        if not sent:
            sent.append(send(*values))
        return sent[0]

    body.delay = send_once
    return copied


def _has_backend_failed(error: BaseException | None) -> bool:
    """A part's own error may be of the same class, but it has none of the client's frames."""
    if error is None:
        return False
    modules = [frame.f_globals.get("__name__", "") for frame, _ in traceback.walk_tb(error.__traceback__)]
    return any(each.startswith(_CLIENTS) for each in modules) and is_outage(error)


def is_django_error(error: object) -> bool:
    """Return whether one of Django's databases has raised an error."""
    return (db := sys.modules.get("django.db")) is not None and isinstance(error, db.Error)


class ChordCounting(Extension):
    """A mixin for a result backend."""

    def apply_chord(self, header_result_args: Any, *values: Any, **options: Any) -> Any:
        if _is_from(self, _DJANGO):
            from django_celery_results.models import ChordCounter

            # The task before the chord has run twice. A second counter would fail that task, and the body with it.
            if ChordCounter.objects.filter(group_id=header_result_args[0]).exists():
                return None
        return self._inherited.apply_chord(header_result_args, *values, **options)

    def chord_error_from_stack(self, callback: Any, exc: BaseException | None = None) -> Any:
        """Fail a body, and also what waits for it. Celery forgets an outer chord, and before 5.7 the later links."""
        if _has_backend_failed(error := sys.exception()):  # Celery takes an outage for the failure of a part.
            if (count_again := _count_again.get()) is not None:
                return count_again()  # If this raised, Celery would delete the chord's size in Redis.
            raise cast("Exception", error)
        waiting = list(_list_waiting(callback)) if _is_guarded(self) and exc is not None else []
        if not _is_from(self, _SQLALCHEMY):  # There Celery itself fails both chords.
            _leave_errbacks_to_outer_chords(callback, waiting)
        outcome = self._inherited.chord_error_from_stack(callback, exc)
        for task in waiting:
            is_pending = self._inherited.get_state(task.id) not in states.READY_STATES
            self._inherited.mark_as_failure(task.id, exc, request=task, store_result=is_pending)
        return outcome

    def mark_as_failure(self, task_id: str, exc: Any, *values: Any, **options: Any) -> Any:
        """If the backend raises at a task's end, Celery reports that error as the task's failure."""
        with repeating_report() if is_django_error(exc) else nullcontext():
            outcome = self._inherited.mark_as_failure(task_id, exc, *values, **options)
            links = getattr(options.get("request"), "chain", None)
            if (_is_repeated.get() or is_in_cluster(self)) and _is_guarded(self) and isinstance(links, list):
                for part in _list_parts(links):  # Celery 5.7 takes a link's stored failure for a finished count.
                    self.on_chord_part_return(part, states.FAILURE, exc)
        return outcome

    def mark_as_revoked(self, task_id: str, reason: str = "", request: Any = None, *values: Any, **options: Any) -> Any:
        """Also revoke the later links that are parts of a chord. Celery would let that chord wait for ever."""
        links = getattr(request, "chain", None)
        parts = list(_list_parts(links)) if _is_guarded(self) and isinstance(links, list) else []
        if parts and self._inherited.get_state(task_id) == states.SUCCESS:
            return None  # An earlier run has sent the next link. A database would overwrite that run's result.
        outcome = self._inherited.mark_as_revoked(task_id, reason, request, *values, **options)
        for part in parts:
            if self._inherited.get_state(part.id) != states.SUCCESS:
                self._inherited.mark_as_revoked(part.id, reason, part)
        return outcome

    def on_chord_part_return(self, request: Any, state: str, *values: Any, **options: Any) -> Any:
        count = partial(self._inherited.on_chord_part_return, request, state, *values, **options)
        if request.id and request.group and _is_from(self, _REDIS):
            return _RedisPart(self, request).count_once(count)
        if request.id and request.group and _is_from(self, _DJANGO):
            return _count_in_django(self, request, count)
        return count()


def _leave_errbacks_to_outer_chords(body: Any, waiting: list[Any]) -> None:
    """Celery copies a chord's error callbacks to those in its header. Both fail here, so each would run twice."""
    if outer := [each for task in waiting if task.chord and task.group for each in _list_errbacks(task.chord)]:
        body["options"]["link_error"] = [each for each in _list_errbacks(body) if each not in outer]


def _list_errbacks(signature: Any) -> list[Any]:
    return list(maybe_list(signature["options"].get("link_error")) or ())


def _list_waiting(signature: Any) -> Iterator[Any]:
    """Yield a request for each body and link that a signature would lead to. Celery itself handles groups."""
    kind, options = signature.get("subtask_type"), signature["options"]
    if kind == "chord" and signature["kwargs"].get("body"):
        yield from _list_waiting(signature["kwargs"]["body"])
    elif not kind and options.get("task_id"):
        place = {"group": options.get("group_id"), "group_index": options.get("group_index")}
        yield Context(id=options["task_id"], task=signature["task"], chord=options.get("chord"), **place)
    for each in (*(signature["kwargs"]["tasks"] if kind == "chain" else ()), *(options.get("chain") or ())):
        yield from _list_waiting(each)


def _list_parts(links: list[Any]) -> Iterator[Any]:
    """Yield a request for each task among the links of a chain that a chord around this chain waits for."""
    for link in links:
        if link.get("subtask_type") == "group":
            yield from _list_parts(link["kwargs"]["tasks"])
        else:
            yield from (each for each in _list_waiting(link) if each.chord and each.group)


def count_lost_part(backend: Any, request: Any, result: Any) -> None:
    """Count a part whose process died after storing its result. A backend without a guard may have counted it."""
    if _is_from(backend, _REDIS):
        unguarded = backend._inherited if isinstance(backend, ChordCounting) else backend
        count = partial(unguarded.on_chord_part_return, request, states.SUCCESS, result)
        _RedisPart(backend, request).count_once(count)
    elif is_in_cluster(backend) or (_is_from(backend, _DJANGO) and isinstance(backend, ChordCounting)):
        backend.on_chord_part_return(request, states.SUCCESS, result)


class _RedisPart:
    """A part's mark in a hash beside Celery's keys of the chord, and its lease while it is counted."""

    def __init__(self, backend: Any, request: Any) -> None:
        self._backend, self._client, self._id = backend, backend.client, request.id
        self._key = partial(backend.get_key_for_group, request.group)
        self._name = f"{request.id}:{request.group_index}"
        self._marks, self._lease = self._key(".parts"), self._key(f".lease.{self._name}")
        self._results = self._key(".j")  # Celery deletes it once the body is sent.

    def count_once(self, count: Callable[[], Any]) -> Any:
        """The lease of a run that has died ends in time."""
        if _wait_for(partial(self._client.set, self._lease, 1, nx=True, ex=_LEASE_S), _WAIT_MAX_S):
            return self._count(count)
        log.warning("Another run of the task %s is reporting to its chord, so this one does not", self._id)
        return None

    def _count(self, count: Callable[[], Any]) -> Any:
        with self._keeping_lease():
            if not self._client.hsetnx(self._marks, self._name, 0):
                if int(self._client.hget(self._marks, self._name) or 0):
                    return None
                self._undo_interrupted_count()
            with _count_again.set(partial(outlast_outage, partial(self._repeat, count), self._id)):
                outcome = count()
            self._client.hset(self._marks, self._name, 1)
            return outcome

    def _repeat(self, count: Callable[[], Any]) -> Any:
        self._undo_interrupted_count()
        return count()

    @contextmanager
    def _keeping_lease(self) -> Iterator[None]:
        """The last part sends the body. That takes long during the very faults that make the part run again."""
        has_ended = threading.Event()

        def renew() -> None:
            while not has_ended.wait(_LEASE_S / 4):
                outlast_outage(partial(self._client.expire, self._lease, _LEASE_S), self._id)

        threading.Thread(target=renew, name="sybline chord lease", daemon=True).start()
        try:
            yield
        finally:
            has_ended.set()
            _, ttl_ms = self._client.pipeline().delete(self._lease).pttl(self._results).execute()
            if ttl_ms != -1:  # That stands for no expiry. The -2 of a deleted key deletes the marks too.
                self._client.pexpire(self._marks, ttl_ms)

    def _undo_interrupted_count(self) -> None:
        client = self._client
        if celery.VERSION[:2] >= (5, 7):  # It counts a part once, but the dead process may have claimed the body.
            _wait_for(lambda: client.get(self._key(".c")) in (None, b"done", "done"), _WAIT_MAX_S)
            return
        is_ordered = client.type(self._results) in (b"zset", "zset")
        for entry in (client.zrange if is_ordered else client.lrange)(self._results, 0, -1):
            if self._backend.decode(entry)[1] == self._id:
                client.zrem(self._results, entry) if is_ordered else client.lrem(self._results, 1, entry)


def _wait_for(condition: Callable[[], object], timeout_s: float) -> bool:
    ends_s = time.monotonic() + timeout_s
    while not condition():
        if time.monotonic() >= ends_s:
            return False
        time.sleep(_POLL_S)
    return True


def _count_in_django(backend: Any, request: Any, count: Callable[[], Any]) -> Any:
    """Keep the counter at 1 until all parts have results. Repeated parts then only bring it there sooner."""
    from django.db import Error, router, transaction
    from django_celery_results.models import ChordCounter

    counters = ChordCounter.objects.select_for_update().defer("sub_tasks").filter(group_id=request.group)
    spare_id = f"spare-{uuid.uuid5(uuid.NAMESPACE_OID, f'{request.group} {request.id}')}"  # Ids can fill the column.
    spares = ChordCounter.objects.filter(group_id=spare_id)
    with transaction.atomic(using=router.db_for_write(ChordCounter)):
        counter = counters.first()
        if counter is None and _is_repeated.get() and spares.update(group_id=request.group):
            counter = counters.first()
        if counter is None or counter.count > 1:
            return count()
        with transaction.atomic(using=router.db_for_write(backend.TaskModel)):
            found = set(_lock_states(backend, sorted(set(_list_ids(counter.group_result(app=backend.app))))))
            if found <= {states.SUCCESS} and _may_send_before_commit(request.chord):
                return count()  # If this process dies first, the part's next run still finds the counter.
        if not found <= states.READY_STATES:
            return None
        # The backend deletes the counter before it ends the chord. If that fails, this part's repeated report needs it.
        ChordCounter.objects.get_or_create(group_id=spare_id, defaults={"sub_tasks": counter.sub_tasks, "count": 1})
    outcome = count()  # The error callbacks are the application's code, which must not run in our transaction.
    try:
        spares.delete()
    except Error as error:  # The part would be reported again, and end the chord twice.
        log.warning(
            "The chord %s has ended, but its counter %s stays in the database: %r", request.group, spare_id, error
        )
    return outcome


def _may_send_before_commit(body: Any) -> bool:
    """A greenlet that waits for a row lock stops the sender too, and a new chord's parts must see its counter."""
    return not has_greenlets() and not _may_start_chord(body or {})


def _may_start_chord(signature: Any) -> bool:
    kind = signature.get("subtask_type")
    if kind == "chain":  # Celery turns a group with a successor into a chord.
        return any(each.get("subtask_type") for each in islice(signature["kwargs"]["tasks"], 1))
    if kind == "group":
        return any(map(_may_start_chord, signature["kwargs"]["tasks"]))
    return bool(kind)  # A subclass of a chord can have any name.


def _list_ids(group: Any) -> Iterator[str]:
    for each in group.results:
        yield from _list_ids(each) if hasattr(each, "results") else [each.id]


def _lock_states(backend: Any, ids: list[str]) -> Iterator[str]:
    """Yield the states of tasks. Without the lock, a second run could store `STARTED` before Celery reads them."""
    for at in range(0, len(ids), _IDS_PER_QUERY):
        batch = ids[at : at + _IDS_PER_QUERY]
        rows = backend.TaskModel.objects.select_for_update().filter(task_id__in=batch)
        found = dict(rows.values_list("task_id", "status"))
        yield from (found.get(each, states.PENDING) for each in batch)


def extend_chord_polling(app: Any) -> None:
    """Extend the task that polls a chord, once an application has its tasks."""
    extend(app.tasks["celery.chord_unlock"], _Polling)


@contextmanager
def sending_poll_last() -> Iterator[None]:
    """Send a chord's poll after its parts. Celery sends it first, so it would never end if sending a part failed."""
    held: list[Callable[[], object]] = []
    token = _held_polls.set(held)
    try:
        yield
    finally:
        _held_polls.reset(token)
    for send in held:
        send()


class _Polling(Extension):
    """Each poll sends the next one as a retry. So after one has run twice, two tasks with the same id go on polling."""

    app: Any
    request: Any
    retry: Callable[..., Exception]

    def apply_async(self, *values: Any, **options: Any) -> Any:
        send = partial(self._inherited.apply_async, *values, **options)
        if (held := _held_polls.get()) is None or not _is_from(self.app.backend, _SQLALCHEMY):
            return send()
        held.append(send)
        return None  # Celery discards the poll's result.

    def run(self, group_id: str, callback: Any, *values: Any, **options: Any) -> Any:
        if not (self.request.id and _is_from(self.app.backend, _SQLALCHEMY)):
            return self._inherited.run(group_id, callback, *values, **options)
        from sqlalchemy.exc import SQLAlchemyError

        callback = maybe_signature(dict(callback), app=self.app)
        callback.delay = partial(_send_once, self.app.backend, f"body-of-{self.request.id}", callback.delay)
        try:
            return self._inherited.run(group_id, callback, *values, **options)
        except SQLAlchemyError as error:  # Celery polls again only if it cannot read the states.
            again = {"countdown": options.get("interval"), "max_retries": options.get("max_retries")}
            raise self.retry(exc=error, **again) from error


@contextmanager
def _excluding_greenlets(key: str) -> Iterator[None]:
    """Most database drivers stop all greenlets while they wait for a row lock, including the one that holds it."""
    if not has_greenlets():
        yield
        return
    lock = _body_locks.setdefault(key, threading.RLock())
    if not lock.acquire(timeout=_WAIT_MAX_S):
        raise TimeoutError(f"another task has been sending the body of a chord for {_WAIT_MAX_S:g} s ({key})")
    try:
        yield
    finally:
        lock.release()


def _send_once(backend: Any, key: str, send: Callable[..., object], *values: Any) -> None:
    """Send a body in a transaction that adds a row to the table of groups. Celery's cleanup deletes that row."""
    from sqlalchemy.exc import IntegrityError, SQLAlchemyError

    with _excluding_greenlets(key), backend.ResultSession() as session:
        if session.query(backend.taskset_cls).filter_by(taskset_id=key).count():
            return
        session.add(backend.taskset_cls(key, None))
        try:
            if session.get_bind().dialect.name != "sqlite":  # It would lock the whole database.
                session.flush()  # This waits for another poll that is sending the body.
        except IntegrityError:
            return
        send(*values)
        try:
            session.commit()
        except SQLAlchemyError as error:  # Celery would fail the chord, although its body runs.
            log.warning("The body of a chord was sent, but may be sent again: %r", error)
