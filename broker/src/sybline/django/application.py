"""Builds the Celery application of a backend, or adds to the project's own one."""

from collections.abc import Mapping
from copy import copy
from dataclasses import replace
from importlib import import_module
from threading import RLock
from typing import Any, Final

import django
from celery import Celery, signals
from django.apps import apps
from django.conf import settings
from django.core.exceptions import ImproperlyConfigured
from django.tasks import DEFAULT_TASK_QUEUE_NAME, task_backends
from django.utils.module_loading import autodiscover_modules
from kombu import Exchange, Queue

from sybline.celery import setup
from sybline.celery.mixins import extend
from sybline.django.declarations import list_tasks
from sybline.django.importing import ImportingRegistry, ImportingWorker
from sybline.django.options import SETUP_OPTIONS, list_problems, read_app, read_schedule, read_urls
from sybline.django.records import PRIORITY_OFFSET, SETTING
from sybline.django.running import close_connections, create_backend, register
from sybline.jobs.queue_limits import read_queue_limits

_apps: Final[dict[str, tuple[Mapping[str, Any], Any]]] = {}  # By alias. Django gives each thread its own backend.
_lock: Final = RLock()


def app_of(alias: str, params: Mapping[str, Any]) -> Any:
    """Return the application for an entry of `TASKS`, or raise ImproperlyConfigured."""
    if alias not in _apps or _apps[alias][0] != params:  # A test may override the setting.
        if problems := list(list_problems(alias, params)):  # This imports modules, which may wait for the lock.
            raise ImproperlyConfigured("; ".join(problems))
        with _lock:
            if alias not in _apps or _apps[alias][0] != params:
                _apps[alias] = copy(params), _build(alias, params)
    return _apps[alias][1]


def _build(alias: str, params: Mapping[str, Any]) -> Any:
    options, names = params["OPTIONS"], list(params.get("QUEUES", ())) or [DEFAULT_TASK_QUEUE_NAME]
    app = read_app(options["app"]) if "app" in options else _create(options, names[0])
    limits = {**app.sybline_options.queue_limits, **read_queue_limits(options.get("queues", {}))}
    backends = {**app.sybline_options.queue_backends, **dict.fromkeys(names, create_backend(app))}
    app.sybline_options = replace(app.sybline_options, queue_limits=limits, queue_backends=backends)
    app.steps["worker"].add(ImportingWorker)
    app.conf[SETTING] = [*app.conf.get(SETTING, ()), alias]
    for name in names:
        app.amqp.queues.select_add(add_queue(app, name))  # A worker consumes these, unless it is given others.
    for name, (task, times, args, kwargs) in read_schedule(options.get("schedule", {})).items():
        app.add_periodic_task(times, app.signature(task.module_path, args, kwargs), name=name, **route(app, task))
    app.fixups = [*app.fixups, f"{__name__}:attach"]  # A spawned process calls it for its copy of the application.
    attach(app)
    return app


def _create(options: Mapping[str, Any], default_queue: str) -> Any:
    # Celery's fixup for Django would make this the default application, and ignore CONN_MAX_AGE.
    app = Celery("sybline.django", backend="sybline.django.running:RecordBackend", set_as_current=False, fixups=[])
    setup(app, **{name: options[name] for name in SETUP_OPTIONS if name in options})
    own, url = options.get("celery", {}), read_urls(options["url"])
    transport = {name: options[name] for name in ("send_timeout",) if name in options}
    # The last two hold despite a CELERY_BROKER_URL that is meant for another application.
    app.conf.update(broker_url=url, broker_read_url=url, broker_write_url=url)
    app.conf.update(task_default_queue=default_queue, task_queue_max_priority=2 * PRIORITY_OFFSET)
    app.conf.update(timezone=settings.TIME_ZONE, worker_hijack_root_logger=False)
    app.conf.update(own, broker_transport_options=transport | own.get("broker_transport_options", {}))
    return app


def add_queue(app: Any, name: str) -> Any:
    """Have an application declare a queue with a level for each of Django's priorities."""
    if name not in app.amqp.queues:
        app.amqp.queues.add(Queue(name, Exchange(name), name, queue_arguments={"x-max-priority": 2 * PRIORITY_OFFSET}))
    return app.amqp.queues[name]


def route(app: Any, task: Any) -> dict[str, Any]:
    """Return the options of Celery's call. The result backend of a project's own application must stay out of it."""
    add_queue(app, task.queue_name)
    return {"queue": task.queue_name, "priority": int(task.priority) + PRIORITY_OFFSET, "ignore_result": True}


def attach(_app: Any) -> None:
    """Have workers and schedulers load the tasks. Under `celery -A`, Django starts only within the first signal."""
    for signal in (signals.import_modules, signals.worker_init, signals.beat_init):
        signal.connect(_load_tasks)


def _load_tasks(sender: Any, **_: Any) -> None:
    app = sender if isinstance(sender, Celery) else sender.app
    for alias in app.conf.get(SETTING, ()):
        if not apps.ready:
            django.setup()
        import_tasks(backend := task_backends[alias])
        signals.worker_before_create_process.connect(close_connections)
        extend(app.tasks, ImportingRegistry).app = app
        for task in list_tasks():  # `using` can send the task of any backend to this one.
            register(app, task)
            if task.backend == alias and not backend.queues and sender is app:  # `--queues` is applied after this.
                app.amqp.queues.select_add(add_queue(app, task.queue_name))


def import_tasks(backend: Any) -> None:
    """Import the modules that may declare tasks. Celery only logs the errors of its signals, so call this before."""
    autodiscover_modules("tasks")
    for name in filter(None, (getattr(settings, "ROOT_URLCONF", None), *backend.options.get("imports", ()))):
        import_module(name)
