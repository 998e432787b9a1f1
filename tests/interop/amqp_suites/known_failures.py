"""The tests of the clients' suites that are known to fail, and why."""

from typing import NamedTuple


class KnownFailure(NamedTuple):
    suite: str
    test: str  # a part of the test's id
    reason: str
    brokers: tuple[str, ...] = ("sybline",)


BOTH = ("sybline", "rabbitmq")
_OURS = ("sybline",)
_ONLY_RABBITMQ = "for any product but RabbitMQ it tests nothing, and leaves a connection open that goleak reports"
KNOWN_FAILURES: tuple[KnownFailure, ...] = (
    KnownFailure("management", "nagios", "two checks expect a node whose name begins with rabbit@", ("rabbitmq",)),
    KnownFailure("go", "TestIntegrationRecoverNotImplemented", _ONLY_RABBITMQ),
    KnownFailure("go", "TestRabbitMQQueueNackMultipleRequeue", _ONLY_RABBITMQ),
    KnownFailure("go", "TestRabbitMQQueueTTLGet", _ONLY_RABBITMQ),
    KnownFailure("aio-pika", "::test_big_message", "22 MB is over Sybline's 4 MiB and RabbitMQ's 16 MiB", BOTH),
    KnownFailure("aio-pika", "::test_leak_unclosed_channel", "asserts that the client frees its own objects", BOTH),
)
# The specs of rabbit-hole, by a part of their names.
_RABBIT_HOLE = (
    ("it expects port 5672", BOTH, ("ProtocolPorts", "port-listener/5672")),
    (
        "it expects samples of a queue's length",
        BOTH,
        ("GET /queues with arguments", "GET /queues/{vhost} with arguments"),
    ),
    (
        "it compares the text of connection.close",
        _OURS,
        ("DELETE /api/connections/{name}", "invoked by an administrator"),
    ),
    ("a connection has no field `host`", _OURS, ("GET /connections when there", "GET /connections paged")),
    (
        "the route is not supported",
        _OURS,
        (
            *("PUT /cluster-name", "user-limits / sets", "Global parameters"),
            *("lists deprecated feature flags", "certificate-expiration"),
        ),
    ),
)
KNOWN_FAILURES += tuple(
    KnownFailure("management", test, reason, brokers) for reason, brokers, tests in _RABBIT_HOLE for test in tests
)


def reason_for(broker: str, suite: str, test: str) -> str | None:
    """Return why a test may fail, or None if it must pass."""
    for known in KNOWN_FAILURES:
        if broker in known.brokers and suite == known.suite and known.test in test:
            return known.reason
    return None
