"""The first administrator in the settings of a member."""

from pathlib import Path
from unittest.mock import AsyncMock, Mock

from sybline.config import load_settings
from sybline.definitions.administrator import FirstAdministrator
from sybline.errors import NotProposed


def test_bootstrap_admin_password_is_reread_from_its_file_and_falls_back_to_the_startup_value(tmp_path: Path) -> None:
    file = tmp_path / "password"
    file.write_text("first\n")
    environment = {"SYBLINE_DEVELOPMENT": "true", "SYBLINE_ADMIN__PASSWORD_FILE": str(file)}
    settings = load_settings(None, environment).settings.admin
    parts = Mock()
    admin = FirstAdministrator(settings, earlier_passwords=(), hasher=parts, cluster=parts, machine=parts)
    file.write_text("second\n")
    assert admin.read() == ("sybline", "second")
    file.unlink()
    assert admin.read() == ("sybline", "first")


async def test_bootstrap_waits_for_a_slow_password_hash() -> None:
    """With a 10 s timeout, every attempt would fail and the cluster would never become ready."""

    async def hash_in_minutes(_password: str, *, deadline_s: float) -> bytes:
        if deadline_s < 300:
            raise NotProposed("the deadline passed before the password was hashed")
        return b"hash"

    settings = load_settings(None, {"SYBLINE_DEVELOPMENT": "true"}).settings.admin
    cluster = AsyncMock()
    admin = FirstAdministrator(
        settings, earlier_passwords=(), hasher=Mock(hash=hash_in_minutes), cluster=cluster, machine=Mock()
    )
    await admin.create()
    cluster.propose.assert_awaited_once()
