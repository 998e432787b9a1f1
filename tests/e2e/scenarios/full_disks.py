"""Full disks: publishes stop before a message could be lost, and go on as soon as there is room."""

from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from typing import Final

from tests.e2e.installation import create_namespace, delete_namespace
from tests.e2e.kube import Json, Kube, wait_for
from tests.e2e.life import SETTLED_S, Life, Scenario
from tests.e2e.scenarios.disks import claims, ids, reason_of

# The highest mark of a disk and the lowest of memory, so that almost any machine has too little.
MARKS: Final[Json] = {"disk_low_mark_bytes": 1 << 40, "disk_low_mark_ratio": 0.5, "memory_high_mark_bytes": 64 << 20}
OPTIONS: Final = "size=512m,mode=0777"
ROOT: Final = "root"  # a pod that may do anything on its node
FILLER: Final = "filler"  # a file that is not the member's


def raise_marks(life: Life) -> None:
    """Let every disk count as almost full for a while, by settings that need no restart."""
    brokers = life.incarnations()
    before = life.body()["spec"].get("config", {}).get("limits")
    life.patch({"config": {"limits": MARKS}})
    _wait_until_told(life, "PublishesRefused", f" is almost full on {life.name}-")
    life.patch({"config": {"limits": before}})
    life.settle(3)
    assert life.incarnations() == brokers, "a broker was restarted"


def fill(life: Life) -> None:
    """Fill a follower's small volume completely: it runs on, the others take publishes, and the status says so."""
    name = life.member("voter")["name"]
    with _small_volume(life, name) as volume:
        brokers = life.incarnations()
        volume.do(f"! cat /dev/zero >{volume.path}/{FILLER}")  # until nothing more fits
        _wait_until_told(life, "ResourcesShort", f"{name} is low on disk")
        volume.do(f"rm {volume.path}/{FILLER}")
        life.settle(3)
        assert life.incarnations() == brokers, "a broker was restarted"


def _wait_until_told(life: Life, reason: str, text: str) -> None:
    wait_for(reason, lambda: reason_of(life, "Degraded") == reason, deadline_s=SETTLED_S)
    told = next(c["message"] for c in life.status()["conditions"] if c["type"] == "Degraded")
    assert text in told, told


@dataclass(frozen=True)
class _Volume:
    """The directory of a member's volume on its node."""

    root: Kube  # the namespace of a pod that may do anything on that node
    node: str
    path: str

    def do(self, command: str) -> None:
        """Run a command as the node's root."""
        enter = ("nsenter", "--target=1", "--mount", "sh", "-ec", command)
        self.root.kubectl("exec", ROOT, "--", *enter)


@contextmanager
def _small_volume(life: Life, name: str) -> Iterator[_Volume]:
    """Replace a member's volume by a small file system for a while. Each change makes it another member."""
    claim = claims(life)[f"data-{name}"]
    disk = life.kube.get("pv", claim["spec"]["volumeName"])["spec"]
    path = (disk.get("local") or disk["hostPath"])["path"]
    node = life.pods()[name]["spec"]["nodeName"]
    volume = _Volume(Kube(f"{life.kube.namespace}-root"), node, path)
    create_namespace(volume.root, restricted=False)
    try:
        volume.root.apply(_root_pod(node, life.image))
        volume.root.kubectl("wait", "pod", ROOT, "--for=condition=Ready", "--timeout=60s")
        _do_while_away(life, name, volume, f"mount -t tmpfs -o {OPTIONS} tmpfs {path}")
        try:
            yield volume
        finally:
            _do_while_away(life, name, volume, f"umount {path}")
    finally:
        delete_namespace(volume.root)


def _do_while_away(life: Life, name: str, volume: _Volume, command: str) -> None:
    """Change a member's volume while its pod is deleted, because the kubelet removes mounts together with a pod."""
    before = ids(life).get(name)
    life.kube.kubectl("cordon", volume.node)
    try:
        life.kube.kubectl("delete", "pod", name)
        volume.do(command)
    finally:
        life.kube.kubectl("uncordon", volume.node)
    wait_for(f"{name} is another member", lambda: ids(life).get(name) not in ("", None, before), deadline_s=SETTLED_S)
    life.settle(3)


def _root_pod(node: str, image: str) -> Json:
    container = {
        "name": ROOT,
        "image": image,
        "imagePullPolicy": "IfNotPresent",
        "command": ["sleep", "3600"],
        "securityContext": {"privileged": True, "runAsUser": 0},
    }
    spec = {"nodeName": node, "hostPID": True, "containers": [container]}
    return {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": ROOT}, "spec": spec}


SCENARIOS = (Scenario("a full disk", fill), Scenario("disks below their mark", raise_marks))
