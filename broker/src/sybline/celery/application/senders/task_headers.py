"""Builds the headers for one call of a task: its tenant, its unique key, its delay, and the error before a retry."""

from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from contextvars import ContextVar
from datetime import datetime
from hashlib import sha256
from itertools import count
from typing import Any, Final

from celery._state import _task_stack
from celery.utils.time import maybe_iso8601, maybe_make_aware

from sybline.amqp_codec.extensions import LAST_ATTEMPT_HEADER, REDRIVEN_HEADER
from sybline.amqp_codec.properties import (
    DELAY_HEADER,
    DELIVERY_COUNT_HEADER,
    GROUP_HEADER,
    UNIQUE_EXPIRES_HEADER,
    UNIQUE_FOR_HEADER,
    UNIQUE_KEY_HEADER,
    UNIQUE_REPLACE_HEADER,
    UNIQUE_RETRY_HEADER,
    UNIQUE_UNTIL_HEADER,
)
from sybline.amqp_codec.sequences import PRODUCER_BYTES, write_sequence
from sybline.celery.application.senders.task_options import find_options
from sybline.celery.messages import ETA_HEADER
from sybline.jobs.cancelling import LINEAGE_HEADER
from sybline.jobs.follow_ups import FOLLOW_UP_PREFIX
from sybline.jobs.frameworks import ERROR_HEADER
from sybline.jobs.options import KEY_HEADERS, OPTION_NAMES, is_next_run, to_delay_ms, without_key
from sybline.jobs.schedule_headers import SCHEDULE_HEADER, SCHEDULE_HEADERS
from sybline.jobs.unknown_jobs import WAITED_HEADER
from sybline.util.error_texts import describe_error

DELIVERY_HEADERS: Final = (
    DELAY_HEADER,
    ETA_HEADER,
    DELIVERY_COUNT_HEADER,
    LAST_ATTEMPT_HEADER,
    REDRIVEN_HEADER,
    "x-death",
)
_CHORD_POLL: Final = "celery.chord_unlock"
_RESEND_KEY_PREFIX: Final = "resend/"  # Such a key is not the task's own, so its successors ignore it.
_NUMBERED_MAX: Final = 10  # Each takes a row among the cluster's producers, which other senders need too.
# The header and the arguments of the chord that is being sent.
sent_chord: ContextVar[tuple[Any, Sequence[Any]] | None] = ContextVar("sent_chord", default=None)
is_new_chord: ContextVar[bool] = ContextVar("is_new_chord", default=False)  # It is no link, callback or replacement.
retry_cause: ContextVar[BaseException | None] = ContextVar("retry_cause", default=None)
_sent_once: ContextVar[tuple[str, Iterator[int], int] | None] = ContextVar("sent_once", default=None)


@contextmanager
def sending_once(name: str, window_ms: int) -> Iterator[None]:
    """Have the broker drop the tasks of a block if an earlier block with this name has sent them."""
    token = _sent_once.set((name, count(), window_ms))
    try:
        yield
    finally:
        _sent_once.reset(token)


def resend_headers(task: str) -> dict[str, Any]:
    """Return the headers of the next task in a block of `sending_once`."""
    if (block := _sent_once.get()) is None:
        return {}
    name, numbers, window_ms = block
    key = _RESEND_KEY_PREFIX + _hash_send(name, next(numbers), task)[:32]
    return {UNIQUE_KEY_HEADER: key, UNIQUE_UNTIL_HEADER: "none", UNIQUE_FOR_HEADER: window_ms}


def resend_number(task: str) -> str:
    """Return the sequence header that replaces those headers if the task has a unique key of its own, or ""."""
    if (block := _sent_once.get()) is None or (number := next(block[1])) >= _NUMBERED_MAX:
        return ""
    return write_sequence((FOLLOW_UP_PREFIX.hex() + _hash_send(block[0], number, task))[: 2 * PRODUCER_BYTES], 1)


def _hash_send(block: str, number: int, task: str) -> str:
    return sha256(f"{block} {number} {task}".encode()).hexdigest()


