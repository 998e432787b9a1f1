"""An actor that kills its whole worker."""

import os
import signal

import dramatiq
from dramatiq.results import Results
from dramatiq.results.backends import RedisBackend

from sybline.dramatiq import SyblineBroker
from sybline.jobs import orphans

orphans.POLL_S = 0.2
broker = SyblineBroker(url=os.environ["BROKER_URL"], queues={"jobs": {"max_attempts": 1}}, resume_grace=0)
broker.add_middleware(Results(backend=RedisBackend(url=os.environ["RESULTS_URL"])))
dramatiq.set_broker(broker)


@dramatiq.actor(queue_name="jobs", store_results=True)
def poison():
    os.killpg(0, signal.SIGKILL)
