"""A plugin of pytest for the clients' suites: selects tests, groups them for xdist, and writes their outcomes."""

import json
import os
from pathlib import Path

import pytest
from xdist.remote import Producer
from xdist.scheduler import LoadScopeScheduling

_outcomes: dict[str, str] = {}


class BySharedNames(LoadScopeScheduling):
    """Sends the tests of aio-pika that use the same queue names to one worker.

    `--dist loadgroup` would do, but xdist 3.8 ignores the groups under pytest 9.2.
    """

    def _split_scope(self, nodeid: str) -> str:
        file, *_, function = nodeid.partition("[")[0].split("::")
        if file.endswith(("/test_amqp.py", "/test_amqp_robust.py")):
            return function
        return "rpc" if "rpc" in file else file


def pytest_xdist_make_scheduler(config: pytest.Config, log: Producer) -> BySharedNames:
    return BySharedNames(config, log)


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Function]) -> None:
    selection = json.loads(Path(os.environ["SUITE_SELECTION"]).read_text())
    ids, left_out = selection["ids"], selection["left_out"]

    def is_wanted(item: pytest.Item) -> bool:
        test = item.nodeid
        return not (left_out and left_out in test.lower()) and (ids is None or test in ids)

    config.hook.pytest_deselected(items=[item for item in items if not is_wanted(item)])
    items[:] = filter(is_wanted, items)


def pytest_runtest_logreport(report: pytest.TestReport) -> None:
    if "PYTEST_XDIST_WORKER" in os.environ:
        return
    test = report.nodeid
    if (report.when == "call" or not report.passed) and _outcomes.get(test) != "failed":
        _outcomes[test] = report.outcome
        with Path(os.environ["SUITE_OUTCOMES"]).open("a") as file:  # a later line overrides an earlier one
            file.write(f"{report.outcome}\t{test}\n")
