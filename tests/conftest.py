"""What every test shares: garbage is collected where it was made, and a busy machine is no defect.

A socket or a coroutine that a test leaves behind is otherwise noticed by whichever test runs when the collector does,
and there it warns inside unrelated code.
"""

import gc
import os
import signal
from collections.abc import Iterator
from pathlib import Path

import pytest
from hypothesis import HealthCheck, settings

from tests.support.id_lists import read_list
from tests.support.long_forms import LongRun, ShortRun, deselect
from tests.support.repository import ROOT

pytest.register_assert_rewrite("tests.simulation.queue_model")

# The examples of property tests are the same in each run, so that no change is refused for what it has not changed.
# `make test SUITE=explore` looks for new ones. A hang ends with the test's own time-out.
settings.register_profile("sybline", deadline=None, suppress_health_check=[HealthCheck.too_slow], derandomize=True)
settings.register_profile("explore", settings.get_profile("sybline"), derandomize=False, max_examples=1_000)
settings.load_profile("sybline")

# A script that a shell runs in the background ignores Ctrl-C. So would the programs that its tests start.
if signal.getsignal(signal.SIGINT) is signal.SIG_IGN:
    signal.signal(signal.SIGINT, signal.default_int_handler)


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption(
        "--except-quick",
        action="append",
        default=[],
        metavar="PATH",
        help="below this path, run only tests that are marked slow, because `make test` has run the others",
    )


def pytest_configure(config: pytest.Config) -> None:
    config.addinivalue_line("markers", "public: behaviour that the next release must keep; see tests/upgrades/released")
    if passed := os.environ.get("TESTS_LONG_PASSED"):
        config.pluginmanager.register(LongRun(Path(passed), is_worker=hasattr(config, "workerinput")))
    elif os.environ.get("TESTS_SHORT") == "1":
        config.pluginmanager.register(ShortRun())


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    """Mark the tests of public behaviour, and deselect those that --except-quick names."""
    public = read_list(ROOT / "tests/upgrades/released/public.txt")
    for item in items:
        if item.nodeid in public:
            item.add_marker("public")
    if paths := {config.rootpath / path for path in config.getoption("except_quick")}:
        done = {path for path in {item.path for item in items} if paths.intersection((path, *path.parents))}
        quick = {item for item in items if item.path in done and not item.get_closest_marker("slow")}
        deselect(config, items, quick)


@pytest.hookimpl(wrapper=True)
def pytest_collection() -> Iterator[None]:
    """Keep the garbage collector away from what importing the tests makes: it stays, and visiting it takes seconds."""
    gc.disable()
    try:
        return (yield)
    finally:
        gc.collect()
        gc.freeze()
        gc.enable()


@pytest.fixture(scope="module", autouse=True)
def nothing_is_left_to_the_collector() -> Iterator[None]:
    """Collect after each module, so that a leak fails the module that leaks. Later collections skip what is left."""
    yield
    gc.collect()
    gc.freeze()
