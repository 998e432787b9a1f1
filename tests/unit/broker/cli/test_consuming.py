"""`sybline consume` in a pipeline: unread messages are requeued immediately."""

import asyncio
import os
import signal
import socket
from asyncio.subprocess import PIPE, Process
from collections.abc import AsyncIterator, Callable
from typing import IO, Any

import pytest

from sybline.cli.commands import consuming
from sybline.cli.main import build_parser, main
from sybline.cli.member_client import CommandFailed
from sybline.cli.runner import NO_READER_STATUS
from sybline.client.connections.access import Access
from sybline.errors import NoLeader
from tests.support.api_server import Api, serving_api
from tests.support.cluster import ADMIN, ADMIN_PASSWORD, SYBLINE
from tests.support.python_client import connect
from tests.support.waiting import HANG_S, wait_for

pytestmark = pytest.mark.slow

MESSAGES = [b"order %d" % number for number in range(50)]


@pytest.fixture
async def api() -> AsyncIterator[Api]:
    """A member whose queue `orders` has messages; the first failed attempt would make one a dead letter."""
    async with serving_api() as serving:
        async with serving.client() as client:
            await client.create_queue("orders", retry_limit=1, dead_letter=True)
            await client.publish_batch([("orders", body) for body in MESSAGES])
        yield serving


async def left(api: Api) -> list[bytes]:
    """Consume the messages that are ready for another consumer."""
    async with api.client() as client:
        return await client.drain("orders")


async def until_second_fetch(api: Api) -> None:
    """Wait until the first message is acked and further ones are leased but unread."""

    def is_so() -> bool:
        queue = api.log.machine.queue("orders")
        return queue is not None and queue.leased > 0 and queue.ready + queue.leased == len(MESSAGES) - 1

    await wait_for(is_so, what="the second fetch")


def command(api: Api, *more: str) -> list[str]:
    return [str(SYBLINE), "consume", "orders", "--server", api.address, "--user", ADMIN, *more]


def ends() -> tuple[IO[bytes], IO[bytes]]:
    """Return the read end and the write end of a pipe."""
    reading, writing = os.pipe()
    return os.fdopen(reading, "rb", 0), os.fdopen(writing, "wb", 0)


async def start(api: Api, *more: str, stdout: Any = PIPE, **variables: str) -> Process:
    """Start the command."""
    environment = {"SYB_PASSWORD": ADMIN_PASSWORD, **variables}
    before = signal.signal(signal.SIGHUP, signal.SIG_DFL)  # ignored under `nohup`, and then also by the command
    try:
        return await asyncio.create_subprocess_exec(*command(api, *more), env=environment, stdout=stdout, stderr=PIPE)
    finally:
        signal.signal(signal.SIGHUP, before)


@pytest.mark.parametrize(("reader", "read"), [("head -1", 1), ("head -20", 20), ("true", 0)])
async def test_messages_unread_in_the_output_pipe_stay_in_the_queue(reader: str, read: int, api: Api) -> None:
    shell = f"{' '.join(command(api))} | {reader}; exit ${{PIPESTATUS[0]}}"
    ended = await asyncio.create_subprocess_exec(
        "bash", "-c", shell, env={**os.environ, "SYB_PASSWORD": ADMIN_PASSWORD}, stdout=PIPE, stderr=PIPE
    )
    out, told = await asyncio.wait_for(ended.communicate(), HANG_S)
    assert (ended.returncode, told) == (NO_READER_STATUS, b"")
    assert out.splitlines() == MESSAGES[:read]
    assert await left(api) == MESSAGES[read:]


@pytest.mark.parametrize(
    ("number", "kind"),
    [(signal.SIGINT, "pipe"), (signal.SIGTERM, "pipe"), (signal.SIGHUP, "pipe"), (signal.SIGTERM, "socket")],
)
async def test_interrupted_command_requeues_unread_messages(number: signal.Signals, kind: str, api: Api) -> None:
    mine, its = ends() if kind == "pipe" else socket.socketpair()
    with mine:
        with its:
            process = await start(api, stdout=its)
        first = await asyncio.to_thread(os.read, mine.fileno(), 100)
        assert first == MESSAGES[0] + b"\n"
        await until_second_fetch(api)
        process.send_signal(number)
        _, told = await asyncio.wait_for(process.communicate(), HANG_S)
    assert process.returncode == 128 + number
    assert told.decode() == f"sybline: stopped by {number.name}; unread messages are requeued\n"
    assert await left(api) == MESSAGES[1:]


