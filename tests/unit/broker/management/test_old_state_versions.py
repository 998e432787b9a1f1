"""The management API while an upgrade holds the state at an earlier version."""

import base64
import hashlib

import pytest

from sybline.state_machine import versions
from sybline.state_machine.commands import DeclareQueue, PutPolicy, RaiseVersion
from tests.support.api_server import serving_api
from tests.unit.broker.management.management_site import serving_management


async def test_export_omits_an_unenforced_tag_only_once_its_import_would_enforce_it() -> None:
    async with serving_api(version=4) as api, serving_management(api) as site:
        await site.change("PUT", "/users/ann", {"password": "ann", "tags": "policymaker"})
        before = await site.get("/definitions")
        api.log.apply(RaiseVersion(5))
        after = await site.get("/definitions")
    tags = [user["tags"] for export in (before, after) for user in export["users"] if user["name"] == "ann"]
    assert tags == [["policymaker"], []]


@pytest.mark.parametrize("version", range(versions.VHOSTS, versions.KNOWN + 1))
async def test_import_changes_policies_and_bindings_of_existing_queues(version: int) -> None:
    policies = [{"name": name, "pattern": name, "definition": {"max-length": 5}} for name in "ab"]
    binding = {"source": "amq.direct", "destination": "a", "destination_type": "queue", "routing_key": "key"}
    async with serving_api(version=version) as api, serving_management(api) as site:
        for name in "ab":
            await site.change("PUT", f"/queues/%2F/{name}", {"durable": True})
        await site.change("POST", "/definitions/%2F", {"policies": policies, "bindings": [binding]})
        assert [each["policy"] for each in await site.get("/queues")] == ["a", "b"]
        assert [each["routing_key"] for each in await site.get("/bindings/%2F/e/amq.direct/q/a")] == ["key"]


@pytest.mark.parametrize(("version", "order"), [(4, [PutPolicy, DeclareQueue]), (5, [DeclareQueue, PutPolicy])])
async def test_import_defers_policies_only_where_queues_have_definitions(version: int, order: list[type]) -> None:
    """Without those, no safe steps can be planned, so each entry is applied in its turn."""
    policy = {"name": "p", "pattern": ".", "definition": {"max-length": 5}}
    async with serving_api(version=version) as api, serving_management(api) as site:
        site.declare("old")
        await site.change("POST", "/definitions/%2F", {"policies": [policy], "queues": [{"name": "new"}]})
    assert [type(each) for each in api.log.proposed if type(each) in order] == order


@pytest.mark.parametrize("version", [4, 5])
async def test_user_is_created_as_an_administrator_and_gets_a_new_hash(version: int) -> None:
    hashed = base64.b64encode(b"salt" + hashlib.sha256(b"saltann").digest()).decode()
    async with serving_api(version=version) as api, serving_management(api) as site:
        for login in ({"password": "first"}, {"password_hash": hashed}):
            await site.change("PUT", "/users/ann", login | {"tags": "administrator"})
        assert "ann" in await site.names("/users", "ann")
