"""Keeps a link or a callback that the broker rejects as a job of its own, so that its parent still succeeds (ADR-0072).

It goes to its parent's queue under the name of a task that only sends it again. If that fails too, it is a failed job
with the link's id, error callbacks and chain, and its retry repeats nothing but the send.
"""

from typing import Any, Final

from celery.exceptions import Ignore

from sybline.celery.application.senders.task_headers import DELIVERY_HEADERS

_TASK: Final = "celery.unsent_link"  # Celery and its tools hide the tasks with this prefix.
_HEADER: Final = "sybline_unsent_link"  # It has the link's name, exchange and routing key.


def divert(options: dict[str, Any], parent: Any) -> dict[str, Any] | None:
    """Return the options that publish a rejected link where its parent's request came from, or None if none can."""
    headers, origin = options["headers"], parent.delivery_info or {}
    route = {name: origin.get(name) for name in ("exchange", "routing_key")}
    own = {"exchange": getattr(options["exchange"], "name", options["exchange"]), "routing_key": options["routing_key"]}
    if "task" not in headers or _TASK in (headers["task"], parent.get("task")) or route == own or not origin:
        return None
    headers = headers | {"task": _TASK, _HEADER: {"task": headers["task"], **own}}
    return options | route | {"headers": headers, "declare": ()}


def add_task(app: Any) -> None:
    """Register the task in a finalized application."""
    app.task(name=_TASK, bind=True, shared=False, lazy=False, typing=False)(_send_again)


def _send_again(task: Any, /, *args: Any, **kwargs: Any) -> None:
    request = task.request
    options, link = request.as_execution_options(), request.get(_HEADER)
    headers = (options["headers"] or {}).items()
    options["headers"] = {name: value for name, value in headers if name not in (_HEADER, *DELIVERY_HEADERS)}
    options |= {"priority": request.delivery_info.get("priority"), "ignore_result": request.ignore_result}
    if link["exchange"]:
        options |= {"exchange": link["exchange"], "routing_key": link["routing_key"]}
    else:
        options["queue"] = link["routing_key"]
    try:
        task.app.send_task(link["task"], args, kwargs, **options)
    except Exception as error:  # Each cause has its own class, and the failed job must name the link.
        raise RuntimeError(f"the task {link['task']} could not be sent: {error}") from error
    raise Ignore  # The link itself stores its result, and continues its chain.
