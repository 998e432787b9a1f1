"""The workflows of the crash matrix: changes of a cluster, and the crash points that an operator reaches in them."""

import json
import time
from collections.abc import Callable, Iterable
from dataclasses import asdict, dataclass
from typing import Final

from sybline_operator.cluster.recovery_record import RECORD_KEY
from sybline_operator.manifests.certificates import TLS_DIRECTORY
from sybline_operator.manifests.configuration import ADMIN_DIRECTORY, SEED_KEY
from sybline_operator.names import CLUSTER_LABEL, RECOVER_ANNOTATION, SERVED_ANNOTATION, Names
from sybline_operator.planning.losses import TOO_FEW_VOTERS
from sybline_operator.planning.observation import RecoveryRecord
from tests.e2e import crash_backups, crash_resources
from tests.e2e.kube import Json, Kube, wait_for
from tests.e2e.life import Life, reason_in
from tests.e2e.scenarios.starts import only_one_fits
from tests.support.cluster import ADMIN

REACHED_S: Final = 240.0  # from a change to its result
DEFAULT_CLASS: Final = "storageclass.kubernetes.io/is-default-class"


@dataclass(frozen=True)
class Workflow:
    """A change of a cluster at rest, and the crash points on its way, in their order."""

    name: str
    begins_at: int  # voters; 0: there is no cluster
    ends_at: int
    change: Callable[[Life], None]
    points: tuple[str, ...]
    # All points during one change; otherwise a change for each point.
    on_one_passage: bool = False
    # What must happen before, while an operator runs.
    before: Callable[[Life], None] = lambda _: None
    tend: Callable[[Life], None] = lambda _: None  # stands in for a storage driver meanwhile
    verify: Callable[[Life], None] = lambda _: None  # checks the end, while an operator runs
    keeps_identity: bool = True
    needs_tls: bool = False
    is_served: bool = False  # clients go on during all of it


def around(*steps: str) -> tuple[str, ...]:
    """Return a point before and one after each step."""
    return tuple(f"{side}-{step}" for step in steps for side in ("before", "after"))


def found(life: Life) -> None:
    life.kube.apply(resource(life, 1))


def resource(life: Life, replicas: int) -> Json:
    """Return the resource. Its disks may grow. They are deleted when members leave, because that is a step, too."""
    body = life.resource(replicas)
    storage = body["spec"]["storage"]
    storage["className"] = class_of(life.kube)
    storage["retention"]["onScaleDown"] = "Delete"
    return body


def scale(replicas: int) -> Callable[[Life], None]:
    return lambda life: life.patch({"replicas": replicas})


def roll(life: Life) -> None:
    annotations = {"e2e/rolled-at": f"{time.monotonic():.0f}"}
    life.patch({"podTemplate": {"annotations": annotations}})


def lose_disks(life: Life, names: Iterable[str]) -> None:
    for name in names:
        life.kube.kubectl("delete", "pvc", f"data-{name}", "--wait=false")
        life.kube.kubectl("delete", "pod", name, "--grace-period=0", "--force")


def lose_disk(life: Life) -> None:
    lose_disks(life, [life.member("voter")["name"]])


def lose_quorum(life: Life) -> None:
    """Lose two of three disks, and wait until the operator says how to go on with the third."""
    lose_disks(life, [member["name"] for member in life.members() if member["role"] == "voter"])
    wait_for("a recovery is offered", lambda: bool(_request(life)), deadline_s=REACHED_S)


def recover(life: Life) -> None:
    life.kube.kubectl("annotate", "syb", life.name, f"{RECOVER_ANNOTATION}={_request(life)}")


def _request(life: Life) -> str:
    return str((life.status().get("recovery") or {}).get("request") or "")


def cancel_recovery(life: Life) -> None:
    """Leave the record of a recovery that was under way when the quorum came back."""
    record = RecoveryRecord(
        request="e2e",
        pod=life.member("voter")["name"],
        pod_uid="",
        member=0,
        configuration_version=0,
        cluster_uid=int(life.status()["clusterUid"]),
        last_term=0,
        last_index=0,
        fence=(),
    )
    _leave(life, _names(life).recovery_config_map, {RECORD_KEY: json.dumps(asdict(record))})


def lead_astray(life: Life) -> None:
    """Change a member's address by hand, so that the others do not find it."""
    member = life.member("voter")
    tls = ["--ca", f"{TLS_DIRECTORY}/ca.crt"] if life.tls else []
    life.kube.kubectl(
        "exec",
        member["name"],
        "--",
        "sybline",
        "members",
        "update",
        member["memberId"],
        "nobody:7000",
        "--server",
        f"{life.name}.{life.kube.namespace}.svc",
        *tls,
        "--user",
        ADMIN,
        "--password-file",
        f"{ADMIN_DIRECTORY}/password",
    )


