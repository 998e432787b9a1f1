"""Runs `sybline backup …` in a pod of its own, which has the store's credentials and needs no member."""

import json
import time
from collections.abc import Sequence
from contextlib import suppress
from typing import Final

from sybline_operator import limits
from sybline_operator.cluster.pod_trouble import why_pod_is_not_running
from sybline_operator.manifests.backup import VERIFY, store_pod
from sybline_operator.manifests.common import Owner, Wanted, container_limits_of
from sybline_operator.plugin.kubectl import Cluster, Kubectl, PluginError
from sybline_operator.resource.spec import ClusterSpec

_POLL_S: Final = 0.5
_TROUBLE_S: Final = 15.0  # A kubelet or a scheduler may report a problem that passes within seconds.


def run_with_store(cluster: Cluster, command: str, arguments: Sequence[str]) -> int:
    """Run a command on the cluster's backup location, and return its exit status.

    Raises:
        PluginError: the cluster has no location, or the pod cannot run.
    """
    kubectl, names = cluster.kubectl, cluster.names
    try:
        spec = ClusterSpec.model_validate(cluster.body["spec"])
    except ValueError as error:
        raise PluginError(f"the spec of {names.cluster} is invalid: see its condition SpecValid") from error
    own, source = spec.backup and spec.backup.s3, spec.bootstrap.source and spec.bootstrap.source.s3
    # Until a cluster is bootstrapped, its user is looking for a backup to restore.
    s3 = (own or source) if cluster.status.get("clusterUid") else (source or own)
    if not s3:
        raise PluginError(f"{names.cluster} names no location in spec.backup or spec.bootstrap.from")
    if not (image := cluster.status.get("image") or spec.image):
        raise PluginError(f"{names.cluster} has no status.image yet: set spec.image, or wait for the operator")
    owner, ranges = Owner(names.cluster, cluster.body["metadata"]["uid"]), kubectl.list_all("limitranges")
    wanted = Wanted(spec.model_copy(update={"image": image}), names, owner, image, "", "", container_limits_of(ranges))
    body, flags = store_pod(wanted, s3, command)
    pod = kubectl.run("create", "--filename=-", "--output=jsonpath={.metadata.name}", text=json.dumps(body))
    try:
        _await_start(kubectl, pod)
        return kubectl.attach(pod, VERIFY, ["sybline", "backup", command, *flags, *arguments])
    finally:
        with suppress(PluginError):  # The pod ends at its deadline, and the command's result matters more.
            kubectl.run("delete", "pod", pod, "--wait=false")


def _await_start(kubectl: Kubectl, name: str) -> None:
    began_s = time.monotonic()
    while (pod := kubectl.get("pod", name))["status"]["phase"] != "Running":
        trouble, waited_s = why_pod_is_not_running(pod, VERIFY), time.monotonic() - began_s
        if waited_s > (_TROUBLE_S if trouble else limits.START_S):
            raise PluginError(f"the pod {name} does not start: {trouble or 'see `kubectl get events`'}")
        time.sleep(_POLL_S)
