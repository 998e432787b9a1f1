"""Spans and trace context, as OpenTelemetry's SDK records them."""

import asyncio
import contextlib
import subprocess
import sys
from collections.abc import AsyncIterator, Iterator

import pytest
from opentelemetry import baggage, context, trace
from opentelemetry.sdk.trace import ReadableSpan, TracerProvider
from opentelemetry.sdk.trace.export import SimpleSpanProcessor
from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter
from opentelemetry.trace import SpanKind, StatusCode

import sybline.testing
from sybline import limits, tracing

TRACEPARENT = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01"  # The example of W3C Trace Context.


class Recorder(InMemorySpanExporter):
    def __init__(self) -> None:
        super().__init__()
        self.provider = TracerProvider(shutdown_on_exit=False)
        self.provider.add_span_processor(SimpleSpanProcessor(self))
        self.start = self.provider.get_tracer("test").start_as_current_span

    def __getitem__(self, name: str) -> ReadableSpan:
        [span] = [each for each in self.get_finished_spans() if each.name == name]
        return span

    def assert_chain(self, *names: str) -> None:
        assert [self[each].parent.span_id for each in names[1:]] == [self[each].context.span_id for each in names[:-1]]


@pytest.fixture
def spans() -> Iterator[Recorder]:
    recorder = Recorder()
    tracing.instrument(recorder.provider)
    yield recorder
    tracing.uninstrument()


@pytest.fixture
async def broker() -> AsyncIterator[sybline.Broker]:
    async with sybline.testing.broker() as connected:
        await connected.create_queue("orders")
        yield connected


@pytest.mark.parametrize("method", ["publish", "publish_many", "send"])
async def test_trace_context_propagates_to_the_consumer(spans: Recorder, broker: sybline.Broker, method: str) -> None:
    headers, token = {"type": "order"}, context.attach(baggage.set_baggage("tenant", "shop"))
    async with broker.publisher() as publisher:
        with spans.start("checkout"):
            await getattr(publisher, method)("orders", [b"1"] if method == "publish_many" else b"1", headers=headers)
    context.detach(token)
    async with broker.consume("orders") as orders, await orders.receive() as message:
        with spans.start("charge"):
            assert (baggage.get_baggage("tenant"), message.headers["type"]) == ("shop", "order")
    spans.assert_chain("checkout", "publish orders", "process orders", "charge")
    publish, process = spans["publish orders"], spans["process orders"]
    assert (publish.kind, publish.attributes["messaging.operation.type"]) == (SpanKind.PRODUCER, "send")
    assert (process.kind, process.attributes["messaging.destination.name"]) == (SpanKind.CONSUMER, "orders")
    assert [each.context.span_id for each in process.links] == [publish.context.span_id]
    assert (headers, trace.get_current_span()) == ({"type": "order"}, trace.INVALID_SPAN)


@pytest.mark.parametrize("is_pipelined", [False, True])
def test_the_blocking_api_keeps_the_context_across_its_threads(spans: Recorder, *, is_pipelined: bool) -> None:
    def handle(message: sybline.BlockingMessage) -> None:
        with contextlib.nullcontext() if is_pipelined else message, spans.start("charge"):
            orders.stop()

    with sybline.testing.broker().blocking() as broker:
        broker.create_queue("orders")
        with broker.publisher() as publisher, spans.start("checkout"):
            (publisher.send if is_pipelined else broker.publish)("orders", b"1")
        orders = broker.consume("orders")
        orders.run(handle)
    spans.assert_chain("checkout", "publish orders", "process orders", "charge")


async def test_reply_span_joins_the_request_trace_and_its_name_omits_the_reply_queue(
    spans: Recorder, broker: sybline.Broker
) -> None:
    async def respond(message: sybline.Message) -> None:
        await message.reply(b"yes")
        orders.stop()

    orders = broker.consume("orders")
    await asyncio.gather(orders.run(respond), broker.request("orders", b"1"))
    spans.assert_chain("publish orders", "process orders", "publish")


async def test_publish_and_handler_errors_are_recorded_on_spans_and_still_raised(
    spans: Recorder, broker: sybline.Broker
) -> None:
    with pytest.raises(sybline.PublishError):
        await broker.publish("typo", b"1")
    await broker.publish("orders", b"1")
    async with broker.consume("orders") as orders:
        with pytest.raises(KeyError):
            async with await orders.receive():
                raise KeyError
        assert (await orders.receive()).failures == 1
    for name, error in (("publish typo", "KEY_NOT_FOUND"), ("process orders", "KeyError")):
        assert (spans[name].status.status_code, spans[name].attributes["error.type"]) == (StatusCode.ERROR, error)


@pytest.mark.parametrize("given", [TRACEPARENT, TRACEPARENT.encode()])
async def test_explicit_traceparent_header_becomes_the_parent_of_the_consumer_span(
    spans: Recorder, broker: sybline.Broker, given: str | bytes
) -> None:
    await broker.publish("orders", b"1", {"traceparent": given})
    async with broker.consume("orders") as orders, await orders.receive():
        pass
    assert spans["process orders"].parent.span_id == 0xB7AD6B7169203331


@pytest.mark.usefixtures("spans")
async def test_trace_headers_neither_break_deduplication_nor_exceed_the_header_count_limit(
    broker: sybline.Broker,
) -> None:
    for _ in range(2):
        await broker.publish("orders", b"1", {"type": "order"}, idempotency_key="7")
    await broker.publish("orders", b"2", {str(number): "" for number in range(limits.HEADERS_MAX)})
    assert (await broker.queue_info("orders")).ready == 2


async def test_instrumentation_is_idempotent_and_reversible(spans: Recorder, broker: sybline.Broker) -> None:
    tracing.instrument(spans.provider)
    await broker.publish("orders", b"1")
    tracing.uninstrument()
    await broker.publish("orders", b"2")
    assert len(spans.get_finished_spans()) == 1


@pytest.mark.slow
def test_client_imports_without_opentelemetry_and_tracing_names_the_missing_extra() -> None:
    program = "import sys; sys.modules['opentelemetry'] = None; from sybline import connect; import sybline.tracing"
    ran = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, timeout=120, check=False)
    assert ran.stderr.endswith("install sybline[opentelemetry]\n")


@pytest.mark.parametrize("operation", ["ack", "nack", "reject"])
async def test_settling_makes_one_span_in_the_trace_of_the_message_and_all_spans_name_the_server(
    spans: Recorder, broker: sybline.Broker, operation: str
) -> None:
    await broker.publish("orders", b"1")
    async with broker.consume("orders") as orders, await orders.receive() as message:
        await getattr(message, operation)()
    spans.assert_chain("publish orders", "process orders", f"{operation} orders")
    settle = spans[f"{operation} orders"]
    assert (settle.kind, settle.attributes["messaging.operation.type"]) == (SpanKind.CLIENT, "settle")
    assert [each.attributes["server.address"] for each in spans.get_finished_spans()] == ["memory"] * 3


async def test_ack_outside_a_handler_is_a_child_of_the_publish_span(spans: Recorder, broker: sybline.Broker) -> None:
    await broker.publish("orders", b"1")
    async with broker.consume("orders") as orders:
        await (await orders.receive()).ack()
    spans.assert_chain("publish orders", "ack orders")
