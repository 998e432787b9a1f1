"""Signal handling of an in-process member."""

import asyncio
import os
import signal
from pathlib import Path
from typing import Any

import pytest
from structlog.testing import capture_logs

from sybline import app, limits
from sybline.config import load_settings
from tests.support.certificates import IDENTITY, Authority, write_material
from tests.support.client import logged_in
from tests.support.environment import member_environment
from tests.support.waiting import wait_for

pytestmark = pytest.mark.slow


def environment(directory: Path, **more: str) -> dict[str, str]:
    return member_environment(directory / "data", **{"SYBLINE_ADMIN_PASSWORD": "old", **more})


async def run_until(
    lines: list[Any], events: tuple[str, ...], settings: dict[str, str], *, then: Any = lambda: None
) -> None:
    """Run a member until its log has these events, and stop it by SIGTERM."""
    running = asyncio.create_task(app.run(load_settings(None, settings)))

    async def logged(wanted: str) -> None:
        await wait_for(lambda: running.done() or any(line["event"] == wanted for line in lines), what=wanted)

    await logged("member_ready")
    if (work := then()) is not None:
        await work
    for event in events:
        await logged(event)
    os.kill(os.getpid(), signal.SIGTERM)
    assert await running == 0


async def test_sighup_reloads_settings_and_certificates(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "SETTINGS_CHECK_S", 3_600.0)
    file, ca = tmp_path / "member.yaml", Authority()
    tls = f"tls: {{enabled: true, directory: {tmp_path}, check_s: 3600, peer_identity: {IDENTITY}}}\n"
    file.write_text(f"{tls}queues: {{lease_s: 300}}")
    write_material(tmp_path, ca.issue(), ca)

    def change() -> None:
        file.write_text(f"{tls}queues: {{lease_s: 60}}")
        write_material(tmp_path, ca.issue(), ca)
        os.kill(os.getpid(), signal.SIGHUP)

    events = ("settings_in_force", "tls_material_replaced")
    with capture_logs() as lines:
        await run_until(lines, events, environment(tmp_path, SYBLINE_CONFIG=str(file)), then=change)
    told = {line["event"]: line for line in lines}
    assert told["reading_again"]["settings"]
    assert told["settings_in_force"]["changes"] == ["queues.lease_s: 300 -> 60"]


async def test_changed_admin_password_setting_logs_that_it_has_no_effect(tmp_path: Path) -> None:
    with capture_logs() as lines:
        await run_until(lines, (), environment(tmp_path))
        changed = environment(tmp_path, SYBLINE_ADMIN_PASSWORD="new")
        await run_until(lines, ("admin_password_not_in_force",), changed)
        lines.clear()
        await run_until(lines, ("administrator_unknown",), {**changed, "SYBLINE_ADMIN_USER": "root"})
    (warning,) = (line for line in lines if line["event"] == "administrator_unknown")
    assert warning["user"] == "root"
    assert "ChangePassword" in warning["advice"]


async def test_messages_dropped_just_before_shutdown_are_logged(tmp_path: Path) -> None:
    settings = environment(tmp_path)

    async def fail() -> None:
        client = await logged_in(f"127.0.0.1:{settings['SERVER_PORT']}", "sybline", "old")
        await client.create_queue("orders", retry_limit=1)
        await client.publish("orders", b"poison")
        [(message, _)] = await client.fetch("orders")
        await client.nack("orders", message)
        await client.close()

    with capture_logs() as lines:
        await run_until(lines, (), settings, then=fail)
    [line] = (line for line in lines if line["event"] == "messages_left_without_ack")
    assert (line["queue"], line["messages"]) == ("orders", 1)
