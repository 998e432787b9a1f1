"""`sybline definitions import`, with an export that RabbitMQ wrote."""

import json
from pathlib import Path

import pytest

import sybline
from tests.support.admin_cli import Typed
from tests.support.api_server import Api
from tests.support.rabbitmq_exports import WHOLE_BROKER

pytestmark = pytest.mark.slow


async def test_import_is_idempotent_and_imported_users_keep_their_permissions(
    api: Api, typed: Typed, tmp_path: Path
) -> None:
    (tmp_path / "shop").write_text("secret\r\n")
    status, printed = await typed(f"definitions import {WHOLE_BROKER} --passwords {tmp_path}")
    assert status == 0, printed
    assert "create queue orders\n" in printed
    assert "Not imported:" in printed
    assert api.log.machine.queue("clicks").stream is not None
    async with sybline.connect(f"sybline://shop:secret@{api.address}") as broker:
        await broker.publish("orders.created", b"one", exchange="events")
        with pytest.raises(sybline.PublishError, match="topic write access"):
            await broker.publish("users.created", b"two", exchange="events")
        async with broker.consume("orders") as orders:
            assert (await orders.receive()).body == b"one"
    again = json.loads((await typed(f"definitions import {WHOLE_BROKER} --output json"))[1])
    assert again["changes"] == []
    assert not [each for each in again["omissions"] if "already exists" in each["reason"]]
    assert (await typed(f"definitions diff {WHOLE_BROKER}"))[0] == 0


async def test_guest_user_is_imported_only_with_the_guest_flag_and_keeps_its_password(api: Api, typed: Typed) -> None:
    assert "add --guest" in (await typed(f"definitions import {WHOLE_BROKER}"))[1]
    assert "guest" not in api.log.machine.user_names()
    assert (await typed(f"definitions import {WHOLE_BROKER} --guest"))[0] == 0
    assert "$rabbitmq-sha256$" in (await typed("definitions export --password-hashes"))[1]
    async with sybline.connect(f"sybline://guest:guest@{api.address}") as broker:
        await broker.publish("orders", b"one")


async def test_a_dry_run_and_a_diff_change_nothing(typed: Typed) -> None:
    await typed("vhosts create staging --default-queue-type quorum")
    before = await typed("definitions export")
    status, printed = await typed(f"definitions import {WHOLE_BROKER} --vhost staging --dry-run --output json")
    result = json.loads(printed)
    changes = ["create user grafana with the roles none", "tags of user grafana ([] -> [monitoring])"]
    changes += ["vhost staging: create queue jobs"]
    assert (status, result["vhost"], result["changes"]) == (0, "staging", changes)
    assert result["queues"] == [{"vhost": "staging", "name": "jobs", "messages": None}]
    status, printed = await typed(f"definitions diff {WHOLE_BROKER} --vhost staging")
    assert (status, printed.splitlines()[:4]) == (1, [*changes, "Not imported:"])
    assert await typed("definitions export") == before


async def test_the_only_virtual_host_with_queues_keeps_its_name(typed: Typed, tmp_path: Path) -> None:
    export = {"vhosts": [{"name": "/"}, {"name": "shop"}], "queues": [{"name": "q", "vhost": "shop"}]}
    (file := tmp_path / "rabbit.json").write_text(json.dumps(export))
    result = json.loads((await typed(f"definitions import {file} --output json"))[1])
    assert (result["vhost"], result["changes"]) == ("shop", ["create vhost shop", "vhost shop: create queue q"])
    assert (await typed(f"definitions diff {file}"))[0] == 0


async def test_usage_errors_suggest_a_fix(typed: Typed, tmp_path: Path) -> None:
    (own := tmp_path / "own.json").write_text('{"queues": {"a": {}}}')
    for line, advice in (
        (f"apply {WHOLE_BROKER}", "use `sybline definitions import`"),
        (f"diff {WHOLE_BROKER} --delete", "use `sybline definitions import`"),
        (f"diff {own} --vhost a", "--vhost is for RabbitMQ exports"),
        (f"import {own}", "use `sybline definitions apply`"),
        (f"import {WHOLE_BROKER} --vhost prod", "choose one with --vhost: /, staging"),
        (f"import {WHOLE_BROKER} --passwords {tmp_path}", "no file there is named exactly like a user"),
        (f"import {WHOLE_BROKER} --passwords {tmp_path}/none", "No such file"),
    ):
        status, printed = await typed(f"definitions {line}")
        assert (status, advice in printed) == (2, True), printed
