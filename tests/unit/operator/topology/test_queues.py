"""SyblineQueue: applying, drift, conflicts, tenants and deletion."""

import asyncio

import pytest

from sybline.state_machine import versions
from sybline.state_machine.commands import Bind, ConfigureQueue, DeclareQueue, DeleteQueue, Purge, SetQueueAccess
from sybline.state_machine.declared.stored_options import QueueFeatures
from sybline.v1 import queues_pb2
from sybline_operator import limits
from sybline_operator.topology.brokers import Brokers, unreachable
from tests.unit.operator.topology_world import CLUSTER, World

QUEUE = "shop.orders"


async def test_queue_gets_all_options_and_further_reconciles_write_nothing(world: World) -> None:
    options = {"maxMessages": 9, "maxBytes": "1Ki", "maxAttempts": 2, "routingKeys": ["shop.a", "shop.b"]}
    path = world.queue("orders", **options, deadLetters=True, deadLetterQueue={"maxMessages": 99})
    world.user("app", consume=["shop.*"])
    await world.settle()
    queue, letters = world.machine.queue(QUEUE), world.machine.queue(f"{QUEUE}-dlq")
    assert (queue.size, queue.max_bytes, queue.retry_limit, queue.keys) == (9, 1024, 2, ("shop.a", "shop.b"))
    assert (letters.size, letters.max_bytes) == (99, 1024)
    world.publish("shop.a")
    world.restart_operator()
    world.kube.objects[path]["status"]["countsChangedAt"] = "2025-01-01T00:00:00Z"
    await world.settle()
    assert (world.reason(path), world.status(path)["backlog"]) == ("Applied", 1)
    before = world.kubernetes.writes, world.machine.applied_index
    await world.settle()
    assert (world.kubernetes.writes, world.machine.applied_index, world.events()) == (*before, [])


async def test_drift_is_repaired_and_reported_but_a_changed_spec_is_not_drift(world: World) -> None:
    admin, path = world.api.admin, world.queue("orders", maxMessages=5)
    await world.settle()
    world.queue("orders", maxMessages=9)
    await world.settle()
    assert "lastDrift" not in world.status(path)
    world.by_hand(ConfigureQueue(admin, QUEUE, 1, -1, 0))
    world.by_hand(Bind(admin, QUEUE, "other"))
    world.by_hand(SetQueueAccess(admin, QUEUE, (), ("role:ROOT",)))
    await world.settle()
    assert (world.machine.queue(QUEUE).size, world.machine.queue(QUEUE).keys) == (9, (QUEUE,))
    assert world.machine.access_list(QUEUE) == ((), ("role:ROOT",)), "the spec says nothing about access"
    assert "messages: 1 -> 9" in world.status(path)["lastDrift"]["message"]
    world.by_hand(DeleteQueue(admin, QUEUE))
    await world.settle()
    assert "its messages are gone" in world.status(path)["lastDrift"]["message"]
    assert world.events() == ["DriftRepaired"] * 2


async def test_existing_queue_is_adopted_with_its_messages_unless_its_options_conflict(world: World) -> None:
    world.by_hand(DeclareQueue(world.api.admin, QUEUE, QUEUE, 5, -1, True))
    world.publish(QUEUE)
    path, letters = world.queue("orders", maxPriority=3), world.queue("orders-dlq")
    await world.settle()
    assert (world.reason(path), world.reason(letters)) == ("InvalidSpec", "Conflict")
    assert world.machine.queue_owner(QUEUE) is None
    world.queue("orders", deadLetters=True)
    await world.settle()
    assert (world.reason(path), world.status(path)["backlog"], "Adopted" in world.events()) == ("Applied", 1, True)


