"""The command line names suspects as what holds a queue back (N-12)."""

from sybline.state_machine import commands as c
from tests.support.api_server import ADMIN
from tests.support.python_client import connect


async def test_show_and_list_name_the_suspects(api, typed):
    async with connect(api) as broker:
        await broker.create_queue("q", max_attempts=5, dead_letters=True)
        await broker.publish_many("q", [b"1", b"2"])
        epoch = api.log.machine.credential(ADMIN).epoch
        for life in (b"1", b"2", b"3"):
            worker = c.Caller(ADMIN, life * 16)
            api.log.apply(c.OpenSession(ADMIN, epoch, life * 32, worker.consumer, 60_000))
            for _ in range(2):
                api.log.apply(c.LeaseMessages(worker, "q", 1, 1_000, 60_000))
            if life != b"3":
                api.log.apply(c.CloseSession(worker, is_broken=True))
    shown = " ".join((await typed("queues show q"))[1].split())
    assert "held back by 2 suspects suspects 2 lost two workers" in shown
    assert "2 suspects" in (await typed("queues list"))[1]
