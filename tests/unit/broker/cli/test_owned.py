"""Queues and users with an owner, as the API, logins, commands and definitions treat them."""

from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest

from sybline.v1 import accounts_pb2, queues_pb2
from sybline.v1.accounts_pb2_grpc import AccountsStub
from sybline.v1.queues_pb2_grpc import QueuesStub
from tests.support.admin_cli import Typed
from tests.support.api_server import Api
from tests.support.client import Client, logged_in
from tests.support.refusals import refused

OWNER = {"name": "SyblineUser shop/ann"}
GRACE_S = 60


@pytest.fixture
async def client(api: Api) -> AsyncIterator[Client]:
    async with api.client() as client:
        yield client


async def apply_user(client: Client, password: str, **fields: Any) -> None:
    given = {"username": "ann", "owner": OWNER, "password_version": "1", "grace_ms": GRACE_S * 1000, **fields}
    request = accounts_pb2.ApplyUserRequest(password=password, **given)
    await AccountsStub(client.channel).ApplyUser(request, metadata=client.metadata, timeout=60)


async def log_in(api: Api, password: str) -> None:
    await (await logged_in(api.address, "ann", password)).close()


async def test_old_and_new_password_work_during_the_grace_period(api: Api, client: Client) -> None:
    await apply_user(client, "old")
    with refused("UNAUTHENTICATED", "invalid login"):
        await log_in(api, "new")  # The throttle must not remember it as wrong after the rotation.
    await apply_user(client, "new")
    await apply_user(client, "new", password_version="2")
    for password in ("old", "new"):
        await log_in(api, password)
    api.clock.now_s += GRACE_S + 1
    await log_in(api, "new")
    with refused("UNAUTHENTICATED", "invalid login"):
        await log_in(api, "old")


@pytest.mark.parametrize(
    ("fields", "text"),
    [
        ({"owner": {}}, "owner.name is required"),
        ({"owner": {"name": "a\nb"}}, "owner.name must be up to 512 printable"),
        ({"grace_ms": 2**63}, "exceeds the limit"),
        ({"rights": [{"action": "Fly", "allow": ["*"]}]}, "invalid field found"),
    ],
)
async def test_invalid_apply_user_request_is_rejected_with_its_cause(
    client: Client, fields: dict[str, Any], text: str
) -> None:
    with refused("INVALID_ARGUMENT", text):
        await apply_user(client, "secret", **fields)


@pytest.mark.slow
async def test_cli_shows_the_owner_of_operator_managed_objects_and_definitions_apply_skips_them(
    client: Client, typed: Typed, tmp_path: Path
) -> None:
    await apply_user(client, "secret", rights=[{"action": "GetMessages", "allow": ["orders"]}])
    assert (await typed("roles put held --allow CreateQueue"))[0] == 0
    await apply_user(client, "secret", username="idle", roles=["held"])
    for line in ("queues create orders --dead-letters --max-messages 7", "queues create other"):
        assert (await typed(line))[0] == 0
    request = queues_pb2.SetQueueOwnerRequest(name="orders", owner={"name": "SyblineQueue shop/orders"})
    await QueuesStub(client.channel).SetQueueOwner(request, metadata=client.metadata, timeout=60)
    assert (await typed("queues list"))[1].count("SyblineQueue shop/orders") == 2
    assert "SyblineQueue shop/orders" in (await typed("queues show orders"))[1]
    assert "SyblineUser shop/ann" in (await typed("users list"))[1]

    file = tmp_path / "definitions.yaml"
    file.write_text("{queues: {}, users: {}, roles: {}, settings: {}}")
    assert await typed(f"definitions apply {file} --delete --yes") == (0, "delete queue other")
    file.write_text("{queues: {orders: {max_messages: 9}}, users: {ann: {roles: [ADMIN]}}, roles: {}}")
    status, said = await typed(f"definitions apply {file} --delete --yes")
    assert (status, said.splitlines()[0]) == (0, "nothing to change")
    assert "queue orders is left alone, because it belongs to SyblineQueue shop/orders" in said
    assert "user ann is left alone" in said
    file.write_text((await typed("definitions export"))[1])
    assert (await typed(f"definitions diff {file}"))[0] == 0