class TaskHeaders:
    """The headers of one call, in `values`. `options` are the keywords of `send_task`.

    Raises:
        TypeError: an option is misplaced, or an argument cannot be a tenant or part of a key.
        ValueError: an option of the task is wrong.
    """

    def __init__(self, app: Any, name: str, options: Mapping[str, Any], *, is_relayed: bool = False) -> None:
        """With `is_relayed`, the given headers have the task's options already."""
        for option in OPTION_NAMES:
            if option in options and option not in (options.get("stamped_headers") or ()):  # Celery would ignore it.
                raise TypeError(f"{name}: {option} is an option of a task, not of a call; set it in @app.task(…)")
        self._app, self._name, self._options = app, name, options
        self._own = None if is_relayed else find_options(app, name)
        self.values: dict[str, Any] = {}
        self.debounce_headers: dict[str, Any] = {}
        has_options = self._own is not None and self._own.has_headers
        if has_options or options.get("headers") or name == _CHORD_POLL or _task_stack.stack:
            self._build(is_relayed=is_relayed)

    def _build(self, *, is_relayed: bool) -> None:
        """Collect the headers from the task's options, the caller, the chord and the running task."""
        options = self._options
        self._args, self._kwargs = options.get("args") or (), options.get("kwargs") or {}
        self._running = self._app.current_worker_task
        self._request = self._running.request if self._running else None
        self._inherited = {} if self._request is None else _headers_of(self._request)
        self.values = self._read_given()
        # An old worker retries a call whose arguments only a newer one accepts.
        with suppress(*([TypeError] if options.get("retries") else [])):
            if not is_relayed:
                self._add_tenant()
            if self._own is not None:
                self.values = self._own.unique_headers(self._args, self._kwargs, self._tenant) | self.values
        key = self.values.get(UNIQUE_KEY_HEADER)
        if key is not None and (self._is_part_of_job() or self._is_next_run(key)):
            self.values[UNIQUE_RETRY_HEADER] = True
        self.debounce_headers = self._build_debounce_headers()

    @property
    def _tenant(self) -> str:
        tenant = self.values.get(GROUP_HEADER)
        return "" if tenant is None else str(tenant)

    def _read_given(self) -> dict[str, Any]:
        """Return the caller's headers. A retry or a subtask may have copied some that are not true of it."""
        given, inherited = self._options.get("headers") or {}, self._inherited
        stale, kept = {WAITED_HEADER, UNIQUE_EXPIRES_HEADER, LINEAGE_HEADER}, {}
        if given.get(ERROR_HEADER) == inherited.get(ERROR_HEADER):
            stale.add(ERROR_HEADER)
        if SCHEDULE_HEADER in inherited:
            stale.update(SCHEDULE_HEADERS)
        if str(given.get(UNIQUE_KEY_HEADER)).startswith(_RESEND_KEY_PREFIX):
            stale.update(KEY_HEADERS)
        key = inherited.get(UNIQUE_KEY_HEADER)
        if self._options.get("retries"):
            stale.update(DELIVERY_HEADERS)
            if self._options.get("task_id") == inherited.get("id"):  # `retry(headers=…)` replaces them all.
                kept = {name: inherited[name] for name in (GROUP_HEADER, *KEY_HEADERS) if name in inherited}
        elif key and key == given.get(UNIQUE_KEY_HEADER) and str(key).startswith(f"{self._running.name}:"):
            stale.update(KEY_HEADERS, (UNIQUE_RETRY_HEADER, UNIQUE_REPLACE_HEADER))
        return kept | {name: value for name, value in given.items() if name not in stale}

    def _add_tenant(self) -> None:
        if GROUP_HEADER in self.values:
            return
        tenant = _own_tenant(self._app, self._name, self._args, self._kwargs)
        if not tenant and (self._own is None or self._own.inherits_tenant):
            # A task that another one runs with `apply()` has no headers of its own.
            tenants = (_headers_of(task.request).get(GROUP_HEADER) for task in reversed(_task_stack.stack))
            tenant = next(filter(None, tenants), "")
        if tenant:
            self.values[GROUP_HEADER] = tenant

    def _is_part_of_job(self) -> bool:
        """Return whether the task continues a job, or other tasks wait for it. Dropping it would break that job."""
        # Celery names the parent only of callbacks and of the later links of a chain.
        if any(map(self._options.get, ("retries", "chain", "chord", "link", "parent_id", "replaced_task_nesting"))):
            return True
        # The body of a chord has its id already. The last task of the header sends it, or the task that polls it.
        is_in_chord = self._inherited.get("chord") or self._inherited.get("task") == _CHORD_POLL
        return bool((is_in_chord or sent_chord.get() is not None) and self._options.get("task_id"))

    def _is_next_run(self, key: object) -> bool:
        """Return whether the running task sends itself again. Without a parent, no earlier run of it holds the key."""
        running = self._inherited
        is_same_task = self._running is not None and self._running.name == self._name
        has_parent = running.get("parent_id", True)  # Protocol 1 has no such field, so there may be one.
        if is_same_task and has_parent and UNIQUE_KEY_HEADER not in running and self._own is not None:
            running = self._own.missing_headers(running.get("args") or (), running.get("kwargs") or {}, self._tenant)
        return is_next_run(key, running)

    def _build_debounce_headers(self) -> dict[str, Any]:
        if self._own is None or not self._own.debounce_s:
            return {}
        if self._options.get("group_id") or SCHEDULE_HEADER in self.values or self._is_part_of_job():
            return {}
        return self._own.debounce_headers(self._args, self._kwargs, self._tenant)

    def delay_headers(self) -> dict[str, Any]:
        """Return the headers for a countdown, an eta or a debounce. Celery would hold the task in a worker."""
        countdown, given = self._options.get("countdown"), self._options.get("eta")
        if countdown is None and given is None and self._own is not None and self.debounce_headers:
            countdown = self._own.debounce_s
        if not (countdown or given):
            return {}
        now: datetime = self._app.now()
        if countdown:
            given = datetime.fromtimestamp(now.timestamp() + countdown, now.tzinfo)
        eta = maybe_make_aware(maybe_iso8601(given), self._app.timezone)
        text = given.isoformat() if isinstance(given, datetime) else given  # As in Celery, it may lack a zone.
        return {DELAY_HEADER: to_delay_ms(self._name, eta.timestamp() - now.timestamp()), ETA_HEADER: text}

    def error_headers(self) -> dict[str, Any]:
        """Return the header with the exception that has caused a retry."""
        cause = retry_cause.get() if self._options.get("retries") else None
        return {} if cause is None else {ERROR_HEADER: describe_error(cause)}


