"""Whole reconciles with a wrong name in the spec: the status names the field, and the revert ends the problem.

`tests/e2e/scenarios/reverts.py` does the same with running members.
"""

import pytest

from sybline_operator.cluster.kubernetes_api import KubernetesApi
from sybline_operator.cluster.storage_trial import reconcile_trial
from sybline_operator.json_object import Json
from sybline_operator.planning.observation import ObservedTrial
from tests.support.backup_jobs import BACKUP, BUCKET, JOBS, end_job
from tests.unit.operator.desired import wanted
from tests.unit.operator.kube import CLAIM, CLUSTER, NOW, ROOT, WORKLOAD, Kube, reconcile_once, settle

pytestmark = pytest.mark.slow

TRIAL_CLAIM, TRIAL_JOB = f"{ROOT}/persistentvolumeclaims/orders-trial", f"{JOBS}/orders-trial"
LATE = "2026-01-01T00:04:00Z"


def trial(kube: Kube, now: str = NOW, *, name: str = "fast", is_needed: bool = True) -> ObservedTrial:
    """Reconcile the trial until it has its objects."""
    api, desired = KubernetesApi(kube.new_client()), wanted(storage={"className": name, "size": "5Gi"})
    for _ in range(4):
        found = reconcile_trial(api, desired, now, is_needed=is_needed)
        if TRIAL_JOB in kube.objects:
            kube.objects[TRIAL_JOB]["metadata"]["creationTimestamp"] = NOW
    return found


def provisioner_says(kube: Kube, text: str) -> None:
    kube.objects[f"{ROOT}/events/e"] = {"metadata": {"name": "e"}, "reason": "ProvisioningFailed", "message": text}


def test_trial_passes_only_when_its_job_has_written_to_the_claim_of_this_class(kube: Kube) -> None:
    assert trial(kube) == ObservedTrial()
    claim = kube.objects[TRIAL_CLAIM]
    assert (claim["spec"]["storageClassName"], claim["spec"]["resources"]["requests"]) == ("fast", {"storage": "5Gi"})
    claim["status"] = {"phase": "Bound"}
    assert trial(kube) == ObservedTrial()
    end_job(kube, TRIAL_JOB, "trial", {})
    assert trial(kube).has_passed
    assert trial(kube, name="other") == ObservedTrial()
    trial(kube, is_needed=False)
    assert not {TRIAL_CLAIM, TRIAL_JOB} & kube.objects.keys()


def test_missing_class_fails_the_trial_at_once_and_a_slow_provisioner_after_the_timeout(kube: Kube) -> None:
    provisioner_says(kube, 'storageclass.storage.k8s.io "fast" not found')
    assert '"fast" not found' in trial(kube).failure
    provisioner_says(kube, "rate limit")
    assert (trial(kube).failure, trial(kube, LATE).failure) == ("", "rate limit")


def test_quota_and_a_volume_that_cannot_be_written_fail_the_trial(kube: Kube) -> None:
    kube.instead = lambda method, _: (403, {"message": "exceeded quota"}) if method == "POST" else None
    assert "exceeded quota" in trial(kube).failure
    kube.instead = lambda *_: None
    trial(kube)
    end_job(kube, TRIAL_JOB, "trial", {"error": "Permission denied"})
    assert trial(kube).failure == "Permission denied; to try again, delete the claim orders-trial"


def test_restore_begins_again_when_a_mistyped_class_is_removed(kube: Kube) -> None:
    spec = kube.objects[CLUSTER]["spec"] = {"backup": BACKUP, "bootstrap": {"from": {}}}
    spec["storage"] = {"className": "typo"}
    settle(kube)
    del spec["storage"]
    settle(kube)
    assert "storageClassName" not in kube.objects[CLAIM]["spec"]


def bootstrap(kube: Kube, **spec: object) -> None:
    kube.objects[CLUSTER]["spec"] = spec
    settle(kube)
    kube.objects[CLUSTER]["status"]["clusterUid"] = "7"
    settle(kube)


@pytest.mark.parametrize(
    ("field", "wrong", "condition"),
    [
        ("spec.adminSecretName", {"adminSecretName": "typo"}, "SpecValid"),
        ("spec.pepperSecretRef", {"pepperSecretRef": {"name": "typo"}}, "SpecValid"),
        ("spec.definitions", {"definitions": {"secretName": "typo"}}, "SpecValid"),
        ("spec.tls.secretName", {"tls": {"mode": "Secret", "secretName": "typo"}}, "TLSReady"),
        ("spec.tls.issuerRef", {"tls": {"mode": "CertManager", "issuerRef": {"name": "typo"}}}, "TLSReady"),
    ],
)
def test_wrong_secret_or_issuer_changes_no_pod_or_secret(kube: Kube, field: str, wrong: Json, condition: str) -> None:
    def kept() -> Json:
        secrets = {path: each.get("data") for path, each in kube.objects.items() if "/secrets/" in path}
        return {**secrets, WORKLOAD: kube.objects[WORKLOAD]["spec"]}

    bootstrap(kube)
    before = kept()
    kube.objects[CLUSTER]["spec"] = wrong
    settle(kube)
    told = reconcile_once(kube)[condition]
    assert (told["status"], told["message"].partition(":")[0], kept()) == ("False", field, before)
    kube.objects[CLUSTER]["spec"] = {}
    settle(kube)
    assert (reconcile_once(kube)[condition]["status"], kept()) == ("True", before)


def test_missing_priority_class_is_named_and_its_removal_is_applied(kube: Kube) -> None:
    kube.objects[CLUSTER]["spec"] = {"scheduling": {"priorityClassName": "typo"}}
    settle(kube)
    kube.objects[WORKLOAD]["status"] = {"observedGeneration": kube.objects[WORKLOAD]["metadata"]["generation"]}
    text = 'pods "orders-0" is forbidden: no PriorityClass with name typo was found'
    kube.objects[f"{ROOT}/events/e"] = {"metadata": {"name": "e"}, "reason": "FailedCreate", "message": text}
    assert f"{text}; check spec.scheduling.priorityClassName" in reconcile_once(kube)["Ready"]["message"]
    kube.objects[CLUSTER]["spec"] = {}
    settle(kube)
    assert "priorityClassName" not in kube.objects[WORKLOAD]["spec"]["template"]["spec"]


@pytest.mark.parametrize(
    ("field", "wrong", "error"),
    [
        ("spec.backup.s3", {"url": "s3://typo/orders"}, "cannot list s3://typo/orders/: NoSuchBucket"),
        ("spec.backup.s3.secretName", {"secretName": "typo"}, 'CreateContainerConfigError: secret "typo" not found'),
    ],
)
def test_failure_of_a_wrong_store_ends_with_its_revert(kube: Kube, field: str, wrong: Json, error: str) -> None:
    bootstrap(kube, backup={**BACKUP, "s3": BUCKET | wrong})
    [job] = (each["spec"]["jobTemplate"] for each in kube.objects.values() if each.get("kind") == "CronJob")
    path = f"{JOBS}/nightly"
    kube.objects[path] = {**job, "metadata": {**job["metadata"], "name": "nightly", "namespace": "shop", "uid": path}}
    end_job(kube, path, "backup", {"error": error})
    assert reconcile_once(kube)["BackedUp"]["message"] == f"{field}: {error}"
    kube.objects[CLUSTER]["spec"]["backup"] = BACKUP
    assert reconcile_once(kube)["BackedUp"]["reason"] == "NoBackupYet"
