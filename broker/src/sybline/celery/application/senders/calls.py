"""Wraps the calls of Celery's fixed classes: groups, chords, retries and eager mode. `patches.py` has the reasons."""

import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from contextvars import ContextVar
from functools import cache, wraps
from typing import Any

from celery.result import ResultBase, ResultSet
from celery.utils.imports import symbol_by_name
from kombu.exceptions import KombuError
from kombu.serialization import dumps, loads

from sybline.celery import patches
from sybline.celery.application.chords import sending_poll_last
from sybline.celery.application.connections import establish
from sybline.celery.application.senders.batches import flush_batches, open_batch
from sybline.celery.application.senders.sending import has_setup
from sybline.celery.application.senders.settings import read_setting
from sybline.celery.application.senders.task_headers import TaskHeaders, is_new_chord, retry_cause, sent_chord

# Whether `apply` stands for a send. An application may also call it, and production then sends nothing either.
_is_eager_send: ContextVar[bool] = ContextVar("is_eager_send", default=False)


@cache  # The classes are patched once.
def wrap_calls() -> None:
    """Patch the classes. They behave as before for an application without `setup`."""
    patches.IS_DUPLICATE.apply(ResultBase, _IsDuplicate())
    _wrap(patches.CONNECT, establish)
    _wrap(patches.SEND_GROUP, _send_group)
    _wrap(patches.SEND_CHORD, _send_chord)
    _wrap(patches.RETRY, _retry)
    _wrap(patches.EAGER_TASK, _call_task)
    _wrap(patches.EAGER_CHAIN, _send_canvas)
    _wrap(patches.EAGER_CHORD, _send_canvas)
    _wrap(patches.EAGER_SIGNATURE, _apply_signature)


def _wrap(patch: patches.Patch, around: Callable[..., Any]) -> None:
    owner = symbol_by_name(patch.owner)
    original = getattr(owner, patch.attribute)

    @wraps(original)
    def wrapper(self: Any, /, *values: Any, **options: Any) -> Any:
        return around(original.__get__(self, type(self)), self, values, options)

    patch.apply(owner, wrapper)


def _by_name(names: tuple[str, ...], values: tuple[Any, ...], options: dict[str, Any]) -> dict[str, Any]:
    return options | dict(zip(names, values, strict=False))


@contextmanager
def _setting(variable: ContextVar[Any], value: object) -> Iterator[None]:
    token = variable.set(value)
    try:
        yield
    finally:
        variable.reset(token)


class _IsDuplicate:
    """The default of `is_duplicate`. In a batch, the answer comes with the task's confirm."""

    def __get__(self, result: Any, owner: type | None = None) -> bool:
        if result is None:
            return False
        flush_batches()
        return bool(vars(result).get("is_duplicate"))


def _send_group(send: Callable[..., Any], group: Any, values: tuple[Any, ...], options: dict[str, Any]) -> Any:
    app = group.app
    if not has_setup(app) or app.conf.task_always_eager:
        return _send_canvas(send, group, values, options)
    call = _by_name(patches.SEND_GROUP.parameters, values, options)
    with open_batch(app, is_group=True, producer=call.get("producer")) as batch:
        result = send(**(call | {"producer": call.get("producer") or batch.producer}))
    if batch.dropped_from_groups:
        _mark_duplicates(result, batch.dropped_from_groups)
    return result


def _mark_duplicates(result: Any, ids: set[str]) -> None:
    """A group creates its results before it sends the tasks, and discards those of `send_task`."""
    if isinstance(result, ResultSet):
        for each in result.results:
            _mark_duplicates(each, ids)
    elif result.id in ids:
        ids.remove(result.id)
        result.is_duplicate = True


def _send_chord(send: Callable[..., Any], _chord: Any, values: tuple[Any, ...], options: dict[str, Any]) -> Any:
    call = _by_name(patches.SEND_CHORD.parameters, values, options)
    sent, is_new = (call["header"], call["partial_args"] or ()), not any(map(options.get, ("parent_id", "root_id")))
    with _setting(sent_chord, sent), _setting(is_new_chord, is_new), sending_poll_last():
        return send(*values, **options)


def _retry(retry: Callable[..., Any], _task: Any, values: tuple[Any, ...], options: dict[str, Any]) -> Any:
    given = _by_name(patches.RETRY.parameters, values, options).get("exc")
    with _setting(retry_cause, given if isinstance(given, BaseException) else sys.exception()):
        return retry(*values, **options)


def _call_task(send: Callable[..., Any], task: Any, values: tuple[Any, ...], options: dict[str, Any]) -> Any:
    if has_setup(app := task.app) and read_setting(app, "task_always_eager"):
        _check_call(app, task.name, _by_name(patches.EAGER_TASK.parameters, values, options))
    return send(*values, **options)


def _send_canvas(send: Callable[..., Any], _canvas: Any, values: tuple[Any, ...], options: dict[str, Any]) -> Any:
    with _setting(_is_eager_send, value=True):
        return send(*values, **options)


def _apply_signature(run: Callable[..., Any], signature: Any, values: tuple[Any, ...], options: dict[str, Any]) -> Any:
    app = getattr(signature.type, "app", None)
    if _is_eager_send.get() and app is not None and has_setup(app) and app.conf.task_always_eager:
        merged = signature.clone(*values, **options)
        call = {**merged.options, "args": merged.args, "kwargs": merged.kwargs}
        try:
            _check_call(app, signature.task, call)
        except TypeError:  # In production, a worker sends the later parts, with arguments that it has deserialized.
            with suppress(KombuError):
                kind, encoding, data = dumps([merged.args, merged.kwargs], signature.type.serializer)
                call["args"], call["kwargs"] = loads(data, kind, encoding, force=True)
            _check_call(app, signature.task, call)
    with _setting(_is_eager_send, value=False):
        return run(*values, **options)


def _check_call(app: Any, name: str, call: dict[str, Any]) -> None:
    """Raise what sending the task would raise."""
    TaskHeaders(app, name, call).delay_headers()
