"""`make run` on a system without Linux-specific system calls."""

import os
import signal
import subprocess
from pathlib import Path

import pytest

from tests.support.cluster import DRAIN_S, SYBLINE
from tests.support.ports import free_port
from tests.support.waiting import HANG_S, wait_for

pytestmark = pytest.mark.integration


async def test_cluster_runs_without_linux_specific_system_calls(tmp_path: Path) -> None:
    data, said = tmp_path / "data", tmp_path / "said"
    ports = [f"--{name}-port={free_port()}" for name in ("grpc", "http", "peer")]
    environment = {"PATH": os.environ["PATH"], "SYBLINE_GRPC__DRAIN_S": DRAIN_S}
    environment["PYTHONPATH"] = str(Path(__file__).with_name("other_system"))
    with said.open("wb") as output:
        process = subprocess.Popen(
            [SYBLINE, "dev", "--members=1", "--demo", f"--data-dir={data}", *ports],
            env=environment,
            stdout=output,
            stderr=output,
        )
    try:
        await wait_for(
            lambda: "serving until Ctrl-C" in said.read_text() or process.poll() is not None,
            what="the demo is over",
        )
        assert "nothing is lost" in said.read_text()
    finally:
        process.send_signal(signal.SIGINT)
        process.wait(HANG_S)
    log = (data / "member-1.log").read_text()
    assert "in production they need Linux" in log
    assert "Traceback" not in log
