"""Resources, CRDs, namespaces, Secrets and the cluster are deleted and applied again in a random order.

Nothing may go unless its own resource asked for that. DELETIONS_SEED is the first seed, and DELETIONS_N their number.
"""

import os
import random
from collections.abc import Callable

import pytest

from sybline.v1 import exchanges_pb2, vhosts_pb2
from sybline_operator.cluster.kubernetes_api import ApiError
from sybline_operator.json_object import Json
from sybline_operator.names import KIND
from sybline_operator.topology.resources import KINDS, Resource
from tests.support.operator_specs import USER, WHOLE, accepts, bindings, policies
from tests.unit.operator.topology_world import CLUSTER, KEY, World

FIRST_SEED = int(os.environ.get("DELETIONS_SEED") or 0)
SEEDS = range(FIRST_SEED, FIRST_SEED + int(os.environ.get("DELETIONS_N") or 6))
STEPS = 120
CONTAINERS = (*KINDS, KIND, "shop", KEY[0])
VHOST, USER_KIND, EXCHANGE, POLICY, QUEUE, BINDING = KINDS


class Run:
    """One resource of each kind. None of their objects takes another one along when it is deleted."""

    def __init__(self, world: World, seed: int) -> None:
        self.world, self.kube, self.random = world, world.kube, random.Random(seed)
        self.kube.has_only_roles = seed % 3 > 0
        self.kube.may_read_crds = seed % 3 < 2
        self.is_up = True
        self.paths: dict[str, str] = {}
        self.asked: set[str] = set()  # The kinds whose resource a person has deleted, and whose object may go.
        self.present: set[str] = set()  # The kinds whose object exists.
        self.jobs = 0
        self.saved_secret: Json | None = None
        self.appliers: dict[str, Callable[[], str]] = {
            VHOST: lambda: world.vhost("other", onDelete="Delete"),
            USER_KIND: lambda: world.user("app"),
            EXCHANGE: lambda: world.exchange("events", onDelete="Delete"),
            POLICY: lambda: world.policy("short"),
            QUEUE: lambda: world.queue("orders", onDelete="Delete"),
            BINDING: lambda: world.binding(
                "all", source="amq.topic", destination="amq.fanout", destinationType="exchange"
            ),
        }

    # --- what people and Kubernetes do ---
    def apply(self, kind: str) -> None:
        namespace = KEY[0] if kind in (KIND, VHOST) else "shop"
        if not (self.kube.container(kind).is_active and self.kube.container(namespace).is_active):
            return
        if kind == KIND:
            self.world.set_cluster(tenants=WHOLE)
        else:
            self.paths[kind] = self.appliers[kind]()

    def delete(self, kind: str) -> None:
        if (path := CLUSTER if kind == KIND else self.paths[kind]) in self.kube.objects:
            self.asked.add(kind)
            self._remove(path)

    def _remove(self, path: str) -> None:
        body = self.kube.remove(path)
        if self.is_up and body.get("kind") in KINDS:
            self.world.index.record_resource(Resource(body), is_deleted=True)

    def advance(self, name: str) -> None:
        """Take a CRD or a namespace one step on its way: it terminates, loses its objects one by one, and returns."""
        container = self.kube.container(name)
        if container.is_active:
            self.kube.begin_deletion(name)
        elif not container.exists:
            self.kube.create_again(name)
        elif contents := self.kube.contents(name):
            self._remove(self.random.choice(contents))
        else:
            self.kube.finish_deletion(name)

    def bring_back(self, name: str) -> None:
        while not self.kube.container(name).is_active:
            self.advance(name)

    def delete_or_restore_secret(self) -> None:
        path = self.world.secret_path("app")
        if path in self.kube.objects:
            self.saved_secret = self.kube.remove(path)
        elif self.saved_secret and self.kube.container("shop").is_active:
            about = {**self.saved_secret["metadata"], "ownerReferences": []}
            self.kube._store(path, {**self.saved_secret, "metadata": about})

    def stop_or_start_operator(self) -> None:
        self.is_up = not self.is_up
        self.world.restart_operator()

    def take_step(self) -> None:
        choose = self.random.choice
        deleted = [name for name in CONTAINERS if not self.kube.container(name).is_active] or ["shop"]
        weights = {
            lambda: self.apply(choose(KINDS)): 8,
            lambda: self.apply(KIND): 3,
            lambda: self.delete(choose((*KINDS, KIND))): 1,
            lambda: self.advance(choose(CONTAINERS)): 2,
            lambda: self.advance(choose(deleted)): 4,
            lambda: self.bring_back(choose(deleted)): 2,
            self.delete_or_restore_secret: 1,
            self.stop_or_start_operator: 1 if self.is_up else 3,
        }
        self.random.choices([*weights], [*weights.values()])[0]()

    # --- the broker ---
    async def find_objects(self) -> set[str]:
        world = self.world
        vhosts = await world.call("Vhosts.ListVhosts", vhosts_pb2.ListVhostsRequest())
        exchanges = await world.call("Exchanges.ListExchanges", exchanges_pb2.ListExchangesRequest(prefix="shop."))
        found = {
            VHOST: len(vhosts.vhosts) > 1,
            USER_KIND: USER in world.machine.user_names() and "DENY" not in world.machine.vhost(0).user(USER).roles,
            EXCHANGE: exchanges.exchanges,
            POLICY: await policies(world),
            QUEUE: world.machine.vhost(0).queue_names(),
            BINDING: await bindings(world),
        }
        return {kind for kind, each in found.items() if each}

    async def reconcile(self) -> None:
        world = self.world
        if self.kube.has_only_roles and not self.kube.container(KEY[0]).is_active:
            with pytest.raises(ApiError, match="403"):
                await world.settle()
            return
        await world.settle()
        if CLUSTER not in self.kube.objects:
            return
        found = await self.find_objects()
        assert self.present - found <= self.asked, "it went although no person had deleted its resource"
        if QUEUE in found - self.present and self.random.random() < 0.5:  # An empty queue is easier to delete.
            world.publish("shop.orders")
        elif QUEUE in found & self.present:
            assert world.machine.ready_messages("shop.orders") == self.jobs
        self.jobs = world.machine.ready_messages("shop.orders") if QUEUE in found else 0
        self.present = found
        self.asked -= {kind for kind in found if self._is_applied(kind)}

    def _is_applied(self, kind: str) -> bool:
        body = self.kube.objects.get(self.paths[kind], {})
        return "appliedGeneration" in body.get("status", {}) and self.world.reason(self.paths[kind]) == "Applied"

    async def repair(self) -> None:
        for name in CONTAINERS:
            self.bring_back(name)
        for kind in (KIND, *KINDS):
            self.apply(kind)
        self.is_up = True
        self.world.restart_operator()
        await self.reconcile()


@pytest.mark.slow
@pytest.mark.parametrize("seed", SEEDS)
async def test_only_an_object_whose_resource_a_person_has_deleted_goes(world: World, seed: int) -> None:
    run = Run(world, seed)
    await run.repair()
    for _ in range(STEPS):
        run.take_step()
        if run.is_up and run.random.random() < 0.3:
            await run.reconcile()
    await run.repair()
    assert (run.present, {*map(world.reason, run.paths.values())}) == ({*KINDS}, {"Applied"})
    assert await accepts(world, world.secret("app")["SYB_PASSWORD"])
    for kind in KINDS:
        run.delete(kind)
    await run.reconcile()
    assert run.present == set(), "a person's deletion still applies"
