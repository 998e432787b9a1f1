"""The operator's backup and restore Jobs in a stubbed Kubernetes."""

import json

from sybline_operator.json_object import Json
from tests.unit.operator.desired import NAMES
from tests.unit.operator.kube import CLAIM, CLUSTER, NOW, ROOT, Kube, settle

BUCKET = {"url": "s3://backups/orders", "secretName": "s3", "endpoint": "http://127.0.0.1:1"}
BACKUP = {"s3": BUCKET, "schedule": "@daily"}
JOBS = "/apis/batch/v1/namespaces/shop/jobs"
RESTORE = f"{JOBS}/orders-restore"


def end_job(kube: Kube, path: str, container: str, report: Json, at: str = NOW) -> None:
    """End a Job, whose pod reports through its termination message. It fails if the report has an error."""
    is_failed = "error" in report
    job = kube.objects.setdefault(
        path, {"metadata": {"name": path.rpartition("/")[2], "namespace": "shop", "uid": path}}
    )
    job["status"] = {
        "conditions": [{"type": "Failed" if is_failed else "Complete", "status": "True", "lastTransitionTime": at}]
    }
    job.setdefault("spec", {"template": {"metadata": {"labels": {"app.kubernetes.io/component": container}}}})
    state = {"terminated": {"exitCode": int(is_failed), "finishedAt": at, "message": json.dumps(report)}}
    kube.objects[f"{ROOT}/pods/of-a-job"] = {
        "metadata": {
            "name": "of-a-job",
            "uid": "p",
            "creationTimestamp": at,
            "ownerReferences": [{"uid": path, "kind": "Job"}],
            "labels": NAMES.component_selector(container),
        },
        "spec": {},
        "status": {
            "phase": "Failed" if is_failed else "Succeeded",
            "containerStatuses": [{"name": container, "state": state}],
        },
    }


def begin_restore(kube: Kube) -> None:
    kube.objects[CLUSTER]["spec"] = {"backup": BACKUP, "bootstrap": {"from": {}}}
    settle(kube)
    assert {CLAIM, RESTORE} <= kube.objects.keys()
