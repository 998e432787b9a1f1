"""What a member does with its definitions file while it leads or follows."""

import asyncio
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from sybline.config.common import EffectiveSettings
from sybline.definitions import startup as takeover
from sybline.definitions.startup import ConfigurationApplier, DefinitionsFile, load_definitions
from sybline.replication.interface import ReplicationStatus
from sybline.state_machine.commands import AdoptSettings, DeleteQueue
from sybline.state_machine.machine import StateMachine
from tests.support.api_server import Api, serving_api
from tests.support.waiting import wait_for


@pytest.fixture
async def api() -> AsyncIterator[Api]:
    async with serving_api() as serving:
        yield serving


@pytest.fixture
def file(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> DefinitionsFile:
    monkeypatch.setattr(takeover, "LOOK_S", 0.01)
    monkeypatch.setattr(takeover, "RETRY_S", 0.01)
    path = tmp_path / "cluster.yaml"
    path.write_text("queues: {orders: {}}")
    loaded = load_definitions(path)
    assert loaded is not None
    return loaded


def build(api: Api, file: DefinitionsFile, machine: StateMachine | None = None) -> ConfigurationApplier:
    return ConfigurationApplier(
        api.log,
        machine=lambda: machine or api.log.machine,
        settings=EffectiveSettings(lambda: api.log.machine, lambda: api.settings),
        definitions=file,
        dispatch=api.server.dispatch,
    )


async def test_member_applies_its_definitions_file_exactly_once_after_becoming_leader(
    api: Api, file: DefinitionsFile, monkeypatch: pytest.MonkeyPatch
) -> None:
    api.log.apply(AdoptSettings((("definitions_file", "that of another member"),)))
    api.log.is_leader = False
    member = build(api, file)
    assert "applied when this member leads" in member.problem
    status, looks = api.log.status, []

    def look() -> ReplicationStatus:
        looks.append(True)
        return status()

    monkeypatch.setattr(api.log, "status", look)
    following = asyncio.create_task(member.follow())
    await wait_for(lambda: len(looks) > 5, what="it has looked some times")
    assert api.log.machine.vhost(0).queue_names("") == []
    api.log.is_leader = True
    await wait_for(lambda: not member.problem, what="the file is applied")
    await wait_for(lambda: api.log.machine.vhost(0).queue_names("") == ["orders"], what="the queue is there")
    await wait_for(
        lambda: [user.sessions for user in api.log.machine.vhost(0).users()] == [1],
        what="the session for the changes has ended",
    )
    api.log.apply(DeleteQueue(api.admin, "orders"))
    before = len(looks)
    await wait_for(lambda: len(looks) > before + 5, what="it has looked again")
    assert api.log.machine.vhost(0).queue_names("") == [], "what an administrator changes stays"
    following.cancel()
