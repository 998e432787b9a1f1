"""SyblineVhost, and queues and users in a virtual host: isolation, tenants and deletion."""

import asyncio
from typing import Any

import pytest

import sybline
from sybline.v1 import accounts_pb2, queues_pb2, vhosts_pb2
from sybline_operator import limits
from sybline_operator.scaler.backlogs import BacklogReader
from sybline_operator.scaler.errors import ScalerError
from tests.support.cluster import ADMIN, ADMIN_PASSWORD
from tests.support.waiting import wait_for
from tests.unit.operator.topology_world import World

pytestmark = pytest.mark.slow

SHOP = "shop/eu"  # A URL must encode it.
USER = "shop.app"
WHOLE = [{"namespace": "shop", "vhost": SHOP, "prefix": ""}]


@pytest.fixture
def tenant(world: World) -> World:
    """The namespace `shop` has a virtual host of its own, and nothing else."""
    world.set_cluster(tenants=WHOLE, amqp={"enabled": True})
    world.vhost("shop", name=SHOP)
    return world


async def vhosts(world: World) -> dict[str, vhosts_pb2.Vhost]:
    return {each.name: each for each in (await world.call("Vhosts.ListVhosts", vhosts_pb2.ListVhostsRequest())).vhosts}


async def queues(world: World, vhost: str = "") -> list[str]:
    return [each.name for each in (await world.call("Queues.ListQueues", queues_pb2.ListQueuesRequest(), vhost)).queues]


async def roles(world: World, vhost: str = "", name: str = USER) -> list[str]:
    [user] = (await world.call("Accounts.ListUsers", accounts_pb2.ListUsersRequest(prefix=name), vhost)).users
    return list(user.roles)


async def test_vhost_spec_is_applied_to_the_broker_and_drift_is_reverted(world: World) -> None:
    path = world.vhost("shop", tags=["eu"], defaultQueueType="quorum", limits={"maxQueues": 0, "maxBytes": "1Ki"})
    await world.settle()
    await world.assert_at_rest()
    await world.call("Vhosts.PutVhost", vhosts_pb2.PutVhostRequest(name="shop", tags=["eu"]))
    await world.settle()
    found = (await vhosts(world))["shop"]
    assert (found.tags, found.default_queue_type) == (["eu"], "quorum")
    assert found.limits == vhosts_pb2.VhostLimits(max_queues=0, max_bytes=1024)
    assert "defaultQueueType: none -> quorum" in world.status(path)["lastDrift"]["message"]


async def test_connection_url_in_the_user_secret_gives_access_only_to_its_vhost(tenant: World) -> None:
    queue = tenant.queue("orders", name="orders", vhost=SHOP)
    tenant.user("app", vhost=SHOP, publish=["*"])
    await tenant.settle()
    secret = tenant.secret("app")
    assert (secret["SYB_AMQP_URL"].rpartition("@")[2], secret["SYB_VHOST"]) == (
        "main.messaging.svc:5672/shop%2Feu",
        SHOP,
    )
    async with sybline.connect(secret["SYBLINE_URL"].replace("main.messaging.svc:2221", tenant.api.address)) as broker:
        await broker.publish("orders", b"precious")
    assert (await queues(tenant), await queues(tenant, SHOP), await roles(tenant)) == ([], ["orders"], [])
    tenant.kube.objects[queue]["status"]["countsChangedAt"] = "2025-01-01T00:00:00Z"
    await tenant.settle()
    assert tenant.status(queue)["backlog"] == 1
    await tenant.assert_at_rest()


async def test_scaler_reads_a_queue_backlog_only_in_a_vhost_granted_to_the_tenant(tenant: World) -> None:
    await tenant.call("Queues.CreateQueue", queues_pb2.CreateQueueRequest(name="orders"))
    tenant.publish("orders")
    tenant.queue("orders", name="orders", vhost=SHOP)
    tenant.queue("theirs", name="orders")
    await tenant.settle()
    backlogs = BacklogReader(tenant.brokers)
    try:
        assert await backlogs.read("shop", "orders") == 0
        with pytest.raises(ScalerError, match="does not allow shop"):
            await backlogs.read("shop", "theirs")
    finally:
        await asyncio.to_thread(backlogs.close)


