"""Waits for results with long polls, for `get`, `join_native` and `then`."""

import threading
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from itertools import batched
from typing import Any, Final
from weakref import WeakValueDictionary

from celery import exceptions, states
from celery.backends.base import Backend
from celery.result import ResultSet, barrier

from sybline import limits
from sybline.celery.application.chords import has_greenlets
from sybline.client.amqp_workers.results import ResultStore
from sybline.v1.results_pb2 import Result

_WATCH_S: Final = 0.5  # A long poll of the greenlet for `then` includes new results after this.


class ResultWaiting(Backend):  # type: ignore[misc]  # celery is not checked
    """As with Redis, the callbacks of `then` run in a greenlet, or without those during any wait of their thread."""

    is_async = supports_native_join = True
    store: ResultStore
    read_meta: Callable[[Result], dict[str, Any]]

    def __init__(self, *values: Any, **options: Any) -> None:
        super().__init__(*values, **options)
        self._newest: list[tuple[Any, bool]] = []  # Celery adds a result here before it adds the callback.
        self._watched: WeakValueDictionary[int, Any] = WeakValueDictionary()
        self._kept: dict[int, Any] = {}  # Their callbacks run even if the application drops them.
        self._is_watching = False

    def add_pending_result(self, result: Any, weak: bool = False, **_: Any) -> Any:
        self._sort_newest()
        self._newest.append((result, weak))
        if not self._is_watching and has_greenlets():
            self._is_watching = True
            watcher = threading.Timer(_WATCH_S / 10, self._watch)  # The result has its callback by then.
            watcher.daemon = True
            watcher.start()
        return result

    def remove_pending_result(self, result: Any) -> Any:
        self._watched.pop(id(result), None)
        self._kept.pop(id(result), None)
        return result

    def _sort_newest(self) -> None:
        """Every group has a barrier that listens to its results. That alone must not keep them."""
        newest, self._newest = self._newest, []
        for result, is_weak in newest:
            listeners = [] if result.on_ready.ready else [each for each in result.on_ready.listeners if each]
            has_callback = not all(isinstance(each, barrier) for each in listeners)
            if has_callback or (listeners and has_greenlets()):
                self._watched[id(result)] = result
            if has_callback and not is_weak:
                self._kept[id(result)] = result

    def _watch(self) -> None:
        try:
            while self._newest or self._watched:
                self._poll_watched()
        finally:
            self._is_watching = False

    def _poll_watched(self) -> None:
        self._sort_newest()
        for batch in batched(list(self._watched.values()), limits.RESULTS_PER_CALL_MAX, strict=False):
            with suppress(exceptions.TimeoutError):
                list(self._await(batch, [], _WATCH_S))

    def wait_for_pending(
        self, result: Any, timeout: float | None = None, callback: Any = None, propagate: bool = True, **options: Any
    ) -> Any:
        # In `get`, this function reads all parents and raises their error. So it is called only when one has failed.
        on_interval = options.get("on_interval") or (lambda: None)
        parents = list(_list_leaves(_list_parents(result))) if propagate else []
        is_polled = any(getattr(on_interval, "listeners", [True])) or not all(map(_is_ours, parents))
        ended = self._await([result], parents, timeout, options.get("on_message"), on_interval if is_polled else None)
        for each in ended:
            if each.id != result.id and each.state in states.PROPAGATE_STATES:
                on_interval()
        return result.maybe_throw(propagate=propagate, callback=callback)

    def wait_for(self, task_id: str, timeout: float | None = None, **options: Any) -> Any:
        result = self.app.AsyncResult(task_id, self)
        self.wait_for_pending(result, timeout, propagate=False, **options)
        return result._get_task_meta()

    def iter_native(self, result: Any, timeout: float | None = None, **options: Any) -> Iterator[tuple[str, Any]]:
        """Yield tasks as they end, and then the nested groups, whose results Celery reads without a timeout."""
        members, leaves = set(map(id, result.results)), list(_list_leaves(result.results))
        for each in self._await(leaves, [], timeout, options.get("on_message"), options.get("on_interval")):
            if id(each) in members:
                yield each.id, each._get_task_meta()
        yield from ((getattr(each, "id", ""), each.results) for each in result.results if isinstance(each, ResultSet))

    def _await(
        self,
        wanted: Iterable[Any],
        others: list[Any],
        timeout_s: float | None,
        on_message: Any = None,
        on_poll: Any = None,
    ) -> Iterator[Any]:
        """Yield the results that end, also among `others`, until all that are `wanted` have."""
        self._ensure_not_eager()
        self._sort_newest()
        missing = dict[str, None]()
        waiting: dict[str, list[Any]] = {}
        for each in wanted:
            if each._cache is None and _is_ours(each):
                missing[str(each.id)] = None
                waiting.setdefault(str(each.id), []).append(each)
            else:  # A task may have its own backend.
                each.get(timeout_s, propagate=False, disable_sync_subtasks=False)
                yield each
        for each in others:
            if each._cache is None and _is_ours(each):
                waiting.setdefault(str(each.id), []).append(each)
        yield from self._receive(missing, waiting, timeout_s, on_message, on_poll) if missing else ()

    def _receive(
        self,
        missing: dict[str, None],
        waiting: dict[str, list[Any]],
        timeout_s: float | None,
        on_message: Any,
        on_poll: Any,
    ) -> Iterator[Any]:
        watched: dict[str, list[Any]] = {}
        for each in () if has_greenlets() else list(self._watched.values()):
            watched.setdefault(str(each.id), []).append(each)
        try:
            for found in self.store.wait([*waiting, *watched], timeout_s, progress=bool(on_message), on_poll=on_poll):
                if on_message and found.key in waiting:
                    on_message(self.meta_from_decoded(self.read_meta(found)))
                if found.status != "running":
                    for each in (*waiting.get(found.key, ()), *watched.get(found.key, ())):
                        if each._cache is None:
                            each._maybe_set_cache(self.read_meta(found))
                    yield from waiting.get(found.key, ())
                    missing.pop(found.key, None)
                if not missing:
                    return
        except TimeoutError as error:
            raise exceptions.TimeoutError(f"The operation timed out: {error}") from None


def _is_ours(result: Any) -> bool:
    return isinstance(result.backend, ResultWaiting)


def _list_parents(result: Any) -> Iterator[Any]:
    while (result := result.parent) is not None:
        yield result


def _list_leaves(results: Iterable[Any]) -> Iterator[Any]:
    for each in results:
        yield from _list_leaves(each.results) if isinstance(each, ResultSet) else [each]
