"""The Python client for programs without asyncio."""

import os
import signal
import subprocess
import sys
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

import pytest

import sybline
from tests.support.cluster import ADMIN, ADMIN_PASSWORD, Cluster
from tests.support.waiting import HANG_S

pytestmark = pytest.mark.integration


@pytest.fixture
def broker(cluster: Cluster) -> Iterator[sybline.BlockingBroker]:
    with sybline.connect(*cluster.addresses, username=ADMIN, password=ADMIN_PASSWORD).blocking() as broker:
        yield broker


async def test_blocking_client_is_thread_safe_and_message_context_manager_acks_or_nacks(
    broker: sybline.BlockingBroker,
) -> None:
    broker.create_queue("threads")
    bodies = [str(number).encode() for number in range(200)]
    with ThreadPoolExecutor(20) as threads:
        list(threads.map(lambda body: broker.publish("threads", body), bodies))
    seen = []
    with broker.consume("threads", prefetch=10) as messages:
        with pytest.raises(ZeroDivisionError), next(messages) as message:
            _ = 1 / 0
        given_back = message.id
        for message in messages:
            with message:
                seen.append(message.body)
            if message.id == given_back:
                assert message.failures == 1
            if len(seen) == len(bodies):
                break
    assert sorted(seen) == sorted(bodies)


async def test_blocking_publisher_raises_errors_on_close(broker: sybline.BlockingBroker) -> None:
    broker.create_queue("sent-by-block")
    with broker.publisher() as publisher:
        for _ in range(500):
            publisher.send("sent-by-block", b"x")
    with pytest.raises(sybline.PublishError, match="nowhere"), broker.publisher() as publisher:
        publisher.send("nowhere", b"x")
    broker.publish_many("sent-by-block", [b"x", b"y"])
    with pytest.raises(sybline.BatchPublishError, match="2 of 2 messages were not confirmed"):
        broker.publish_many("nowhere", [b"x", b"y"])


PROGRAM = """
import os, sybline
def connect():
    return sybline.connect(os.environ["ADDRESS"], username=os.environ["ADMIN"]).blocking()
broker = connect()
broker.create_queue("scripts")
broker.publish("scripts", b"hello")
"""
FORKS = """
if os.fork() == 0:
    broker.publish("scripts", b"from the child")
    with connect() as own:
        own.publish("scripts", b"from the child")
    print("published")
else:
    assert os.wait()[1] == 0
"""
WAITS = """
print("waits", flush=True)
for message in broker.consume("empty"):
    pass
"""


def start(cluster: Cluster, program: str) -> "subprocess.Popen[str]":
    environment = {"PATH": os.environ["PATH"], "SYB_PASSWORD": ADMIN_PASSWORD}
    environment["PYTHONWARNINGS"] = "ignore::DeprecationWarning"  # of a fork, from Python 3.12 on
    environment |= {"ADDRESS": cluster.addresses[0], "ADMIN": ADMIN}
    return subprocess.Popen(
        [sys.executable, "-c", program], env=environment, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True
    )


async def test_script_exits_cleanly_without_close_and_a_forked_child_reconnects(cluster: Cluster) -> None:
    program = start(cluster, PROGRAM + FORKS)
    printed, _ = program.communicate(timeout=HANG_S)
    assert (printed, program.returncode) == ("published\n", 0)


async def test_ctrl_c_ends_a_program_that_waits_for_a_message(cluster: Cluster) -> None:
    program = start(cluster, PROGRAM + 'broker.create_queue("empty")' + WAITS)
    assert program.stdout is not None
    assert program.stdout.readline() == "waits\n"
    program.send_signal(signal.SIGINT)
    printed, _ = program.communicate(timeout=HANG_S)
    assert printed.splitlines()[-1] == "KeyboardInterrupt"
