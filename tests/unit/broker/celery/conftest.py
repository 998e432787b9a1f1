"""Lets each test see the warnings that a process logs only once."""

import pytest
from sybline.celery.transport import notices


@pytest.fixture(autouse=True)
def _forget_notices() -> None:
    notices._occurrence_counter.cache_clear()
