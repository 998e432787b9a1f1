"""Users that RabbitMQ's tools provision: repeated requests, and those of a cluster that was at state version 4."""

import base64
import hashlib
from collections.abc import AsyncIterator
from dataclasses import replace
from typing import Any

import pytest

from sybline.state_machine import commands as c
from sybline.state_machine import versions
from sybline.state_machine.replies import Done
from tests.support.api_server import serving_api
from tests.support.rabbitmq_exports import EMPTY, imported
from tests.support.refusals import refused
from tests.support.tenants import call
from tests.unit.broker.management.management_site import Site, serving_management

ALL = {"configure": ".*", "write": ".*", "read": ".*"}
TOPIC = {"exchange": "events", "write": r"^shop\.", "read": r"^shop\."}
POLICY = {"pattern": "q", "definition": {"max-length": 5}}
VERSION_4 = replace(EMPTY, state_version=4)
ANN = {"user": "ann", "vhost": "/"}


@pytest.fixture
async def old_site() -> AsyncIterator[Site]:
    async with serving_api(version=4) as api, serving_management(api) as made:
        yield made


def upgrade(site: Site) -> None:
    assert site.api.log.apply(c.RaiseVersion(versions.KNOWN)) == Done()


def salted(salt: bytes, password: bytes) -> dict[str, str]:
    digest = hashlib.sha256(salt + password).digest()
    return {"tags": "management", "password_hash": base64.b64encode(salt + digest).decode()}


async def may_publish(site: Site, key: str) -> bool:
    message = {"routing_key": key, "payload": "", "payload_encoding": "string", "properties": {}}
    return (await site.ask("/exchanges/%2F/events/publish", "ann", "POST", message)).status == 200


async def test_repeated_user_and_permission_puts_write_no_log_entries_and_keep_topic_permissions(site: Site) -> None:
    await site.change("PUT", "/exchanges/%2F/events", {"type": "topic"})
    indexes = []
    for _ in range(2):
        await site.change("PUT", "/users/ann", {"password": "ann", "tags": "management"})
        await site.change("PUT", "/users/ann", await site.get("/users/ann"))
        await site.change("PUT", "/topic-permissions/%2F/ann", TOPIC)
        await site.change("PUT", "/permissions/%2F/ann", ALL)
        indexes.append(site.api.log.machine.applied_index)
    assert indexes[0] == indexes[1]
    assert [await may_publish(site, key) for key in ("shop.1", "pay.1")] == [True, False]
    assert (await site.get("/definitions"))["topic_permissions"] == [ANN | TOPIC]


async def test_setting_a_password_hash_changes_the_password_and_keeps_sessions(site: Site) -> None:
    await site.change("PUT", "/users/ann", salted(b"1234", b"ann"))
    await site.get("/whoami", "ann")
    machine = site.api.log.machine
    before = machine.credential("ann")
    assert before is not None
    async with site.api.client("ann"):
        await site.change("PUT", "/users/ann", salted(b"5678", b"new"))
        assert len(list(machine.sessions("ann"))) == 1
    late_rehash = c.RenewPasswordHash("ann", before.epoch, before.password, before.revision)
    assert site.api.log.apply(late_rehash) == Done(changed=False)
    assert [(await site.ask("/whoami", login)).status for login in ("ann:ann", "ann:new")] == [401, 200]


async def test_empty_password_hash_disables_password_login_and_is_idempotent(site: Site) -> None:
    await site.change("PUT", "/users/ann", {"password": "ann", "tags": "management"})
    await site.change("PUT", "/users/ann", {"password_hash": "", "tags": "management"})
    index, shown = site.api.log.machine.applied_index, await site.get("/users/ann")
    await site.change("PUT", "/users/ann", shown)
    assert (shown["password_hash"], site.api.log.machine.applied_index) == ("", index)
    assert [(await site.ask("/whoami", login)).status for login in ("ann:ann", "ann:")] == [401, 401]


