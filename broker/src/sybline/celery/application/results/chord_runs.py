"""Counts the parts of a chord in the cluster, and sends its body once (ADR-0081).

The sender stores a head, which names the run and its queue, and the ids of the parts. Each part stores a copy of its
result, which adds one to the run's counter. The sender adds `_FULL` less the size. So whoever sees `_FULL` is last.
"""

import json
import logging
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from itertools import chain
from typing import Any, Final, NamedTuple

from celery import states
from celery.backends.base import Backend
from celery.exceptions import ChordError
from celery.result import ResultSet
from kombu.exceptions import OperationalError
from kombu.utils.uuid import uuid

from sybline.celery.application.connections import new_send
from sybline.celery.application.results.storing import list_queues, route_first_task, store_in_any
from sybline.celery.application.senders.task_headers import is_new_chord, sending_once, sent_chord
from sybline.client.amqp_workers.failover import SendTimeoutError, is_follow_up
from sybline.client.amqp_workers.results import ResultStore
from sybline.v1.results_pb2 import NewResult, Result

_FULL: Final = 1 << 30
_OPEN_MS: Final = 35 * 86_400_000  # A chord waits so long for its next part, which may have a countdown of a month.
_ENDED_MS: Final = 86_400_000  # For so long, the broker drops a second send of a body.
_PAGE_BYTES: Final = 32 << 10
_NEWEST: Final = 1 << 62  # A member lowers such an origin to the position of the store.
log = logging.getLogger(__name__)
type _Tree = str | list[_Tree]


class _Run(NamedTuple):
    """One sending of a chord. An application may send a frozen one again, with the same ids."""

    name: str
    queue: str

    def row(self, suffix: str, **fields: Any) -> NewResult:
        fields.setdefault("counter", self.name)
        return NewResult(queue=self.queue, key=f"{self.name}:{suffix}", ttl_ms=_OPEN_MS, **fields)