async def test_second_resource_for_the_same_queue_cannot_delete_it_and_adopts_it_once_the_first_is_deleted(
    world: World,
) -> None:
    first = world.queue("orders", onDelete="Delete")
    second = world.queue("a-rival", name=QUEUE, onDelete="Delete")
    await world.settle()
    assert (world.reason(first), world.reason(second)) == ("Applied", "Conflict")
    world.publish(QUEUE)
    world.delete(second)
    await world.settle()
    heir = world.queue("renamed", name=QUEUE)
    world.delete(first)
    await world.settle()
    assert (world.reason(heir), world.machine.ready_messages(QUEUE)) == ("Applied", 1)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("recorded", "final", "is_seen", "full_stays", "empty_stays"),
    [
        ("Retain", "Retain", True, True, True),
        ("Retain", "Delete", False, True, True),
        ("Delete", "Retain", True, True, True),
        ("Delete", "Retain", False, True, False),
        ("DeleteIfEmpty", "DeleteIfEmpty", True, True, False),
        ("Retain", "Delete", True, False, False),
    ],
)
async def test_on_delete_setting_removes_a_nonempty_queue_only_if_the_operator_received_the_deletion_event(
    world: World, recorded: str, final: str, *, is_seen: bool, full_stays: bool, empty_stays: bool
) -> None:
    for name in ("full", "empty"):
        world.queue(name, onDelete=recorded)
    await world.settle()
    world.publish("shop.full")
    for name in ("full", "empty"):
        world.delete(world.queue(name, onDelete=final), is_seen=is_seen)
    await world.settle()
    names = world.machine.vhost(0).queue_names()
    assert ("shop.full" in names, "shop.empty" in names) == (full_stays, empty_stays)
    world.restart_operator()
    if full_stays:
        world.by_hand(Purge(world.api.admin, "shop.full"))
    await world.settle()
    assert ("shop.full" in world.machine.vhost(0).queue_names()) == empty_stays
    assert await world.settle() is None, "nothing is left to manage"


async def test_queue_and_user_restored_from_backup_are_kept_although_their_custom_resources_are_gone(
    world: World,
) -> None:
    paths = world.queue("orders", onDelete="Delete"), world.user("app")
    await world.settle()
    for path in paths:
        world.delete(path, is_seen=False)
    world.set_cluster(cluster_uid="8", tenants=[{"namespace": "shop", "prefix": "shop."}])
    await world.settle()
    assert (world.machine.vhost(0).queue_names(), "shop.app" in world.machine.user_names()) == ([QUEUE], True)


@pytest.mark.parametrize("status", [403, 404])
async def test_queue_keeps_its_owner_if_listing_queue_resources_fails(world: World, status: int) -> None:
    world.queue("orders", onDelete="Delete")
    await world.settle()
    world.kube.instead = lambda _, path: (status, {}) if path.endswith("/syblinequeues") else None
    await world.settle()
    assert world.machine.queue_owner(QUEUE).name == "SyblineQueue shop/orders"


