"""Queues and users as resources, in the cluster's own namespace. `tests/e2e/tenants.py` has the rest."""

import re
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace

from sybline.client.broker import Broker
from sybline.client.connections.access import Access
from sybline.v1 import accounts_pb2, queues_pb2, vhosts_pb2
from tests.e2e.declared import Team, administrator, can_log_in
from tests.e2e.images import ROOT
from tests.e2e.kube import wait_for
from tests.e2e.life import SETTLED_S, Life, Scenario


def run_the_example(life: Life) -> None:
    """Apply a queue, a user and a worker that has only the Secret. No member restarts, and a prune keeps the queue."""
    team, before = Team(life, life.kube), life.incarnations()
    example = re.sub(r"image: \S+", f"image: {life.image}", (ROOT / "examples/application.yaml").read_text())
    life.kube.kubectl("apply", "-f", "-", text=example)
    team.wait_ready("sybq/invoices", "sybu/billing")
    wait_for("the worker ends", lambda: "succeeded" in life.kube.get("job", "billing")["status"], deadline_s=SETTLED_S)
    assert life.kube.kubectl("logs", "job/billing", "-c", "worker").strip() == "first invoice"
    with administrator(life) as admin:
        admin.publish("invoices")
        row = r"invoices\s+orders\s+invoices\s+True\s+Applied\s+1\s+1\s+0\s"
        wait_for("the backlog shows", lambda: bool(re.search(row, life.kube.kubectl("get", "sybq"))), deadline_s=90.0)
        life.kube.kubectl("delete", "-f", "-", text=example)
        user = f"{life.kube.namespace}.billing"
        wait_for("the user is deleted", lambda: admin.user(user) is None, deadline_s=SETTLED_S)
        wait_for("the queue is released", lambda: not admin.queue("invoices").owner.name, deadline_s=SETTLED_S)
        assert admin.queue("invoices").counts.ready == 1
    assert life.incarnations() == before


def declare_a_vhost(life: Life) -> None:
    """Apply a virtual host with everything in it, route a message there as its user, and delete it all again."""
    team, example = Team(life, life.kube), str(ROOT / "examples/vhost.yaml")
    life.kube.kubectl("apply", "-f", example)
    team.wait_ready("-f", example)
    with Broker(team.access("shipping")).blocking() as broker:
        broker.publish("parcel.sent", b"parcel", exchange="events")
        with broker.consume("parcels") as consumer:
            consumer.receive(SETTLED_S).ack()
    with administrator(life) as admin:
        assert admin.queue("parcels") is None, "it is not in the default virtual host"
        life.kube.kubectl("delete", "-f", example)
        request = vhosts_pb2.ListVhostsRequest()
        wait_for("it is deleted", lambda: len(admin.call("Vhosts.ListVhosts", request).vhosts) == 1, deadline_s=120)


def repair_drift(life: Life) -> None:
    """Change a queue and a user by hand, and claim the queue a second time."""
    team = Team(life, life.kube)
    team.queue("drifting", maxMessages=50, maxBytes="1Mi", onDelete="Delete")
    team.queue("vanishing", onDelete="DeleteIfEmpty")
    team.user("drifting", consume=["drifting"])
    team.wait_ready("sybq/drifting", "sybq/vanishing", "sybu/drifting")
    team.queue("rival", name="drifting", maxMessages=1, onDelete="Delete")
    assert f"belongs to SyblineQueue {life.kube.namespace}/drifting" in team.wait_reason("sybq/rival", "Conflict")
    life.kube.kubectl("delete", "sybq", "rival")
    user = f"{life.kube.namespace}.drifting"
    with administrator(life) as admin:
        admin.call("Queues.UpdateQueue", queues_pb2.UpdateQueueRequest(name="drifting", limits={"messages": 7}))
        admin.call("Queues.DeleteQueue", queues_pb2.DeleteQueueRequest(name="vanishing"))
        admin.call("Accounts.AssignRole", accounts_pb2.AssignRoleRequest(username=user, role="ADMIN"))
        drifted = ("sybq/drifting", "sybq/vanishing", "sybu/drifting")
        wait_for("drift is reported", lambda: all("lastDrift" in team.status(each) for each in drifted), deadline_s=120)
        assert (admin.queue("drifting").limits.messages, admin.user(user).roles) == (50, [f"user.{user}"])
        assert "its messages are gone" in life.kube.kubectl("get", "events", "--field-selector=reason=DriftRepaired")
        admin.publish("drifting")
        life.kube.kubectl("delete", *drifted)
        wait_for(
            "both are deleted", lambda: not admin.queue("drifting") and not admin.queue("vanishing"), deadline_s=90
        )


def rotate_passwords(life: Life) -> None:
    """Rotate a password while one client keeps its session, and others log in with what the Secret has."""
    team = Team(life, life.kube)
    team.queue("rotating", onDelete="Delete")
    team.user("rotating", publish=["rotating"])
    team.wait_ready("sybq/rotating", "sybu/rotating")
    first, stop = team.access("rotating"), threading.Event()
    with ThreadPoolExecutor(1) as thread:
        calling = thread.submit(_keep_calling, team, first, stop)
        try:
            life.kube.patch("sybu", "rotating", {"spec": {"rotatePassword": "one"}})
            team.wait_ready("sybu/rotating")
            time.sleep(2.0)  # Calls go on after the rotation.
        finally:
            stop.set()
        print(f"{calling.result()} calls during the rotation, none failed", flush=True)
    second = team.access("rotating")
    assert second.password != first.password
    assert "previousPasswordUntil" in team.status("sybu/rotating")

    secret = {
        "apiVersion": "v1",
        "kind": "Secret",
        "metadata": {"name": "vault"},
        "stringData": {"password": "p@ss/\n"},
    }
    life.kube.apply(secret)
    given = {"rotatePassword": None, "passwordFrom": {"name": "vault"}, "passwordGracePeriod": "0s"}
    life.kube.patch("sybu", "rotating", {"spec": given})
    team.wait_ready("sybu/rotating")
    assert team.access("rotating") == replace(second, password="p@ss/")
    assert [can_log_in(each) for each in (team.access("rotating"), second, first)] == [True, False, False]
    life.kube.kubectl("delete", "sybq/rotating", "sybu/rotating", "secret/vault")
    with administrator(life) as admin:
        wait_for("both are deleted", lambda: not admin.queue("rotating") and not admin.user(first.user), deadline_s=90)


def _keep_calling(team: Team, first: Access, stop: threading.Event) -> int:
    calls = 0
    with Broker(first).blocking() as running:
        while not stop.is_set():
            for access in (first, replace(first, password=team.kube.secret("rotating")["SYB_PASSWORD"])):
                with Broker(access).blocking() as started:
                    started.publish("rotating", b"new session")
                running.publish("rotating", b"old session")
                calls += 3
    return calls


SCENARIOS = (
    Scenario("a queue, a user and a worker by kubectl apply", run_the_example, core=True, unnoticed=True),
    Scenario("a virtual host with routing and a policy", declare_a_vhost, unnoticed=True),
    Scenario("drift and conflicts of queues and users", repair_drift, unnoticed=True),
    Scenario("rotate a password", rotate_passwords, unnoticed=True),
)
