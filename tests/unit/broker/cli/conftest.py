"""Commands are tried in the process of the member that they call: its log must not mix with what they print.

They do not see the logins that the developer keeps with `sybline login`.
"""

import asyncio
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest
from structlog.testing import capture_logs

from sybline.cli.commands.members import run_command
from sybline.cli.main import main
from sybline.cli.member_client import MemberClient
from sybline.client.connections.access import Access
from tests.support.admin_cli import Run, Typed, parse
from tests.support.api_server import Api
from tests.support.cluster import ADMIN, ADMIN_PASSWORD


@pytest.fixture(autouse=True)
def _without_the_log_of_the_member() -> Iterator[None]:
    with capture_logs():
        yield


@pytest.fixture(autouse=True)
def _without_kept_logins(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path / "configuration"))
    monkeypatch.delenv("SYB_PROFILE", raising=False)


@pytest.fixture
def typed(api: Api, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]) -> Typed:
    """Type a command after `sybline`, and return its exit status and what it printed."""
    monkeypatch.setenv("SYB_PASSWORD", ADMIN_PASSWORD)
    monkeypatch.setattr("sys.stdin.isatty", lambda: False)

    async def type_in(line: str, *words: str) -> tuple[int, str]:
        status = await asyncio.to_thread(main, [*line.split(), *words, "--server", api.address, "--user", ADMIN])
        printed = capsys.readouterr()
        return status, (printed.out + printed.err).strip()

    return type_in


@pytest.fixture
def end_time(monkeypatch: pytest.MonkeyPatch) -> Callable[[], None]:
    """Let the time of the command that runs in this process be over."""
    begin, clients = MemberClient.__init__, []

    def note(self: MemberClient, *arguments: Any, **options: Any) -> None:
        begin(self, *arguments, **options)
        clients.append(self)

    monkeypatch.setattr(MemberClient, "__init__", note)

    def end() -> None:
        clients[-1]._ends_s = 0.0

    return end


@pytest.fixture
def run(api: Api) -> Run:
    """Run `sybline members …` as the administrator, in this process."""
    access = Access((api.address,), ADMIN, ADMIN_PASSWORD, "")

    async def run(*arguments: str) -> int:
        return await run_command(parse(*arguments, "--timeout", "60"), access)

    return run
