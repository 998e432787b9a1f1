"""Users that RabbitMQ's tools provision: repeated requests, and the users that release 0.4.0 has stored."""

import base64
import hashlib
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any

import pytest

from sybline.auth.role_documents import write_role_document
from sybline.state_machine import commands as c
from sybline.state_machine import versions
from sybline.state_machine.replies import Done
from tests.support.api_server import serving_api
from tests.support.refusals import refused
from tests.support.tenants import call
from tests.unit.broker.management.management_site import Site, serving_management

ALL = {"configure": ".*", "write": ".*", "read": ".*"}
TOPIC = {"exchange": "events", "write": r"^shop\.", "read": r"^shop\."}
POLICY = {"pattern": "q", "definition": {"max-length": 5}}
ANN = {"user": "ann", "vhost": "/"}
type Rights = dict[str, tuple[str, ...]]  # The allow list of each action.
# Release 0.4.0 translated NO_WRITE to this role, which may create no queue.
NO_WRITE, SHARED_ROLE = ALL | {"write": "^$"}, "rabbitmq-9b3382faa8ff2a9b19b2fb49350cb764"
NO_WRITE_RIGHTS: Rights = dict.fromkeys(("GetMessages", "Ack", "BatchAck", "PurgeQueue", "DeleteQueue"), ("*",))


@asynccontextmanager
async def replaying(role: str, rights: Rights, expressions: dict[str, str], tag: str) -> AsyncIterator[Site]:
    """Serve after the entries with which release 0.4.0 gave `ann` and `bob` a tag, and a role for their permissions."""
    permissions = tuple(c.Permission(action, allowed, ()) for action, allowed in rights.items())
    raw = write_role_document(role, permissions)
    async with serving_api(version=4) as api, serving_management(api) as site:
        assert (
            api.log.apply(c.ReplaceRole(api.admin, role, raw, permissions, expressions=(*expressions.values(),)))
            == Done()
        )
        for user in ("ann", "bob"):
            await api.add_user(user, role)
            assert api.log.apply(c.SetUserTags(api.admin, user, (tag,))) == Done()
        api.raise_version(versions.KNOWN)
        yield site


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


async def test_administrator_keeps_its_privileges_with_a_new_hash(site: Site) -> None:
    for login in ({"password": "first"}, salted(b"salt", b"ann")):
        await site.change("PUT", "/users/ann", login | {"tags": "administrator"})
    assert "ann" in await site.names("/users", "ann")


async def test_stored_permissions_and_tags_keep_their_effect_until_set_again() -> None:
    async def attempt() -> list[int]:
        assert ANN | NO_WRITE in await site.get("/permissions")
        requests = (("/queues/%2F/q", {}), ("/policies/%2F/p", POLICY))
        return [(await site.ask(path, "ann", "PUT", body)).status for path, body in requests]

    async with replaying(SHARED_ROLE, NO_WRITE_RIGHTS, NO_WRITE, "policymaker") as site:
        assert await attempt() == [401, 401]
        await site.change("PUT", "/users/ann", {"password": "ann", "tags": "policymaker"})
        await site.change("PUT", "/permissions/%2F/ann", NO_WRITE)
        assert await attempt() == [201, 201]


async def test_export_omits_a_stored_tag_that_only_its_import_would_enforce() -> None:
    async with replaying(SHARED_ROLE, NO_WRITE_RIGHTS, NO_WRITE, "policymaker") as site:
        users = (await site.get("/definitions"))["users"]
    assert [each["tags"] for each in users if each["name"] == "ann"] == [[]]


async def test_stored_shared_role_is_deleted_once_it_is_unused() -> None:
    async with replaying(SHARED_ROLE, NO_WRITE_RIGHTS, NO_WRITE, "management") as site:
        await site.change("DELETE", "/permissions/%2F/ann")
        assert [each.users for each in site.api.log.machine.roles() if each.expressions] == [1]
        await site.change("DELETE", "/users/bob")
        assert not [each for each in site.api.log.machine.roles() if each.expressions]


@pytest.mark.slow
@pytest.mark.parametrize(("keys", "granted"), [(r"^shop\.", ("events/shop.*",)), ("^{username}", ())])
async def test_topic_permissions_in_a_stored_role_apply_until_the_next_import(
    keys: str, granted: tuple[str, ...]
) -> None:
    topic = ANN | TOPIC | {"write": keys, "read": keys}
    export: dict[str, Any] = {
        "users": [{"name": "ann", "password": "ann", "tags": ["management"]}],
        "permissions": [ANN | ALL],
        "topic_permissions": [topic],
    }
    built_in = [f"amq.{each}" for each in ("direct", "fanout", "headers", "match", "topic")]
    destinations = (*(f"{each}/*" for each in built_in), *granted)
    rights = NO_WRITE_RIGHTS | {"CreateQueue": ("*",)}
    rights |= dict.fromkeys(("SubmitMessage", "SubmitBatchedMessages"), destinations)
    rights |= dict.fromkeys(("AddRoutingKey", "DeleteRoutingKey"), (*built_in, "events", *destinations))
    async with replaying("rabbitmq.ann", rights, ALL, "management") as site:
        await site.change("PUT", "/exchanges/%2F/events", {"type": "topic"})
        await site.change("PUT", "/permissions/%2F/ann", ALL)
        await site.change("POST", "/definitions", await site.get("/definitions"))
        changed = await site.ask("/permissions/%2F/ann", method="PUT", body=ALL | {"configure": ""})
        assert (changed.status, "may include topic permissions" in changed.text) == (400, True)
        assert [await may_publish(site, key) for key in ("shop.1", "pay.1")] == [bool(granted), False]
        await site.change("POST", "/definitions", export)
        assert await site.get("/topic-permissions") == [topic]
        assert site.api.log.machine.vhost(0).user("ann").roles == ()
        assert not await may_publish(site, "pay.1")


async def test_setting_permissions_of_an_unknown_user_over_grpc_is_not_found(site: Site) -> None:
    async with site.api.client() as client:
        with refused("NOT_FOUND", "nobody"):
            await call(client, "", "SetPermissions", username="nobody", permissions=ALL)
