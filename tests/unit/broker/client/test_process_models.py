"""The blocking client under gevent and eventlet, after forks without Python's hooks, and when nothing closes it."""

import asyncio
import gc
import os
import sys
import threading
from asyncio.subprocess import PIPE, STDOUT
from importlib.util import find_spec
from pathlib import Path

import pytest

import sybline
import sybline.testing
from tests.support import needs
from tests.support.api_server import Api
from tests.support.cluster import ADMIN, ADMIN_PASSWORD
from tests.support.python_client import WAIT_S, total
from tests.support.waiting import wait_for

pytestmark = pytest.mark.slow


async def run(api: Api, program: str, directory: Path) -> str:
    """Return what a program prints. It reaches the member by a name, so that it has to resolve one."""
    url = f"sybline://{ADMIN}@localhost:{api.server.port}"
    environment = {"PATH": os.environ["PATH"], "SYBLINE_URL": url, "SYB_PASSWORD": ADMIN_PASSWORD}
    # From Python 3.12 on, a parent with threads warns about its fork, before or after the child has printed.
    environment["PYTHONWARNINGS"] = "ignore:This process:DeprecationWarning"
    (directory / "program.py").write_text(program)
    process = await asyncio.create_subprocess_exec(
        sys.executable, "program.py", cwd=directory, env=environment, stdout=PIPE, stderr=STDOUT
    )
    try:
        printed, _ = await asyncio.wait_for(process.communicate(), WAIT_S)
    finally:
        if process.returncode is None:
            process.kill()
    assert process.returncode == 0, printed.decode()
    return printed.decode()


PATCHES = {
    "gevent": "from gevent import monkey; monkey.patch_all()",
    "eventlet": "import warnings; warnings.simplefilter('ignore'); import eventlet; eventlet.monkey_patch()",
}
GREEN = """
import logging, sys, threading
from django.utils.asyncio import async_unsafe
import sybline

logging.basicConfig(stream=sys.stdout, format="%(levelname)s")
with sybline.connect().blocking() as broker:
    consumer, bodies = broker.consume("q"), []

    def handle(message):
        message.ack(wait=True)
        bodies.append(message.body)
        if len(bodies) == 50:
            consumer.stop()

    # These threads are greenlets. The first one waits for the others, so it must let them run.
    threads = [threading.Thread(target=consumer.run, args=(handle,), kwargs={"workers": 3})]
    threads += [threading.Thread(target=broker.publish, args=("q", b"%d" % number)) for number in range(50)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    print(len(set(bodies)), async_unsafe(lambda: "Django may query")())
try:
    sybline.connect("127.0.0.1:1", timeout=0.3).blocking().open()
except sybline.UnavailableError:
    print("unavailable")
"""


@pytest.mark.parametrize("library", PATCHES)
async def test_greenlets_share_one_blocking_client_and_no_event_loop_runs_in_their_thread(
    api: Api, broker: sybline.Broker, library: str, tmp_path: Path
) -> None:
    if find_spec(library) is None:
        needs.missing(f"no {library}: run `make sync`")
    printed = (await run(api, PATCHES[library] + GREEN, tmp_path)).splitlines()
    # With Python 3.14, eventlet warns about a lock of the standard library in every program.
    assert [line for line in printed if "were not greened" not in line] == [
        "50 Django may query",
        "WARNING",
        "unavailable",
    ]
    assert total(api) == 0


FORKS_IN_C = """
import asyncio, ctypes, os, time
import sybline

async def publish():
    async with sybline.connect() as broker:
        await broker.publish("q", b"asyncio")

shared = sybline.connect().blocking().open()
shared.publish("q", b"parent")
consumer = shared.consume("q", prefetch=1)
held = next(consumer)
time.sleep(0.3)  # as in uWSGI's master, other threads are idle: nothing repairs the interpreter's lock in the child
if ctypes.PyDLL(None).fork() == 0:
    with sybline.connect().blocking() as own:
        own.publish("q", b"own")
    asyncio.run(publish())
    while not shared.is_connected:
        time.sleep(0.01)
    shared.publish("q", b"shared")
    try:
        held.ack()
    except sybline.ClosedError as error:
        print(error, flush=True)
    consumer.close()
    shared.close()
    os._exit(0)
assert os.wait()[1] == 0
held.ack(wait=True)
shared.close()
"""


async def test_child_forked_without_at_fork_hooks_can_publish_and_does_not_affect_its_parent(
    api: Api, broker: sybline.Broker, tmp_path: Path
) -> None:
    assert "belongs to the parent process" in await run(api, FORKS_IN_C, tmp_path)
    assert total(api) == 3


LEAVES_A_CHILD = """
import os, socket, time
import sybline

other = socket.create_connection(("localhost", os.environ["SYBLINE_URL"].rpartition(":")[2]))
socket.setdefaulttimeout(5)
held = next(sybline.connect().blocking().consume("q"))
ready, is_ready = os.pipe()
if os.fork() == 0:
    print(other.getpeername() is not None and os.get_blocking(other.fileno()), flush=True)
    for descriptor in (1, 2, is_ready):
        os.close(descriptor)
    ends_s = time.monotonic() + 60
    while not os.path.exists("done") and time.monotonic() < ends_s:
        time.sleep(0.05)
else:
    os.close(is_ready)
    os.read(ready, 1)
os._exit(0)
"""


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux tells which sockets are those of gRPC")
async def test_forked_child_keeps_no_message_of_its_dead_parent_but_keeps_other_sockets(
    api: Api, broker: sybline.Broker, tmp_path: Path
) -> None:
    await broker.publish("q", b"x")
    try:
        assert await run(api, LEAVES_A_CHILD, tmp_path) == "True\n"
        await wait_for(lambda: api.log.machine.queue("q").ready, what="the message is requeued", deadline_s=20)
    finally:
        (tmp_path / "done").touch()


NEVER_CLOSES = """
import sybline
broker = sybline.connect().blocking()
publisher = broker.publisher()
for _ in range(100):
    publisher.send("q", b"x")
sybline.connect().blocking().publisher().send("q", b"x")
"""


async def test_a_script_that_ends_without_closing_loses_no_message(
    api: Api, broker: sybline.Broker, tmp_path: Path
) -> None:
    assert await run(api, NEVER_CLOSES, tmp_path) == ""
    assert total(api) == 101


async def test_unclosed_client_closes_with_a_resource_warning_once_its_last_message_is_acked() -> None:
    before = set(threading.enumerate())
    broker = sybline.testing.broker().blocking()
    (thread,) = set(threading.enumerate()) - before
    broker.create_queue("q")
    broker.publish("q", b"x")
    message = next(broker.consume("q"))
    del broker
    gc.collect()
    with pytest.warns(ResourceWarning, match="unclosed Sybline broker"):
        message.ack(wait=True)
    await wait_for(lambda: not thread.is_alive(), what="the thread ends")
