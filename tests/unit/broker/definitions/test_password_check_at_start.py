"""A member with a large checkpoint verifies the administrator's password before its state takes up memory."""

import hashlib
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest
from structlog.testing import capture_logs

from sybline import limits
from sybline.app import MemberProcess
from sybline.config import load_settings
from sybline.state_machine.machine import StateMachine
from sybline.v1 import mq_pb2
from tests.support.client import Client, logged_in
from tests.support.environment import member_environment
from tests.support.waiting import wait_until

pytestmark = pytest.mark.slow
WARNING = "admin_password_not_in_force"


@asynccontextmanager
async def running(directory: Path, password: str, **more: str) -> AsyncIterator[str]:
    settings = member_environment(directory, SYBLINE_ADMIN_PASSWORD=password, **more)
    member = MemberProcess(load_settings(None, settings))
    await member.start()
    try:
        await member.become_ready()
        yield f"127.0.0.1:{settings['SERVER_PORT']}"
    finally:
        await member.stop()


async def publish_until_checkpoint(client: Client) -> None:
    await client.create_queue("jobs", size=1_000_000)
    with capture_logs() as lines:

        async def has_checkpoint() -> bool:
            await client.publish("jobs", b"a job")
            return any(line["event"] == "checkpoint_written" and line["index"] >= 100 for line in lines)

        await wait_until(has_checkpoint, what="a checkpoint", poll_s=0)


@pytest.fixture
async def directory(tmp_path: Path) -> Path:
    """The data of a member whose checkpoint has the administrator's password "old"."""
    async with (
        running(tmp_path, "old", SNAPSHOT_THRESHOLD="100") as address,
        await logged_in(address, "sybline", "old") as client,
    ):
        await publish_until_checkpoint(client)
    return tmp_path


async def steps_of_start(directory: Path, password: str, *, is_large: bool) -> list[str]:
    """Start a member, and return its hashes, its loading of the state, and its warning, in their order."""
    with capture_logs() as lines, pytest.MonkeyPatch.context() as patch:

        def record(owner: object, name: str, step: str) -> None:
            function = getattr(owner, name)

            def recorded(*arguments, **keywords):
                lines.append({"event": step})
                return function(*arguments, **keywords)

            patch.setattr(owner, name, recorded)

        record(hashlib, "scrypt", "hash")
        record(StateMachine, "load_checkpoint", "load")
        if is_large:
            patch.setattr(limits, "CHECKPOINT_LARGE_BYTES", 1)
        async with running(directory, password):
            return [line["event"] for line in lines if line["event"] in ("hash", "load", WARNING)]


async def test_password_is_hashed_once_and_before_a_large_state_is_loaded(directory: Path) -> None:
    assert await steps_of_start(directory, "old", is_large=True) == ["hash", "load"]
    assert await steps_of_start(directory, "wrong", is_large=True) == ["hash", "load", WARNING]


async def test_member_with_a_small_state_does_not_wait_for_the_hash(directory: Path) -> None:
    assert await steps_of_start(directory, "old", is_large=False) == ["load", "hash"]


async def test_warning_reflects_a_password_change_after_the_checkpoint(directory: Path) -> None:
    async with running(directory, "old") as address, await logged_in(address, "sybline", "old") as client:
        change = mq_pb2.ChangeCredentials(username="sybline", oldPassword="old", newPassword="new")
        await client.call("ChangePassword", change)
    assert await steps_of_start(directory, "new", is_large=True) == ["hash", "load", "hash"]
    assert await steps_of_start(directory, "old", is_large=True) == ["hash", "load", "hash", WARNING]
