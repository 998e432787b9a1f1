"""Queues and users across namespaces, at scale and without an operator: `python -m tests.e2e.tenants --image NAME`.

The operator runs on this machine, as in the crash matrix, with only the permissions that the chart grants.
"""

import json
import re
import sys
import time
import urllib.request
from collections.abc import Callable
from typing import Final

from sybline.client.broker import Broker
from sybline.client.errors import BrokerError
from sybline.v1 import queues_pb2
from sybline_operator import limits
from tests.e2e.declared import Team, administrator
from tests.e2e.host_operator import HostOperator
from tests.e2e.installation import delete_namespace
from tests.e2e.kube import Failed, Kube, run, wait_for
from tests.e2e.life import SETTLED_S, Life
from tests.e2e.scenarios import resources
from tests.e2e.stepwise import build_parser, grant_operator, operated_namespaces, run_steps
from tests.support.ports import free_port

QUEUES: Final = 950
USERS: Final = 50
MANY_S: Final = 900.0
WRONG_SPECS: Final = (
    ("SyblineQueue", {"maxMessages": 0}, "spec.maxMessages"),
    ("SyblineQueue", {"maxBytes": "lots"}, "spec.maxBytes"),
    ("SyblineQueue", {"maxMesages": 5}, "unknown field"),
    ("SyblineQueue", {"routingKeys": ["a\tb"]}, "spec.routingKeys[0]"),
    ("SyblineQueue", {"onDelete": "Purge"}, "spec.onDelete"),
    ("SyblineQueue", {"deadLetterQueue": {"maxMessages": 5}}, "needs deadLetters"),
    ("SyblineUser", {"username": "a:b"}, "spec.username"),
    ("SyblineUser", {"consume": ["*.orders"]}, "spec.consume[0]"),
    ("SyblineUser", {"roles": ["ROOT"]}, "ROOT cannot be assigned"),
    ("SyblineUser", {"passwordGracePeriod": "1d"}, "spec.passwordGracePeriod"),
)


