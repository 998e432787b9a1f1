"""The environment variables of a single member that runs in the test's own process."""

from pathlib import Path

from tests.support.ports import free_port


def member_environment(data_dir: Path, **more: str) -> dict[str, str]:
    """Return the variables of a member that listens on free ports of the loopback address, and stops at once."""
    return {
        "RAFT_NODE_ID": "1",
        "DATA_DIR": str(data_dir),
        "LISTEN_HOST": "127.0.0.1",
        "PROM_PORT": str(free_port()),
        "SERVER_PORT": str(free_port()),
        "RAFT_PORT": str(free_port()),
        "SYBLINE_GRPC__DRAIN_S": "0",
        **more,
    }
