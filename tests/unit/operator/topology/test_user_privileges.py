"""A SyblineUser has only the privileges of its spec, and none once it is deleted."""

import pytest

from sybline.client.connections.access import Access
from sybline.state_machine.commands import AssignRole, DeleteUser, SetUserTags
from sybline.v1 import accounts_pb2 as pb
from sybline.v1 import vhosts_pb2
from sybline_operator.topology.brokers import Brokers
from tests.support.operator_specs import WHOLE
from tests.unit.operator.topology_world import CLUSTER, KEY, World

pytestmark = pytest.mark.slow

USER = "shop.app"


async def find(world: World, name: str = USER) -> pb.User | None:
    return next(iter((await world.call("Accounts.ListUsers", pb.ListUsersRequest(prefix=name))).users), None)


def promote(world: World, name: str = USER) -> None:
    world.by_hand(AssignRole(world.api.admin, name, "ROOT"))
    world.by_hand(SetUserTags(world.api.admin, name, ("administrator", "monitoring")))


async def recreate(world: World) -> None:
    world.by_hand(DeleteUser(world.api.admin, USER))
    await world.api.add_user(USER, "ADMIN")


@pytest.mark.parametrize("case", ["default vhost", "own vhost", "recreated", "invalid spec", "not allowed"])
async def test_privilege_escalation_is_reverted_and_reported(world: World, case: str) -> None:
    vhost = {"vhost": "shop"} if case == "own vhost" else {}
    world.set_cluster(tenants=[{"namespace": "shop", "prefix": "shop.", **vhost}])
    world.vhost("shop")
    path = world.user("app", **vhost)
    await world.settle()
    if case == "recreated":
        await recreate(world)
    edits = {"invalid spec": {"commonMetadata": {"labels": {"a b": ""}}}, "not allowed": {"consume": ["*"]}}
    world.user("app", **vhost, **edits.get(case, {}))
    promote(world)
    await world.settle()
    user, drift = await find(world), world.status(path)["lastDrift"]["message"]
    assert ("ROOT" in user.roles, user.tags, "ROOT" in drift, "monitoring" in drift) == (False, [], True, True)
    assert (world.reason(path) == "Applied") == (case not in edits)


@pytest.mark.parametrize("case", ["seen", "unseen", "recreated", "failing rival"])
async def test_deleting_the_user_resource_deletes_the_broker_user_even_after_manual_changes(
    world: World, case: str
) -> None:
    path = world.user("app")
    await world.settle()
    if case == "recreated":
        await recreate(world)
    elif case == "failing rival":
        world.user("rival", username=USER, passwordFrom={"name": "missing"})
    promote(world)
    world.delete(path, is_seen=case != "unseen")
    await world.settle()
    assert await find(world) is None
    await world.api.add_user(USER, "CONSUMER")
    await world.settle()
    assert await find(world) is not None, "a later user of this name is another one"


async def test_deleting_a_user_resource_that_was_never_applied_keeps_the_existing_broker_user(world: World) -> None:
    await world.api.add_user(USER, "ROOT")
    path = world.user("app")
    await world.settle()
    world.delete(path)
    await world.settle()
    assert (await find(world)).roles == ["ROOT"]


@pytest.mark.parametrize("is_restored", [True, False], ids=["restored", "recreated"])
async def test_user_whose_custom_resource_is_gone_is_disabled_after_the_cluster_is_recreated(
    world: World, *, is_restored: bool
) -> None:
    path = world.user("app")
    await world.settle()
    promote(world)
    world.delete(path, is_seen=False)
    world.kube.objects[CLUSTER]["metadata"]["uid"] = "another"
    world.set_cluster(cluster_uid="8" if is_restored else "7", tenants=WHOLE)
    await world.settle()
    assert sorted((await find(world)).roles) == ["DENY", f"user.{USER}"]
    await world.assert_at_rest()
    world.user("app")
    await world.settle()
    assert (world.reason(path), (await find(world)).roles) == ("Applied", [f"user.{USER}"])


