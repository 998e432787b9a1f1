"""Applies kombu's transport-neutral integration tests to Sybline. It is copied beside them, and runs only there."""

import os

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


class test_priority(common.BasePriority): ...


class test_message(common.BaseMessage): ...


class test_event_loop(common.BaseEventLoop): ...


class test_failover(common.BaseFailover): ...