class ChordRuns(Backend):  # type: ignore[misc]  # celery is not checked
    """The methods of a result backend for chords."""

    store: ResultStore
    store_meta: Callable[[Iterable[str], NewResult, dict[str, Any]], int]
    read_meta: Callable[[Result], dict[str, Any]]

    def __init__(self, *values: Any, **options: Any) -> None:
        super().__init__(*values, **options)
        self._unsized: dict[str, tuple[Any, Any]] = {}  # The headers that are generators, and their bodies.

    @contextmanager
    def _sending(self) -> Iterator[None]:
        """Give a sender's calls the deadline and the error of a send. Those that continue a job have none."""
        if is_follow_up() or (self.app.current_worker_task is not None and not is_new_chord.get()):
            yield
            return
        try:
            with new_send(self.app.conf.broker_transport_options):
                yield
        except (ConnectionError, SendTimeoutError) as error:
            raise OperationalError(f"the chord is not sent: {error}") from error

    def apply_chord(self, header_result_args: Any, body: Any, **_: Any) -> None:
        with self._sending():
            self._store_head(*header_result_args[:2], body=body)

    def _store_head(self, group_id: str, results: Any, *, body: Any) -> None:
        # A task that runs twice sends the chord that follows it twice. That must stay one run.
        is_repeatable = is_follow_up() or self.app.current_worker_task is not None
        name = f"chord:{group_id}:{'' if is_repeatable else uuid()}"
        head = NewResult(key=f"chord:{group_id}", value=name.encode(), status="running", counter=name, ttl_ms=_OPEN_MS)
        head.keep_first, head.origin = is_repeatable, 0 if is_repeatable else _NEWEST
        store_in_any(self.store, chain(route_first_task(self.app, body), list_queues(self.app)), head)
        if type(results) in (list, tuple) or (sent := sent_chord.get()) is None:
            self._store_size(group_id, results, body)
        else:
            self._unsized[group_id] = _freeze_lazily(sent[0], body), body

    def set_chord_size(self, group_id: str, _size: int) -> None:
        """Celery calls this before it sends the last part, and also for a group inside a part, which is not meant."""
        if group_id in self._unsized:
            with self._sending():
                self._store_size(group_id, *self._unsized[group_id])
            self._unsized.pop(group_id, None)

    def _store_size(self, group_id: str, results: Iterable[Any], body: Any) -> None:
        if (head := self._read_head(group_id)[0]) is None:
            return
        run, tree = _Run(head.value.decode(), head.queue), list(map(_to_tree, results))
        text, size = json.dumps(tree).encode(), len(set(_list_ids(tree)))
        pages = [text[at : at + _PAGE_BYTES] for at in range(0, len(text), _PAGE_BYTES)]
        for number, page in list(enumerate(pages))[1:]:
            self.store.store(run.row(f"ids:{number}", value=page))
        first = run.row("ids:0", value=pages[0], state=str(len(pages)), add=_FULL - size)
        if self.store.store(first).counts[0] >= _FULL:
            self._end(head, body)

    def _read_head(self, group_id: str, *task_ids: str) -> tuple[Result | None, dict[str, Result]]:
        """Return the head of a chord that has not ended, and the results of some tasks."""
        key = f"chord:{group_id}"
        found = self.store.get([key, *task_ids], needed=key)  # Without permission, the part becomes a dead letter.
        if key not in found:
            log.warning("The chord %s is unknown. It has expired, or its sender has another result backend", group_id)
        return found[key] if key in found and found[key].status == "running" else None, found

    def add_to_chord(self, chord_id: str, result: Any) -> None:
        if (head := self._read_head(chord_id)[0]) is None:
            return
        run = _Run(head.value.decode(), head.queue)
        for task_id in _list_ids([_to_tree(result)]):
            while True:  # After a retried call, two tasks can have drawn the same number.
                draw = run.row(f"draw:{uuid()}", counter=f"{run.name}:added", add=1)
                number = self.store.store(draw).counts[0]
                self.store.forget([draw.key])
                slot = run.row(f"added:{number}", value=task_id.encode(), add=-1, keep_first=True)
                if self.store.store(slot).stored[0] or self.store.get([slot.key])[slot.key].value == slot.value:
                    break

    def on_chord_part_return(self, request: Any, state: str, result: Any, **_: Any) -> None:
        if not (request.id and request.group):
            return
        head, found = self._read_head(request.group, task_id := str(request.id))
        if head is None:
            return
        meta = {"task_id": task_id, "status": state, "result": self.encode_result(result, state)}
        if task_id in found and found[task_id].status == "cancelled":  # It has run on, but its chord must fail.
            meta = self.read_meta(found[task_id])
        status = "failed" if meta["status"] in states.PROPAGATE_STATES else "succeeded"
        copy = _Run(head.value.decode(), head.queue).row(f"part:{task_id}", status=status, add=1, keep_first=True)
        if self.store_meta([head.queue], copy, meta) >= _FULL:
            self._end(head, request.chord)

    def _end(self, head: Result, body: Any) -> None:
        """Send or fail the body. If this process dies first, the next run of its part gets here too."""
        run = _Run(head.value.decode(), head.queue)
        tree, keys = self._read_ids(run)
        wanted = {f"{run.name}:part:{each}": each for each in _list_ids(tree or [])}
        parts = self.store.get(wanted, queue=run.queue)
        if tree is None or len(parts) < len(wanted):  # Another run of a part has ended it, or a stray task was counted.
            return
        with sending_once(run.name, _ENDED_MS):
            self._send_body(self.app.signature(body), tree, {wanted[key]: each for key, each in parts.items()})
        # The head of a later run has a higher origin, and stays.
        ttl_ms = max(self.store.ttl_ms, _ENDED_MS)
        self.store.store(NewResult(queue=run.queue, key=head.key, origin=head.revision, ttl_ms=ttl_ms))
        self.store.forget([*keys, *wanted, run.name, f"{run.name}:added"])

    def _read_ids(self, run: _Run) -> tuple[list[_Tree] | None, list[str]]:
        """Return the ids of all parts, or None if those are gone, and the keys that hold them."""
        if (first := self.store.get([key := f"{run.name}:ids:0"], queue=run.queue).get(key)) is None:
            return None, []
        probe = run.row("probe", counter=f"{run.name}:added")
        slots = [f"{run.name}:added:{each + 1}" for each in range(self.store.store(probe).counts[0])]
        pages = [f"{run.name}:ids:{each}" for each in range(int(first.state))]
        found = {key: first} | self.store.get(pages[1:] + slots, queue=run.queue)
        if not all(each in found for each in pages):
            return None, []
        tree = json.loads(b"".join(found[each].value for each in pages))
        return tree + [found[each].value.decode() for each in slots if each in found], [*pages, *slots, probe.key]

    def _send_body(self, body: Any, tree: list[_Tree], parts: dict[str, Result]) -> None:
        def read(node: _Tree) -> Any:
            if isinstance(node, list):
                return list(map(read, node))
            meta = self.meta_from_decoded(self.read_meta(parts[node]))
            if meta["status"] in states.PROPAGATE_STATES:
                cause = meta["result"] if isinstance(meta["result"], BaseException) else None
                raise ChordError(f"Dependency {node} raised {meta['result']!r}") from cause
            return meta["result"]

        try:
            body.delay(read(tree))
        except Exception as error:  # A send that continues a job outlasts outages, so nothing cures this one.
            log.exception("The chord with the body %s has failed", body.id)
            failure = error if isinstance(error, ChordError) else ChordError(f"Callback error: {error!r}")
            self.chord_error_from_stack(body, failure)


def _freeze_lazily(header: Any, body: Any) -> list[Any]:
    """Return a list that gets the results of a generator's tasks as they are sent. Celery's list has other ids."""
    results: list[Any] = []
    place = {name: header.options.get(name) for name in ("group_id", "root_id", "parent_id")}

    def freeze(task: Any) -> Any:
        if task.subtask_type != "chain" or task.tasks:
            results.append(task.freeze(chord=body, group_index=len(results), **place))
        return task

    header.tasks.map(freeze)
    return results


def _to_tree(result: Any) -> _Tree:
    return list(map(_to_tree, result.results)) if isinstance(result, ResultSet) else str(result.id)


def _list_ids(tree: list[_Tree]) -> Iterator[str]:
    for each in tree:
        yield from _list_ids(each) if isinstance(each, list) else [each]
