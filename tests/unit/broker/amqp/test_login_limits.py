"""Limits before authentication: bytes, time, connections and password guesses."""

import asyncio
import struct

import pytest

from sybline import limits
from sybline.amqp import connection, server
from sybline.amqp_codec.fields import encode_table, with_length_prefix
from tests.interop.amqp_suites.differential.frames import METHOD, frame
from tests.support.amqp import END, HEARTBEAT, PROTOCOL_HEADER, Amqp, AmqpClient, method_frame, serving_amqp
from tests.support.cluster import ADMIN, ADMIN_PASSWORD
from tests.support.waiting import HANG_S, wait_for


@pytest.fixture(autouse=True)
def quick_timers(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(server, "_TICK_S", 0.005)
    monkeypatch.setattr(connection, "CLOSE_S", 0.05)


async def greeted(amqp: Amqp) -> AmqpClient:
    client = await amqp.dial()
    client.write(PROTOCOL_HEADER)
    assert (await client.control.receive()).name == "connection.start"
    return client


WANTS_CLOSE = encode_table({"capabilities": {"authentication_failure_close": True}})


def start_ok(properties: bytes = WANTS_CLOSE, mechanism: bytes = b"PLAIN", response: bytes = b"") -> bytes:
    response = response or f"\0{ADMIN}\0{ADMIN_PASSWORD}".encode()
    fields = (
        with_length_prefix(properties, 4) + with_length_prefix(mechanism, 1) + with_length_prefix(response, 4) + b"\0"
    )
    return frame(METHOD, 0, b"\0\x0a\0\x0b" + fields)


def nested(depth: int) -> bytes:
    table = b""
    for _ in range(depth - 1):
        table = b"\0F" + with_length_prefix(table, 4)
    return table


REFUSED = {
    "frame of 4 GiB": (struct.pack(">BHI", METHOD, 0, 2**32 - 1), 501, "exceeds the limit of 24576"),
    "frame above the limit": (start_ok(encode_table({"a": "x" * 24576})), 501, "exceeds the limit of 24576"),
    "endless heartbeats": (HEARTBEAT * (limits.AMQP_LOGIN_BYTES_MAX // len(HEARTBEAT)), 501, "handshake exceeds"),
    "one table too deep": (start_ok(nested(limits.AMQP_TABLE_DEPTH_MAX + 1)), 502, "nested deeper"),
    "as deep as fits": (start_ok(nested(1_300)), 502, "nested deeper"),
    "string of 4 GiB": (start_ok(b"\1aS\xff\xff\xff\xff"), 502, "extends beyond"),
    "deep AMQPLAIN": (start_ok(mechanism=b"AMQPLAIN", response=nested(1_300)), 502, "nested deeper"),
    "AMQPLAIN without texts": (start_ok(mechanism=b"AMQPLAIN", response=encode_table({"LOGIN": 1})), 403, "user name"),
    "PLAIN without a password": (start_ok(response=b"\0admin"), 403, "user name and a password"),
    "mechanism that is no text": (start_ok(mechanism=b"\xff" * 255), 403, "mechanism"),
    "long user name": (start_ok(response=b"\0" + b"\xff" * 8_000 + b"\0x"), 403, "Login was refused"),
    "open without a login": (method_frame(0, "connection.open"), 503, "not expected"),
    "open behind an unverified login": (start_ok() + method_frame(0, "connection.open"), 503, "not expected"),
    "two logins at once": (start_ok() * 2, 503, "not expected"),
    "channel without a login": (method_frame(1, "channel.open"), 504, "channel 1"),
}


@pytest.mark.parametrize(("data", "code", "text"), REFUSED.values(), ids=REFUSED)
async def test_invalid_handshake_closes_the_connection_with_an_error_code_and_no_raft_proposal(
    amqp: Amqp, data: bytes, code: int, text: str
) -> None:
    client = await greeted(amqp)
    client.write(data)
    close = await client.wait_for_end()
    assert close["reply_code"] == code
    assert text in close["reply_text"]
    assert await asyncio.wait_for(client.reader.read(), HANG_S) == b""
    assert amqp.api.log.proposed == []
    assert {each["log_level"] for each in amqp.logs} <= {"debug"}


async def test_field_table_at_the_nesting_limit_is_accepted(amqp: Amqp) -> None:
    client = await greeted(amqp)
    client.write(start_ok(nested(limits.AMQP_TABLE_DEPTH_MAX)))
    assert (await client.control.receive()).name == "connection.tune"


@pytest.mark.parametrize("tuning", [{"frame_max": 4_095}, {"frame_max": 131_073}, {"channel_max": 2_048}])
async def test_tune_ok_with_frame_max_or_channel_max_out_of_range_closes_the_connection(
    amqp: Amqp, tuning: dict[str, int]
) -> None:
    close = await (await amqp.dial()).log_in(**tuning)
    assert close["reply_code"] == 530
    assert next(iter(tuning)) in close["reply_text"]


async def test_a_client_that_ignores_the_close_is_disconnected(amqp: Amqp) -> None:
    client = await greeted(amqp)
    client.write(start_ok(response=b"\0admin\0wrong"))
    assert b"ACCESS_REFUSED" in await asyncio.wait_for(client.reader.read(), HANG_S)


async def test_idle_and_slow_clients_are_disconnected_at_the_login_deadline(amqp: Amqp) -> None:
    silent, dripping, untuned, served = (
        await amqp.dial(),
        await greeted(amqp),
        await greeted(amqp),
        await amqp.channel(),
    )
    untuned.write(start_ok())
    assert (await untuned.control.receive()).name == "connection.tune"
    for byte in start_ok()[:10]:
        amqp.api.clock.now_s += limits.AMQP_LOGIN_S_MAX / 10
        dripping.write(bytes((byte,)))
        await asyncio.sleep(server._TICK_S)
    assert len(amqp.server._logging_in) == 3
    amqp.api.clock.now_s += 0.1
    assert [(await each.wait_for_end()).name for each in (silent, dripping, untuned)] == [END] * 3
    await served.call("queue.declare", queue="q")


async def test_pending_login_above_the_limit_waits_and_then_evicts_the_oldest(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "AMQP_LOGINS_MAX", 2)
    async with serving_amqp() as amqp:
        served, oldest, second = await amqp.channel(), await greeted(amqp), await greeted(amqp)
        waiting = asyncio.create_task(amqp.connect())
        await served.call("queue.declare", queue="q")
        assert not (await asyncio.wait([waiting], timeout=0.05))[0]
        amqp.api.clock.now_s += server._LOGIN_S_MIN
        await waiting
        assert (await oldest.wait_for_end()).name == END
        second.write(start_ok())
        assert (await second.control.receive()).name == "connection.tune"


async def test_connection_limit_is_checked_after_authentication_and_slots_are_reused() -> None:
    async with serving_amqp(capacity=2) as amqp:
        first, _ = await amqp.connect(), await amqp.connect()
        assert (await (await amqp.dial()).log_in(password="wrong"))["reply_code"] == 403
        close = await (await amqp.dial()).log_in()
        assert close["reply_code"] == 530
        assert "limit of 2 connections (amqp.max_connections)" in close["reply_text"]
        await first.drop()
        await wait_for(lambda: amqp.server.count().connections == 1, what="the first connection has ended")
        await amqp.connect()


async def test_wrong_passwords_throttle_the_user_across_connections(amqp: Amqp) -> None:
    await amqp.api.add_user("other")
    texts = set()
    for guess in range(limits.FAILED_LOGINS_PER_MINUTE):
        texts.add((await (await amqp.dial()).log_in(password=f"guess {guess}"))["reply_text"])
    assert texts == {(await (await amqp.dial()).log_in("nobody"))["reply_text"]}
    throttled = await (await amqp.dial()).log_in()
    assert throttled["reply_code"] == 403
    assert throttled["reply_text"] not in texts
    await amqp.connect("other")
    amqp.api.clock.now_s += limits.FAILED_LOGIN_BACKOFF_S_MIN
    await amqp.connect()
