"""`manage.py sybline_worker`."""

import os
import socket
from argparse import ArgumentParser
from typing import Any

from celery import current_app, signals
from django.core.management.base import BaseCommand, CommandError
from django.tasks import DEFAULT_TASK_BACKEND_ALIAS, task_backends

from sybline.django.application import add_queue, import_tasks
from sybline.django.backend import SyblineBackend
from sybline.django.running import close_connections


class Command(BaseCommand):  # type: ignore[misc]  # django is not checked
    help = "Runs the tasks of a Sybline backend, and sends its periodic tasks."

    def add_arguments(self, parser: ArgumentParser) -> None:
        parser.add_argument("--backend", default=DEFAULT_TASK_BACKEND_ALIAS, help="its alias in TASKS")
        parser.add_argument("--queues", default="", help="the queues to consume, separated by commas; default: all")
        parser.add_argument("--concurrency", type=int, help="the number of tasks at a time; default: one for each CPU")
        parser.add_argument("--pool", choices=("prefork", "threads", "solo"), help="default: prefork, for processes")
        parser.add_argument("--name", help="the worker's name, which no other may have; default: PID@HOST")

    def handle(self, *_: Any, **options: Any) -> None:
        alias, concurrency = options["backend"], options["concurrency"]
        if alias not in task_backends.settings or not isinstance(backend := task_backends[alias], SyblineBackend):
            raise CommandError(f"TASKS has no entry {alias!r} whose BACKEND is sybline.django.SyblineBackend")
        if concurrency is not None and concurrency < 1:
            raise CommandError(f"--concurrency must be at least 1, not {concurrency}")
        queues = [name for each in options["queues"].split(",") if (name := each.strip())]
        if "app" not in backend.options:  # Otherwise a name may be that of a queue for Celery's tasks.
            for name in queues:
                if backend.queues and name not in backend.queues:
                    raise CommandError(f"the queue {name!r} is not in TASKS[{alias!r}]['QUEUES']")
                add_queue(backend.app, name)
        import_tasks(backend)
        close_connections()
        if "app" not in backend.options:
            # A worker makes its application the current one, which would then get the project's `shared_task` calls.
            keep_current = current_app.set_current
            signals.task_prerun.connect(lambda **_: keep_current(), weak=False)
        worker = backend.app.Worker(
            hostname=options["name"] or f"{os.getpid()}@{socket.gethostname()}",
            queues=queues,
            concurrency=concurrency,
            pool_cls=options["pool"],
            beat=bool(backend.options.get("schedule")),
            loglevel=("WARNING", "INFO", "DEBUG", "DEBUG")[options["verbosity"]],
            quiet=not options["verbosity"],
            without_gossip=True,
            without_mingle=True,
        )
        worker.start()
        if worker.exitcode:
            raise SystemExit(worker.exitcode)
