"""examples/django-shop, as `make shop` starts it."""

import asyncio
import subprocess
import sys
from pathlib import Path

import pytest

from sybline.v1 import queues_pb2 as pb
from tests.support.admin_cli import ask
from tests.support.cluster import ADMIN_PASSWORD, ROOT
from tests.support.ports import free_port
from tests.support.waiting import HANG_S, wait_until

pytestmark = [pytest.mark.integration, pytest.mark.slow]


async def test_shop_charges_orders_and_drops_duplicate_reports(tmp_path: Path) -> None:
    async def has_traffic() -> bool:
        queues = (await ask(f"127.0.0.1:{ports['grpc']}", "Queues.ListQueues", pb.ListQueuesRequest())).queues
        return any(each.dead_letter_queue == "shop-dlq" and each.totals.duplicates for each in queues)

    (password := tmp_path / "password").write_text(ADMIN_PASSWORD)
    ports = {name: free_port() for name in ("grpc", "http", "peer", "console")}
    flags = [f"--password-file={password}", *(f"--{name}-port={port}" for name, port in ports.items())]
    with subprocess.Popen(
        [sys.executable, ROOT / "examples/django-shop/run.py", *flags], stdout=subprocess.PIPE
    ) as shop:
        try:
            assert ADMIN_PASSWORD.encode() in await asyncio.to_thread(shop.stdout.readline)
            await wait_until(has_traffic, what="a report is dropped", poll_s=1)
        finally:
            shop.terminate()
        assert await asyncio.to_thread(shop.wait, HANG_S) == 0
