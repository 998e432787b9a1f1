"""OpenTelemetry tracing for the Python client: `sybline.tracing.instrument()`.

Like OpenTelemetry's own instrumentations, it wraps the client's methods. So the client has no tracing code, and pays
nothing while tracing is off. Spans follow the semantic conventions for messaging.
"""

import inspect
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import AbstractContextManager, ExitStack, contextmanager
from functools import wraps
from typing import Any, Final, TypeAlias

from sybline import limits
from sybline.addresses import host_and_port
from sybline.client import base_broker
from sybline.client.blocking import BlockingPublisher
from sybline.client.connections.connection import Connection
from sybline.client.consuming import handlers
from sybline.client.consuming.blocking_consumer import BlockingMessage
from sybline.client.consuming.message import Message
from sybline.client.errors import BrokerError
from sybline.client.headers import NO_HEADERS, Headers
from sybline.client.publishing.payload import Body, to_batch
from sybline.client.publishing.publish_options import PublishOptions
from sybline.client.publishing.publisher import Publisher

try:
    from opentelemetry import propagate, trace
    from opentelemetry.context import Context, attach, detach, get_current
except ModuleNotFoundError as error:
    raise ModuleNotFoundError("tracing needs OpenTelemetry: install sybline[opentelemetry]", name=error.name) from error

__all__ = ["instrument", "uninstrument"]

_Call: TypeAlias = Callable[..., Any]
_Message: TypeAlias = Message | BlockingMessage
_Attributes: TypeAlias = dict[str, str | int | bool]
_ROUTING_KEY: Final = "messaging.sybline.destination.routing_key"
_installed: Final = ExitStack()


def instrument(tracer_provider: trace.TracerProvider | None = None) -> None:
    """Trace the publishes, message handlers and acks of all brokers in this process. A second call replaces the first.

    Args:
        tracer_provider: Default: the global one.
    """
    uninstrument()
    spans = _Spans(trace.get_tracer("sybline", tracer_provider=tracer_provider))
    publishing, processing = _PublishWrappers(spans), _ProcessWrappers(spans)
    _wrap(Publisher, "publish_checked", publishing.publish)
    _wrap(Publisher, "publish_many", publishing.publish_many)
    _wrap(Publisher, "send", publishing.send)
    _wrap(BlockingPublisher, "send", publishing.send_blocking)
    _wrap(base_broker, "publish_idempotently", publishing.publish_idempotently)
    _wrap(Message, "__aenter__", processing.enter)
    _wrap(Message, "__aexit__", processing.exit)
    _wrap(BlockingMessage, "__enter__", processing.enter)
    _wrap(BlockingMessage, "__exit__", processing.exit)
    _wrap(Message, "_settle", spans.settle)
    _wrap(handlers, "handle_async", processing.handle)
    _wrap(handlers, "handle_blocking", processing.handle_blocking)


def uninstrument() -> None:
    """Stop tracing."""
    _installed.close()


def _wrap(owner: object, name: str, wrapper: _Call) -> None:
    """Replace a function by a wrapper, whose first argument is the original."""
    original = getattr(owner, name)
    setattr(owner, name, wraps(original)(lambda *values, **options: wrapper(original, *values, **options)))
    _installed.callback(setattr, owner, name, original)


