"""Redis password and certificate files are validated at startup and reloaded at runtime."""

import asyncio
from pathlib import Path

import pytest
from structlog.testing import capture_logs

from sybline.auth.session_store import StoredSession, StoreUnreachable
from sybline.config import load_settings
from sybline.config.redis_options import ReloadingSessionStore, store_options
from sybline.tls.files import TlsFileError
from tests.support.certificates import Authority, write_material
from tests.support.ports import free_port
from tests.support.redis_server import RedisServer

SETTINGS = {
    "RAFT_NODE_ID": "1",
    "SYBLINE_ADMIN_PASSWORD": "password",
    "SYBLINE_SESSIONS__STORE": "redis",
    "SYBLINE_SESSIONS__REALM": "shop",
    "REDIS_IP": "rediss://redis",
}
SESSION = StoredSession(b"#" * 32, "ann", b"random", 1, "cluster", 2)
FOLLOWS_S = 60.0


def test_invalid_redis_tls_files_are_reported_with_the_setting_name_and_reason(tmp_path: Path) -> None:
    one, other = Authority(), Authority()
    (tmp_path / "ca.pem").write_bytes(one.pem)
    (tmp_path / "cert.pem").write_bytes(one.issue().certificate)
    (tmp_path / "key.pem").write_bytes(other.issue().key)
    (tmp_path / "text").write_text("text")

    def said(**files: str) -> str:
        given = {f"SYBLINE_REDIS__{key.upper()}": str(tmp_path / name) for key, name in files.items()}
        with pytest.raises(TlsFileError) as error:
            store_options(load_settings(None, {**SETTINGS, **given}).settings)
        return str(error.value)

    assert said(ca_file="none") == f"redis.ca_file: {tmp_path}/none: No such file or directory"
    assert said(ca_file="text") == f"redis.ca_file: {tmp_path}/text: does not hold PEM certificates"
    pair = said(ca_file="ca.pem", cert_file="cert.pem", key_file="key.pem")
    assert pair.startswith("redis.cert_file and redis.key_file: ")
    assert pair.endswith("key values mismatch")


@pytest.mark.slow  # it needs Redis
async def test_running_member_reloads_the_redis_password_and_ca(tmp_path: Path) -> None:
    port = free_port()
    files = {key: tmp_path / key for key in ("password", "ca", "cert", "key")}
    given = {f"SYBLINE_REDIS__{key.upper()}_FILE": str(file) for key, file in files.items()}
    address = {"REDIS_IP": f"rediss://127.0.0.1:{port}"}

    def renew(password: str) -> RedisServer:
        """Write all files anew, and return a server that accepts only these."""
        ca = Authority()
        pair = ca.issue()
        authorities = b"\xef\xbb\xbf" + ca.pem  # OpenSSL finds no certificate behind a byte order mark
        contents = {"password": password.encode(), "ca": authorities, "cert": pair.certificate, "key": pair.key}
        for key, content in contents.items():
            files[key].write_bytes(content)
        tls = write_material(tmp_path / "server", pair, ca)
        return RedisServer(tmp_path / "redis", [f"requirepass {password}"], port=port, tls=tls)

    server = renew("first").start()
    followed = ReloadingSessionStore(load_settings(None, {**SETTINGS, **given, **address}).settings)
    following = asyncio.create_task(followed.watch_files())
    try:
        await _until_stored(followed)
        server.stop()
        server = renew("second").start()
        followed.check_now()
        await _until_stored(followed)
        with capture_logs() as lines:
            files["password"].write_text(" ")
            followed.check_now()
            async with asyncio.timeout(FOLLOWS_S):
                while not any(line["event"] == "redis_files_refused" for line in lines):
                    await asyncio.sleep(0.05)
        await _until_stored(followed)
    finally:
        following.cancel()
        await asyncio.gather(following, return_exceptions=True)
        await followed.store.close()
        server.stop()


async def _until_stored(followed: ReloadingSessionStore) -> None:
    async with asyncio.timeout(FOLLOWS_S):
        while True:
            try:
                assert await followed.store.put(SESSION, keep_ms=60_000)
                return
            except StoreUnreachable:
                await asyncio.sleep(0.05)
