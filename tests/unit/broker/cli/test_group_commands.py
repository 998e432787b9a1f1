"""`sybline queues` with `--group`, and the overrides of groups in definitions files."""

import re
from pathlib import Path

import pytest

from tests.support.admin_cli import Typed
from tests.support.api_server import Api
from tests.support.tenants import put_policy


@pytest.fixture(autouse=True)
async def _overrides(typed: Typed) -> None:
    for command in ("create q", "pause q --group acme", "update q --group initech --rate-limit 5/m --max-unacked 10"):
        assert (await typed(f"queues {command}"))[0] == 0


async def list_overrides(typed: Typed) -> list[list[str]]:
    return [re.split(r"  +", line) for line in (await typed("queues overrides q"))[1].splitlines()[1:]]


async def test_overrides_are_listed_and_a_long_pause_is_flagged(api: Api, typed: Typed) -> None:
    api.log.advance(2 * 3_600)
    assert await list_overrides(typed) == [
        ["acme", "for 2 h", "-", "-", "-", "0"],
        ["initech", "-", "5/m", "-", "10", "0"],
    ]
    shown = (await typed("queues show q"))[1]
    assert re.search(r"^overrides +2 groups, 1 paused;.*^trouble +long pause: One of its groups", shown, re.M | re.S)
    assert "1 group still paused" in (await typed("queues resume q"))[1]
    await typed("queues resume q --group acme")
    assert [row[0] for row in await list_overrides(typed)] == ["initech"]


async def test_change_that_does_less_than_it_seems_to_says_so(api: Api, typed: Typed) -> None:
    put_policy(api, {"group-rate-limit": "1/m", "group-max-unacked": 2}, is_operator=True)
    for command, text in (
        ("resume q --group typo", "was not paused"),
        ("update q --group a --rate-limit 2/m", "operator policy caps each group at 1/m"),
        ("update q --group a --max-unacked 3", "operator policy caps each group at 2 unacked"),
        ("update q --group a --rate-limit 5", "does not take the period"),
    ):
        assert text in (await typed(f"queues {command}"))[1]
    assert "warning" not in (await typed("queues update q --group a --rate-limit 1/h"))[1]


async def test_option_that_a_group_cannot_have_is_named(typed: Typed) -> None:
    status, text = await typed("queues update q --group acme --message-ttl 1h")
    assert (status, "--message-ttl cannot be used with --group" in text) == (2, True)


async def test_export_restores_the_overrides_and_no_file_undoes_them_by_omission(typed: Typed, tmp_path: Path) -> None:
    file, before = tmp_path / "definitions.yaml", await list_overrides(typed)
    exported = (await typed("definitions export"))[1]
    for text in ("queues: {q: {max_attempts: 7}}", "queues: {q: {groups: {initech: {max_unacked: 10}}}}"):
        file.write_text(text)
        assert (await typed(f"definitions apply {file} --yes"))[0] == 0
        assert await list_overrides(typed) == before
    await typed("queues delete q --yes")
    file.write_text(exported)
    assert (await typed(f"definitions apply {file} --yes"))[0] == 0
    assert await list_overrides(typed) == before
    file.write_text("queues: {q: {groups: {acme: {paused: false}, initech: {rate_limit: 0}}}}")
    await typed(f"definitions apply {file} --yes")
    assert await list_overrides(typed) == [["initech", "-", "-", "-", "10", "0"]]
    assert "groups of queue" not in (await typed(f"definitions apply {file} --yes"))[1]