async def test_operators_own_user_keeps_the_root_role_when_its_resource_is_deleted(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    path = world.user("app")
    await world.settle()
    promote(world)
    access = Access((world.api.address,), USER, world.secret("app")["SYB_PASSWORD"])
    monkeypatch.setattr(Brokers, "_read_access", lambda *_, **__: access)
    world.delete(path)
    for _ in range(2):
        await world.settle()
    assert ("ROOT" in (await find(world)).roles, world.events()) == (True, ["DeletionFailed"])


async def test_broker_user_tags_are_added_and_removed_to_match_spec_tags(world: World) -> None:
    for spec in ({"tags": ["monitoring"]}, {}):
        world.put("SyblineUser", "app", {"username": USER, "onDelete": "Delete", **spec}, KEY[0])
        await world.settle()
        assert ((await find(world)).tags, world.events()) == (spec.get("tags", []), [])
        await world.assert_at_rest()


async def test_operator_upgrade_keeps_the_monitoring_tag_of_a_user_in_the_cluster_namespace(world: World) -> None:
    path = world.put("SyblineUser", "app", {"username": USER, "onDelete": "Delete"}, KEY[0])
    await world.settle()
    del world.status(path)["tags"]  # As an operator without spec.tags left it.
    promote(world)
    await world.settle()
    assert (await find(world)).tags == ["monitoring"]


@pytest.mark.parametrize(
    ("prefix", "tag", "reason"),
    [("", "policymaker", "Applied"), ("", "monitoring", "NotAllowed"), ("shop.", "management", "NotAllowed")],
)
async def test_tenant_cannot_give_its_users_cluster_wide_tags(world: World, prefix: str, tag: str, reason: str) -> None:
    world.set_cluster(tenants=[{"namespace": "shop", "prefix": prefix}])
    path = world.user("app", tags=[tag])
    await world.settle()
    assert world.reason(path) == reason
    world.set_cluster()
    await world.settle()
    assert not (await find(world) or pb.User()).tags


async def test_tenant_cannot_create_a_user_whose_name_has_the_prefix_of_another_namespace(world: World) -> None:
    world.set_cluster(tenants=WHOLE)
    earlier = world.user("earlier", username="billing.earlier")
    await world.settle()
    world.set_cluster(tenants=[*WHOLE, {"namespace": "billing", "prefix": "billing."}])
    later = [world.user(each, username=f"{each}.worker") for each in ("billing", KEY[0], "nobody")]
    await world.settle()
    assert list(map(world.reason, [earlier, *later])) == ["Applied", "NotAllowed", "NotAllowed", "Applied"]


async def grant_all(world: World, vhost: str) -> None:
    await world.call(
        "Accounts.SetPermissions", pb.SetPermissionsRequest(username=USER, permissions={"read": ".*"}), vhost
    )


@pytest.mark.parametrize("vhost", ["", "billing"])
async def test_manual_rabbitmq_permissions_count_as_drift(world: World, vhost: str) -> None:
    world.vhost("billing")
    path = world.user("app")
    await world.settle()
    await grant_all(world, vhost)
    await world.settle()
    assert ((await find(world)).HasField("permissions"), (await find(world)).vhosts) == (False, ["/"])
    assert "RabbitMQ permissions" in world.status(path)["lastDrift"]["message"]
    await world.assert_at_rest()


@pytest.mark.parametrize(
    ("vhost", "tags", "reason"),
    [("", (), "Applied"), ("billing", (), "Conflict"), ("", ("administrator",), "Conflict")],
)
async def test_tenant_cannot_adopt_an_existing_user_with_the_administrator_tag_or_access_to_another_vhost(
    world: World, vhost: str, tags: tuple[str, ...], reason: str
) -> None:
    await world.call("Vhosts.PutVhost", vhosts_pb2.PutVhostRequest(name="billing"))
    await world.api.add_user(USER, "CONSUMER")
    await grant_all(world, vhost)
    world.by_hand(SetUserTags(world.api.admin, USER, tags))
    path = world.user("app")
    await world.settle()
    is_cleared = "RabbitMQ permissions" in world.status(path).get("adoptionChanges", "")
    assert (world.reason(path), is_cleared) == (reason, reason == "Applied")
