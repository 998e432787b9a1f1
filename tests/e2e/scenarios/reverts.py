"""A commit names something that does not exist, and is reverted.

No disk or Secret is deleted, the cluster keeps serving, the status names the field, and the revert heals it.
"""

from functools import partial

from tests.e2e.backup_store import SECRET, await_backup, backup_store, request_backup
from tests.e2e.certificates import cert_manager_defined
from tests.e2e.kube import Json, wait_for
from tests.e2e.life import SETTLED_S, Life, Scenario, condition_of, reason_in
from tests.e2e.scenarios.disks import ids

# The wrong values with which no pod restarts, and those that stop the rollout at its first pod.
SECRETS = {
    "spec.adminSecretName": {"adminSecretName": "typo"},
    "spec.pepperSecretRef": {"pepperSecretRef": {"name": "typo"}},
    "spec.definitions": {"definitions": {"secretName": "typo"}},
    "spec.tls.secretName": {"tls": {"mode": "Secret", "secretName": "typo"}},
}
PODS = {
    "spec.image": {"image": "sybline:typo", "imagePullPolicy": "Never"},
    "spec.scheduling.nodeSelector": {"scheduling": {"nodeSelector": {"pool": "typo"}}},
    "spec.scheduling.priorityClassName": {"scheduling": {"priorityClassName": "typo"}},
}


def revert(life: Life, field: str, wrong: Json, *, restarts: int = 0, stalls: bool = False) -> None:
    """Apply a wrong value until the status names its field, and then the previous spec."""
    spec, kept, members, pods = life.body()["spec"], _disks_and_secrets(life), ids(life), life.uids()
    life.patch(wrong)
    status = _await_field(life, field)
    assert not stalls or condition_of(status, "Stalled") == "True", status
    assert [condition_of(status, kind) for kind in ("Ready", "Available")] == ["False", "True"], status
    life.patch(_undo(wrong, spec))
    life.settle(3)
    wait_for("it is ready", lambda: _is_healed(life.status()), deadline_s=SETTLED_S)
    wait_for("only the same disks and Secrets exist", lambda: _disks_and_secrets(life) == kept, deadline_s=SETTLED_S)
    assert (life.body()["spec"], ids(life)) == (spec, members)
    assert len(pods.items() - life.uids().items()) == restarts


def _is_healed(status: Json) -> bool:
    return condition_of(status, "Ready") == "True" or reason_in(status, "Ready") == "NodeShared"


def _undo(patch: Json, before: Json) -> Json:
    """Return the merge patch that takes another one back."""
    return {
        key: _undo(value, before[key]) if isinstance(value, dict) and key in before else before.get(key)
        for key, value in patch.items()
    }


def _disks_and_secrets(life: Life) -> set[str]:
    return {each["metadata"]["uid"] for each in life.kube.list("pvc,secret", f"sybline.io/cluster={life.name}")}


def _await_field(life: Life, field: str) -> Json:
    """Return the status once a condition blames a field. Ready may name a shared node instead."""
    status: Json = {}

    def blames() -> list[str]:
        causes = (each for each in status["conditions"] if each["reason"] not in ("Waiting", "NodeShared"))
        return [each["message"] for each in causes if field in each["message"]]

    def is_named() -> bool:
        status.update(life.status())
        return bool(blames())

    wait_for(lambda: f"{field} is named; it says {status.get('phase')}", is_named, deadline_s=SETTLED_S)
    print(f"  {blames()[0]}", flush=True)
    return status


def mistype_class(life: Life) -> None:
    revert(life, "spec.storage.className", {"storage": {"className": "typo"}}, stalls=True)


def mistype_secrets(life: Life) -> None:
    for field, wrong in SECRETS.items():
        revert(life, field, wrong)


def mistype_issuer(life: Life) -> None:
    with cert_manager_defined():
        revert(life, "spec.tls.issuerRef", {"tls": {"mode": "CertManager", "issuerRef": {"name": "typo"}}})


def mistype_store(life: Life) -> None:
    """Backups do not count for Ready, and a wrong store shows when the next one runs."""
    with backup_store(life.kube) as store:
        life.kube.apply(SECRET)
        s3, pods = store.s3("reverts"), life.uids()
        life.patch({"backup": {"s3": s3}})
        request_backup(life, "before")
        backup = await_backup(life, "before")
        # SeaweedFS would create a missing bucket that has a valid name.
        for field, wrong in (("s3.secretName:", {"secretName": "typo"}), ("s3:", {"url": "s3://Ty_po/reverts"})):
            life.patch({"backup": {"s3": wrong}})
            life.settle(3)  # A reconcile that is under way would start the Job with the previous spec.
            request_backup(life, "typo")
            _await_field(life, f"spec.backup.{field}")
            if "url" in wrong:
                life.kube.kubectl("wait", "--for=condition=Stalled", "--timeout=110s", "syblinebackup/typo")
            life.patch({"backup": {"s3": s3}})
            wait_for("it is backed up", lambda: life.condition("BackedUp") == "True", deadline_s=SETTLED_S)
            life.kube.kubectl("delete", "syblinebackup", "typo")
        assert backup["id"] in life.sybline("backup", "list")
    life.kube.kubectl("delete", "syblinebackup/before", "secret/s3")
    life.patch({"backup": None})
    assert life.uids() == pods


SCENARIOS = (
    Scenario("revert a wrong storage class", mistype_class, unnoticed=True),
    Scenario("revert wrong Secrets", mistype_secrets, unnoticed=True),
    Scenario("revert a wrong issuer", mistype_issuer, unnoticed=True),
    Scenario("revert a wrong bucket", mistype_store, unnoticed=True),
    *(
        Scenario(f"revert a wrong {field}", partial(revert, field=field, wrong=PODS[field], restarts=1))
        for field in PODS
    ),
)
