"""Replaces the parts of aio-pika's conftest.py that need Docker or do not concern the broker."""

import os

import pytest
from yarl import URL


def pytest_configure() -> None:
    """Do not look for Docker."""


@pytest.fixture(scope="session")
def amqp_direct_url() -> URL:
    return URL(os.environ["AMQP_URL"]).with_path("//")


@pytest.fixture
def memory_tracer() -> None:
    """Do not trace the client's allocations, which takes most of the suite's processor time."""
