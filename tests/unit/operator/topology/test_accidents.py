"""A resource that goes with its CRD or its namespace, or that a list omits, asks for no deletion."""

import json

import pytest

from sybline.state_machine.commands import Purge
from sybline.v1 import accounts_pb2, vhosts_pb2
from sybline_operator import limits
from sybline_operator.cluster.kubernetes_api import ApiError
from sybline_operator.names import KIND
from sybline_operator.topology import observed
from sybline_operator.topology.resources import KINDS, Resource
from tests.support.operator_specs import USER, WHOLE, accepts, bindings, policies
from tests.unit.operator.topology_world import CLUSTER, World

EVERYTHING = {"queue", "user", "binding", "policy"}
RETAINED = {f"{noun}Retained" for noun in ("Queue", "User", "Exchange", "Binding", "Policy")}


def apply_all(world: World) -> list[str]:
    world.set_cluster(tenants=WHOLE)
    return [
        world.queue("orders", onDelete="Delete"),
        world.exchange("events", onDelete="Delete"),
        world.binding("all"),
        world.policy("short"),
        world.user("app", publish=["*"]),
    ]


async def find_objects(world: World) -> set[str]:
    is_enabled = USER in world.machine.user_names() and "DENY" not in world.machine.vhost(0).user(USER).roles
    found = {
        "queue": world.machine.vhost(0).queue_names(),
        "user": is_enabled,
        "binding": await bindings(world),
        "policy": await policies(world),
    }
    return {name for name, each in found.items() if each}


def warnings(world: World) -> set[str]:
    return {each["reason"] for each in world.kube.objects.values() if each.get("type") == "Warning"}


def begin_deletion(world: World, *names: str, is_seen: bool = True) -> None:
    for name in names:
        for path in world.kube.begin_deletion(name):
            if path != CLUSTER and "/syblin" in path:
                world.delete(path, is_seen=is_seen)
            elif path in world.kube.objects:
                world.kube.remove(path)


def replace(world: World, *names: str, is_seen: bool = True) -> None:
    """Delete CRDs or namespaces, and create them again before the operator reconciles."""
    begin_deletion(world, *names, is_seen=is_seen)
    for name in names:
        world.kube.finish_deletion(name)
        world.kube.create_again(name)


def write_records_of_0_11(monkeypatch: pytest.MonkeyPatch) -> None:
    def build_owner(topology: observed.Topology, resource: Resource) -> accounts_pb2.Owner:
        data = {"onDelete": resource.on_delete, "cluster": f"{topology.cluster['metadata']['uid']}/7"}
        return accounts_pb2.Owner(name=resource.owner, data=json.dumps(data))

    monkeypatch.setattr(observed.Topology, "build_owner", build_owner)


@pytest.mark.parametrize("names", [KINDS, ("shop",)], ids=["crds", "namespace"])
@pytest.mark.parametrize("stage", ["terminating", "missing", "new"])
@pytest.mark.parametrize("is_seen", [True, False], ids=["up", "down"])
@pytest.mark.parametrize("has_only_roles", [pytest.param(True, marks=pytest.mark.slow), False])
async def test_objects_stay_with_a_warning_and_are_adopted_when_their_resources_return(
    world: World, names: tuple[str, ...], stage: str, *, is_seen: bool, has_only_roles: bool
) -> None:
    world.kube.has_only_roles, world.kube.may_read_crds = has_only_roles, not has_only_roles
    apply_all(world)
    await world.settle()
    world.publish("shop.orders")
    password = world.secret("app")["SYB_PASSWORD"]
    begin_deletion(world, *names, is_seen=is_seen)
    steps = {"missing": world.kube.finish_deletion, "new": world.kube.create_again}
    for reached in ("terminating", *steps):
        for name in names if reached in steps else ():
            steps[reached](name)
        if reached == stage:
            await world.settle()
            assert (await find_objects(world), warnings(world)) == (EVERYTHING, RETAINED)
    world.restart_operator()
    await world.settle()
    paths = apply_all(world)
    await world.settle()
    assert ({*map(world.reason, paths)}, world.machine.ready_messages("shop.orders")) == ({"Applied"}, 1)
    assert await accepts(world, password), "running pods have the grace period"
    assert "its Secret was missing" in world.status(paths[-1])["adoptionChanges"]
    for path in paths:
        world.delete(path)
    await world.settle()
    assert await find_objects(world) == set()


async def test_restored_secret_keeps_its_password_and_the_previous_one(world: World) -> None:
    world.user("app")
    await world.settle()
    previous = world.secret("app")["SYB_PASSWORD"]
    world.user("app", rotatePassword="1")
    await world.settle()
    values, saved = world.secret("app"), world.kube.objects[world.secret_path("app")]
    replace(world, "shop")
    await world.settle()
    world.kube._store(world.secret_path("app"), {**saved, "metadata": {**saved["metadata"], "ownerReferences": []}})
    path = world.user("app", rotatePassword="1")
    await world.settle()
    assert (world.secret("app"), await accepts(world, previous)) == (values, True)
    assert ("Adopted" in world.events(), "adoptionChanges" in world.status(path)) == (True, False)


