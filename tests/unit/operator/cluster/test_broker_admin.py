"""The operator's calls to unavailable members."""

import socket
import subprocess
import sys

import pytest

from sybline_operator.cluster.broker_admin import AdminError, GrpcAdmin
from sybline_operator.cluster.broker_session import Credentials


@pytest.mark.slow
def test_unresponsive_member_fails_as_unavailable_before_the_call_deadline() -> None:
    with socket.create_server(("127.0.0.1", 0)) as silent:
        admin = GrpcAdmin([f"127.0.0.1:{silent.getsockname()[1]}"], Credentials("a", "b"))
        with pytest.raises(AdminError, match=r"^TransferLeadership: UNAVAILABLE: "):  # not DEADLINE_EXCEEDED
            admin.transfer_leadership(1)


@pytest.mark.slow
def test_clusters_that_are_reconciled_at_once_share_one_event_loop() -> None:
    """gRPC logs errors continuously if a process has several event loops."""
    code = """
import threading
from concurrent.futures import ThreadPoolExecutor
from sybline_operator.cluster.broker_admin import GrpcAdmin
from sybline_operator.cluster.broker_session import Credentials

together = threading.Barrier(8)

def connect(_):
    together.wait()
    return GrpcAdmin(["127.0.0.1:1"], Credentials("a", "b"))

with ThreadPoolExecutor(8) as threads:
    list(threads.map(connect, range(8)))
print(sum(thread.name == "sybline" for thread in threading.enumerate()))
"""
    ended = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, timeout=60, check=True)
    assert ended.stdout == "1\n"
