"""Deleting a cluster and recreating it on its volumes, and deleting a namespace during a change."""

import asyncio
import json
from typing import Final

from sybline.v1 import mq_pb2
from sybline_operator.manifests.network import selects_members
from tests.e2e.installation import RELEASE, delete_namespace
from tests.e2e.kube import wait_for
from tests.e2e.life import SETTLED_S, Life, Scenario
from tests.e2e.scenarios.disks import claims
from tests.e2e.scenarios.packaging import namespace_beside
from tests.support.client import Client

QUEUE: Final = "kept"
MESSAGES: Final = [b"one", b"two", b"three"]
USER: Final = "ann"
PASSWORD: Final = "ann-password"


# --- the resource ---
def make_again(life: Life) -> None:
    """Delete the resource, keep its disks, and make it again: it is the same cluster, with its users and messages."""
    life.patch({"storage": {"retention": {"onDelete": "Retain"}}})
    wait_for("the disks will stay", lambda: _belong_to_nobody(life), deadline_s=SETTLED_S)
    life.settle(3)
    asyncio.run(_leave_behind(life))
    spec, uid, members = life.body()["spec"], life.status()["clusterUid"], _members(life)
    port = life.node_port()
    life.uninstall()

    life.kube.apply({**life.resource(3), "spec": spec})
    wait_for("clients find it where it was", lambda: _give_port(life, port), deadline_s=SETTLED_S)
    life.settle(3)
    assert (life.status()["clusterUid"], _members(life)) == (uid, members)
    asyncio.run(_find_again(life))
    life.patch({"storage": {"retention": {"onDelete": "Delete"}}})
    life.settle(3)


def _members(life: Life) -> dict[str, tuple[str, str]]:
    """Return each member's id and the uid of its disk."""
    return {row["name"]: (row["memberId"], row["claimUid"]) for row in life.members()}


def _belong_to_nobody(life: Life) -> bool:
    """Return whether no member's disk would be deleted with the resource."""
    disks = claims(life)
    return not any("ownerReferences" in disks[f"data-{name}"]["metadata"] for name in life.pods())


async def _leave_behind(life: Life) -> None:
    async with Client(life.addresses()[0], trust=life.trust()) as client:
        await client.login()
        await client.call("CreateUser", mq_pb2.UserCreds(username=USER, password=PASSWORD))
        await client.create_queue(QUEUE)
        for body in MESSAGES:
            await client.publish(QUEUE, body)


async def _find_again(life: Life) -> None:
    async with Client(life.addresses()[0], trust=life.trust()) as client:
        await client.login(USER, PASSWORD)
        await client.login()
        assert await client.drain(QUEUE) == MESSAGES
        await client.call("DeleteQueue", mq_pb2.DeleteQueueInfo(queueName=QUEUE))
        await client.call("DeleteUser", mq_pb2.UserInformation(username=USER))


def _give_port(life: Life, port: int) -> bool:
    """Give the new Service the port of the old one, which the load uses; False: the old Service still exists."""
    service = life.kube.get("service", life.name)
    [owner], (grpc, *others) = service["metadata"]["ownerReferences"], service["spec"]["ports"]
    if owner["uid"] != life.body()["metadata"]["uid"]:
        return False
    assert selects_members(service), "workers could not reconnect before their leases expire"
    others = [{**each, "nodePort": grpc["nodePort"]} if each["nodePort"] == port else each for each in others]
    ports = json.dumps({"spec": {"ports": [{**grpc, "nodePort": port}, *others]}})
    life.kube.kubectl("patch", "service", life.name, "--type=merge", "-p", ports)
    return True


# --- a namespace ---
def delete_in_mid_scale(life: Life) -> None:
    """Delete a namespace whose cluster grows. It is deleted at once, and the operator still serves other clusters."""
    with namespace_beside(life, "doomed") as kube:
        there = Life(kube, life.image)
        there.install(1)
        there.patch({"replicas": 3})
        wait_for("it grows", lambda: len(there.members()) > 1, deadline_s=SETTLED_S)
        delete_namespace(kube)
        operator = ["-l", f"app.kubernetes.io/name={RELEASE}"]
        life.kube.kubectl("delete", "pod", *operator)
        life.patch({"service": {"annotations": {"e2e": "after"}}})
        life.settle(3)
        life.patch({"service": {"annotations": None}})
        life.settle(3)


SCENARIOS = (
    Scenario("deleted, made again over its disks", make_again),
    Scenario("a namespace deleted in mid-scale", delete_in_mid_scale, unnoticed=True),
)
