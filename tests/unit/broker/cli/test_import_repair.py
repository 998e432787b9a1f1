"""`sybline definitions import --repair` touches only the queues that are still as they were imported."""

import json
from pathlib import Path

import pytest

from sybline import limits
from tests.support.admin_cli import Typed

EXPORT = {
    "rabbit_version": "4.2.5",
    "vhosts": [{"name": "/"}, {"name": "closed"}],
    "users": [{"name": "leaver", "tags": ["administrator"], "password": "an-old-password"}],
    "policies": [{"vhost": "/", "name": "cap", "pattern": "audit", "definition": {"max-length": 1}}],
    "queues": [{"vhost": "/", "name": name, "durable": True, "arguments": {}} for name in ("audit", "deleted")],
    "bindings": [{"vhost": "/", "source": "amq.fanout", "destination": "audit", "destination_type": "queue"}],
}


@pytest.fixture
async def repair(typed: Typed, tmp_path: Path) -> str:
    """Create a queue as release 0.4.0 imported it, and return the command."""
    await typed(f"queues create audit --max-messages {limits.QUEUE_NUMBER_MAX} --max-bytes 0 --max-attempts 0")
    (file := tmp_path / "rabbit.json").write_text(json.dumps(EXPORT))
    return f"definitions import {file} --all-vhosts --repair --output json"


async def test_import_repair_does_not_recreate_deleted_objects(typed: Typed, repair: str) -> None:
    [change] = json.loads((await typed(repair))[1])["changes"]
    assert change.startswith("definition of queue audit (type: none -> classic")


@pytest.mark.parametrize(
    ("policy", "loss"),
    [
        ('{"max-length":5}', "overflow: reject -> drop_oldest"),
        ('{"delivery-limit":5,"dead-letter-exchange":"dead"}', "dead_letter_exchange: dead -> none"),
    ],
)
async def test_import_repair_skips_a_queue_that_would_lose_messages_under_a_policy_added_since_the_import(
    typed: Typed, repair: str, policy: str, loss: str
) -> None:
    assert (await typed(f"policies set later audit {policy}"))[0] == 0
    report = json.loads((await typed(repair))[1])
    assert report["changes"] == []
    assert any(loss in each["reason"] for each in report["omissions"])
