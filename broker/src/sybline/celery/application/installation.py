"""Sets up a Celery application: its default settings, its way of sending, and the steps of its workers."""

import logging
import sys
from functools import partial
from importlib import import_module
from importlib.util import find_spec
from typing import Any, Final

from celery import Celery, bootsteps, signals

from sybline.celery import patches
from sybline.celery.application import backends, defaults
from sybline.celery.application.senders.calls import wrap_calls
from sybline.celery.application.senders.sending import extend_sending, has_setup
from sybline.celery.application.senders.task_options import options_of
from sybline.celery.application.workers.eta_events import report_etas
from sybline.celery.application.workers.job_queues import warn_of_unknown_queues
from sybline.celery.channels import uses_amqp
from sybline.celery.events import EventBatching
from sybline.celery.exception_chains import keep_chain
from sybline.celery.mixins import with_mixin
from sybline.celery.revocations.sending import extend_control

_IMPORTED_BY_THREADS: Final = (
    "sybline.celery.application.tunnels",
    "sybline.client.amqp_workers.cancelling",
    "_colorize",  # Python needs these three to format a traceback.
    "_suggestions",
    "unicodedata",
)
log = logging.getLogger(__name__)


def set_up(app: Any) -> None:
    """Implement `sybline.celery.setup`."""
    if not isinstance(app, Celery):
        raise TypeError(f"setup() takes a Celery application, not {type(app).__name__}")
    if JobWorker in app.steps["worker"]:
        return
    if app.finalized:
        raise RuntimeError("call sybline.celery.setup(app) right after Celery(…), before a task reads the settings")
    patches.check("sender")
    # A spawned process gets a pickled application, which keeps its fixups, and calls them in its constructor.
    app.fixups = list(dict.fromkeys([*app.fixups, f"{__name__}:set_up"]))
    app.add_defaults(partial(defaults.replace_defaults, app))
    wrap_calls()
    extend_sending(app)
    extend_control(app)
    app.steps["worker"].add(JobWorker)
    signals.task_prerun.connect(backends.on_task_prerun)
    signals.task_failure.connect(keep_chain)
    signals.beat_init.connect(_on_beat_init)


def _on_beat_init(sender: Any, **_: Any) -> None:
    if not has_setup(sender.app):
        return
    try:
        from sybline.celery.beat.adapting import adapt_scheduler

        sender.app.connection_for_write()  # This checks the URL. The scheduler would only log an error, and try again.
        adapt_scheduler(sender.scheduler)
    except (ImportError, RuntimeError, TypeError) as error:
        # Celery would only log it, and each scheduler would send every task.
        raise SystemExit(f"sybline.celery.setup cannot extend the scheduler: {error}") from error


class JobWorker(bootsteps.Step):  # type: ignore[misc]  # celery is not checked
    """Checks and extends a starting worker, and logs the settings that void a guarantee."""

    requires = ("celery.worker.components:Pool",)

    def __init__(self, worker: Any, **options: Any) -> None:
        super().__init__(worker, **options)
        with worker.app.connection_for_read() as connection:
            uses_amqp(connection)  # This raises for an unsupported transport.
        for task in worker.app.tasks.values():
            options_of(task)
        _name_connections(worker.app.conf, worker.hostname)
        _import_before_fork()
        report_etas(worker.app)
        worker.prefetch_multiplier = defaults.choose_multiplier(worker, options.get("prefetch_multiplier"))

    def create(self, worker: Any) -> None:
        # A pool such as celery-aio-pool replaces functions that Celery's consumer binds, so that is imported only now.
        from sybline.celery.application.workers.consuming import JobConnection, JobConsumer
        from sybline.celery.application.workers.green import GreenConnections
        from sybline.celery.application.workers.locks import Mailbox
        from sybline.celery.application.workers.orphans import Orphans
        from sybline.celery.revocations.worker import RevokedTasks

        patches.check("worker")
        worker.consumer_cls = with_mixin(with_mixin(worker.consumer_cls, EventBatching), JobConsumer)
        worker.app.steps["consumer"].update((GreenConnections, JobConnection, Mailbox, Orphans, RevokedTasks))
        warn_of_unknown_queues(worker.app)
        for text in defaults.list_voided_guarantees(worker):
            log.warning("A setting overrides sybline.celery.setup: %s", text)


def _import_before_fork() -> None:
    """Leave the worker's threads nothing to import, not even kombu's search for librabbitmq at each new connection.

    A thread stores the end of a lost process just while the pool forks its replacement. That would inherit the lock
    of the import, and hang when it needs the module itself.
    """
    for name in filter(find_spec, _IMPORTED_BY_THREADS):
        import_module(name)
    if "librabbitmq" not in sys.modules and find_spec("librabbitmq") is None:
        sys.modules["librabbitmq"] = None  # type: ignore[assignment]  # Its import then fails without a lock.


def _name_connections(conf: Any, name: str) -> None:
    """Name the connections of a worker and its child processes, unless the application does."""
    options = conf.broker_transport_options
    properties = {"connection_name": name, **options.get("client_properties", {})}
    key = "broker_transport_options"
    conf[(conf.prefix + key).upper() if conf.prefix else key] = {**options, "client_properties": properties}
