"""Hooks into the AMQP libraries, as tracers do. None of them exports anything."""

from functools import wraps

TRACE = {"traceparent": "00-1-1-01"}


def append_header_in_pika():
    """Do what New Relic does inside a transaction."""
    from pika.channel import Channel

    @wraps(publish := Channel.basic_publish)
    def traced(self, exchange, routing_key, body, properties=None, mandatory=False):
        properties.headers = (properties.headers or {}) | TRACE
        return publish(self, exchange, routing_key, body, properties, mandatory)

    Channel.basic_publish = traced


def append_header_in_py_amqp():
    """Do what SkyWalking does."""
    from amqp import Channel

    @wraps(publish := Channel._basic_publish)
    def traced(self, message, *values, **options):
        message.properties.setdefault("application_headers", {}).update(TRACE)
        return publish(self, message, *values, **options)

    Channel.basic_publish = Channel._basic_publish = traced


def instrument_pika(channel=None):
    """Apply OpenTelemetry's instrumentation to all later channels, or to one that is open."""
    from opentelemetry.instrumentation.pika import PikaInstrumentor
    from opentelemetry.sdk.resources import Resource
    from opentelemetry.sdk.trace import TracerProvider

    provider = TracerProvider(resource=Resource.get_empty())
    if channel is None:
        PikaInstrumentor().instrument(tracer_provider=provider)
    else:
        PikaInstrumentor.instrument_channel(channel, tracer_provider=provider)