async def test_terminating_namespace_that_loses_the_secret_first_changes_no_password(world: World) -> None:
    world.user("app", passwordGracePeriod="0s")
    await world.settle()
    password = world.secret("app")["SYB_PASSWORD"]
    world.kube.begin_deletion("shop")
    world.kube.remove(world.secret_path("app"))
    await world.settle()
    assert await accepts(world, password)


@pytest.mark.parametrize("is_of_0_11", [True, False])
async def test_user_stays_enabled_if_its_cluster_returns_first_after_all_crds_were_deleted(
    world: World, monkeypatch: pytest.MonkeyPatch, *, is_of_0_11: bool
) -> None:
    with monkeypatch.context() as patched:
        if is_of_0_11:
            write_records_of_0_11(patched)
        apply_all(world)
        await world.settle()
    replace(world, *KINDS, KIND, is_seen=False)
    world.set_cluster(tenants=WHOLE)
    await world.settle()
    assert await find_objects(world) == EVERYTHING


@pytest.mark.parametrize(("replaced", "left"), [((), set()), (KINDS, EVERYTHING), (("shop",), EVERYTHING)])
async def test_records_of_0_11_keep_their_policy_unless_a_crd_or_the_namespace_is_new(
    world: World, monkeypatch: pytest.MonkeyPatch, replaced: tuple[str, ...], left: set[str]
) -> None:
    with monkeypatch.context() as patched:
        write_records_of_0_11(patched)
        paths = apply_all(world)
        await world.settle()
    for path in paths:
        world.delete(path, is_seen=False)
    replace(world, *replaced)
    await world.settle()
    assert await find_objects(world) == left


async def test_records_of_0_11_are_updated_without_an_event(world: World, monkeypatch: pytest.MonkeyPatch) -> None:
    with monkeypatch.context() as patched:
        write_records_of_0_11(patched)
        apply_all(world)
        await world.settle()
    await world.settle()
    assert ("created" in world.machine.user_owner(USER).data, world.events()) == (True, [])


@pytest.mark.parametrize("status", [403, 404, 500])
async def test_empty_list_after_an_error_deletes_nothing(world: World, status: int) -> None:
    apply_all(world)
    await world.settle()
    for answer in ((status, {}), (200, {"items": []})):
        world.kube.instead = lambda _, path, answer=answer: answer if "/shop/syblin" in path else None
        if answer[0] == 500:
            with pytest.raises(ApiError):
                await world.settle()
        else:
            await world.settle()
    assert (await find_objects(world), warnings(world)) == (EVERYTHING, RETAINED)


async def test_deletion_waits_for_the_permission_to_get_the_namespace(world: World) -> None:
    paths = apply_all(world)
    await world.settle()
    world.kube.instead = lambda _, path: (403, {}) if path == "/api/v1/namespaces/shop" else None
    for path in paths:
        world.delete(path)
    await world.settle()
    assert (await find_objects(world), warnings(world)) == (EVERYTHING, RETAINED)
    world.kube.instead = lambda *_: None
    await world.settle()
    assert await find_objects(world) == set()


async def test_slow_checks_of_crds_leave_time_for_the_deletions(world: World, monkeypatch: pytest.MonkeyPatch) -> None:
    def watch_slowly(*_: str) -> bool:
        world.now_s += limits.TOPOLOGY_RECONCILE_S
        return True

    world.kube.may_read_crds = False
    monkeypatch.setattr(world.kubernetes, "can_watch_from", watch_slowly)
    paths = apply_all(world)
    await world.settle()
    for path in paths:
        world.delete(path)
    await world.settle()
    assert await find_objects(world) == set()


async def test_binding_is_replaced_after_an_edit_without_the_permission_to_get_crds(world: World) -> None:
    world.kube.may_read_crds = False
    world.queue("orders")
    world.exchange("events", type="headers")
    for region in ("eu", "us"):
        world.binding("all", arguments={"region": region})
        await world.settle()
    assert [json.loads(each.arguments) for each in await bindings(world)] == [{"region": "us"}]


async def test_queue_that_a_person_has_deleted_still_goes_once_it_is_empty(world: World) -> None:
    path = world.queue("orders", onDelete="DeleteIfEmpty")
    await world.settle()
    world.publish("shop.orders")
    world.delete(path)
    await world.settle()
    replace(world, "shop")
    world.restart_operator()
    await world.settle()
    assert world.machine.ready_messages("shop.orders") == 1
    world.by_hand(Purge(world.api.admin, "shop.orders"))
    await world.settle()
    assert world.machine.vhost(0).queue_names() == []


@pytest.mark.parametrize("kind", ["queue", "user"])
async def test_vhost_that_waits_for_resources_is_retained_if_their_namespace_is_deleted(
    world: World, kind: str
) -> None:
    world.set_cluster(tenants=[{"namespace": "shop", "vhost": "shop", "prefix": ""}])
    path = world.vhost("shop", onDelete="Delete")
    getattr(world, kind)("app", vhost="shop")
    await world.settle()
    world.delete(path)
    await world.settle()
    begin_deletion(world, "shop")
    for _ in range(2):
        await world.settle()
    listed = await world.call("Vhosts.ListVhosts", vhosts_pb2.ListVhostsRequest())
    assert ("shop" in [each.name for each in listed.vhosts], "VhostRetained" in warnings(world)) == (True, True)
