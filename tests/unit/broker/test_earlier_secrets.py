"""A member created by release 0.1.0 with whitespace around its secrets still starts and accepts logins.

That release kept a trailing line break in a secret, and stored hashes that depend on it.
"""

from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager
from dataclasses import replace
from pathlib import Path

import grpc
import pytest
from pydantic import SecretStr
from structlog.testing import capture_logs

from sybline.app import MemberProcess, StartError
from sybline.config import LoadedSettings, load_settings
from sybline.config.keys import with_values
from sybline.v1 import mq_pb2
from tests.support.client import Client, logged_in
from tests.support.environment import member_environment

SECRET = "s3cret\n"


def load(directory: Path, secrets: Mapping[str, str]) -> LoadedSettings:
    return load_settings(None, member_environment(directory, **secrets))


def as_release_0_1_0(loaded: LoadedSettings) -> LoadedSettings:
    """Return the settings with the secrets that the release would have read."""
    raw = {key: SecretStr(texts[0]) for key, texts in loaded.earlier_secrets.items()}
    assert len(raw) == 2
    return replace(loaded, settings=with_values(loaded.settings, raw), earlier_secrets={})


@asynccontextmanager
async def running(loaded: LoadedSettings) -> AsyncIterator[str]:
    broker = MemberProcess(loaded)
    await broker.start()
    try:
        with capture_logs() as lines:
            await broker.become_ready()
        assert "admin_password_not_in_force" not in [line["event"] for line in lines]
        yield f"127.0.0.1:{loaded.settings.listen.grpc_port}"
    finally:
        await broker.stop()


async def create_user(root: Client, name: str) -> None:
    await root.call("CreateUser", mq_pb2.UserCreds(username=name, password=f"{name} password"))


@pytest.mark.slow
async def test_secrets_with_whitespace_from_release_0_1_still_work_after_an_upgrade(tmp_path: Path) -> None:
    data, secrets = tmp_path / "data", {"SYBLINE_ADMIN_PASSWORD": SECRET, "SALT": SECRET}
    async with running(as_release_0_1_0(load(data, secrets))) as address:
        async with await logged_in(address, password=SECRET) as root:
            await create_user(root, "old")
        with pytest.raises(grpc.RpcError):
            await logged_in(address, password="s3cret")

    async with running(load(data, secrets)) as address:
        for password in ("s3cret", "s3cret\r\n", SECRET):
            async with await logged_in(address, password=password) as root:
                await create_user(root, f"new-{len(password)}")
        async with await logged_in(address, "old", "old password"):
            pass
        with pytest.raises(grpc.RpcError, match="invalid login details"):
            await logged_in(address, password="s3cre")

    older = as_release_0_1_0(load(data, secrets))  # both versions are mixed during an upgrade
    async with running(older) as address, await logged_in(address, "new-6", "new-6 password"):
        pass

    (tmp_path / "secret").write_text(SECRET)
    files = dict.fromkeys(("SYBLINE_ADMIN_PASSWORD_FILE", "SALT_FILE"), str(tmp_path / "secret"))
    async with running(load(data, files)) as address, await logged_in(address, password="s3cret"):
        pass
    with pytest.raises(StartError, match="SALT"):
        async with running(load(data, {**secrets, "SALT": "another"})):
            pass
