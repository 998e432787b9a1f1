"""Sets up a Celery application: its default settings, its way of sending, and the steps of its workers."""

import logging
from collections.abc import Iterator
from typing import Any, Final

from celery import Celery, bootsteps, signals

from sybline.celery import patches
from sybline.celery.application.calls import wrap_calls
from sybline.celery.application.consuming import DEAD_LETTER, JobQueues, ack_setting
from sybline.celery.application.sending import extend_sending, has_setup
from sybline.celery.application.task_options import options_of
from sybline.celery.events import EventBatching
from sybline.celery.links import link_of

DEFAULTS: Final[dict[str, Any]] = {
    "task_acks_late": True,
    "task_reject_on_worker_lost": True,
    "task_acks_on_failure_or_timeout": DEAD_LETTER,
    "worker_prefetch_multiplier": 1,
    "beat_scheduler": "sybline.celery.beat:Scheduler",
}
_NAMED_TASKS_MAX: Final = 5
log = logging.getLogger(__name__)


def set_up(app: Any) -> None:
    """Implement `sybline.celery.setup`."""
    if not isinstance(app, Celery):
        raise TypeError(f"setup() takes a Celery application, not {type(app).__name__}")
    if StartChecks in app.steps["worker"]:
        return
    if app.finalized:
        raise RuntimeError("call sybline.celery.setup(app) right after Celery(…), before a task reads the settings")
    patches.check("sender")
    app.on_after_configure.connect(_replace_defaults, weak=False)
    if app.configured:
        _replace_defaults(app.conf)
    wrap_calls()
    extend_sending(app)
    app.steps["worker"].add(StartChecks)
    app.steps["consumer"] |= {JobQueues, EventBatching}
    signals.beat_init.connect(_on_beat_init)


def _on_beat_init(sender: Any, **_: Any) -> None:
    from sybline.celery.beat.django_beat import adapt_scheduler

    if has_setup(sender.app):
        adapt_scheduler(sender)


def _replace_defaults(source: Any, **_: Any) -> None:
    """Change the application's copy of Celery's defaults, so that any explicit setting wins, whenever it is loaded."""
    from celery.app.defaults import _TO_OLD_KEY

    for name, value in DEFAULTS.items():
        for key in (name, _TO_OLD_KEY[name]):
            if key in source.defaults[-1]:
                source.defaults[-1][key] = value


class StartChecks(bootsteps.Step):  # type: ignore[misc]  # celery is not checked
    """Stops a worker with a wrong task option or transport, and logs the settings that void a guarantee."""

    def __init__(self, worker: Any, **options: Any) -> None:
        super().__init__(worker, **options)
        with worker.app.connection_for_read() as connection:
            link_of(connection)
        for task in worker.app.tasks.values():
            options_of(task)

    def create(self, worker: Any) -> None:
        for text in _list_voided_guarantees(worker):
            log.warning("A setting overrides sybline.celery.setup: %s", text)


def _list_voided_guarantees(worker: Any) -> Iterator[str]:
    if not worker.app.conf.broker_transport_options.get("confirm_publish", True):
        yield "confirm_publish is off, so a task can be lost without an error"
    if worker.prefetch_multiplier != 1:
        yield "worker_prefetch_multiplier is not 1, so prefetched tasks start despite a pause or a rate limit"
    names: dict[str, list[str]] = {}
    for name, task in sorted(worker.app.tasks.items()):
        if not name.startswith("celery."):
            for text in _list_voided_by_task(task):
                names.setdefault(text, []).append(name)
    for text, tasks in names.items():
        others = f" and {len(tasks) - _NAMED_TASKS_MAX} more" if len(tasks) > _NAMED_TASKS_MAX else ""
        yield f"{text} ({', '.join(tasks[:_NAMED_TASKS_MAX])}{others})"


def _list_voided_by_task(task: Any) -> Iterator[str]:
    if not task.acks_late:
        yield "acks_late is off, so a task that fails or whose worker dies is lost"
    if not task.reject_on_worker_lost:
        yield "reject_on_worker_lost is off, so a task whose process dies does not run again"
    for name, event in (("acks_on_failure", "fails"), ("acks_on_timeout", "hits its time limit")):
        if ack_setting(task, name) not in (DEAD_LETTER, False):
            yield f"acks_on_failure_or_timeout or {name} is on, so a task that {event} is deleted"
