"""A web application publishes from each process of a real server, with a client that it made before the server forked.

`make test SUITE=oldest` runs this module, because uWSGI must be built for a Python that has a shared library.
"""

import asyncio
import sys
from pathlib import Path
from urllib.parse import quote

import pytest

import sybline
from tests.support.cluster import ADMIN, ADMIN_PASSWORD, Cluster, http_get
from tests.support.ports import free_port
from tests.support.processes import Processes, listens
from tests.support.waiting import wait_for, wait_until

pytestmark = pytest.mark.integration

APPLICATION = """
import os
import sybline

broker = sybline.connect().blocking()
broker.ping()

def application(environ, start_response):
    broker.publish(os.environ["QUEUE"], environ["PATH_INFO"].encode())
    start_response("200 OK", [])
    return [str(os.getpid()).encode()]
"""
UWSGI = "uwsgi --master --need-app --enable-threads --processes=2 --http-socket={} --pythonpath={} --module=web"
GUNICORN = "gunicorn --workers=2 --bind={} --pythonpath={} web"
SERVERS = {
    "uwsgi": UWSGI,
    "uwsgi-lazy": f"{UWSGI} --lazy-apps",
    "gunicorn": f"{GUNICORN} --preload",
    "gunicorn-gevent": f"{GUNICORN} --worker-class=gevent",
}


@pytest.mark.parametrize("server", SERVERS)
async def test_each_process_stores_its_messages_once(cluster: Cluster, tmp_path: Path, server: str) -> None:
    url, port = f"sybline://{ADMIN}:{quote(ADMIN_PASSWORD)}@{cluster.addresses[0]}", free_port()
    address = f"127.0.0.1:{port}"
    (tmp_path / "web.py").write_text(APPLICATION)
    program, *flags = SERVERS[server].format(address, tmp_path).split()
    processes, sent, pids = Processes(), [], set()

    async def publish() -> bool:
        processes.check()
        paths = [f"/{len(sent)}-{each}" for each in range(8)]
        responses = await asyncio.gather(*(asyncio.to_thread(http_get, f"http://{address}{x}", None) for x in paths))
        assert {status for status, _ in responses} == {200}, responses
        sent.extend(each.encode() for each in paths)
        pids.update(pid for _, pid in responses)
        return len(pids) == 2

    async with sybline.connect(url) as broker:
        await broker.create_queue(server)
        command = [Path(sys.executable).with_name(program), *flags]
        processes.start(command, tmp_path / "server.log", {"SYBLINE_URL": url, "QUEUE": server, "HOME": str(tmp_path)})
        try:
            await wait_for(lambda: processes.check() or listens(port), what="the server")
            await wait_until(publish, what="both processes have published")
        finally:
            processes.stop()
        assert (await broker.queue_info(server)).ready == len(sent)
        async with broker.consume(server, prefetch=len(sent)) as messages:
            assert sorted([(await anext(messages)).body for _ in sent]) == sorted(sent)
