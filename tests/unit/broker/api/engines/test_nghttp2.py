"""The nghttp2 engine: engine selection, library callbacks, and reading without a task."""

import asyncio
import contextlib
from collections.abc import AsyncIterator, Awaitable, Callable
from dataclasses import replace
from typing import Any

import grpc
import pytest
from structlog.testing import capture_logs

from sybline import limits
from sybline.api.engines.interface import EngineUnavailableError
from sybline.api.engines.nghttp2 import library
from sybline.api.engines.selection import select_engine
from tests.support import raw_http2 as h2
from tests.support.api_server import Api
from tests.support.engines import require_nghttp2
from tests.support.raw_http2 import raw_client
from tests.support.waiting import wait_for

PATH = "/test/Method"


@contextlib.asynccontextmanager
async def serving(api: Api, serve: Callable[[Any], Awaitable[None]], **changes: Any) -> AsyncIterator[int]:
    """Serve one streaming method, and yield the port."""
    require_nghttp2()
    engine, _ = select_engine("nghttp2")
    handler = grpc.stream_stream_rpc_method_handler(lambda _, context: serve(context))
    service = grpc.method_handlers_generic_handler("test", {"Method": handler})
    try:
        yield await engine.start(replace(api.server.build_listener(), port=0, services=[service], **changes))
    finally:
        await engine.stop(0.0)
        await engine.wait_stopped()


async def echo(context: Any) -> None:
    await context.read_each(lambda request: context.try_write(request) and request != b"stop")


# --- selection ---
@pytest.mark.parametrize(("file", "reason"), [("libnothing.so.0", "cannot be loaded"), (None, "lacks the fix for CVE")])
def test_without_a_usable_libnghttp2_auto_selects_grpcio_and_selecting_nghttp2_fails(
    monkeypatch: pytest.MonkeyPatch, file: str | None, reason: str
) -> None:
    monkeypatch.setattr(library, "FILE_NAME", file)  # None is the interpreter, which lacks every function.
    monkeypatch.setattr("sybline.api.engines.selection.load_library", library.load_library.__wrapped__)
    engine, because = select_engine("auto")
    assert engine.name == "grpcio"
    assert reason in because
    with pytest.raises(EngineUnavailableError, match=f"grpc.engine is nghttp2, but .*{reason}.*; install libnghttp2"):
        select_engine("nghttp2")


def test_engine_auto_selects_nghttp2_if_available() -> None:
    require_nghttp2()
    engine, because = select_engine("auto")
    assert (engine.name, because) == ("nghttp2", "")


# --- bugs ---
@pytest.mark.parametrize("callback", ["start", "on_data", "on_half_close", "fill"])
async def test_an_exception_in_a_callback_of_the_library_ends_only_its_connection(api: Api, callback: str) -> None:
    async with serving(api, echo) as port, raw_client(port) as raw, raw_client(port) as other:
        with capture_logs() as logs, pytest.MonkeyPatch.context() as patch:
            patch.setattr(f"sybline.api.engines.nghttp2.stream.Stream.{callback}", lambda *_: 1 / 0)
            raw.send(h2.call(1, PATH))
            await raw.until_closed()
        assert [(each["event"], type(each["exc_info"])) for each in logs] == [
            ("grpc_connection_failed", ZeroDivisionError)
        ]
        other.send(h2.call(1, PATH))
        assert await other.status(1) == "0"


async def test_call_context_does_not_call_nghttp2_after_its_connection_closes(api: Api) -> None:
    contexts, done = [], []

    async def keep(context: Any) -> None:
        context.add_done_callback(done.append)
        contexts.append(context)
        await asyncio.Event().wait()

    async with serving(api, keep) as port:
        async with raw_client(port) as raw:
            raw.send(h2.headers(1, PATH), h2.data(1, h2.message(bytes(40_000)), ends=False), h2.ping())
            await raw.until(lambda: raw.ping_acks)
        await wait_for(lambda: done, what="the end of the call")
    (context,) = contexts
    assert (await context.read(), await context.read()) == (bytes(40_000), grpc.aio.EOF)
    assert not context.try_write(b"")
    with pytest.raises(grpc.aio.InternalError):
        await context.write(b"")
    with pytest.raises(grpc.aio.AbortError):
        await context.abort(grpc.StatusCode.ABORTED)
    with pytest.raises(AttributeError):
        context._owner.session.submit_data(1)


