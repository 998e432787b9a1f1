"""An actor that kills its whole worker."""

import os
import signal

import dramatiq
from dramatiq.results import Results
from dramatiq.results.backends import RedisBackend
from redis import Redis

from sybline.dramatiq import SyblineBroker
from sybline.jobs import orphans

orphans.POLL_S = 0.2
broker = SyblineBroker(url=os.environ["BROKER_URL"], queues={"jobs": {"max_attempts": 1}}, resume_grace=0)
# The caller waits in one blocking read, which redis-py would end after 5 s.
results = Redis.from_url(os.environ["RESULTS_URL"], socket_timeout=None)
broker.add_middleware(Results(backend=RedisBackend(client=results)))
dramatiq.set_broker(broker)


@dramatiq.actor(queue_name="jobs", store_results=True)
def poison():
    os.killpg(0, signal.SIGKILL)
