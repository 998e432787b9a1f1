"""A real S3 server, SeaweedFS, started by the tests that need one."""

import json
import shutil
import subprocess
import time
from pathlib import Path
from typing import Any

import boto3
from botocore.config import Config
from botocore.exceptions import BotoCoreError, ClientError

from tests.support.needs import missing
from tests.support.ports import free_port

BUCKET = "backups"
KEY_ID, SECRET_KEY = "sybline-tests", "a secret for tests only"
# With these, boto3 never asks a cloud's metadata service and reads no credentials of the user.
ENVIRONMENT = {
    "AWS_ACCESS_KEY_ID": KEY_ID,
    "AWS_SECRET_ACCESS_KEY": SECRET_KEY,
    "AWS_DEFAULT_REGION": "us-east-1",
    "AWS_EC2_METADATA_DISABLED": "true",
    "AWS_CONFIG_FILE": "/dev/null",
    "AWS_SHARED_CREDENTIALS_FILE": "/dev/null",
}
IDENTITIES = json.dumps(
    {
        "identities": [
            {
                "name": "tests",
                "credentials": [{"accessKey": KEY_ID, "secretKey": SECRET_KEY}],
                "actions": ["Admin", "Read", "Write", "List"],
            }
        ]
    }
)
_STARTS_S = 120.0


def weed() -> str:
    """Return the path of SeaweedFS's program."""
    return shutil.which("weed") or missing("no weed in PATH: install seaweedfs from conda-forge")


def server_arguments(directory: object, identities: object) -> list[str]:
    """Return the arguments of a server whose other parts listen only on loopback, and report to nobody."""
    return [
        *("server", f"-dir={directory}", "-ip=127.0.0.1", "-ip.bind=127.0.0.1", "-master.telemetry=false"),
        *("-master.volumeSizeLimitMB=1024", "-volume.max=32", "-volume.minFreeSpace=1MiB", "-master.raftHashicorp"),
        *("-s3", f"-s3.config={identities}", "-s3.port.iceberg=0"),
    ]


def connect(endpoint: str) -> Any:
    """Return a client with explicit keys."""
    return boto3.session.Session(KEY_ID, SECRET_KEY, region_name="us-east-1").client(
        "s3",
        endpoint_url=endpoint,
        config=Config(retries={"total_max_attempts": 1}, connect_timeout=2, defaults_mode="legacy"),
    )


def create_bucket(endpoint: str, is_running: Any = lambda: True) -> Any:
    """Wait until the server stores objects in BUCKET, and return a client."""
    client, ends_s = connect(endpoint), time.monotonic() + _STARTS_S
    while True:
        try:
            if not client.list_buckets().get("Buckets"):
                client.create_bucket(Bucket=BUCKET)
            client.put_object(Bucket=BUCKET, Key="probe", Body=b"x" * 4096)
            return client
        except BotoCoreError, ClientError:
            if not is_running() or time.monotonic() > ends_s:
                raise
            time.sleep(0.2)


class S3Server:
    """One server, by default on loopback, with the bucket BUCKET. Use it as a context."""

    def __init__(self, directory: Path, *, data: Path | None = None, host: str = "127.0.0.1") -> None:
        """`data` holds the objects' content, if that is to be on a file system of its own."""
        directory.mkdir(parents=True, exist_ok=True)
        (directory / "s3.json").write_text(IDENTITIES)
        ports = {
            f"{part}.port{kind}": free_port() for part in ("master", "volume", "filer", "s3") for kind in ("", ".grpc")
        }
        self.endpoint = f"http://{host}:{ports['s3.port']}"
        self._directory = directory
        self._command = [
            weed(),
            f"-logdir={directory}",
            *server_arguments(data or directory, directory / "s3.json"),
            f"-master.dir={directory}",
            f"-s3.ip.bind={host}",
            *(f"-{name}={port}" for name, port in ports.items()),
        ]

    def __enter__(self) -> "S3Server":
        with (self._directory / "weed.log").open("ab") as log:
            self._process = subprocess.Popen(self._command, cwd=self._directory, stdout=log, stderr=log)
        try:
            self.client = create_bucket(self.endpoint, lambda: self._process.poll() is None)
        except BaseException:  # Not even Ctrl-C may leave the server running.
            self._kill()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        self.client.close()
        self._kill()

    def _kill(self) -> None:
        self._process.kill()
        self._process.wait()
