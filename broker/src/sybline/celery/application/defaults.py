"""The defaults that `setup` gives an application, and the warnings for settings that void a guarantee."""

from collections.abc import Iterator
from typing import Any, Final

from celery import Task
from celery.utils.imports import symbol_by_name

from sybline.celery.application.chords import counts_each_run


class Default(int):
    """A number or truth value that the application has not chosen. Celery copies it to tasks and workers as it is."""


DEFAULTS: Final[dict[str, Any]] = {
    "task_acks_late": True,
    "task_reject_on_worker_lost": True,
    # This is Celery's own value. A failed task is a dead letter unless the application itself asks for the ack.
    "task_acks_on_failure_or_timeout": Default(True),
    "worker_prefetch_multiplier": Default(1),
    "worker_enable_prefetch_count_reduction": False,  # With no task to spare, it would leave slots idle.
    "beat_scheduler": "sybline.celery.beat:Scheduler",
}
CELERY_MULTIPLIER: Final = 4  # Celery's own default.
_NAMED_TASKS_MAX: Final = 5


def replace_defaults(app: Any) -> dict[str, Any]:
    """Change the application's copy of Celery's defaults, so that any explicit setting wins, whenever it is loaded.

    This is a callback of `add_defaults`. It returns no setting, because that would override the application's own call.
    """
    from celery.app.defaults import _TO_OLD_KEY

    defaults = app.conf.defaults[-1]
    for name, value in DEFAULTS.items():
        for key in (name, _TO_OLD_KEY.get(name)):
            if key in defaults:
                defaults[key] = value
    return {}


def deletes_failures(task: Any, name: str) -> bool:
    """Return whether the application has turned on `acks_on_failure` or `acks_on_timeout`, one setting before 5.7."""
    value = getattr(task, name, task.acks_on_failure_or_timeout)
    return bool(value) and not isinstance(value, Default)


def choose_multiplier(worker: Any, flag: int | None) -> int:
    """Return a worker's prefetch multiplier. A strategy such as that of celery-batches collects unacked tasks."""
    is_default = isinstance(worker.app.either("worker_prefetch_multiplier", flag), Default)
    if is_default and any(map(_has_own_strategy, worker.app.tasks.values())):
        return CELERY_MULTIPLIER
    return int(worker.prefetch_multiplier)


def _has_own_strategy(task: Any) -> bool:
    return symbol_by_name(task.Strategy) is not symbol_by_name(Task.Strategy)


def list_voided_guarantees(worker: Any) -> Iterator[str]:
    """Yield a sentence for each setting that voids a guarantee."""
    if not worker.app.conf.broker_transport_options.get("confirm_publish", True):
        yield "confirm_publish is off, so a task can be lost without an error"
    if worker.prefetch_multiplier != 1:
        yield "worker_prefetch_multiplier is not 1, so prefetched tasks start despite a pause or a rate limit"
    yield from _list_voided_by_settings(worker.app)
    yield from _list_voided_by_queues(worker.app)
    names: dict[str, list[str]] = {}
    for name, task in sorted(worker.app.tasks.items()):
        if not name.startswith("celery."):
            for text in _list_voided_by_task(task):
                names.setdefault(text, []).append(name)
    for text, tasks in names.items():
        others = f" and {len(tasks) - _NAMED_TASKS_MAX} more" if len(tasks) > _NAMED_TASKS_MAX else ""
        yield f"{text} ({', '.join(tasks[:_NAMED_TASKS_MAX])}{others})"


def _list_voided_by_settings(app: Any) -> Iterator[str]:
    conf = app.conf
    if not conf.task_publish_retry:
        yield "task_publish_retry is off, so a call raises if its member fails, and may still be stored"
    if not conf.broker_connection_retry:
        yield "broker_connection_retry is off, so this worker exits if its member fails"
    if conf.worker_cancel_long_running_tasks_on_connection_loss:
        yield "worker_cancel_long_running_tasks_on_connection_loss is on, so a task starts again if its member fails"
    if conf.task_protocol == 1:
        yield "task_protocol is 1, so a task that is given up may stay PENDING"
    if counts_each_run(app.backend):
        yield "the result backend counts each run of a chord's part, so the body may start early or twice"


def _list_voided_by_queues(app: Any) -> Iterator[str]:
    queues = app.amqp.queues
    if names := [name for name, each in queues.consume_from.items() if each.auto_delete or each.exclusive]:
        yield f"auto-delete and exclusive queues keep no dead letters ({', '.join(names)})"


def _list_voided_by_task(task: Any) -> Iterator[str]:
    if _has_own_strategy(task):
        yield "a task with its own Strategy may be deleted when it fails, so catch its errors and send it again"
    if not task.acks_late:
        yield "acks_late is off, so a task that fails or whose worker dies is lost"
    if not task.reject_on_worker_lost:
        yield "reject_on_worker_lost is off, so a task whose process dies does not run again"
    for name, event in (("acks_on_failure", "fails"), ("acks_on_timeout", "hits its time limit")):
        if deletes_failures(task, name):
            yield f"acks_on_failure_or_timeout or {name} is on, so a task that {event} is deleted"