def keep_disks(life: Life) -> None:
    """Keep the disks when the resource is deleted."""
    life.patch({"storage": {"retention": {"onDelete": "Retain"}}})
    wait_for(
        "the disks belong to no resource",
        lambda: not any(claim["metadata"].get("ownerReferences") for claim in _claims(life)),
        deadline_s=REACHED_S,
    )


def check_served_marks(life: Life) -> None:
    """Check that the claims record the cluster that has served, which opens the Service of the next resource."""
    uid = life.status()["clusterUid"]
    wait_for(
        "the claims are marked",
        lambda: {each["metadata"].get("annotations", {}).get(SERVED_ANNOTATION) for each in _claims(life)} == {uid},
        deadline_s=REACHED_S,
    )


def return_to_disks(life: Life) -> None:
    """Make the resource again over its disks, with a permission to found a cluster that was left behind."""
    life.uninstall()
    names = _names(life)
    _leave(life, names.seed_config_map, {SEED_KEY: names.pod(0)})
    life.kube.apply(resource(life, 1))


def found_short_of_voters(life: Life) -> None:
    """Make a new cluster of three, of which one member votes and the others find no node: it takes no messages."""
    node = life.members()[0]["node"]
    life.uninstall()
    wait_for("the disks are gone", lambda: not _claims(life), deadline_s=REACHED_S)
    body = resource(life, 3)
    body["spec"]["scheduling"] = only_one_fits(life.name, node)
    life.kube.apply(body)
    wait_for("one member votes", lambda: _waits_for_voters(life.status()), deadline_s=REACHED_S)


def _waits_for_voters(status: Json) -> bool:
    return bool(status.get("clusterUid")) and reason_in(status, "Available") == TOO_FEW_VOTERS


