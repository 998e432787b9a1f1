"""The configuration of the tests' own kind cluster, and the checks before it is created.

Docker Desktop and rootless engines do not route to the nodes' addresses. So the cluster has only a few node ports, and
each worker maps all of them to loopback.
"""

import json
import socket
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from tests.e2e.kube import Json

NAME: Final = "sybline-e2e"  # The README's cluster is "sybline".
WORKERS: Final = 3
NODE_PORTS: Final = range(30_000, 30_016)
FIRST_HOST_PORT: Final = 14_100  # Below the range of tests/support/ports.py.
HOST_PORT_LABEL: Final = "sybline.test/first-host-port"
LOOPBACK: Final = "127.0.0.1"
AUDIT_LOG: Final = "audit.log"
_POLICY: Final = "policy.json"
_AUDIT_DIRECTORY: Final = "/etc/kubernetes/audit"
_AUDIT_POLICY: Final = {
    "apiVersion": "audit.k8s.io/v1",
    "kind": "Policy",
    "omitStages": ["RequestReceived"],
    "rules": [
        {"level": "Metadata", "verbs": ["delete"], "resources": [{"group": "", "resources": ["namespaces"]}]},
        {"level": "None", "userGroups": ["system:serviceaccounts:kube-system"]},
        {"level": "Metadata", "userGroups": ["system:serviceaccounts"]},
    ],
}
# From kind's known issues: with lower limits, pods of a cluster of several nodes fail with "too many open files".
_INOTIFY_MIN: Final = {"max_user_instances": 512, "max_user_watches": 524_288}
_INOTIFY: Final = Path("/proc/sys/fs/inotify")


def write_config(directory: Path) -> Path:
    """Write the configuration and the audit policy, and return the path of the configuration."""
    audit = directory / "audit"
    audit.mkdir(parents=True, exist_ok=True)
    (audit / _POLICY).write_text(json.dumps(_AUDIT_POLICY))
    (audit / AUDIT_LOG).write_text("")  # Otherwise the API server creates it, readable only by root.
    file = directory / "kind.json"
    file.write_text(json.dumps(_config(audit), indent=1))
    return file


def _config(audit: Path) -> Json:
    control_plane = {
        "role": "control-plane",
        "extraMounts": [{"hostPath": str(audit), "containerPath": _AUDIT_DIRECTORY}],
    }
    return {
        "kind": "Cluster",
        "apiVersion": "kind.x-k8s.io/v1alpha4",
        "name": NAME,
        "kubeadmConfigPatches": list(_kubeadm_patches()),
        "nodes": [control_plane, *map(_worker, range(WORKERS))],
    }


def _worker(number: int) -> Json:
    first = FIRST_HOST_PORT + number * len(NODE_PORTS)
    return {
        "role": "worker",
        "labels": {"topology.kubernetes.io/zone": f"zone-{number}", HOST_PORT_LABEL: str(first)},
        "extraPortMappings": [
            {"containerPort": port, "hostPort": first + offset, "listenAddress": LOOPBACK}
            for offset, port in enumerate(NODE_PORTS)
        ],
    }


def _kubeadm_patches() -> Iterator[str]:
    """Yield the API server's settings in both formats of kubeadm. kind applies the one that fits the node image."""
    flags = {
        "service-node-port-range": f"{NODE_PORTS[0]}-{NODE_PORTS[-1]}",
        "audit-policy-file": f"{_AUDIT_DIRECTORY}/{_POLICY}",
        "audit-log-path": f"{_AUDIT_DIRECTORY}/{AUDIT_LOG}",
    }
    volume = {"name": "audit", "hostPath": _AUDIT_DIRECTORY, "mountPath": _AUDIT_DIRECTORY}
    listed = [{"name": name, "value": value} for name, value in flags.items()]
    for version, arguments in (("v1beta3", flags), ("v1beta4", listed)):
        server = {"extraArgs": arguments, "extraVolumes": [volume]}
        yield json.dumps(
            {"apiVersion": f"kubeadm.k8s.io/{version}", "kind": "ClusterConfiguration", "apiServer": server}
        )


def mapped_addresses(nodes: list[Json], node_port: int) -> list[str]:
    """Return the loopback addresses of a node port, or [] if these nodes map no ports."""
    firsts = (node["metadata"].get("labels", {}).get(HOST_PORT_LABEL) for node in nodes)
    return [f"{LOOPBACK}:{int(first) + NODE_PORTS.index(node_port)}" for first in firsts if first]


def busy_ports() -> list[int]:
    """Return the host ports that the cluster would map, but that another program uses."""
    busy = []
    for port in range(FIRST_HOST_PORT, FIRST_HOST_PORT + WORKERS * len(NODE_PORTS)):
        try:
            socket.create_server((LOOPBACK, port)).close()
        except OSError:
            busy.append(port)
    return busy


def low_inotify_limits() -> list[str]:
    """Return the settings for sysctl that this machine may need. Other systems than Linux have none."""
    return [
        f"fs.inotify.{name}={least}"
        for name, least in _INOTIFY_MIN.items()
        if (_INOTIFY / name).exists() and int((_INOTIFY / name).read_text()) < least
    ]
