"""A Celery application does with `setup` all that it does without, apart from the manual's table of differences."""

import os
from collections.abc import Awaitable, Callable
from itertools import combinations, product
from pathlib import Path
from typing import NamedTuple

import pytest

from tests.frameworks.comparison import events
from tests.frameworks.comparison.events import (
    Fleet,
    backlog,
    faults,
    half_converted,
    mixed_releases,
    removal,
    restart,
    shutdown,
)
from tests.frameworks.comparison.harness import CURRENT, FORM, IS_LONG, Side, compare
from tests.support import releases

pytestmark = [pytest.mark.integration, pytest.mark.slow]

NEWEST = "5.7"
POOLS = {  # The flags of a worker, and its slots.
    "fork": ("--concurrency=2", 2),
    "spawn": ("--concurrency=2", 2),
    "threads": ("--pool=threads --concurrency=2", 2),
    "gevent": ("--pool=gevent --concurrency=2 --without-heartbeat", 2),
    "solo": ("--pool=solo", 1),
    "autoscale": ("--autoscale=3,1", 3),
}
SETTINGS = {
    "spawn": {"worker_pool_start_method": "spawn"},
    # As with `setup`. After a reconnect, a task's greenlet would restore the prefetch, which can crash Celery's loop.
    "gevent": {"worker_enable_prefetch_count_reduction": False},
}
LAYERS = {"sentry2": "sentry-2.53", "batches": "celery-batches"}
WITH_WORKLOADS = ("once", "singleton", "batches", "schemas")
WITH_TRACES = {"sentry": "Sentry", "ddtrace": "ddtrace", "opentelemetry": "OpenTelemetry"}


class Case(NamedTuple):
    event: Callable[[Fleet], Awaitable[None]]
    pool: str
    version: str
    packages: str = ""
    member: str = CURRENT

    def __str__(self) -> str:
        member = [] if self.member == CURRENT else [self.member]
        return "-".join((self.event.__name__, self.pool, self.version, *self.packages.split(), *member))


SHORT = [
    Case(backlog, "spawn", "5.7", "sentry2 once"),
    Case(backlog, "gevent", "5.6", "opentelemetry singleton"),
    Case(backlog, "fork", "5.7", "ddtrace results schemas"),
    Case(faults, "fork", "5.6", "batches"),
    Case(restart, "autoscale", "5.7"),
    Case(shutdown, "threads", "5.6", "header"),
    Case(half_converted, "solo", "5.6", "sentry"),
    Case(removal, "threads", "5.7"),
    Case(mixed_releases, "threads", "5.7"),
]
WITH_RELEASE = [each for each in SHORT if each.event in (backlog, faults, restart)]  # The long form has all.
RARE = [
    Case(mixed_releases, "autoscale", "5.6", "once"),
    Case(shutdown, "fork", "5.6"),
    Case(events.outage, "fork", NEWEST),
    Case(mixed_releases, "fork", NEWEST, member=releases.LATEST),
]


def cover_pairs() -> list[Case]:
    """Return cases in which each possible pair of an event, a pool, a version and a package meets."""
    versions = ("5.6", NEWEST)
    factors = (
        events.ALL,
        POOLS,
        versions,
        (*WITH_TRACES, "sentry2"),
        (*WITH_WORKLOADS, "results"),
    )
    uncovered = {}
    for values in product(*factors):
        event, pool, version, tracer, package = values
        if is_possible(case := Case(event, pool, version, f"{tracer} {package}")):
            uncovered[case] = set(combinations(values, 2))
    cases = []
    while uncovered:
        cases.append(max(uncovered, key=lambda case: len(uncovered[case])))
        covered = uncovered[cases[-1]]
        uncovered = {case: rest for case, pairs in uncovered.items() if (rest := pairs - covered)}
    return cases


def is_possible(case: Case) -> bool:
    if case.event is mixed_releases:  # The last release has faults with the others.
        return (
            case.pool in ("threads", "gevent", "solo")  # Its forked processes hang beside OpenTelemetry.
            and case.packages in ("opentelemetry once", "opentelemetry results")
        )
    if case.event is half_converted and "batches" in case.packages:  # Two workers split a batch at random.
        return False
    if case.version == NEWEST:
        return "batches" not in case.packages
    return case.pool != "spawn"


def choose_cases() -> list[Case]:
    """Return the cases of the form, or those in COMPARISON_CASES, such as `restart,solo,5.6,ddtrace once`."""
    if named := os.environ.get("COMPARISON_CASES"):
        return [Case(getattr(events, event), *rest) for event, *rest in (x.split(",") for x in named.split(";"))]
    if FORM == "pre":
        return [Case(event, pool, "pre") for event, pool in product((backlog, faults, restart, shutdown), POOLS)]
    if IS_LONG:
        return [*SHORT, *RARE, *cover_pairs()]
    return SHORT


@pytest.mark.parametrize("case", choose_cases(), ids=str)
async def test_an_application_does_the_same_with_setup(tmp_path: Path, case: Case) -> None:
    flags, slots = POOLS[case.pool]
    command = f"-m celery -A celery_app worker -n {{name}} --without-mingle --without-gossip {flags}".split()
    packages = case.packages.replace("sentry2", "sentry").split()
    layers = [LAYERS[name] for name in case.packages.split() if name in LAYERS]

    # A gevent worker notices a shutdown only after two seconds without any frame from the broker.
    heartbeat_s = 5 if case.pool == "gevent" else events.HEARTBEAT_S

    async def scenario(side: Side) -> None:
        fleet = Fleet(side, "celery_calls", command, slots, "celery", "celery-dlq")
        fleet.workloads = [name for name in packages if name in WITH_WORKLOADS]
        fleet.faults = ("failing", "unknown", "unroutable", *(() if "--pool" in flags else ("killed", "overdue")))
        fleet.acks_at_start = case.pool != "solo"
        fleet.left_behind = (*events.COMMON, "postponed")
        fleet.long_task = "blocking" if case.pool == "solo" else "long"
        if case.event in (backlog, faults, removal):
            await side.use_grants("--celery=celery", "--producer=amq.direct/*")  # For the workload `unroutable`.
        await case.event(fleet)
        await fleet.finish()

    notes = await compare(
        tmp_path,
        scenario,
        layers=layers if case.version == NEWEST else [*layers, f"celery-{case.version}"],
        member=case.member,
        with_release=IS_LONG or case in WITH_RELEASE,
        packages=packages,
        settings=SETTINGS.get(case.pool, {}),
        defaults={"broker_heartbeat": heartbeat_s} if case.event in events.WITH_SHORT_HEARTBEATS else {},
    )
    for name in WITH_TRACES.keys() & packages:
        assert any(key.startswith(f"{WITH_TRACES[name]} spans") for key in notes), f"{name} has traced nothing"