async def test_messages_are_requeued_despite_a_short_leader_outage(api: Api) -> None:
    mine, its = ends()
    with mine:
        with its:
            process = await start(api, stdout=its)
        await asyncio.to_thread(os.read, mine.fileno(), 100)
        await until_second_fetch(api)
        before = len(api.log.proposed)
        api.log.error = NoLeader("no leader")
        process.terminate()
        await wait_for(lambda: len(api.log.proposed) > before, what="the first log-out")
        process.send_signal(signal.SIGINT)  # impatience does not cut it off
        await wait_for(lambda: len(api.log.proposed) > before + 1, what="the second log-out")
        api.log.error = None
        await asyncio.wait_for(process.communicate(), HANG_S)
    assert process.returncode == 128 + signal.SIGTERM
    assert await left(api) == MESSAGES[1:]


async def test_messages_that_cannot_be_written_stay_in_the_queue(api: Api) -> None:
    with open("/dev/full", "wb") as full:
        process = await start(api, stdout=full)
    _, told = await asyncio.wait_for(process.communicate(), HANG_S)
    assert (process.returncode, told) == (1, b"sybline: standard output: No space left on device\n")
    assert await left(api) == MESSAGES


async def test_timeout_with_a_slow_pipe_reader_is_reported_and_loses_nothing(
    api: Api, end_time: Callable[[], None], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(consuming, "_RENEW_S", 0.05)  # so often it looks at its time
    mine, its = ends()
    with mine, its, monkeypatch.context() as patched:
        patched.setattr("sys.stdout", its)
        access = Access((api.address,), ADMIN, ADMIN_PASSWORD, "")
        waiting = asyncio.create_task(consuming.consume(build_parser().parse_args(["consume", "orders"]), access))
        await wait_for(
            lambda: any(queue.leased for queue in api.log.machine.queue_stats()), what="a message waits for the reader"
        )
        end_time()
        with pytest.raises(CommandFailed, match="timed out waiting for the reader of standard output"):
            await waiting
    assert await left(api) == MESSAGES


async def test_peek_keeps_the_message_order_and_does_not_count_as_a_delivery_attempt(
    api: Api, monkeypatch: pytest.MonkeyPatch, capfdbinary: pytest.CaptureFixture[bytes]
) -> None:
    monkeypatch.setenv("SYB_PASSWORD", ADMIN_PASSWORD)
    look = [*command(api, "--peek")[1:]]
    for more, shown in (([], MESSAGES), (["--count", "3"], MESSAGES[:3]), (["--count", "99"], MESSAGES)):
        assert await asyncio.to_thread(main, [*look, *more]) == 0
        assert capfdbinary.readouterr().out.splitlines() == shown
    assert await left(api) == MESSAGES


async def test_missing_queue_is_reported_as_queue_not_found_when_a_token_is_used(api: Api) -> None:
    async with api.client() as client, connect(api) as broker:
        await broker.delete_queue("orders")
        process = await start(api, SYB_TOKEN=dict(client.metadata)["syb-token"])
        _, told = await asyncio.wait_for(process.communicate(), HANG_S)
    assert b"QUEUE_NOT_FOUND" in told


async def test_with_a_session_token_peek_is_rejected_and_unread_messages_stay_unacked_after_exit(api: Api) -> None:
    async with api.client() as client:
        token = dict(client.metadata)["syb-token"]
        process = await start(api, "--peek", SYB_TOKEN=token)
        _, told = await asyncio.wait_for(process.communicate(), HANG_S)
        assert (process.returncode, told.count(b"\n")) == (2, 1)
        assert told.startswith(b"sybline: --peek needs a password")

        mine, its = ends()
        with mine:
            with its:
                process = await start(api, stdout=its, SYB_TOKEN=token)
            await asyncio.to_thread(os.read, mine.fileno(), 100)
            await until_second_fetch(api)
            process.terminate()
            _, told = await asyncio.wait_for(process.communicate(), HANG_S)
        assert (
            b"stay unacked in the session of the token; the next `sybline consume` with that token gets them first"
            in told
        )
        fetched = await client.fetch("orders", repeated=True)
        assert [body for _, body in fetched] == MESSAGES[1:], "the session is still valid"
