"""Applies kombu's transport-neutral integration tests to Sybline. It is copied beside them, and runs only there."""

import os
from contextlib import suppress

import kombu
import pytest

from . import common

LIVE, DEAD = os.environ["TEST_BROKER"], os.environ["TEST_DEAD_BROKER"]


@pytest.fixture
def connection() -> kombu.Connection:
    return kombu.Connection(LIVE)


@pytest.fixture
def invalid_connection() -> kombu.Connection:
    return kombu.Connection(DEAD)


@pytest.fixture
def failover_connection() -> kombu.Connection:
    return kombu.Connection(f"{DEAD};{LIVE}")


class test_basic(common.BasicFunctionality): ...


class test_exchanges(common.BaseExchangeTypes): ...


class test_ttl(common.BaseTimeToLive): ...


class DrainingConnection(kombu.Connection):
    def drain_events(self, timeout: float) -> None:
        """Deliver messages until no further one arrives."""
        super().drain_events(timeout=timeout)
        with suppress(TimeoutError):
            while True:
                super().drain_events(timeout=timeout)


class test_priority(common.BasePriority):
    """Two of these tests call `drain_events` once for several messages.

    py-amqp delivers the rest while it cancels the consumer. Sybline requeues them, so that other workers get them.
    """

    @pytest.fixture
    def connection(self, request: pytest.FixtureRequest) -> kombu.Connection:
        drains_once = request.node.name in ("test_publish_consume", "test_publish_requeue_consume")
        return (DrainingConnection if drains_once else kombu.Connection)(LIVE)


class test_message(common.BaseMessage): ...


class test_event_loop(common.BaseEventLoop): ...


class test_failover(common.BaseFailover): ...
