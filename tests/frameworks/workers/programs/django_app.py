"""A worker of Django's tasks."""

import django
from django.conf import settings
from django.core.management import call_command
from django.tasks import task

from tests.frameworks.workers.programs import jobs

options = {"QUEUES": [jobs.setting("QUEUE")], "OPTIONS": {"url": jobs.setting("URL")}}
settings.configure(
    INSTALLED_APPS=["sybline.django"], TASKS={"default": {"BACKEND": "sybline.django.SyblineBackend", **options}}
)
django.setup()


@task(queue_name=jobs.setting("QUEUE"))
def run(job: str) -> None:
    jobs.run(job)


call_command("sybline_worker", concurrency=2)
