"""The tests of the clients' suites that are known to fail, and why."""

from typing import NamedTuple


class KnownFailure(NamedTuple):
    suite: str
    test: str  # a part of the test's id
    reason: str
    brokers: tuple[str, ...] = ("sybline",)


BOTH = ("sybline", "rabbitmq")
_ONLY_RABBITMQ = "for any product but RabbitMQ it tests nothing, and leaves a connection open that goleak reports"
KNOWN_FAILURES = (
    KnownFailure("go", "TestIntegrationRecoverNotImplemented", _ONLY_RABBITMQ),
    KnownFailure("go", "TestRabbitMQQueueNackMultipleRequeue", _ONLY_RABBITMQ),
    KnownFailure("go", "TestRabbitMQQueueTTLGet", _ONLY_RABBITMQ),
    KnownFailure("aio-pika", "::test_big_message", "22 MB is over Sybline's 4 MiB and RabbitMQ's 16 MiB", BOTH),
    KnownFailure("aio-pika", "::test_leak_unclosed_channel", "asserts that the client frees its own objects", BOTH),
)


def reason_for(broker: str, suite: str, test: str) -> str | None:
    """Return why a test may fail, or None if it must pass."""
    for known in KNOWN_FAILURES:
        if broker in known.brokers and suite == known.suite and known.test in test:
            return known.reason
    return None