class _Spans:
    """Creates publish, process and settle spans."""

    def __init__(self, tracer: trace.Tracer) -> None:
        self._tracer = tracer
        self._processing: set[_Message] = set()

    @contextmanager
    def publish(
        self, connection: Connection, key: str, exchange: str, headers: Headers, count: int | None = None
    ) -> Iterator[Headers]:
        """Trace a publish, and yield its headers with the trace context added. An existing context is kept."""
        attributes: _Attributes = {
            "messaging.operation.type": "send",
            _ROUTING_KEY: key,
            **_describe_server(connection),
        }
        if count is not None:
            attributes["messaging.batch.message_count"] = count
        is_valid = isinstance(headers, Mapping)  # Otherwise the client raises its own error.
        links = _link_to(_extract_trace_context(headers)) if is_valid else []
        kind = trace.SpanKind.CLIENT if links else trace.SpanKind.PRODUCER
        with self._span("publish", str(exchange or key), attributes, kind, links):
            yield _inject_trace_context(headers) if is_valid and not links else headers

    @contextmanager
    def process(self, message: _Message) -> Iterator[None]:
        """Trace the handling of a message, as a child of the span that published it."""
        if message in self._processing:  # A handler of `run` has a `with message:` block.
            yield
            return
        stream = (message._message if isinstance(message, BlockingMessage) else message)._stream
        attributes: _Attributes = {
            "messaging.operation.type": "process",
            "messaging.message.id": str(message.id),
            "messaging.message.body.size": len(message.body),
            "messaging.sybline.message.delivery_count": message.deliveries,
            _ROUTING_KEY: message.routing_key,
            **_describe_server(stream.publisher._connection),
        }
        published = _extract_trace_context(message.headers)
        with ExitStack() as stack:
            if links := _link_to(published):
                links += _link_to(get_current())
                stack.callback(detach, attach(published))  # It has the baggage too.
            self._processing.add(message)
            stack.callback(self._processing.discard, message)
            with self._span("process", stream.queue, attributes, trace.SpanKind.CONSUMER, links):
                yield

    def settle(self, call: _Call, message: Message, kind: str, *values: Any, **options: Any) -> Any:
        """Trace the first ack, nack or reject of a message, in the trace that published it."""
        if message._request or message._is_held:
            return call(message, kind, *values, **options)
        stream, published = message._stream, _extract_trace_context(message.headers)
        operation = {"done": "ack", "returned": "nack", "rejected": "reject"}[kind]
        attributes: _Attributes = {
            "messaging.operation.type": "settle",
            "messaging.message.id": str(message.id),
            **_describe_server(stream.publisher._connection),
        }
        with ExitStack() as stack:
            links, current = _link_to(published), trace.get_current_span().get_span_context()
            if links and links[0].context.trace_id != current.trace_id:  # Otherwise its parent is the handler's span.
                stack.callback(detach, attach(published))
            with self._span(operation, stream.queue, attributes, trace.SpanKind.CLIENT, links):
                return call(message, kind, *values, **options)

    @contextmanager
    def _span(
        self, operation: str, destination: str, attributes: _Attributes, kind: trace.SpanKind, links: list[trace.Link]
    ) -> Iterator[None]:
        name = f"{operation} {destination}"
        attributes |= {
            "messaging.system": "sybline",
            "messaging.operation.name": operation,
            "messaging.destination.name": destination,
        }
        if destination.startswith((limits.REPLY_QUEUE_PREFIX, "amq.gen-", "amq.rabbitmq.reply-to")):
            name, attributes["messaging.destination.temporary"] = operation, True  # Span names must not be random.
        with self._tracer.start_as_current_span(name, kind=kind, attributes=attributes, links=links) as span:
            try:
                yield
            except Exception as error:  # The span records any error, which is raised again.
                reason = error.reason if isinstance(error, BrokerError) else ""
                span.set_attribute("error.type", reason or type(error).__qualname__)
                raise


def _describe_server(connection: Connection) -> _Attributes:
    """Return the attributes of the member that a connection uses now."""
    address = connection.members.address
    try:
        host, port = host_and_port(address)
    except ValueError:  # It is a gRPC target without a port, such as a Unix socket.
        return {"server.address": address}
    return {"server.address": host, "server.port": port}


def _extract_trace_context(headers: Headers) -> Context:
    """Return the trace context of a message. Some AMQP clients send its headers as bytes."""
    texts = {name: each.decode("latin-1") if isinstance(each, bytes) else str(each) for name, each in headers.items()}
    return propagate.extract(texts, Context())