async def test_an_administrator_has_permissions_only_in_the_virtual_hosts_that_it_creates(site: Site) -> None:
    await site.change("PUT", "/users/ann", {"password": "ann", "tags": "administrator"})
    await site.change("PUT", "/vhosts/own", user="ann")
    assert [(await site.ask(f"/queues/{each}/q", "ann", "PUT")).status for each in ("own", "%2F")] == [201, 401]


async def test_permissions_and_tags_from_before_an_upgrade_keep_their_effect_until_set_again(old_site: Site) -> None:
    async def provision() -> None:
        await old_site.change("PUT", "/users/ann", {"password": "ann", "tags": "policymaker"})
        await old_site.change("PUT", "/permissions/%2F/ann", ALL | {"write": "^$"})

    async def attempt() -> list[int]:
        assert await old_site.get("/permissions") == [ANN | ALL | {"write": "^$"}]
        requests = (("/queues/%2F/q", {}), ("/policies/%2F/p", POLICY))
        return [(await old_site.ask(path, "ann", "PUT", body)).status for path, body in requests]

    await provision()
    upgrade(old_site)
    assert await attempt() == [401, 401]
    await provision()
    assert await attempt() == [201, 201]
    assert not [each for each in old_site.api.log.machine.roles() if each.expressions]


async def test_state_version_4_shares_one_role_per_permission_set_and_deletes_it_when_unused(old_site: Site) -> None:
    for user in ("ann", "bob"):
        await old_site.change("PUT", f"/users/{user}", {"password": user, "tags": ""})
        await old_site.change("PUT", f"/permissions/%2F/{user}", ALL)
    assert [each.users for each in old_site.api.log.machine.roles() if each.expressions] == [2]
    await old_site.change("PUT", "/queues/%2F/q", user="ann")
    assert (await old_site.ask("/permissions/%2F/ann", method="PUT", body=ALL | {"read": "log.*"})).status == 400
    await old_site.change("DELETE", "/permissions/%2F/ann")
    await old_site.change("DELETE", "/users/bob")
    assert not [each for each in old_site.api.log.machine.roles() if each.expressions]


@pytest.mark.slow
@pytest.mark.parametrize("keys", [r"^shop\.", "^{username}"])
async def test_topic_permissions_from_before_an_upgrade_apply_until_the_next_import(old_site: Site, keys: str) -> None:
    topic = ANN | TOPIC | {"write": keys, "read": keys}
    export: dict[str, Any] = {
        "users": [{"name": "ann", "password": "ann", "tags": ["management"]}],
        "exchanges": [{"name": "events", "vhost": "/", "type": "topic"}],
        "permissions": [ANN | ALL],
        "topic_permissions": [topic],
    }
    await old_site.change("POST", "/definitions", export | {"permissions": [], "topic_permissions": []})
    rights = [
        {"action": action, **each} for action, each in imported(export, VERSION_4)[0].roles["rabbitmq.ann"].items()
    ]
    async with old_site.api.client() as admin:
        await call(admin, "", "PutRole", name="rabbitmq.ann", rights=rights, expressions=ALL.values())
        await call(admin, "", "AssignRole", username="ann", role="rabbitmq.ann")
    await old_site.change("PUT", "/permissions/%2F/ann", ALL)
    upgrade(old_site)
    await old_site.change("PUT", "/permissions/%2F/ann", ALL)
    await old_site.change("POST", "/definitions", await old_site.get("/definitions"))
    changed = await old_site.ask("/permissions/%2F/ann", method="PUT", body=ALL | {"configure": ""})
    assert (changed.status, "may include topic permissions" in changed.text) == (400, True)
    assert not await may_publish(old_site, "pay.1")
    await old_site.change("POST", "/definitions", export)
    assert (await old_site.get("/topic-permissions"), old_site.api.log.machine.vhost(0).user("ann").roles) == (
        [topic],
        (),
    )
    assert not await may_publish(old_site, "pay.1")


async def test_setting_permissions_of_an_unknown_user_over_grpc_is_not_found(site: Site) -> None:
    async with site.api.client() as client:
        with refused("NOT_FOUND", "nobody"):
            await call(client, "", "SetPermissions", username="nobody", permissions=ALL)