async def test_scaler_logs_out_of_a_cluster_that_nobody_asks_about_any_more(tenant: World) -> None:
    tenant.queue("orders", name="orders", vhost=SHOP)
    await tenant.settle()
    backlogs = BacklogReader(tenant.brokers, now_s=lambda: tenant.now_s)
    try:
        await backlogs.read("shop", "orders")
        sessions = tenant.machine.session_count()
        tenant.now_s += limits.SCALER_LOOKUP_S + limits.SCALER_IDLE_S + 1
        with pytest.raises(ScalerError, match="there is no SyblineQueue"):
            await backlogs.read("shop", "another")
        await wait_for(lambda: tenant.machine.session_count() == sessions - 1, what="the scaler's logout")
        assert await backlogs.read("shop", "orders") == 0
    finally:
        await asyncio.to_thread(backlogs.close)


async def test_queue_resource_declares_a_stream_and_the_scaler_reports_the_lag_of_each_named_consumer(
    tenant: World,
) -> None:
    tenant.queue("events", name="events", vhost=SHOP, type="stream", retention="7d", retentionBytes="1Gi")
    await tenant.settle()
    await tenant.assert_at_rest()
    async with sybline.connect(tenant.api.address, username=ADMIN, password=ADMIN_PASSWORD, vhost=SHOP) as broker:
        assert (await broker.queue_info("events")).options.retention_bytes == 1 << 30
        for _ in range(3):
            await broker.publish("events", b"x")
        async with broker.consume("events", start="first", reader="billing") as reader:
            await (await anext(reader)).ack()
    backlogs = BacklogReader(tenant.brokers)
    try:
        assert [await backlogs.read("shop", "events", name) for name in ("billing", "new")] == [2, 1]
        with pytest.raises(ScalerError, match="is a stream"):
            await backlogs.read("shop", "events")
    finally:
        await asyncio.to_thread(backlogs.close)


@pytest.mark.parametrize("vhost", [{}, {"vhost": "/"}, {"vhost": "billing"}], ids=str)
async def test_a_tenant_reaches_no_vhost_that_it_was_not_granted(tenant: World, vhost: dict[str, Any]) -> None:
    tenant.vhost("billing")
    await tenant.settle()
    before = tenant.machine.applied_index
    paths = [
        tenant.queue("orders", **vhost),
        tenant.user("app", **vhost),
        tenant.exchange("events", **vhost),
        tenant.binding("all", **vhost),
        tenant.policy("short", **vhost),
        tenant.put("SyblineVhost", "mine", {"name": SHOP, "onDelete": "Delete"}),
    ]
    await tenant.settle()
    assert ({tenant.reason(path) for path in paths}, tenant.machine.applied_index) == ({"NotAllowed"}, before)


async def test_default_vhost_can_be_referenced_by_name(world: World) -> None:
    world.set_cluster(tenants=[{"namespace": "shop", "prefix": "shop.", "vhost": "/"}])
    first, second = world.queue("orders", vhost="/", onDelete="Delete"), world.queue("rival", name="shop.orders")
    await world.settle()
    assert (world.reason(first), world.reason(second)) == ("Applied", "Conflict")
    world.publish("shop.orders")
    world.delete(second)
    world.delete(first)
    await world.settle()
    assert await queues(world) == []


async def test_renaming_the_default_vhost_deletes_no_queue(world: World) -> None:
    path = world.put("SyblineQueue", "orders", {"vhost": "/", "onDelete": "Delete"}, "messaging")
    await world.settle()
    world.set_cluster(amqp={"enabled": True, "virtualHost": "main"})
    await world.settle()
    assert (world.reason(path), await queues(world)) == ("VhostNotFound", ["orders"])


