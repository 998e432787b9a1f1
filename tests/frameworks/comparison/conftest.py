"""What all comparisons share."""

from collections.abc import Iterator

import pytest

from sybline.util.operating_system import IS_LINUX
from tests.frameworks.comparison.harness import IS_LONG
from tests.support.cluster import started_by_forks


def pytest_itemcollected(item: pytest.Item) -> None:
    """With FORM=long, the tests of CI have more cases too, so `make test SUITE=long` runs them all."""
    if IS_LONG:
        item.add_marker("long_form")


@pytest.fixture(scope="session", autouse=IS_LINUX)
def _forks() -> Iterator[None]:
    """Each comparison starts two members, so they start by forks."""
    with started_by_forks():
        yield