def found_on_blank_disk(life: Life) -> None:
    """Make the resource again, with a disk that was never written."""
    life.uninstall()
    wait_for("the disks are gone", lambda: not _claims(life), deadline_s=REACHED_S)
    body, names = resource(life, 1), _names(life)
    storage = body["spec"]["storage"]
    claim = {
        "accessModes": ["ReadWriteOnce"],
        "resources": {"requests": {"storage": storage["size"]}},
        "storageClassName": storage["className"],
    }
    about = {"name": names.claim(0), "labels": names.selector}
    life.kube.apply({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": about, "spec": claim})
    life.kube.apply(body)


def _names(life: Life) -> Names:
    return Names(life.kube.namespace, life.name)


def _claims(life: Life) -> list[Json]:
    return life.kube.list("pvc", f"{CLUSTER_LABEL}={life.name}")


def _leave(life: Life, name: str, data: Json) -> None:
    """Make a ConfigMap that an operator left because it ended before it could delete it."""
    about = {"name": name, "labels": _names(life).labels}
    life.kube.apply({"apiVersion": "v1", "kind": "ConfigMap", "metadata": about, "data": data})


def change_class(life: Life) -> None:
    life.patch({"storage": {"className": _default_class(life.kube)["metadata"]["name"]}})


def grow_disks(life: Life) -> None:
    size: str = life.body()["spec"]["storage"]["size"]
    life.patch({"storage": {"size": f"{int(size.removesuffix('Gi')) + 1}Gi"}})


def provide(life: Life) -> None:
    """Give each disk the size that it asks for, like a storage driver."""
    for claim in _claims(life):
        asked = claim["spec"]["resources"]["requests"]["storage"]
        if claim["status"].get("capacity", {}).get("storage", asked) != asked:
            patch = json.dumps({"status": {"capacity": {"storage": asked}}})
            name = claim["metadata"]["name"]
            life.kube.kubectl("patch", "pvc", name, "--subresource=status", "--type=merge", "-p", patch)


def rotate(life: Life) -> None:
    life.patch({"tls": {"rotateCA": f"at-{time.monotonic():.0f}"}})


WORKFLOWS: Final = (
    Workflow(
        "found", 0, 1, found, around("PermitFounding", "SetReplicas", "RecordFounding"), verify=check_served_marks
    ),
    Workflow("found with TLS", 0, 1, found, around("CertificateIssued"), needs_tls=True),
    Workflow(
        "return to its disks", 1, 1, return_to_disks, around("WithdrawFounding"), on_one_passage=True, before=keep_disks
    ),
    Workflow(
        "found on a blank disk",
        1,
        1,
        found_on_blank_disk,
        around("RenewBlankDisk"),
        on_one_passage=True,
        keeps_identity=False,
    ),
    Workflow(
        "resources: declare a queue",
        1,
        1,
        crash_resources.declare_queue,
        ("after-queue-created", "after-queue-claimed"),
        on_one_passage=True,
        verify=crash_resources.check_queue,
    ),
    Workflow(
        "resources: rotate a password",
        1,
        1,
        crash_resources.rotate_password,
        ("after-new-password", "after-new-password", "after-secret-written"),  # two passwords are never delivered
        on_one_passage=True,
        before=crash_resources.declare_user,
        verify=crash_resources.check_passwords,
    ),
    Workflow(
        "resources: delete queues and a user",
        1,
        1,
        crash_resources.delete_doomed,
        ("before-collect",),
        before=crash_resources.declare_doomed,
        verify=crash_resources.check_doomed,
    ),
    Workflow(
        "back up",
        1,
        1,
        crash_backups.ask_for_backup,
        ("after-CreateBackupJob", "before-ReportBackup"),
        on_one_passage=True,
        before=crash_backups.configure_backups,
        verify=crash_backups.check_backup,
    ),
    Workflow(
        "restore",
        1,
        1,
        lambda life: crash_backups.lose_and_apply(life, resource(life, 1)),
        (
            *around("CreateRestoreClaim"),
            *("after-CreateRestoreJob", "after-RecordRestore", "after-DeleteRestoreJob", "after-FinishRestore"),
            *around("SetReplicas"),
            "before-RecordFounding",  # The status has the record by then, so the step is not repeated.
        ),
        on_one_passage=True,
        before=crash_backups.back_up_messages,
        verify=crash_backups.check_restore,
        keeps_identity=False,
    ),
    Workflow("grow 1 to 3", 1, 3, scale(3), around("SetReplicas", "AddMember", "PromoteMember"), is_served=True),
    Workflow("shrink 3 to 1", 3, 1, scale(1), around("RemoveMember", "SetReplicas", "DeleteClaim"), is_served=True),
    Workflow("roll", 3, 3, roll, around("WriteTemplate", "RestartPod", "HandOver"), is_served=True),
    Workflow("lose a disk", 3, 3, lose_disk, around("RemoveMember", "AddMember", "PromoteMember"), is_served=True),
    Workflow(
        "an address changed by hand", 3, 3, lead_astray, around("UpdateMember"), on_one_passage=True, is_served=True
    ),
    Workflow(
        "a quorum comes back", 3, 3, cancel_recovery, around("CancelRecovery"), on_one_passage=True, is_served=True
    ),
    Workflow(
        "grow disks",
        3,
        3,
        grow_disks,
        around("ExpandClaim", "ReplaceWorkload", "SetReplicas"),
        tend=provide,
        is_served=True,
    ),
    Workflow(
        "change the storage class",
        3,
        3,
        change_class,
        ("before-ReplaceDisk", "claim-deleted", "after-ReplaceDisk"),
        on_one_passage=True,
        is_served=True,
    ),
    Workflow(
        "rotate the CA",
        3,
        3,
        rotate,
        around("CACreated", "CATrusted", "CertificateReplaced", "CADropped"),
        on_one_passage=True,
        needs_tls=True,
        is_served=True,
    ),
    Workflow(
        "recover from one disk of three",
        3,
        3,
        recover,
        (
            *around("BeginRecovery"),
            "before-FenceMember",
            "claim-deleted",
            "after-FenceMember",
            *around("OrderRecovery", "FinishRecovery"),
        ),
        on_one_passage=True,
        before=lose_quorum,
        keeps_identity=False,
    ),
    # The last one, because its members may run on one node only.
    Workflow(
        "ask for fewer members than the cluster waits for",
        1,
        1,
        scale(1),
        around("TakeMessages"),
        on_one_passage=True,
        before=found_short_of_voters,
    ),
)

LIFE: Final = (
    Workflow("found", 0, 3, lambda life: life.kube.apply(resource(life, 3)), ()),
    Workflow("shrink", 3, 1, scale(1), ()),
)


def class_of(kube: Kube) -> str:
    return f"{kube.namespace}-disks"


def _default_class(kube: Kube) -> Json:
    classes = kube.list("storageclass")
    [default] = [body for body in classes if body["metadata"].get("annotations", {}).get(DEFAULT_CLASS) == "true"]
    return default


def make_class(kube: Kube) -> None:
    """Make a storage class like the default one, whose disks may grow."""
    default = _default_class(kube)
    fields = ("apiVersion", "kind", "provisioner", "parameters", "reclaimPolicy", "volumeBindingMode")
    kube.apply(
        {
            **{field: default[field] for field in fields if field in default},
            "metadata": {"name": class_of(kube)},
            "allowVolumeExpansion": True,
        }
    )
