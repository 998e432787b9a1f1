"""The order and the fixtures of the tests with real processes."""

import pytest

from tests.support.cluster_fixtures import *  # noqa: F403

# By their duration. They begin first, so that the run does not wait for one of them at the end.
LONGEST = (
    "test_membership",
    "test_backup",
    "test_dev",
    "test_durability",
    "test_disk_faults",
    "test_chaos_quick",
    "test_mixed_versions",
    "test_power_loss",
    "test_old_clients",
    "test_damaged_files",
    "test_full_disk",
    "test_celery",
    "test_accounts_on_members",
    "test_recovery",
    "test_startup",
    "test_limits",
)


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Put the longest modules first; all others stay where they are."""
    places = {name: place for place, name in enumerate(LONGEST)}
    items.sort(key=lambda item: places.get(item.path.stem, len(places)))
