"""A purged queue comes back from a backup with suspended expiry, as docs/operations/backup.md describes."""

import json
from collections.abc import Callable
from pathlib import Path

import pika
import pytest

from tests.support.backups import Store, succeeded
from tests.support.cluster import Cluster
from tests.support.moves import Side, move, numbered
from tests.support.repairs import run
from tests.support.schedules import occurrence

pytestmark = pytest.mark.integration


async def test_messages_restored_with_the_suspend_expiry_flag_can_be_moved_back_to_the_original_cluster(
    own_cluster: Callable[..., Cluster], tmp_path: Path
) -> None:
    (tmp_path / "store").mkdir()
    store, production = Store(str(tmp_path / "store")), own_cluster(members=1, amqp=True, management=True)
    await production.start_and_wait()
    target = Side(production.amqp_url(1), production[1].management_port)
    target.fill("invoices", numbered(5), expires=3_600_000)
    with target.channel() as channel:
        channel.confirm_delivery()
        channel.basic_publish("", "invoices", b"", pika.BasicProperties(headers=occurrence(0, 4_102_444_800_000)))
    succeeded(await (await store.start_backup(production)).end())
    with target.channel() as channel:
        channel.queue_purge("invoices")

    (tmp_path / "rescue").mkdir()
    with Cluster(tmp_path / "rescue", members=1, amqp=True, management=True) as rescue:
        restored = await store.restore(rescue[1], "--suspend-expiry")
        assert succeeded(restored)["expiring_messages"] == 5
        assert "queue invoices: 5 messages due for deletion by queue expiry" in restored.err
        await rescue.start_and_wait()
        shown = json.loads((await run(rescue[1], "expiry", "show", "--output", "json")).stdout)
        assert (shown["suspended"], int(shown["messages"])) == (True, 5)
        assert "expiry suspended" in (await run(rescue[1], "queues", "show", "invoices")).stdout
        assert "2100-01-01" in (await run(rescue[1], "schedules", "list")).stdout
        assert move(Side(rescue.amqp_url(1), rescue[1].management_port), target, "invoices")["invoices"]["moved"] == 5
        assert (await run(rescue[1], "expiry", "resume", "--yes")).stdout == "expiry is resumed\n"
        assert (await rescue.metrics(1))["sybline_expiry_suspended"] == 0
