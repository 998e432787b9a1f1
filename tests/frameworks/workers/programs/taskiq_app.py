"""A taskiq application on our broker."""

from sybline.taskiq import SyblineBroker
from tests.frameworks.workers.programs import jobs

broker = SyblineBroker(jobs.setting("URL"), queue=jobs.setting("QUEUE"))


@broker.task("job")
def run(job: str) -> None:
    jobs.run(job)
