"""The management API: its routes beside RabbitMQ's, and tools that use it."""

import traceback
from collections.abc import Callable
from functools import partial
from pathlib import Path

from tests.interop.amqp_suites import brokers
from tests.interop.amqp_suites.brokers import Broker, Sybline
from tests.interop.amqp_suites.management import rabbit_hole, random_requests, routes
from tests.interop.amqp_suites.management.scene import eventually, staged
from tests.interop.amqp_suites.management.tools import TOOLS
from tests.interop.amqp_suites.outcomes import FAILED, PASSED, Outcomes, Selection

_SERIES = 10
_COMPARE_S = 1.5  # RabbitMQ's routes do not all show a change at the same time.


def run(seed: int, broker: Broker, work_dir: Path, selection: Selection) -> Outcomes:
    """Compare the routes unless the broker is RabbitMQ itself, and then run the tools."""
    outcomes: Outcomes = {}
    with staged(broker):
        if isinstance(broker, Sybline):
            outcomes |= _compare(seed, broker, work_dir, selection)
        for name in filter(selection.includes, TOOLS):
            outcomes[name] = _run_one(name, partial(TOOLS[name], broker, work_dir))
    if selection.includes(rabbit_hole.NAME) or any(each.startswith(rabbit_hole.NAME) for each in selection.ids or ()):
        outcomes |= rabbit_hole.run(broker, work_dir)
    return outcomes


def _compare(seed: int, broker: Broker, work_dir: Path, selection: Selection) -> Outcomes:
    checks = {name: partial(routes.compare, name) for name in filter(selection.includes, routes.REQUESTS)}
    seeds = {f"random requests {number}": seed + number for number in range(_SERIES)}
    series = [name for name in seeds if selection.includes(name)]
    if not (checks or series):
        return {}
    with brokers.rabbitmq(work_dir / "rabbitmq", management=True) as reference, staged(reference):
        outcomes = {
            name: _run_one(name, partial(eventually, partial(check, broker, reference), _COMPARE_S))
            for name, check in checks.items()
        }
        for name in series:
            compare = partial(random_requests.compare, seeds[name], broker, reference)
            outcomes[name] = _run_one(f"{name} (SEED={seed})", compare)
    return outcomes


def _run_one(name: str, check: Callable[[], None]) -> str:
    try:
        check()
    except (AssertionError, ConnectionError) as error:
        print(f"{name}: {error or ''}\n  at: {traceback.extract_tb(error.__traceback__)[-1].line}", flush=True)
        return FAILED
    return PASSED
