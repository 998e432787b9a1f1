"""Chooses the long forms: a share of them for a CI run, or those that `make test SUITE=long` has not passed yet."""

from pathlib import Path

import pytest

from tests.support.id_lists import is_in_share, read_list

LONG_FORMS = read_list(Path(__file__).parents[1] / "long_forms.txt")
_IN_SHARE = ("long form", True)  # A property of a test's reports.


def find_long_forms(items: list[pytest.Item]) -> set[pytest.Item]:
    """Return the listed and the marked tests, and each slow test's repeats with further seeds."""
    found, seeded = set(), set()
    for item in items:
        others = dict(item.callspec.params) if hasattr(item, "callspec") else {}
        if item.nodeid in LONG_FORMS or item.get_closest_marker("long_form"):
            found.add(item)
        elif others.pop("seed", None) is not None and item.get_closest_marker("slow") and "regression" not in item.name:
            if (case := (item.path, item.originalname, repr(others))) in seeded:
                found.add(item)
            seeded.add(case)
    return found


def deselect(config: pytest.Config, items: list[pytest.Item], unwanted: set[pytest.Item]) -> None:
    config.hook.pytest_deselected(items=list(unwanted))
    items[:] = [item for item in items if item not in unwanted]


class ShortRun:
    """A plugin that leaves out the long forms, apart from one share, which it prints."""

    def pytest_collection_modifyitems(self, config: pytest.Config, items: list[pytest.Item]) -> None:
        long_forms = find_long_forms(items)
        for item in long_forms:
            item.user_properties.append(_IN_SHARE)
        deselect(config, items, {item for item in long_forms if not is_in_share(item.nodeid)})

    def pytest_terminal_summary(self, terminalreporter: pytest.TerminalReporter) -> None:
        for outcome in ("passed", "failed", "skipped"):
            for report in terminalreporter.getreports(outcome):
                if _IN_SHARE in map(tuple, getattr(report, "user_properties", ())):
                    terminalreporter.line(f"long form {outcome}: {report.nodeid}")


class LongRun:
    """A plugin that runs only the long forms that a file does not list yet, and adds those that pass."""

    def __init__(self, passed: Path, *, is_worker: bool) -> None:
        passed.parent.mkdir(parents=True, exist_ok=True)
        passed.touch()
        self._file, self._is_worker = passed, is_worker
        self._not_passed: set[str] = set()

    def pytest_collection_modifyitems(self, config: pytest.Config, items: list[pytest.Item]) -> None:
        long_forms, passed = find_long_forms(items), set(self._file.read_text().splitlines())
        deselect(config, items, {item for item in items if item not in long_forms or item.nodeid in passed})

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        if not report.passed:
            self._not_passed.add(report.nodeid)
        elif report.when == "teardown" and report.nodeid not in self._not_passed and not self._is_worker:
            with self._file.open("a") as file:
                print(report.nodeid, file=file)

    def pytest_sessionfinish(self, session: pytest.Session) -> None:
        if session.exitstatus == pytest.ExitCode.NO_TESTS_COLLECTED:  # An earlier run has passed them all.
            session.exitstatus = pytest.ExitCode.OK
