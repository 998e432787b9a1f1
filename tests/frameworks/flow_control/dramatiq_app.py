"""A dramatiq application. Run as a program, it sends the jobs."""

import dramatiq
from dramatiq.brokers.rabbitmq import RabbitmqBroker

from tests.frameworks.flow_control import jobs

dramatiq.set_broker(RabbitmqBroker(url=jobs.urls(), confirm_delivery=True))
work = dramatiq.actor(jobs.work, queue_name="jobs")

if __name__ == "__main__":
    for job in jobs.JOBS:
        work.send(*job)