class Run:
    """A cluster, a tenant and their operator."""

    def __init__(self, life: Life, tenant: Kube, operator: HostOperator, listen: str) -> None:
        self.life, self.own, self.shop = life, Team(life, life.kube), Team(life, tenant)
        self.operator, self._listen = operator, listen

    def reject_wrong_specs(self) -> None:
        """The schema rejects what it can, and a condition names the rest."""
        self.own.queue("fixed", consumers=["no-such-user"])
        renamed = ("SyblineQueue", {"name": "other"}, "cannot be renamed")
        for kind, spec, text in (*WRONG_SPECS, renamed):
            said = "it was accepted"
            try:
                self.own.kube.apply(self.own.build(kind, "fixed", **spec))
            except Failed as error:
                said = str(error)
            assert text in said, (spec, said)
        assert "no-such-user" in self.own.wait_reason("sybq/fixed", "Rejected")
        self.own.kube.kubectl("delete", "sybq", "fixed")

    def confine_a_tenant(self) -> None:
        """Another namespace needs an entry in spec.tenants, keeps to its prefix, and loses access with the entry."""
        shop, before = self.shop, self.life.incarnations()
        shop.queue("orders", name="shop.orders")
        shop.user("app", publish=["shop.*"])
        assert "spec.tenants" in shop.wait_reason("sybq/orders", "NotAllowed")
        self._admit_shop()
        shop.queue("spy", name="shop.spy", routingKeys=["billing.paid"])
        shop.wait_ready("sybq/orders", "sybu/app")
        assert "'billing.paid' must begin with 'shop.'" in shop.wait_reason("sybq/spy", "NotAllowed")
        access = shop.access("app")
        with Broker(access).blocking() as broker:
            broker.publish("shop.orders", b"precious")
            self.life.patch({"tenants": []})
            shop.wait_reason("sybu/app", "NotAllowed")
            try:
                broker.publish("shop.orders", b"forbidden")
            except BrokerError as error:
                print(f"without the entry: {error}", flush=True)
            else:
                raise AssertionError("a namespace that is no tenant any more can still publish")
        self._admit_shop()
        shop.wait_ready("sybq/orders", "sybu/app")
        assert self.life.incarnations() == before

    def _admit_shop(self) -> None:
        self.life.patch({"tenants": [{"namespace": self.shop.kube.namespace, "prefix": "shop."}]})

    def lose_the_cluster(self) -> None:
        """While no member runs, resources say so, and afterwards nothing is missing."""
        self.own.queue("kept", onDelete="Delete")
        self.own.wait_ready("sybq/kept")
        with administrator(self.life) as admin:
            admin.publish("kept")
        self.life.kube.kubectl("delete", "pod", *self.life.pods(), "--wait=false")
        self.own.wait_reason("sybq/kept", "ClusterUnreachable")
        assert "backlog" not in self.own.status("sybq/kept")
        self.own.wait_reason("sybq/kept", "Applied")
        assert self.own.status("sybq/kept")["backlog"] == 1

    def rest_with_many(self) -> None:
        """1,000 resources cost no writes at rest."""
        items = [self.own.build("SyblineQueue", f"many-{number}") for number in range(QUEUES)]
        items += [self.own.build("SyblineUser", f"many-{number}", consume=["many-*"]) for number in range(USERS)]
        began_s, kube = time.monotonic(), self.own.kube
        text = json.dumps({"apiVersion": "v1", "kind": "List", "items": items})
        run(["kubectl", "-n", kube.namespace, "create", "-f", "-"], text=text, deadline_s=MANY_S)

        def are_ready() -> bool:
            time.sleep(5.0)  # Each list is large.
            table = kube.kubectl("get", "sybq,sybu", "--no-headers")
            return len(re.findall(r"/many-\d+ .* True ", table)) == len(items)

        wait_for("all are ready", are_ready, deadline_s=MANY_S)
        print(f"{len(items)} resources are ready after {time.monotonic() - began_s:.0f} s", flush=True)
        versions, before, rest_s = self._versions(), self._requests(), 3 * limits.TOPOLOGY_ROUND_S
        time.sleep(rest_s)
        asked = {verb: count - before.get(verb, 0) for verb, count in self._requests().items()}
        print(f"requests in {rest_s:.0f} s of rest: { {verb: n for verb, n in asked.items() if n} }", flush=True)
        assert asked["get"] >= USERS, "no round has checked the users"
        # The SyblineCluster refreshes status.observedAt once a minute.
        assert sum(count for verb, count in asked.items() if verb not in ("get", "list")) <= 2
        assert self._versions() == versions

    def _versions(self) -> str:
        return self.own.kube.kubectl("get", "sybq,sybu,secret", "-o", "jsonpath={.items[*].metadata.resourceVersion}")

    def _requests(self) -> dict[str, int]:
        with urllib.request.urlopen(f"http://{self._listen}/metrics", timeout=30) as response:
            series = re.findall(r'api_requests_total\{code="(\w+)",verb="([\w-]+)"\} (\S+)', response.read().decode())
        assert "403" not in {code for code, _, _ in series}, "the chart grants too little"
        counts: dict[str, int] = {}
        for _, verb, count in series:
            counts[verb] = counts.get(verb, 0) + int(float(count))
        return counts

    def delete_without_operator(self) -> None:
        """The next operator applies the policies of deleted resources, but not those of a deleted namespace."""
        self._admit_shop()
        policies = {"retained": "Retain", "empty": "Delete", "full": "Delete", "draining": "DeleteIfEmpty"}
        for team, prefix in ((self.own, "own"), (self.shop, "shop")):
            for name, policy in policies.items():
                team.queue(name, name=f"{prefix}.{name}", onDelete=policy)
            team.user("leaving")
            team.wait_ready(*(f"sybq/{name}" for name in policies), "sybu/leaving")
        namespace, began_s = self.shop.kube.namespace, time.monotonic()
        with administrator(self.life) as admin:
            for name in ("retained", "full", "draining"):
                admin.publish(f"own.{name}")
            self.operator.kill()
            self.own.kube.kubectl("delete", *(f"sybq/{name}" for name in policies), "sybu/leaving")
            delete_namespace(self.shop.kube)
            print(f"the namespace is gone after {time.monotonic() - began_s:.0f} s", flush=True)
            # An operator of all namespaces needs none of this, but this one lost its Role with the namespace.
            run(["kubectl", "create", "namespace", namespace])
            grant_operator(self.life.kube, self.shop.kube)
            self.operator.start()
            user = f"{self.own.kube.namespace}.leaving"
            wait_for("the user is deleted", lambda: not admin.user(user), deadline_s=SETTLED_S)
            assert not admin.queue("own.empty")
            assert [admin.queue(f"own.{name}").counts.ready for name in ("retained", "full", "draining")] == [1, 1, 1]
            admin.call("Queues.PurgeQueue", queues_pb2.PurgeQueueRequest(name="own.draining", all=True))
            wait_for("the drained queue is deleted", lambda: not admin.queue("own.draining"), deadline_s=SETTLED_S)
            self.own.wait_warning("UserRetained")
            assert all([admin.user(f"{namespace}.leaving"), *(admin.queue(f"shop.{name}") for name in policies)])

    def steps(self) -> dict[str, Callable[[], None]]:
        """Return the steps by name, in their order."""
        shared = (resources.run_the_example, resources.repair_drift, resources.rotate_passwords)
        own = (
            self.reject_wrong_specs,
            self.confine_a_tenant,
            self.delete_without_operator,
            self.lose_the_cluster,
            self.rest_with_many,
        )
        return {each.__name__: lambda each=each: each(self.life) for each in shared} | {x.__name__: x for x in own}


def main() -> int:
    """Run the steps, and return 0 if all succeeded."""
    parser = build_parser(__doc__)
    parser.add_argument("--replicas", type=int, default=3)
    arguments, listen = parser.parse_args(), f"127.0.0.1:{free_port()}"
    with operated_namespaces(arguments.image, "--listen", listen) as (life, tenant, operator):
        life.install(arguments.replicas)
        return run_steps(Run(life, tenant, operator, listen).steps(), arguments.only, life.kube)


if __name__ == "__main__":
    sys.exit(main())