async def test_unreachable_outdated_or_missing_cluster_is_reported_in_the_queue_status(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    path = world.queue("orders", onDelete="Delete")
    await world.settle()

    def fail(_: Brokers, names: object, **__: object) -> None:
        raise unreachable(names, "no member is ready")

    with monkeypatch.context() as patched:
        patched.setattr(Brokers, "_read_access", fail)
        assert await world.settle() == limits.TOPOLOGY_RETRY_S
        assert (world.reason(path), "backlog" in world.status(path)) == ("ClusterUnreachable", False)
    world.machine._state.version = versions.FLOOR - 1
    await world.settle()
    assert world.reason(path) == "MembersTooOld"
    world.machine._state.version = versions.FLOOR
    await world.settle()
    assert (world.reason(path), world.events()) == ("Applied", [])
    del world.kube.objects[CLUSTER]
    await world.settle()
    assert (world.reason(path), world.machine.vhost(0).queue_names()) == ("ClusterNotFound", [QUEUE])


async def test_applied_resources_stay_ready_during_a_hibernation_and_changes_wait_for_its_end(world: World) -> None:
    def ready() -> list[tuple[str, str]]:
        return [(world.status(path)["conditions"][0]["status"], world.reason(path)) for path in paths]

    tenants = [{"namespace": "shop", "prefix": "shop."}]
    world.put_secret("gone", "a long enough password")
    broken = world.user("broken", passwordFrom={"name": "gone", "key": "password"})
    paths = [world.queue("orders"), world.user("billing"), world.queue("edited"), broken]
    await world.settle()
    del world.kube.objects[world.secret_path("gone")]
    await world.settle()
    world.set_cluster(tenants=tenants, hibernate=True)
    world.queue("edited", maxMessages=5)
    paths.append(world.queue("new"))
    await world.settle()
    asleep, waiting, missing = ("True", "Hibernated"), ("False", "ClusterUnreachable"), ("False", "PasswordMissing")
    assert ready() == [asleep, asleep, waiting, missing, waiting]
    await world.assert_at_rest()
    world.set_cluster(tenants=tenants)
    await world.settle()
    assert ready() == [("True", "Applied")] * 3 + [missing, ("True", "Applied")]


async def test_tenant_may_use_only_its_name_prefixes_and_revoking_a_prefix_removes_matching_bindings(
    world: World,
) -> None:
    shop, billing = ({"namespace": "shop", "prefix": prefix} for prefix in ("shop.", "billing."))
    paths = world.queue("orders", routingKeys=["billing.paid"]), world.queue("theirs", name="billing.x")
    await world.settle()
    assert ({*map(world.reason, paths)}, world.machine.vhost(0).queue_names()) == ({"NotAllowed"}, [])
    world.set_cluster(tenants=[shop, billing])
    await world.settle()
    assert {*map(world.reason, paths)} == {"Applied"}
    world.set_cluster(tenants=[shop])
    world.queue("theirs", name="billing.x", onDelete="Delete")
    await world.settle()
    assert world.machine.queue(QUEUE).keys == (QUEUE,)
    world.delete(paths[1])
    await world.settle()
    assert world.machine.vhost(0).queue_names() == ["billing.x", QUEUE]


async def test_queue_gets_its_options_and_manual_changes_are_reverted(world: World) -> None:
    options = {"messageTtl": "1m30s", "overflow": "skip", "maxPriority": 3, "retryJitterPercent": 0}
    path = world.queue("orders", **options, deadLetters=True, deadLetterQueue={"messageTtl": "7d"})
    await world.settle()
    features = QueueFeatures(message_ttl_ms=90_000, overflow="skip", max_priority=3, retry_jitter_percent=0)
    assert world.machine.queue(QUEUE).options == features
    assert world.machine.queue(f"{QUEUE}-dlq").options == QueueFeatures(message_ttl_ms=604_800_000)
    world.by_hand(ConfigureQueue(world.api.admin, QUEUE, 100_000, -1, 0, QueueFeatures(max_priority=3, retry_factor=9)))
    await world.settle()
    assert world.machine.queue(QUEUE).options == features
    assert "message_ttl_ms: 0 -> 90s" in world.status(path)["lastDrift"]["message"]


async def test_invalid_forbidden_or_conflicting_queue_options_are_reported(world: World) -> None:
    exclusive = QueueFeatures(exclusive=True, overflow="skip")
    world.by_hand(DeclareQueue(world.api.admin, "shop.taken", "shop.taken", 5, -1, False, features=exclusive))
    paths = (
        world.queue("short", messageTtl="1ms"),
        world.queue("slow", retryDelay="2h", retryDelayMax="1h"),
        world.queue("leaky", deadLetterRoutingKey="billing.paid"),
        world.queue("taken"),
    )
    await world.settle()
    assert [*map(world.reason, paths)] == ["InvalidSpec", "InvalidSpec", "NotAllowed", "Conflict"]
    assert world.machine.vhost(0).queue_names() == ["shop.taken"]


async def test_revoking_a_tenant_name_prefix_clears_dead_letter_exchange_options_that_use_it(world: World) -> None:
    shop, billing = ({"namespace": "shop", "prefix": prefix} for prefix in ("shop.", "billing."))
    world.set_cluster(tenants=[shop, billing])
    world.queue("orders", deadLetterExchange="billing.failed")
    await world.settle()
    assert world.machine.queue(QUEUE).options.dead_letter_exchange == "billing.failed"
    world.set_cluster(tenants=[shop])
    await world.settle()
    assert world.machine.queue(QUEUE).options == QueueFeatures()


async def test_queue_adoption_reports_the_options_that_it_changes(world: World) -> None:
    options = queues_pb2.QueueOptions(message_ttl_ms=60_000, dead_letter_exchange="shop.failed")
    broker = world.brokers.connect(world.kube.objects[CLUSTER])
    await asyncio.to_thread(
        broker.call, "Queues.DeclareQueue", queues_pb2.DeclareQueueRequest(name=QUEUE, options=options)
    )
    path = world.queue("orders")
    await world.settle()
    assert all(text in world.status(path)["adoptionChanges"] for text in ("1m -> ", "shop.failed -> none"))
    assert world.events() == ["Adopted", "AdoptionChanged"]


async def test_invalid_spec_creates_nothing_and_errors_use_spec_field_names(world: World) -> None:
    open_to_all, slow = (
        world.queue("orders", consumers=["nobody"]),
        world.queue("slow", retryDelay="2h", retryDelayMax="1h"),
    )
    await world.settle()
    assert (world.reason(open_to_all), world.machine.vhost(0).queue_names()) == ("Rejected", [])
    ready, stalled = world.status(slow)["conditions"]
    assert "spec.retryDelayMax must be at least spec.retryDelay, which is 2h" in ready["message"]
    assert (stalled["type"], stalled["status"]) == ("Stalled", "True")
    world.queue("slow")
    await world.settle()
    assert [each["type"] for each in world.status(slow)["conditions"]] == ["Ready"]


@pytest.mark.parametrize(
    ("exchange", "reason"),
    [("shop.dead", "Applied"), *((each, "NotAllowed") for each in ("billing.dead", "", "sybline"))],
)
async def test_x_dead_letter_exchange_outside_the_tenant_name_prefix_is_rejected(
    world: World, exchange: str, reason: str
) -> None:
    arguments = {"x-dead-letter-exchange": exchange, "x-dead-letter-routing-key": "billing.paid"}
    path = world.queue("orders", type="classic", arguments=arguments)
    await world.settle()
    assert (world.reason(path), bool(world.machine.vhost(0).queue_names())) == (reason, reason == "Applied")


async def test_arguments_without_effect_get_warnings(world: World) -> None:
    path = world.queue("orders", type="classic", arguments={"x-dead-letter-exchange": "shop.typo", "max-length": 1})
    await world.settle()
    missing, misspelt = world.status(path)["warnings"]
    assert ("shop.typo does not exist" in missing, "did you mean x-max-length" in misspelt) == (True, True)


async def test_queue_resource_applies_flow_control_and_resumes_only_if_paused_is_set_to_false(world: World) -> None:
    path = world.queue("orders", paused=True)
    await world.settle()
    world.publish(QUEUE)
    world.queue("orders", rateLimit="100/m", maxUnacked=4, groupMaxUnacked=2)
    await world.settle()
    await world.settle()
    options = world.machine.queue_options(QUEUE)
    assert (options.paused, options.rate, options.max_unacked, options.group_max_unacked) == (
        True,
        (100, 60_000, 2),
        4,
        2,
    )
    assert (world.reason(path), world.status(path)["backlog"], world.events()) == ("Applied", 0, [])
    world.queue("orders", paused=False)
    await world.settle()
    assert not world.machine.queue_options(QUEUE).has_flow_control


async def test_status_has_the_real_count_of_a_queue_that_stays_paused(world: World) -> None:
    world.queue("orders", paused=True)
    await world.settle()
    for _ in range(5):
        world.publish(QUEUE)
    path = world.queue("orders")
    await world.settle()
    assert [world.status(path).get(key) for key in ("messages", "heldBy", "backlog")] == [5, "paused", 0]
    world.queue("orders", paused=False)
    await world.settle()
    world.kube.objects[path]["status"]["countsChangedAt"] = "2025-01-01T00:00:00Z"
    await world.settle()
    assert [world.status(path).get(key) for key in ("messages", "heldBy", "backlog")] == [5, None, 5]
