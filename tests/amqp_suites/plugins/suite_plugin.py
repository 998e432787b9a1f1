"""A plugin of pytest for the clients' suites: selects tests, groups them for xdist, and writes their outcomes."""

import json
import os
from pathlib import Path

import pytest

_outcomes: dict[str, str] = {}


@pytest.hookimpl(tryfirst=True)  # xdist reads the groups in this hook too
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Function]) -> None:
    selection = json.loads(Path(os.environ["SUITE_SELECTION"]).read_text())
    ids, left_out = selection["ids"], selection["left_out"]

    def is_wanted(item: pytest.Item) -> bool:
        return not (left_out and left_out in item.nodeid.lower()) and (ids is None or item.nodeid in ids)

    config.hook.pytest_deselected(items=[item for item in items if not is_wanted(item)])
    items[:] = filter(is_wanted, items)
    for item in items:
        item.add_marker(pytest.mark.xdist_group(_group(item)))


def _group(item: pytest.Function) -> str:
    """Return the same name for tests of aio-pika that use the same queue names, and so cannot run concurrently."""
    if item.path.name in ("test_amqp.py", "test_amqp_robust.py"):
        return item.originalname
    return "rpc" if "rpc" in item.path.name else item.path.stem


def pytest_runtest_logreport(report: pytest.TestReport) -> None:
    if "PYTEST_XDIST_WORKER" in os.environ:
        return
    test = report.nodeid
    if test.rfind("@") > test.rfind("]"):  # xdist appends the group
        test = test.rpartition("@")[0]
    if (report.when == "call" or not report.passed) and _outcomes.get(test) != "failed":
        _outcomes[test] = report.outcome
        with Path(os.environ["SUITE_OUTCOMES"]).open("a") as file:  # a later line overrides an earlier one
            file.write(f"{report.outcome}\t{test}\n")
