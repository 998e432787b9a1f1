"""The changes and checks of the crash matrix's workflows for SyblineQueues and SyblineUsers."""

from dataclasses import replace

from tests.e2e.declared import Team, administrator, can_log_in
from tests.e2e.kube import wait_for
from tests.e2e.life import SETTLED_S, Life

FIRST_PASSWORD = "first-password"  # The Secret in which the workflow keeps it.


def declare_queue(life: Life) -> None:
    Team(life, life.kube).queue("crashing", routingKeys=["a", "b"], deadLetters=True, consumers=["role:CONSUMER"])


def check_queue(life: Life) -> None:
    Team(life, life.kube).wait_ready("sybq/crashing")
    with administrator(life) as admin:
        queue, letters = admin.queue("crashing"), admin.queue("crashing-dlq")
    assert (queue.routing_keys, queue.owner.name) == (["a", "b"], f"SyblineQueue {life.kube.namespace}/crashing")
    assert queue.access.consumers == letters.access.consumers == ["role:CONSUMER"]


def declare_user(life: Life) -> None:
    team = Team(life, life.kube)
    team.user("crashing")
    team.wait_ready("sybu/crashing")
    kept = {"password": team.access("crashing").password}
    life.kube.apply({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": FIRST_PASSWORD}, "stringData": kept})


def rotate_password(life: Life) -> None:
    version = life.kube.get("sybu", "crashing")["metadata"]["resourceVersion"]
    life.kube.patch("sybu", "crashing", {"spec": {"rotatePassword": version}})


def check_passwords(life: Life) -> None:
    """Clients with the password from before the crashes can log in, as can those with the new one."""
    team = Team(life, life.kube)
    team.wait_ready("sybu/crashing")
    new = team.access("crashing")
    old = replace(new, password=life.kube.secret(FIRST_PASSWORD)["password"])
    assert (old != new, can_log_in(old), can_log_in(new)) == (True, True, True)


def declare_doomed(life: Life) -> None:
    team = Team(life, life.kube)
    for name in ("empty", "full"):
        team.queue(name, onDelete="Delete")
    team.user("doomed")
    team.wait_ready("sybq/empty", "sybq/full", "sybu/doomed")
    with administrator(life) as admin:
        admin.publish("full")


def delete_doomed(life: Life) -> None:
    life.kube.kubectl("delete", "sybq/empty", "sybq/full", "sybu/doomed")


def check_doomed(life: Life) -> None:
    """No operator saw the deletion, so the queue with a message stays."""
    with administrator(life) as admin:
        user = f"{life.kube.namespace}.doomed"
        wait_for("the user is deleted", lambda: not admin.user(user) and not admin.queue("empty"), deadline_s=SETTLED_S)
        assert admin.queue("full").counts.ready >= 1