async def test_exception_while_dispatching_a_request_fails_only_its_call(api: Api) -> None:
    async def divide(context: Any) -> None:
        await context.read_each(lambda request: context.try_write(b"%d" % (1 // len(request))))

    async with serving(api, divide) as port, raw_client(port) as raw:
        raw.send(h2.headers(1, PATH), h2.data(1, h2.message(b"x"), ends=False))
        await raw.until(lambda: raw.bodies[1])
        with capture_logs() as logs:
            raw.send(h2.data(1, h2.message(b""), ends=False), h2.call(3, PATH, b"x"))
            assert (await raw.status(1), await raw.status(3)) == ("13", "0")
        assert [each["event"] for each in logs] == ["grpc_handler_failed"]


# --- reading and writing ---
async def test_requests_are_dispatched_in_order_until_the_handler_stops(api: Api) -> None:
    async with serving(api, echo) as port, raw_client(port) as raw:
        raw.send(h2.headers(1, PATH), h2.data(1, h2.message(b"a") + h2.message(b"bb")[:6], ends=False))
        await raw.until(lambda: raw.bodies[1])
        raw.send(h2.data(1, b"b" + h2.message(b"stop") + h2.message(b"unread"), ends=False))
        assert await raw.status(1) == "0"
        assert raw.bodies[1] == b"".join(map(h2.message, (b"a", b"bb", b"stop")))


async def test_flush_sends_responses_at_once_but_never_from_a_callback_of_the_library(api: Api) -> None:
    unsent_bytes, was_in_callback = [], []

    async def serve(context: Any) -> None:
        def flush_when_done(_: object) -> None:
            shared.flush_soon(lambda: was_in_callback.append(shared.is_in_callback))
            shared.flush()

        shared = context._owner.shared
        context.add_done_callback(flush_when_done)
        await context.read()
        context.try_write(b"a response")
        shared.flush()
        unsent_bytes.append(context._unsent_bytes)

    async with serving(api, serve) as port, raw_client(port) as raw:
        raw.send(h2.call(1, PATH))
        assert await raw.status(1) == "0"
        await wait_for(lambda: was_in_callback, what="the deferred flush")
    assert (unsent_bytes, was_in_callback) == ([0], [False])


async def test_ping_ack_is_delayed_only_after_small_responses(api: Api, monkeypatch: pytest.MonkeyPatch) -> None:
    async with serving(api, echo) as port, raw_client(port) as raw:
        monkeypatch.setattr("sybline.api.engines.nghttp2.connection._PING_ACK_DELAY_S", 3_600)
        raw.send(h2.ping(b"when new"), h2.call(1, PATH))
        await raw.status(1)
        raw.send(h2.ping(b"is later"), h2.call(3, PATH))
        await raw.status(3)
        assert raw.ping_acks == [b"when new"]
        raw.send(h2.call(5, PATH, bytes(20_000)))
        await raw.until(lambda: raw.ping_acks == [b"when new", b"is later"])


@pytest.mark.parametrize(
    ("field", "http_status"),
    [((":method", "GET"), "405"), (("content-type", "text/plain"), "415"), (("grpc-timeout", "soon"), "200")],
)
async def test_a_request_that_is_not_grpc_is_rejected_with_the_reason(
    api: Api, field: tuple[str, str], http_status: str
) -> None:
    async with serving(api, echo) as port, raw_client(port) as raw:
        raw.send(h2.call(1, PATH, more=[field]))
        assert (await raw.status(1), raw.fields[1][":status"]) == ("13", http_status)
        assert field[0].strip(":").replace("content-", "") in raw.fields[1]["grpc-message"]


async def test_a_header_with_a_zero_byte_is_rejected_and_not_cut_short(api: Api) -> None:
    async with serving(api, echo) as port, raw_client(port) as raw:
        raw.send(h2.call(1, PATH, more=[("syb-vhost", "shop\0floor")]))
        assert (await raw.status(1), raw.fields[1]["grpc-message"]) == ("13", "a header contains a NUL byte")


# --- the end of a connection ---
async def test_streaming_rpc_survives_the_cancellation_of_many_other_calls(
    api: Api, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with serving(api, echo) as port:
        monkeypatch.setattr(limits, "GRPC_OVERHEAD_FRAMES_MAX", 100)
        monkeypatch.setattr(limits, "GRPC_OVERHEAD_FRAMES_PER_S", 0)
        async with raw_client(port) as raw:
            with capture_logs() as logs:
                raw.send(h2.headers(1, PATH), *(h2.headers(each, PATH) + h2.reset(each) for each in range(3, 163, 2)))
                await raw.until(lambda: raw.goaways)
            raw.send(h2.data(1, h2.message(b"still served")))
            assert (await raw.status(1), raw.bodies[1]) == ("0", h2.message(b"still served"))
    assert [(each["log_level"], each["reason"]) for each in logs] == [("warning", "too_many_control_frames")]


async def test_late_data_frames_of_a_rejected_call_do_not_close_the_connection(api: Api) -> None:
    """libnghttp2 1.67 and 1.68 tolerate only 1,000 such frames by default."""
    async with serving(api, echo) as port, raw_client(port) as raw:
        raw.send(h2.headers(1, "/nobody/Serves"))
        await raw.until(lambda: raw.resets)
        raw.send(h2.data(1, b"late", ends=False) * 4_000, h2.call(3, PATH))
        assert await raw.status(3) == "0"


@pytest.mark.slow
async def test_slow_client_gets_its_whole_response_after_max_connection_age(
    api: Api, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def respond(context: Any) -> None:
        await context.read()
        await context.write(bytes(900_000))

    require_nghttp2()
    monkeypatch.setattr("sybline.api.engines.nghttp2.wire._LINGER_S", 0.01)
    async with serving(api, respond, connection_age_s=0.1) as port, raw_client(port, window=2**30) as raw:
        raw.send(h2.window_update(0, 2**30), h2.headers(1, PATH))
        await raw.until(lambda: raw.pings)
        raw.send(h2.ping(raw.pings[-1], is_ack=True), h2.data(1, h2.message(b"")))
        for size in range(100_000, 900_000, 100_000):
            await asyncio.sleep(0.05)  # This is the slow link.
            raw.send(h2.window_update(0, 1))  # A closed socket would respond with a reset.
            await raw.until(lambda size=size: len(raw.bodies[1]) >= size)
        assert (await raw.status(1), len(raw.bodies[1])) == ("0", 900_005)
