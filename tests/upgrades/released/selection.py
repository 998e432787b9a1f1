"""The plugin that chooses among the tests of a release, in that release's tree."""

import pytest

from tests.support.id_lists import IdList, is_in_share
from tests.upgrades.released.exceptions import TESTS


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--short", action="store_true", help="run the quick tests, and one share of the others")


@pytest.hookimpl(tryfirst=True)
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    left_out = set()
    for pattern in TESTS:
        listed = IdList([f"tests/{pattern}"])
        if not (found := {item for item in items if item.nodeid in listed}):
            raise pytest.UsageError(f"the exception {pattern} names no test of this release")
        left_out |= found
    if config.getoption("short"):
        slow = (item for item in items if item.get_closest_marker("slow") or item.get_closest_marker("integration"))
        left_out.update(item for item in slow if not is_in_share(item.nodeid))
    config.hook.pytest_deselected(items=list(left_out))
    items[:] = [item for item in items if item not in left_out]
