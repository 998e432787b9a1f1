"""An in-process member: readiness, and cleanup after a failed startup."""

import socket
from pathlib import Path
from types import SimpleNamespace

import pytest

from sybline import limits
from sybline.app import MemberProcess
from sybline.config import load_settings
from sybline.storage.errors import CorruptData
from tests.support.ports import free_port


def test_caught_up_member_stays_ready_while_applying_new_entries(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Under load, probes often arrive during apply, and two failures would take a healthy follower out of service."""
    environment = {"SYBLINE_DEVELOPMENT": "true", "SYBLINE_MEMBER__DATA_DIR": str(tmp_path)}
    broker = MemberProcess(load_settings(None, environment))
    monkeypatch.setattr(broker, "_is_started", True)

    def why_not(applied: int, last: int, *, has_caught_up: bool, heard: int = 0, problem: str = "") -> str:
        status = SimpleNamespace(
            removed=False,
            configuration_version=1,
            is_voter=True,
            leader=1,
            formed=True,
            has_caught_up=has_caught_up,
            applied_index=applied,
            last_index=last,
            leader_commit=heard,
            unready_reason=problem,
            recovery_waits_for="",
        )
        machine = SimpleNamespace(is_bootstrapped=True)
        member = SimpleNamespace(status=lambda: status, machine=machine, why_below_floor=lambda: "")
        monkeypatch.setattr(broker, "_member", member)
        return broker.ready()

    assert why_not(8, 9, has_caught_up=False) == "catching up with what the leader has committed", (
        "it has just been started"
    )
    assert why_not(9, 9, has_caught_up=True) == ""
    assert why_not(9, 10, has_caught_up=True) == ""
    late = 10 + limits.CAUGHT_UP_LAG_ENTRIES_MAX
    assert why_not(9, late, has_caught_up=True) == "catching up with what the leader has committed"
    assert why_not(9, 9, has_caught_up=True, heard=late) == "catching up with what the leader has committed", (
        "it was away"
    )
    assert why_not(9, 9, has_caught_up=True, problem="the disk hangs") == "the disk hangs"


async def test_failed_startup_closes_the_http_listener(tmp_path: Path) -> None:
    (tmp_path / "IDENTITY").write_bytes(b"no identity of ours")
    port = free_port()
    environment = {
        "SYBLINE_DEVELOPMENT": "true",
        "SYBLINE_MEMBER__DATA_DIR": str(tmp_path),
        "SYBLINE_LISTEN__HOST": "127.0.0.1",
        "SYBLINE_LISTEN__HTTP_PORT": str(port),
        "SYBLINE_LISTEN__GRPC_PORT": str(free_port()),
        "SYBLINE_LISTEN__PEER_PORT": str(free_port()),
    }
    broker = MemberProcess(load_settings(None, environment))
    with pytest.raises(CorruptData):
        await broker.start()
    with pytest.raises(ConnectionRefusedError), socket.create_connection(("127.0.0.1", port), 60):
        pass
