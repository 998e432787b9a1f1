"""`sybline top`, in a terminal and over a pipe."""

import asyncio
import os
import pty
import signal
import termios
from collections.abc import AsyncIterator

import pytest
from rich.console import Console

from sybline.cli.main import main
from sybline.cli.top.figures import QUEUE_COLUMNS
from sybline.cli.top.screen import fit_table_to_width
from sybline.errors import NoLeader
from tests.support.admin_cli import Typed
from tests.support.api_server import Api, serving_api
from tests.support.cluster import ADMIN, ADMIN_PASSWORD, SYBLINE

pytestmark = pytest.mark.slow

ENDS_S = 120.0


@pytest.fixture
async def api() -> AsyncIterator[Api]:
    async with serving_api() as serving:
        async with serving.client() as client:
            await client.create_queue("orders")
            await client.publish("orders", b"one")
        yield serving


async def run_top(api: Api, terminal: int | None, *, every_s: float = 0.1) -> asyncio.subprocess.Process:
    return await asyncio.create_subprocess_exec(
        *(SYBLINE, "top", "--server", api.address, "--user", ADMIN, "--every", str(every_s)),
        env={"SYB_PASSWORD": ADMIN_PASSWORD, "TERM": "xterm", "COLUMNS": "120", "LINES": "30"},
        stdin=terminal,
        stdout=asyncio.subprocess.PIPE if terminal is None else terminal,
        stderr=asyncio.subprocess.PIPE,
    )


async def read_until(terminal: int, text: bytes) -> None:
    """Read new output until it contains the given text."""
    shown = b""
    while text not in shown:
        shown += await asyncio.to_thread(os.read, terminal, 1 << 16)


async def test_piped_output_is_one_table_of_queues_and_members(api: Api) -> None:
    async with api.client() as client:
        await client.publish("orders", b"two")
        await client.create_queue("webhooks", size=1)
        await client.publish("webhooks", b"one")
        await client.fetch("webhooks")
    api.log.advance(120)
    out, said = await asyncio.wait_for((await run_top(api, None)).communicate(), ENDS_S)
    assert said == b""
    rows = [line.split() for line in out.decode().splitlines()]
    assert (rows[3][0], rows[3][-3:]) == ("webhooks", ["full,", "old", "unacked"]), "the most severe trouble is first"
    assert rows[4][:5] == ["orders", "2", "0", "0.0", "0.0"]
    assert ["member", "1", "(m1)", "voter", "0", "Leader"] in rows


@pytest.mark.parametrize("ending", ["q", "Ctrl-C"])
async def test_terminal_output_refreshes_until_interrupted(
    api: Api, ending: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The display also recovers from a leader outage and from session expiry."""
    monkeypatch.setenv("SYB_PASSWORD", ADMIN_PASSWORD)
    outer, inner = pty.openpty()
    before = termios.tcgetattr(inner)
    top = await run_top(api, inner)
    try:
        async with asyncio.timeout(ENDS_S):
            await read_until(outer, b"1 queue, 1 message")
            api.log.error = NoLeader("nobody leads")
            await read_until(outer, b"no update for")
            api.log.error = None
            where = ("--server", api.address, "--user", ADMIN)
            assert await asyncio.to_thread(main, ["sessions", "end", ADMIN, "--yes", *where]) == 0
            async with api.client() as client:
                await client.publish("orders", b"two")
            await read_until(outer, b"1 queue, 2 messages")
            if ending == "q":
                os.write(outer, b"q")
            else:
                top.send_signal(signal.SIGINT)
            reading = asyncio.ensure_future(
                read_until(outer, b"\x1b[?1049l")
            )  # back to what the terminal showed before
            _, said = await top.communicate()
            await reading
        assert (top.returncode, said) == (0, b"")
        assert termios.tcgetattr(inner) == before
    finally:
        if top.returncode is None:
            top.kill()
            await top.wait()
        os.close(inner)
        os.close(outer)


def test_narrow_terminal_drops_columns_without_truncating_numbers() -> None:
    queue = ("a queue with a rather long name", "1,234,567", "12", "1,000.0", "999.0", "5 min", "3", "full")
    shown = {}
    for width in (100, 40, 24):
        console = Console(width=width)
        with console.capture() as captured:
            console.print(fit_table_to_width(QUEUE_COLUMNS, [queue], width))
        shown[width] = [line.split() for line in captured.get().splitlines()]
    assert shown[100][1] == " ".join(queue).split()
    assert shown[40][0] == ["QUEUE", "READY", "TROUBLE"]
    assert shown[24][1][-1] == "1,234,567"


def test_control_characters_in_a_name_are_shown_as_escapes() -> None:
    console = Console(width=100)
    with console.capture() as captured:
        console.print(fit_table_to_width(QUEUE_COLUMNS, [("a\u202eb\x1b]0;c", *"1234567")], 100))
    assert "a\\u202eb\\x1b]0;c" in captured.get()


async def test_all_virtual_hosts_are_shown_unless_one_is_selected(
    typed: Typed, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("sybline.cli.top.figures.EVERY_S", 0)
    await typed("vhosts create shop")
    await typed("queues create orders --max-messages 1 --vhost shop")
    await typed("publish orders x --vhost shop")
    headline, _, *rows = (await typed("top"))[1].splitlines()
    assert headline.startswith("2 queues, 2 messages in 2 virtual hosts")
    assert [row.split()[:2] for row in rows[:3]] == [["QUEUE", "VHOST"], ["orders", "shop"], ["orders", "/"]]
    monkeypatch.setenv("SYB_VHOST", "shop")
    assert (await typed("top"))[1].startswith("1 queue, 1 message in virtual host shop")
    assert (await typed("top --all-vhosts"))[1].startswith(headline)