def _headers_of(request: Any) -> dict[str, Any]:
    """Return a running task's headers. `request.headers` lacks them if a tracer has added one named `headers`."""
    headers = {**(request.headers or {}), **vars(request)}
    if str(headers.get(UNIQUE_KEY_HEADER)).startswith(_RESEND_KEY_PREFIX):
        return without_key(headers)
    return headers


def _own_tenant(app: Any, name: str, args: Sequence[Any], kwargs: Mapping[str, Any]) -> str:
    """Return a task's own tenant. The task that polls a chord, and sends its body, has that of the header."""
    if name == _CHORD_POLL and (sent := sent_chord.get()) is not None:
        return _first_tenant_of(app, *sent)
    own = find_options(app, name)
    return "" if own is None else own.tenant_of(args, kwargs)


def _first_tenant_of(app: Any, signature: Any, args: Sequence[Any]) -> str:
    args = signature.args if signature.immutable else (*args, *signature.args)
    if signature.subtask_type:
        tasks = getattr(signature, "tasks", ())  # A map has none.
        tasks = getattr(tasks, "tasks", tasks)  # A chord may have a group.
        if signature.subtask_type == "chain":  # Its later links get results, which are not known yet.
            tasks = tasks[:1]
        return next(filter(None, (_first_tenant_of(app, app.signature(each), args) for each in tasks)), "")
    if explicit := (signature.options.get("headers") or {}).get(GROUP_HEADER):
        return str(explicit)
    try:
        return _own_tenant(app, signature.task, args, signature.kwargs)
    except TypeError:  # The chord adds arguments later. If they are wrong, sending that task raises the error.
        return ""
