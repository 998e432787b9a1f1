"""The management API: its routes beside RabbitMQ's, and tools that use it."""

import traceback
from collections.abc import Callable
from functools import partial
from pathlib import Path

from tests.amqp_suites import brokers
from tests.amqp_suites.brokers import Broker, Sybline
from tests.amqp_suites.management import routes
from tests.amqp_suites.management.scene import eventually, staged
from tests.amqp_suites.management.tools import TOOLS
from tests.amqp_suites.outcomes import FAILED, PASSED, Outcomes, Selection

_COMPARE_S = 1.5  # RabbitMQ's routes do not all show a change at the same time.


def run(broker: Broker, work_dir: Path, selection: Selection) -> Outcomes:
    """Compare the routes unless the broker is RabbitMQ itself, and then run the tools."""
    outcomes = {}
    with staged(broker):
        if isinstance(broker, Sybline) and (names := list(filter(selection.includes, routes.REQUESTS))):
            with brokers.rabbitmq(work_dir / "rabbitmq", management=True) as reference, staged(reference):
                for name in names:
                    compare = partial(routes.compare, name, broker, reference)
                    outcomes[name] = _run_one(name, partial(eventually, compare, _COMPARE_S))
        for name in filter(selection.includes, TOOLS):
            outcomes[name] = _run_one(name, partial(TOOLS[name], broker, work_dir))
    return outcomes


def _run_one(name: str, check: Callable[[], None]) -> str:
    try:
        check()
    except (AssertionError, ConnectionError) as error:
        print(f"{name}: {error or ''}\n  at: {traceback.extract_tb(error.__traceback__)[-1].line}", flush=True)
        return FAILED
    return PASSED
