"""An S3 server on this machine that pods can reach, so that it outlives their namespace."""

import shutil
import socket
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from tests.e2e.kube import Json, Kube, Unsupported, wait_for
from tests.e2e.life import SETTLED_S, Life
from tests.support.s3_server import BUCKET, KEY_ID, SECRET_KEY, S3Server

SECRET: Final[Json] = {
    "apiVersion": "v1",
    "kind": "Secret",
    "metadata": {"name": "s3"},
    "stringData": {"AWS_ACCESS_KEY_ID": KEY_ID, "AWS_SECRET_ACCESS_KEY": SECRET_KEY},
}


@dataclass(frozen=True)
class BackupStore:
    """The running server."""

    server: S3Server

    def s3(self, prefix: str) -> Json:
        """Return the value of `spec.backup.s3`."""
        return {"url": f"s3://{BUCKET}/{prefix}", "endpoint": self.server.endpoint, "secretName": "s3"}

    def cluster_uids(self, prefix: str) -> set[str]:
        """Return the clusters that have backups below a prefix."""
        found = self.server.client.list_objects_v2(Bucket=BUCKET, Prefix=f"{prefix}/backups/")
        return {each["Key"].split("/")[-2] for each in found.get("Contents", ())}


def host_address(kube: Kube) -> str:
    """Return this machine's address in the network of the nodes."""
    addresses = kube.list("node")[0]["status"]["addresses"]
    node = next(each["address"] for each in addresses if each["type"] == "InternalIP")
    with socket.socket(type=socket.SOCK_DGRAM) as probe:
        probe.connect((node, 1))  # This sends nothing; it only chooses the route.
        return str(probe.getsockname()[0])


@contextmanager
def backup_store(kube: Kube) -> Iterator[BackupStore]:
    """Run a server at this machine's address in the network of the nodes."""
    if shutil.which("weed") is None:
        raise Unsupported("no weed in PATH: install seaweedfs from conda-forge")
    host = host_address(kube)
    with tempfile.TemporaryDirectory(prefix="sybline-s3-") as directory, S3Server(Path(directory), host=host) as server:
        yield BackupStore(server)


def request_backup(life: Life, name: str, **spec: object) -> None:
    """Apply a SyblineBackup."""
    about = {"apiVersion": "sybline.io/v1alpha1", "kind": "SyblineBackup", "metadata": {"name": name}}
    life.kube.apply({**about, "spec": {"cluster": {"name": life.name}, **spec}})


def await_backup(life: Life, name: str) -> Json:
    """Return the status of a SyblineBackup that must complete."""
    status: Json = {}

    def has_ended() -> bool:
        status.update(life.kube.get("syblinebackup", name).get("status", {}))
        return status.get("phase") in ("Completed", "Failed")

    wait_for(lambda: f"the backup ends; it says {status}", has_ended, deadline_s=SETTLED_S)
    assert status["phase"] == "Completed", status
    return status
