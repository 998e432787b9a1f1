"""Keeps the options of tasks that reach Celery's sender without `app.send_task`, as from the relay of an outbox."""

from functools import cache
from typing import Any, Final

from sybline.amqp_codec.properties import GROUP_HEADER, UNIQUE_KEY_HEADER, UNIQUE_RULE_HEADERS
from sybline.celery.application.senders.outgoing import OutgoingTask
from sybline.celery.application.senders.task_headers import TaskHeaders

# django-celery-outbox stores any keyword of a call but `headers`, so ours travel in this one.
RELAYED_OPTION: Final = "sybline_headers"
# Those of a schedule are left out, because its claim has ended by the time that the relay sends the task.
_RELAYED_HEADERS: Final = (GROUP_HEADER, UNIQUE_KEY_HEADER, *UNIQUE_RULE_HEADERS)


@cache
def has_outbox(app_class: type) -> bool:
    """Return whether an application writes its tasks to django-celery-outbox."""
    return any(each.__module__.startswith("django_celery_outbox.") for each in app_class.__mro__)


def options_to_store(app: Any, task: OutgoingTask) -> dict[str, Any]:
    """Return the keywords that only the caller can know: the relay has neither its context nor, perhaps, its tasks."""
    own = TaskHeaders(app, task.name, task.call)
    headers, delay = {name: own.values[name] for name in _RELAYED_HEADERS if name in own.values}, own.delay_headers()
    if not own.debounce_headers:
        return {RELAYED_OPTION: headers}
    task.is_debounced = True
    return {RELAYED_OPTION: own.debounce_headers | headers | delay, "ignore_result": True}


def fields_of(message: Any) -> Any:
    """Return the mapping with a task's id and eta, which is the body with task protocol 1."""
    return message.headers if "id" in message.headers else message.body


def read_call(app: Any, message: Any, options: dict[str, Any]) -> dict[str, Any]:
    """Return the keywords of the `send_task` that has built a message, as far as its headers depend on them."""
    fields = fields_of(message)
    args, kwargs, canvas = (fields["args"], fields["kwargs"], fields) if fields is message.body else message.body
    call = {name: fields.get(name) for name in ("eta", "retries", "ignore_result", "replaced_task_nesting")}
    if str(getattr(options.get("exchange"), "name", "")).startswith("celery_delayed_"):
        del call["eta"]  # Celery has already routed it to its own delay queues.
    if not app.current_worker_task:  # Otherwise Celery has named the parent of any subtask.
        call["parent_id"] = fields.get("parent_id")
    call |= {"task_id": fields["id"], "group_id": fields.get("group"), "args": args, "kwargs": kwargs}
    return (
        options | call | {"chain": canvas.get("chain"), "chord": canvas.get("chord"), "link": canvas.get("callbacks")}
    )
