"""`sybline users set-password`."""

import asyncio
from pathlib import Path

import pytest

from sybline.cli.main import main
from tests.support.api_server import Api, serving_api
from tests.support.client import logged_in
from tests.support.cluster import ADMIN, ADMIN_PASSWORD


@pytest.fixture
async def api():
    async with serving_api() as serving:
        await serving.add_user("shop")
        yield serving


@pytest.mark.parametrize("name", ["shop", ADMIN])
async def test_set_password_reads_the_new_password_from_a_file(
    api: Api, name: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setenv("SYB_PASSWORD", ADMIN_PASSWORD)
    file = tmp_path / "new"
    file.write_text("a new one\n")
    where = ["--server", api.address, "--user", ADMIN]
    arguments = ["users", "set-password", name, "--new-password-file", str(file), *where]
    assert await asyncio.to_thread(main, arguments) == 0
    assert capsys.readouterr().out == f"{name} has a new password\n"
    await (await logged_in(api.address, name, "a new one")).close()


def test_set_password_without_a_terminal_requires_new_password_file(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setenv("SYB_PASSWORD", ADMIN_PASSWORD)
    monkeypatch.setattr("sys.stdin.isatty", lambda: False)
    assert main(["users", "set-password", "shop"]) == 2
    assert "no new password for shop: give --new-password-file" in capsys.readouterr().err
