"""The spellings of the options of unique jobs, in commands and in definitions files."""

import json
from pathlib import Path

import pytest

from tests.support.admin_cli import Typed


@pytest.mark.parametrize(
    ("command", "unit"),
    [
        ("queues create q --unique-for 50", "seconds"),
        ("""queues create q --type quorum --arguments {"x-unique-for":50}""", "milliseconds"),
        ("""policies set p q {"unique-for":50}""", "milliseconds"),
    ],
)
async def test_unique_for_without_a_unit_says_how_it_was_read(typed: Typed, command: str, unit: str) -> None:
    status, warnings = await typed(command)
    assert status == 0
    assert f"50 has no unit, so it is {unit};" in warnings


@pytest.mark.parametrize("is_of_rabbitmq", [False, True])
async def test_file_with_deduplication_as_a_text_is_applied_once(
    typed: Typed, tmp_path: Path, is_of_rabbitmq: bool
) -> None:
    queue = {"type": "classic", "durable": True, "arguments": {"x-message-deduplication": "true"}}
    queues = [queue | {"name": "q", "vhost": "/"}] if is_of_rabbitmq else {"q": queue}
    (file := tmp_path / "file.json").write_text(json.dumps({"queues": queues}))
    command = f"definitions {'import' if is_of_rabbitmq else 'apply'} {file}"
    assert "create queue q" in (await typed(command))[1]
    status, changes = await typed(command)
    assert (status, "queue q" in changes) == (0, False), changes
    assert '"unique_until": "ack"' in (await typed("queues show q --output json"))[1]
