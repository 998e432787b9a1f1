"""Each comparison starts two members, so they start by forks."""

from collections.abc import Iterator

import pytest

from sybline.util.operating_system import IS_LINUX
from tests.support.cluster import started_by_forks


@pytest.fixture(scope="session", autouse=IS_LINUX)
def _forks() -> Iterator[None]:
    with started_by_forks():
        yield
