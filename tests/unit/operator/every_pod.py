"""Every pod that the operator makes, and the LimitRanges under which tests try them."""

from dataclasses import replace

import yaml

from sybline_operator.json_object import Json
from sybline_operator.manifests import backup, console, workload
from tests.support.repository import ROOT
from tests.unit.operator.desired import wanted

CHART = yaml.safe_load((ROOT / "charts/sybline-cluster/values.yaml").read_text())["spec"]["resources"]
LIMITS = {"cpu": "1", "memory": "512Mi"}
_SMALL = {"cpu": "200m", "memory": "192Mi"}
# As the API server stores them: it derives `defaultRequest` from `default` or `min`.
SMALL_DEFAULTS = {"type": "Container", "default": _SMALL, "defaultRequest": _SMALL}
HIGH_MINIMUM = {"type": "Container", "min": {"cpu": "300m"}, "defaultRequest": {"cpu": "300m"}}
LOW_RATIO = {"type": "Container", "maxLimitRequestRatio": {"cpu": "2", "memory": "2"}}


def build_pods(resources: Json, *ranges: Json) -> dict[str, Json]:
    """Return the spec of each kind of pod of a cluster with these `spec.resources`."""
    store = {"s3": {"url": "s3://bucket/orders", "secretName": "s3"}, "verifySchedule": "0 4 * * *"}
    cluster = wanted(resources=resources, console={"enabled": True}, backup=store, bootstrap={"from": {}})
    cluster, spec = replace(cluster, container_limits=ranges), cluster.spec
    request = {"apiVersion": "v1", "kind": "SyblineBackup", "metadata": {"name": "now", "uid": "1"}, "spec": {}}
    objects = {
        "member": workload.pod_template(cluster),
        "console": console.deployment(cluster),
        "backup": backup.cron_job(cluster, spec.backup),
        "verify": backup.verify_cron_job(cluster, spec.backup, has_backup=True),
        "request": backup.on_demand_backup_job(cluster, spec.backup, request),
        "restore": backup.restore_job(cluster, spec.bootstrap.source, voters=2),
        "trial": backup.trial_job(cluster, "1"),
        "store": backup.store_pod(cluster, spec.backup.s3, "list")[0],
    }
    return {name: _find_pod_spec(body) for name, body in objects.items()}


def _find_pod_spec(body: Json) -> Json:
    spec = body["spec"]
    return spec if "containers" in spec else _find_pod_spec(spec.get("jobTemplate") or spec["template"])
