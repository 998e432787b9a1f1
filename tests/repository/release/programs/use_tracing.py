"""Prints the trace id that a handler sees. The API alone passes a context on, so the SDK is not installed."""

import sys

from opentelemetry import trace

import sybline.tracing

QUEUE = sys.argv[1]

sybline.tracing.instrument()
with sybline.connect().blocking() as broker:
    broker.create_queue(QUEUE)
    with trace.use_span(trace.NonRecordingSpan(trace.SpanContext(trace_id=7, span_id=1, is_remote=False))):
        broker.publish(QUEUE, b"traced")
    with broker.consume(QUEUE) as consumer, consumer.receive():
        print(trace.get_current_span().get_span_context().trace_id)
