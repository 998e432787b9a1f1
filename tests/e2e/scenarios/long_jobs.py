"""A Python job of ten minutes runs once, through a rolling restart and the death of its member."""

import time
from typing import Final

import sybline
from sybline.client.connections.access import Access, Certificates
from tests.e2e.kube import wait_for
from tests.e2e.life import SETTLED_S, Life, Scenario
from tests.e2e.scenarios.core import roll
from tests.support.cluster import ADMIN, ADMIN_PASSWORD

JOB_S: Final = 600.0
QUEUE: Final = "long-jobs"


def run_long_job(life: Life) -> None:
    """Hold a message while a second worker waits for it. The Service hides its member, so each is killed in turn."""
    trust = life.trust()
    tls = None if trust is None else Certificates(trust.ca, server_name=trust.host)
    with sybline.Broker(Access(tuple(life.addresses()), ADMIN, ADMIN_PASSWORD, tls=tls)).blocking() as broker:
        broker.create_queue(QUEUE)
        broker.publish(QUEUE, b"job")
        with broker.consume(QUEUE, prefetch=1) as worker:
            job, ends_s = worker.receive(), time.monotonic() + JOB_S
            assert job is not None
            with broker.consume(QUEUE) as other:
                roll(life)
                for name in life.uids():
                    _kill(life, name)
                assert other.receive(max(0.0, ends_s - time.monotonic())) is None, "the job was delivered again"
                job.ack(wait=True)
        broker.delete_queue(QUEUE)


def _kill(life: Life, name: str) -> None:
    """The kubelet sends SIGKILL within two seconds, before the member begins to drain."""
    before = life.uids()[name]
    life.kube.kubectl("delete", "pod", name, "--grace-period=0", "--force")
    wait_for(f"{name} is another pod", lambda: life.uids().get(name) not in (None, before), deadline_s=SETTLED_S)
    life.settle(3)


SCENARIOS = (Scenario("a job of ten minutes", run_long_job),)
