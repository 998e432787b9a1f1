"""A dramatiq application with its defaults, and its own broker or ours."""

import dramatiq
from dramatiq.brokers.rabbitmq import RabbitmqBroker

from tests.frameworks.workers.programs import jobs

if jobs.setting("SETTINGS") == "setup":
    from sybline.dramatiq import SyblineBroker

    dramatiq.set_broker(SyblineBroker(url=jobs.setting("URL")))
else:
    dramatiq.set_broker(RabbitmqBroker(url=jobs.setting("URL")))


@dramatiq.actor(actor_name="job", queue_name=jobs.setting("QUEUE"))
def run(job: str) -> None:
    jobs.run(job)
