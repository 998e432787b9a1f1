"""`kubectl exec orders-0 -- sybline …`: commands beside a member that has the files and the environment of a pod."""

import os
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from sybline.cli.connection import OPERATOR_CONFIG
from sybline_operator.manifests.certificates import host_names
from sybline_operator.manifests.configuration import (
    ADMIN_DIRECTORY,
    CONFIG_DIRECTORY,
    CONFIG_KEY,
    PEER_DIRECTORY,
    SECRET_KEY,
    SEED_DIRECTORY,
    SEED_KEY,
    settings_file,
)
from sybline_operator.manifests.workload import pod_template
from tests.support.certificates import Authority
from tests.support.cluster import DRAIN_S, SYBLINE
from tests.support.ports import free_port
from tests.support.waiting import HANG_S, wait_for
from tests.unit.operator.desired import wanted

pytestmark = pytest.mark.integration
POD = "orders-0"
# The installed command, except that volumes are mounted at other paths.
EXEC = (
    "import sys; from pathlib import Path; from sybline.cli import connection, main; "
    "connection.OPERATOR_CONFIG = Path(sys.argv.pop(1)); sys.exit(main.main())"
)


class Pod:
    """The files and environment that the operator gives to the first pod, below a directory instead of `/`."""

    def __init__(self, root: Path, **spec: Any) -> None:
        cluster = wanted(**spec)
        ca = Authority()
        pair = ca.issue(hosts=host_names(cluster), identity=f"sybline://{cluster.names.cluster_id}/peer")
        self._root = root
        files = {
            f"{CONFIG_DIRECTORY}/{CONFIG_KEY}": settings_file(cluster, starting_with=None, present=""),
            f"{ADMIN_DIRECTORY}/password": "s3cret",
            f"{PEER_DIRECTORY}/{SECRET_KEY}": "x" * 32,
            f"{SEED_DIRECTORY}/{SEED_KEY}": POD,
            "/etc/sybline/tls/ca.crt": ca.pem.decode(),
            "/etc/sybline/tls/tls.crt": pair.certificate.decode(),
            "/etc/sybline/tls/tls.key": pair.key.decode(),
        }
        for path, text in files.items():
            self._inside(path).parent.mkdir(parents=True, exist_ok=True)
            self._inside(path).write_text(
                text.replace("/etc/sybline", f"{root}/etc/sybline").replace("/data", f"{root}/data")
            )
        self.config = self._inside(f"{CONFIG_DIRECTORY}/{CONFIG_KEY}")
        [container] = pod_template(cluster)["spec"]["containers"]
        self._arguments = [each.replace("/etc/", f"{root}/etc/") for each in container["args"]]
        values = {"SYBLINE_MEMBER__NAME": POD, "SYBLINE_ADMIN__USERNAME": "admin"}
        names = [each["name"] for each in container["env"]]
        self.http_port = free_port()
        peer_port = free_port()
        # A pod has an address and ports of its own; the member here has to share this machine's.
        values["SYBLINE_MEMBER__ADDRESS"] = f"127.0.0.1:{peer_port}"
        self.environment = {
            "PATH": os.environ["PATH"],
            **{name: values[name] for name in names},
            "SYBLINE_LISTEN__GRPC_PORT": str(free_port()),
            "SYBLINE_LISTEN__HTTP_PORT": str(self.http_port),
            "SYBLINE_LISTEN__PEER_PORT": str(peer_port),
            "SYBLINE_GRPC__DRAIN_S": DRAIN_S,
        }

    def _inside(self, path: str) -> Path:
        return self._root / path.lstrip("/")

    def start(self) -> subprocess.Popen[bytes]:
        """Start the container."""
        with (self._root / "log").open("wb") as log:
            return subprocess.Popen([SYBLINE, *self._arguments], env=self.environment, stderr=log, cwd=self._root)

    def exec(self, *command: str) -> subprocess.CompletedProcess[str]:
        """Run a command as `kubectl exec` does: with the container's environment and files, and no terminal."""
        return subprocess.run(
            [sys.executable, "-c", EXEC, str(self.config), *command],
            env=self.environment,
            cwd=self._root,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            timeout=HANG_S,
            check=False,
        )


@pytest.fixture(params=[{"tls": {"clientAuth": "Required"}}, {"tls": {"mode": "Disabled"}}], ids=["TLS", "plain text"])
def pod(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Pod]:
    pod = Pod(tmp_path, **request.param)
    process = pod.start()
    try:
        yield pod
    finally:
        process.terminate()
        process.wait(HANG_S)


async def test_cli_in_a_pod_finds_the_local_member_and_logs_in_without_flags(pod: Pod) -> None:
    def is_served() -> bool:
        return "Leader" in pod.exec("members", "list").stdout

    await wait_for(is_served, what="the list of members as typed")
    published = pod.exec("publish", "--create", "orders", "one")
    assert (published.stdout, published.stderr) == ("published: 1\n", "")
    assert pod.exec("consume", "orders").stdout == "one\n"


def test_operator_mounts_the_config_file_at_the_path_that_the_cli_reads() -> None:
    assert f"{CONFIG_DIRECTORY}/{CONFIG_KEY}" == str(OPERATOR_CONFIG)