async def test_deleting_a_queue_resource_keeps_the_queue_of_the_same_name_in_another_vhost(tenant: World) -> None:
    tenant.set_cluster(tenants=[*WHOLE, {"namespace": "shop", "prefix": "shop."}])
    here, there = (
        tenant.queue("orders", onDelete="Delete"),
        tenant.queue("eu", name="shop.orders", vhost=SHOP, onDelete="Delete"),
    )
    await tenant.settle()
    assert (tenant.reason(here), tenant.reason(there)) == ("Applied", "Applied")
    tenant.delete(there)
    await tenant.settle()
    assert (await queues(tenant), await queues(tenant, SHOP)) == (["shop.orders"], [])


async def test_a_tenant_cannot_adopt_a_user_of_another_vhost(tenant: World) -> None:
    await tenant.api.add_user("billing", "CONSUMER")
    path, before = tenant.user("app", vhost=SHOP, username="billing"), list(tenant.machine.credentials())
    await tenant.settle()
    assert (tenant.reason(path), list(tenant.machine.credentials())) == ("Conflict", before)
    assert await roles(tenant, name="billing") == ["CONSUMER"]


async def test_manually_assigned_role_in_another_vhost_is_removed_except_for_the_deny_role(tenant: World) -> None:
    path = tenant.user("app", vhost=SHOP)
    await tenant.settle()
    await tenant.call("Accounts.AssignRole", accounts_pb2.AssignRoleRequest(username=USER, role="ADMIN"))
    await tenant.settle()
    assert (await roles(tenant), "role ADMIN" in tenant.status(path)["lastDrift"]["message"]) == ([], True)
    await tenant.call("Accounts.AssignRole", accounts_pb2.AssignRoleRequest(username=USER, role="DENY"))
    await tenant.settle()
    assert (await roles(tenant), tenant.reason(path)) == (["DENY"], "Disabled")


@pytest.mark.parametrize("is_granted", [True, False])
async def test_user_recreated_in_another_vhost_loses_its_roles_in_the_old_one(
    tenant: World, *, is_granted: bool
) -> None:
    tenant.vhost("billing")
    path = tenant.user("app", vhost=SHOP, publish=["*"])
    await tenant.settle()
    tenant.delete(path)
    tenant.set_cluster(tenants=WHOLE + [{"namespace": "shop", "vhost": "billing", "prefix": ""}] * is_granted)
    tenant.user("app", vhost="billing", publish=["*"])
    await tenant.settle()
    assert (await roles(tenant, SHOP), await roles(tenant, "billing")) == ([], [f"user.{USER}"] * is_granted)


async def test_user_has_vhost_roles_only_while_its_tenant_is_granted_that_vhost(tenant: World) -> None:
    path = tenant.user("app", vhost=SHOP, publish=["*"])
    await tenant.settle()
    tenant.set_cluster(tenants=[{"namespace": "shop", "prefix": ""}])
    await tenant.settle()
    assert (tenant.reason(path), await roles(tenant, SHOP), await roles(tenant)) == ("NotAllowed", [], [])
    tenant.set_cluster(tenants=WHOLE)
    await tenant.settle()
    assert (tenant.reason(path), await roles(tenant, SHOP)) == ("Applied", [f"user.{USER}"])


@pytest.mark.parametrize("is_held_by_broker", [True, False], ids=["restore", "recovery"])
async def test_user_restored_from_backup_is_disabled_in_its_vhost_until_its_custom_resource_is_recreated(
    tenant: World, *, is_held_by_broker: bool
) -> None:
    path = tenant.user("app", vhost=SHOP, publish=["*"])
    await tenant.settle()
    tenant.delete(path, is_seen=False)
    if is_held_by_broker:
        tenant.reset_access()
    tenant.set_cluster(cluster_uid="8", tenants=WHOLE)
    await tenant.settle()
    assert ("DENY" in await roles(tenant, SHOP), await roles(tenant)) == (True, ["DENY"] * is_held_by_broker)
    tenant.user("app", vhost=SHOP, publish=["*"])
    await tenant.settle()
    assert (tenant.reason(path), await roles(tenant, SHOP), await roles(tenant)) == ("Applied", [f"user.{USER}"], [])


