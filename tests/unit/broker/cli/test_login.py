"""`sybline login` and `logout`: saved logins, their precedence and their expiry."""

import asyncio
import stat
from collections.abc import AsyncIterator, Awaitable, Callable
from pathlib import Path

import pytest

from sybline.cli.arguments import UsageError
from sybline.cli.connection import load_access
from sybline.cli.main import build_parser, main
from sybline.client.connections.access import Access
from tests.support.api_server import Api, serving_api
from tests.support.cluster import ADMIN, ADMIN_PASSWORD
from tests.support.ports import free_port

Typed = Callable[[str], Awaitable[tuple[int, str]]]


@pytest.fixture
async def api() -> AsyncIterator[Api]:
    async with serving_api() as serving:
        await serving.add_user("ann", "ADMIN")
        yield serving


@pytest.fixture
def typed(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]) -> Typed:
    """Run a `sybline` command, and return its exit status and output."""
    for name in ("SYB_PASSWORD", "SYB_TOKEN"):
        monkeypatch.delenv(name, raising=False)
    monkeypatch.setattr("sys.stdin.isatty", lambda: False, raising=False)
    (tmp_path / "ann").write_text("ann")
    (tmp_path / "admin").write_text(ADMIN_PASSWORD)

    async def type_in(line: str) -> tuple[int, str]:
        status = await asyncio.to_thread(main, line.format(here=tmp_path).split())
        printed = capsys.readouterr()
        return status, (printed.out + printed.err).strip()

    return type_in


@pytest.mark.slow
async def test_saved_login_is_used_until_the_session_ends(api: Api, typed: Typed, tmp_path: Path) -> None:
    dead = f"127.0.0.1:{free_port()}"
    logged_in = await typed(
        f"login --server {dead} --server {api.address} --user ann --password-file {{here}}/ann --timeout 60"
    )
    assert logged_in == (0, f"ann is logged in at {dead}, {api.address} for 30 min")
    [kept] = [path for path in (tmp_path / "configuration").rglob("*") if path.is_file()]
    assert stat.S_IMODE(kept.stat().st_mode) == 0o600

    for _ in range(3):  # each command lets it last longer
        api.clock.now_s += 20 * 60
        assert await typed("queues list") == (0, "no queues")
    api.clock.now_s += 31 * 60
    status, said = await typed("queues list")
    assert (status, said.endswith("has expired or was ended: run `sybline login`")) == (1, True)

    assert (await typed("login --password-file {here}/ann"))[0] == 0, "address and user are those of before"
    assert await typed("logout") == (0, "ann is logged out")
    assert not kept.exists()
    assert (await typed("queues list"))[0] == 2


@pytest.mark.slow
async def test_cli_flags_and_environment_variables_override_saved_login_profiles(
    api: Api, typed: Typed, monkeypatch: pytest.MonkeyPatch
) -> None:
    where = f"login --server {api.address} --password-file {{here}}"
    assert (await typed(f"{where}/ann --user ann"))[0] == 0
    assert (await typed(f"{where}/admin --user {ADMIN} --profile boss"))[0] == 0
    assert (await typed("whoami"))[1].split()[:2] == ["user", "ann"]
    assert (await typed("whoami --profile boss"))[1].split()[:2] == ["user", ADMIN]
    assert await typed("whoami --profile bos") == (
        2,
        "sybline: there is no saved login bos: run `sybline login --profile bos`; profiles: boss, default",
    )

    def load(*arguments: str) -> Access:
        return load_access(build_parser().parse_args(["queues", "list", *arguments]))

    kept = load()
    with pytest.raises(UsageError):  # another cluster must not see the token
        load("--server", "elsewhere")
    assert load("--server", "elsewhere", "--profile", "default").token == kept.token
    monkeypatch.setenv("SYB_PROFILE", "boss")
    assert load().user == ADMIN
    monkeypatch.setenv("SYB_PASSWORD", "secret")
    given = load("--user", "eve")
    assert (given.addresses, given.user, given.password, given.token) == (kept.addresses, "eve", "secret", "")
