"""Where the tasks of an entry go, and the headers that they get."""

import uuid
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any, Final

from kombu.common import Broadcast
from kombu.exceptions import EncodeError

from sybline.celery.send_hook import send_hook
from sybline.jobs import schedule_headers as names

TIMEOUT_S: Final = 5.0
RECONNECT: Final = {"interval_start": 0.2, "interval_step": 0.2, "interval_max": 1}
TIMEOUTS: Final = {"timeout": TIMEOUT_S, "confirm_timeout": TIMEOUT_S}
# A task is retried through a failover, so that the application's code need not run again.
_TASK_OPTIONS: Final = {**TIMEOUTS, "retry": True, "retry_policy": {**RECONNECT, "max_retries": 8}}
_TASK_IDS: Final = uuid.UUID("6f1f0c52-3b0e-4f6b-9a55-0d0a8c7e5b21")


class ApplyError(Exception):
    """The application's code has raised the argument, which would have ended a plain scheduler."""


def route_of(app: Any, entry: Any) -> dict[str, Any]:
    """Return the keywords of `Producer.publish` that lead to the queues of an entry's task."""
    task = app.tasks.get(entry.task)
    options = {**(task._get_exec_options() if task else {}), **entry.options}
    route = app.amqp.router.route(options, entry.task, entry.args or (), entry.kwargs, task)
    queue, exchange, key = route.get("queue") or app.amqp.default_queue, route.get("exchange"), route.get("routing_key")
    if not (exchange and key) and (route.get("exchange_type") or queue.exchange.type) == "direct":
        exchange, key = "", queue.name
    elif exchange is None:
        exchange, key = queue.exchange.name, key or queue.routing_key or app.conf.task_default_routing_key
    return {"exchange": exchange, "routing_key": key, "declare": [] if isinstance(queue, Broadcast) else [queue]}


@dataclass(slots=True)
class OccurrenceTasks:
    """Gives the tasks that the application sends for one occurrence the headers by which a queue drops their copies."""

    entry_name: str
    headers: dict[str, Any]
    now_ms: Callable[[], int]
    is_numbered: bool = False  # Otherwise the first task stands for the whole occurrence.
    ends_claim: bool = False  # The broker then takes the outcome from that task, so nothing here needs to know it.
    results: list[Any] | None = None  # If it is a list, the caller reads there whether the tasks were enqueued.
    count: int = 0
    is_enqueued: bool = False
    error: Exception | None = None  # Celery's `apply_entry` only logs it.

    def capture(self, apply: Callable[[], None]) -> None:
        """Call the application's code, and raise if one of its tasks must be sent again."""
        token = send_hook.set(self.send)
        try:
            apply()
        except Exception as error:  # That code may raise anything. A failed send takes precedence, and is raised below.
            if self.error is None:
                raise ApplyError(error) from error
        finally:
            send_hook.reset(token)
        if self.error is not None:
            raise self.error

    def send(self, name: str, options: dict[str, Any], send: Callable[[dict[str, Any]], Any]) -> Any:
        """Send one task of the occurrence. This is a `SendHook`."""
        if self.error is not None:  # A queue that has a later number would drop the retry of the failed task.
            raise self.error
        self.count += 1
        token = send_hook.set(None)  # A task that a signal's receiver sends meanwhile is an ordinary one.
        try:
            result = send(self._mark(name, options))
            # In a batch, `is_duplicate` waits for the confirm.
            if self.results is None:
                self.is_enqueued |= self.ends_claim or not getattr(result, "is_duplicate", False)
            else:
                self.results.append(result)
        except Exception as error:  # Celery's `apply_entry` would only log it, so `capture` raises it again.
            if not isinstance(error, EncodeError | TypeError | ValueError):  # No retry helps an invalid call.
                self.error = error
            raise
        finally:
            send_hook.reset(token)
        return result

    def _mark(self, name: str, options: dict[str, Any]) -> dict[str, Any]:
        headers = {**(options.get("headers") or {}), **self.headers, names.CLOCK_HEADER: self.now_ms()}
        seed = f"{name} {self.entry_name} {headers[names.DUE_HEADER]}" + (f" {self.count}" if self.count > 1 else "")
        if self.is_numbered:
            headers[names.PART_HEADER] = self.count
        elif self.is_enqueued:
            return options
        elif self.count > 1:  # The scheduler that has sent the first task sends this one too.
            headers[names.DUE_HEADER] = 0
        task_id = options.get("task_id") or str(uuid.uuid5(_TASK_IDS, seed))
        return {**options, **_TASK_OPTIONS, "headers": headers, "task_id": task_id}