@pytest.mark.parametrize(
    ("policy", "is_seen", "stays", "stays_if_empty"),
    [
        ("Retain", True, True, True),
        ("DeleteIfEmpty", True, True, False),
        ("Delete", True, False, False),
        ("Delete", False, True, True),
    ],
)
async def test_on_delete_setting_removes_a_nonempty_vhost_only_if_the_operator_received_the_deletion_event(
    world: World, policy: str, *, is_seen: bool, stays: bool, stays_if_empty: bool
) -> None:
    path = world.vhost("shop", onDelete=policy)
    await world.settle()
    await world.call("Queues.CreateQueue", queues_pb2.CreateQueueRequest(name="orders"), "shop")
    world.delete(path, is_seen=is_seen)
    await world.settle()
    assert ("shop" in await vhosts(world)) == stays
    if stays:
        await world.call("Queues.DeleteQueue", queues_pb2.DeleteQueueRequest(name="orders"), "shop")
    assert (await world.settle(), "shop" in await vhosts(world)) == (None, stays_if_empty)


async def test_the_default_vhost_can_be_limited_and_is_never_deleted(world: World) -> None:
    path = world.vhost("default", name="/", limits={"maxQueues": 5}, onDelete="Delete")
    await world.settle()
    world.delete(path)
    await world.settle()
    assert ((await vhosts(world))["/"].limits.max_queues, world.events()[-1]) == (5, "VhostRetained")


async def test_renaming_the_default_vhost_does_not_give_a_tenant_access_to_it(tenant: World) -> None:
    path = tenant.user("app", vhost=SHOP, publish=["*"])
    await tenant.settle()
    tenant.set_cluster(tenants=WHOLE, amqp={"enabled": True, "virtualHost": SHOP})
    tenant.queue("orders")
    await tenant.settle()
    assert (tenant.reason(path), await roles(tenant), await queues(tenant)) == ("Conflict", [], [])


async def test_renaming_the_default_vhost_creates_no_vhost_before_members_restart(world: World) -> None:
    world.set_cluster(amqp={"enabled": True, "virtualHost": "main"})
    new, old = world.vhost("main", limits={"maxQueues": 5}), world.vhost("old", name="/")
    await world.settle()
    assert {name: each.limits.max_queues for name, each in (await vhosts(world)).items()} == {"/": 5}
    assert (world.reason(new), world.reason(old)) == ("Applied", "Conflict")


async def test_vhost_access_is_revoked_even_while_the_user_spec_is_invalid(tenant: World) -> None:
    path = tenant.user("app", vhost=SHOP, publish=["*"])
    await tenant.settle()
    tenant.delete(path)
    tenant.user("app", commonMetadata={"labels": {"not a key": ""}})
    tenant.set_cluster(tenants=[{"namespace": "shop", "prefix": "shop."}])
    await tenant.settle()
    assert (tenant.reason(path), await roles(tenant, SHOP)) == ("InvalidSpec", [])


async def test_user_restored_from_backup_is_disabled_in_its_vhost_if_its_password_secret_is_missing(
    tenant: World,
) -> None:
    path = tenant.user("app", vhost=SHOP, publish=["*"])
    await tenant.settle()
    tenant.set_cluster(cluster_uid="8", tenants=WHOLE)
    tenant.user("app", vhost=SHOP, publish=["*"], passwordFrom={"name": "missing"})
    await tenant.settle()
    assert (tenant.reason(path), "DENY" in await roles(tenant, SHOP)) == ("PasswordMissing", True)
    assert await roles(tenant) == []


async def test_a_vhost_is_not_deleted_while_its_tenant_has_resources_in_it(tenant: World) -> None:
    vhost, queue = tenant.vhost("shop", name=SHOP, onDelete="Delete"), tenant.queue("orders", vhost=SHOP)
    tenant.put("SyblineQueue", "blocker", {"vhost": SHOP, "onDelete": "Retain"}, "no-tenant")
    await tenant.settle()
    tenant.delete(vhost)
    for _ in range(2):
        await tenant.settle()
    assert (await queues(tenant, SHOP), tenant.events().count("VhostInUse")) == (["shop.orders"], 1)
    tenant.delete(queue)
    await tenant.settle()
    assert (SHOP in await vhosts(tenant), "DeletionFailed" in tenant.events()) == (False, False)
