"""Pods that log in with their ServiceAccounts. It takes twelve minutes, because a token lasts at least ten."""

import re

import yaml

from tests.e2e.declared import Team, administrator
from tests.e2e.images import ROOT
from tests.e2e.kube import Json, Kube, wait_for
from tests.e2e.life import SETTLED_S, Life, Scenario

_TOKEN_S = 600
# It has no handler for errors, so any error restarts its container.
_PYTHON_CLIENT = """
import sybline, time
with sybline.connect().blocking() as broker:
    while True:
        broker.publish("readings", b"x")
        print("published")
        time.sleep(1)
"""
_CONTAINERS = ("sensor", "python")


def publish_without_a_password(life: Life) -> None:
    """Run the example, beside the Python client, through the death of a leader and the expiry of its first token."""
    kube, amqp = life.kube, life.body()["spec"].get("amqp")
    life.patch({"amqp": {"enabled": True}, "serviceAccounts": {"enabled": True}})
    life.settle(voters := life.body()["spec"]["replicas"])
    example = re.sub(r"image: \S+", f"image: {life.image}", (ROOT / "examples/service-account.yaml").read_text())
    account, queue, user, pod = yaml.safe_load_all(example)
    [first] = pod["spec"]["containers"]
    second = first | {"name": "python", "command": ["python", "-uc", _PYTHON_CLIENT]}
    for each in (account, queue, user):
        kube.apply(each)
    Team(life, kube).wait_ready("sybq/readings", "sybu/sensor")
    assert "SYB_PASSWORD" not in kube.secret("sensor")
    kube.apply(pod | {"spec": pod["spec"] | {"containers": [first, second]}})
    Team(life, kube).wait_ready("pod/sensor")
    _wait_for_publishes(kube)
    _deny_another_namespace(life, account, pod)
    kube.kubectl("delete", "pod", life.member("leader")["name"], "--grace-period=0", "--force")
    _wait_for_publishes(kube)
    life.settle(voters)
    wait_for("the token expires", lambda: "has expired" in _log(kube), deadline_s=_TOKEN_S + SETTLED_S)
    confirmed = _wait_for_publishes(kube)
    assert [each["restartCount"] for each in kube.get("pod", "sensor")["status"]["containerStatuses"]] == [0, 0]
    assert "ACCESS_REFUSED" not in _log(kube)
    with administrator(life) as admin:
        stored = admin.queue("readings").counts.ready
    assert stored >= confirmed
    print(f"{confirmed} confirmed, {stored} stored;", *re.findall("reconnecting.*", _log(kube)), flush=True)
    kube.kubectl("delete", "sybu/sensor")
    wait_for("the deleted user is denied", lambda: "ACCESS_REFUSED" in _log(kube), deadline_s=SETTLED_S)
    kube.kubectl("delete", "--ignore-not-found", "-f", "-", text=example)
    life.patch({"amqp": amqp, "serviceAccounts": None})
    life.settle(voters)


def _log(kube: Kube, container: str = "sensor") -> str:
    return kube.kubectl("logs", "sensor", "-c", container)


def _wait_for_publishes(kube: Kube) -> int:
    """Wait until each container has published some more messages, and return the number of all."""

    def count() -> list[int]:
        return [_log(kube, each).count("published") for each in _CONTAINERS]

    before = count()
    wait_for(
        lambda: f"both publish: {_log(kube)[-500:]}",
        lambda: all(new >= old + 5 for old, new in zip(before, count(), strict=True)),
        deadline_s=SETTLED_S,
    )
    return sum(count())


def _deny_another_namespace(life: Life, account: Json, pod: Json) -> None:
    other = Kube(f"{life.kube.namespace}-other")
    other.kubectl("create", "namespace", other.namespace)
    try:
        copy = {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "sensor"}}
        for each in (account, copy | {"stringData": life.kube.secret("sensor")}, pod):
            other.apply(each)
        Team(life, other).wait_ready("pod/sensor")
        wait_for("it is denied", lambda: "ACCESS_REFUSED" in _log(other), deadline_s=SETTLED_S)
        assert "published" not in _log(other)
        cause = f"{other.namespace}:sensor' of kubernetes: it is bound to no user"
        assert any(cause in life.kube.kubectl("logs", each) for each in life.pods())
    finally:
        other.kubectl("delete", "namespace", other.namespace, "--wait=false")


SCENARIOS = [Scenario("a pod without a password", publish_without_a_password)]
