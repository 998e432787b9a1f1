"""The options of `sybline publish`, and `sybline request`."""

import asyncio
import re
from collections.abc import Awaitable, Callable
from datetime import UTC, datetime

import pytest

from sybline.cli.main import main
from tests.support.api_server import Api
from tests.support.cluster import ADMIN, ADMIN_PASSWORD
from tests.support.python_client import connect

pytestmark = pytest.mark.slow

Run = Callable[..., Awaitable[int]]


@pytest.fixture
def run(api: Api, monkeypatch: pytest.MonkeyPatch) -> Run:
    monkeypatch.setenv("SYB_PASSWORD", ADMIN_PASSWORD)
    return lambda *arguments: asyncio.to_thread(main, [*arguments, "--server", api.address, "--user", ADMIN])


@pytest.mark.parametrize(
    ("arguments", "text"),
    [
        ("--delay 63158401", "delay must be from 0 to 63158400 seconds"),
        ("--ttl 0", "ttl must be more than 0"),
        ("--ttl soon", "--ttl: 'soon' is not allowed: give a number of seconds, or a duration"),
        ("--delay 732d", "delay must be from 0 to 63158400 seconds"),
        ("--deliver-at tomorrow", "give a time with a time zone"),
        ("--deliver-at 2020-01-01T00:00", "must have a time zone"),
        ("--priority 256", "from 0 to 255"),
        ("--delay 1 --deliver-at 2020-01-01T00:00Z", "not allowed with argument --delay"),
        ("--create --exchange e", "not allowed with argument --create"),
    ],
)
def test_a_bad_option_is_a_usage_error(arguments: str, text: str, capsys: pytest.CaptureFixture[str]) -> None:
    with pytest.raises(SystemExit) as ended:
        main(["publish", "q", "x", *arguments.split()])
    assert ended.value.code == 2
    assert text in capsys.readouterr().err


async def test_each_publish_flag_sets_its_message_option(api: Api, run: Run) -> None:
    async with connect(api) as broker:
        await broker.create_queue("q")
        await broker.create_exchange("e", "topic")
        await broker.bind("q", "#", exchange="e")
        later = datetime.fromtimestamp(api.log.now_ms() / 1000 + 100, UTC).isoformat()
        assert await run("publish", "q", "x", "--delay", "10", "--ttl", "10000ms") == 0
        assert await run("publish", "a.b", "", "--exchange=e", "--deliver-at", later, "--priority=7", "--group=g") == 0
        for seconds, counts in ((0, (2, 0)), (11, (1, 1)), (11, (1, 0)), (80, (0, 1))):
            api.log.advance(seconds)
            info = await broker.queue_info("q")
            assert (info.scheduled, info.ready) == counts
        message = await broker.consume("q").receive()
        assert (message.body, message.routing_key, message.priority, message.group) == (b"", "a.b", 7, "g")


async def test_consume_command_gets_messages_only_after_the_single_active_consumer_closes(
    api: Api, run: Run, capfd: pytest.CaptureFixture[str]
) -> None:
    async with connect(api) as broker:
        await broker.create_queue("q", single_active_consumer=True)
        await broker.publish_many("q", [b"1", b"2", b"3"])
        async with broker.consume("q", prefetch=1) as active:
            await active.receive()
            assert await run("consume", "q", "--timeout", "1") == 1
            assert "another consumer may be the active one" in capfd.readouterr().err
        assert (await run("consume", "q", "--count", "1"), capfd.readouterr().out) == (0, "1\n")
        assert (await run("consume", "q"), capfd.readouterr().out) == (0, "2\n3\n")


async def test_consume_prints_the_same_json_whether_it_streams_or_polls(
    api: Api, run: Run, capfd: pytest.CaptureFixture[str]
) -> None:
    async with connect(api) as broker:
        await broker.create_queue("q", dead_letter_routing_key="dead")
        await broker.create_queue("fetched", key="dead")
        await broker.create_queue("streamed", key="dead", single_active_consumer=True)
        await broker.publish("q", b"x", {"a": "b", "c": b"d"}, priority=2, group="g")
        async with broker.consume("q") as consumer:
            await (await consumer.receive()).reject()
    lines = []
    for queue in ("fetched", "streamed"):
        assert await run("consume", queue, "--count", "1", "--output", "json") == 0
        lines.append(re.sub(r'(?<=_ms": )[1-9]\d+', "TIME", capfd.readouterr().out))
    assert lines[0] == lines[1]
    assert '"reason": "discarded"' in lines[0]


async def test_request_prints_the_reply_or_times_out(api: Api, run: Run, capfd: pytest.CaptureFixture[str]) -> None:
    async with connect(api) as broker:
        await broker.create_queue("q")
        asking = asyncio.ensure_future(run("request", "q", "apple"))
        async with broker.consume("q") as service, await service.receive() as message:
            await message.reply(message.body + b" costs 3")
        assert (await asking, capfd.readouterr().out) == (0, "apple costs 3\n")
        assert await run("request", "q", "--timeout", "2") == 1
        assert "REQUEST_TIMEOUT" in capfd.readouterr().err