def _inject_trace_context(headers: Headers) -> Headers:
    """Return the headers with the current trace context added, unless that exceeds the header limit."""
    traced = dict(headers)
    propagate.inject(traced)
    return traced if len(traced) <= limits.HEADERS_MAX else headers


def _link_to(context: Context) -> list[trace.Link]:
    span = trace.get_current_span(context).get_span_context()
    return [trace.Link(span)] if span.is_valid else []


class _PublishWrappers:
    """Tracing wrappers for the publish methods, which requests, replies and the blocking API also use."""

    def __init__(self, spans: _Spans) -> None:
        self._span = spans.publish

    async def publish(
        self,
        call: _Call,
        publisher: Publisher,
        key: str,
        body: Body,
        headers: Headers,
        options: PublishOptions | None,
        timeout: float | None,  # noqa: ASYNC109 - as in the wrapped method
    ) -> Any:
        with self._span(
            publisher._connection, key, options.exchange if options else "", headers or NO_HEADERS
        ) as traced:
            return await call(publisher, key, body, traced, options, timeout)

    async def publish_many(
        self,
        call: _Call,
        publisher: Publisher,
        key: str,
        bodies: Iterable[Body],
        headers: Headers = NO_HEADERS,
        **options: Any,
    ) -> Any:
        batch = to_batch(bodies)
        with self._span(
            publisher._connection, key, options.get("exchange", ""), headers or NO_HEADERS, len(batch)
        ) as traced:
            return await call(publisher, key, batch, traced, **options)

    async def send(
        self, call: _Call, publisher: Publisher, key: str, body: Body, headers: Headers = NO_HEADERS, **options: Any
    ) -> None:
        with self._span(publisher._connection, key, options.get("exchange", ""), headers or NO_HEADERS) as traced:
            await call(publisher, key, body, traced, **options)

    def send_blocking(
        self,
        call: _Call,
        publisher: BlockingPublisher,
        key: str,
        body: Body,
        headers: Headers = NO_HEADERS,
        **options: Any,
    ) -> None:
        connection = publisher._publisher._connection
        with self._span(connection, key, options.get("exchange", ""), headers or NO_HEADERS) as traced:
            call(publisher, key, body, traced, **options)

    async def publish_idempotently(
        self,
        call: _Call,
        connection: Connection,
        key: str,
        body: Body,
        headers: Headers,
        options: PublishOptions,
        **more: Any,
    ) -> Any:
        """Trace an idempotent publish without adding the trace context to its headers.

        A retry would carry a different trace context, so the broker would reject it as a different message.
        """
        with self._span(connection, key, options.exchange, headers):
            return await call(connection, key, body, headers, options, **more)


class _ProcessWrappers:
    """Tracing wrappers for `with message:` blocks and for the message handlers passed to `run`."""

    def __init__(self, spans: _Spans) -> None:
        self._span = spans.process
        self._blocks: dict[_Message, list[AbstractContextManager[None]]] = {}

    def enter(self, call: _Call, message: _Message) -> Any:
        span = self._span(message)
        span.__enter__()
        self._blocks.setdefault(message, []).append(span)
        return call(message)

    def exit(self, call: _Call, message: _Message, *exception: Any) -> Any:
        if spans := self._blocks.get(message):
            spans.pop().__exit__(*exception)
            if not spans:
                del self._blocks[message]
        return call(message, *exception)

    async def handle(self, call: _Call, message: Message, handle: _Call, *values: Any) -> None:
        async def traced(_: Message) -> Any:
            with self._span(message):
                result = handle(message)
                return await result if inspect.isawaitable(result) else result

        await call(message, traced, *values)

    def handle_blocking(self, call: _Call, message: _Message, handle: _Call, *values: Any, **options: Any) -> None:
        def traced(_: _Message) -> Any:
            with self._span(message):
                return handle(message)

        call(message, traced, *values, **options)
