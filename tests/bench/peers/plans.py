"""Which scenarios run on which brokers, and how often."""

from collections.abc import Collection, Sequence
from dataclasses import dataclass

from tests.bench.peers import network_disk
from tests.bench.peers.celery_tasks import CELERY, MAIN, SERIES
from tests.bench.peers.dramatiq_jobs import DRAMATIQ
from tests.bench.peers.fleet import FLOWS, MANY_CONSUMERS
from tests.bench.peers.scenarios import IN_GO, IN_PYTHON, Scenario
from tests.bench.peers.streams import STREAMS
from tests.bench.peers.taskiq_jobs import TASKIQ

BROKERS = ("sybline", "release", "sybline-amqp", "jetstream-always", "rabbitmq", "jetstream", "redis")
JOBS = (*CELERY, *DRAMATIQ, *TASKIQ)
# In the order in which they run.
SCENARIOS = (*FLOWS, *IN_GO, *IN_PYTHON, *JOBS, *MANY_CONSUMERS, STREAMS)
OURS, SYNCING = BROKERS[:2], BROKERS[:5]
COMPARED = tuple(name for name in SYNCING if name != "release")
OVER_AMQP = ("sybline-amqp", "rabbitmq")
MAIN_ROWS = ("fleet-1", "fleet-1-prefetch-1", "fleet-20", "rate-100", "rate-1000", "one", "calls-8")
JOB_ROWS = tuple(each.name for each in JOBS)
MAIN_CELERY_ROWS = tuple(each.name for each in CELERY if each.rows[0].table == MAIN)
FURTHER_CELERY_ROWS = (
    "celery-events",
    "celery-redis-results",
    "celery-results",
    "celery-own-results",
    "celery",
    "celery-10ms",
)
BULK_ROWS = ("tasks-64", "send-1k", "send-100", "backlog")


@dataclass(frozen=True)
class Part:
    """Scenarios that run on each of some brokers."""

    brokers: Collection[str]
    scenarios: Collection[str]
    series: int = 3


Plan = Sequence[Part]
PLANS: dict[str, Plan] = {
    "headline": (Part(SYNCING, (*MAIN_ROWS, *BULK_ROWS)), Part(OURS, ("fleet-1-unary",))),
    "workers": (  # the other tables of docs/performance.md and docs/sizing.md
        Part(("sybline", *OVER_AMQP), ("failover",), series=1),
        Part(("sybline",), ("consumers",), series=1),
    ),
    network_disk.PLAN: (Part(SYNCING, ("fleet-1", "fleet-1-prefetch-1", "fleet-20", "rate-1000", "one")),),
    "readme": (Part((*OVER_AMQP, "redis"), MAIN_CELERY_ROWS, SERIES),),
    "celery": (
        Part((*OVER_AMQP, "redis"), (*MAIN_CELERY_ROWS, *FURTHER_CELERY_ROWS), SERIES),
        Part(("sybline-amqp",), ("celery-ten-queues",), SERIES),
        Part(("sybline",), ("celery-client",), SERIES),
    ),
    network_disk.CELERY_PLAN: (
        Part((*OVER_AMQP, "redis"), (*MAIN_CELERY_ROWS, "celery-own-results", "celery-10ms"), SERIES),
    ),
    "dramatiq": (Part((*OVER_AMQP, "redis"), [each.name for each in DRAMATIQ], SERIES),),
    "taskiq": (Part(("sybline", "rabbitmq", "redis"), [each.name for each in TASKIQ], SERIES),),
    "streams": (Part(COMPARED, ("streams",)),),
    "all": (
        Part(SYNCING, [each.name for each in FLOWS]),
        Part((*SYNCING, "redis"), JOB_ROWS, SERIES),
        Part((*SYNCING, "jetstream"), [each.name for each in (*IN_GO, *IN_PYTHON)]),
        Part(COMPARED, ("failover",)),
        Part(("sybline",), ("consumers",), series=1),
    ),
}


def narrowed(plan: Plan, names: Collection[str], series: int | None) -> Plan:
    """Return the plan for `--only` and `--series`. If both brokers and scenarios are named, they replace it."""
    brokers = [name for name in names if name in BROKERS]
    scenarios = [name for name in names if name not in BROKERS]
    if brokers and scenarios:
        plan = [Part(brokers, scenarios)]
    return [
        Part(
            [name for name in part.brokers if name in (brokers or BROKERS)],
            [name for name in part.scenarios if not scenarios or name in scenarios],
            series or part.series,
        )
        for part in plan
    ]


def is_only_jobs(plan: Plan) -> bool:
    """Return whether a plan needs neither Go nor new clusters."""
    return all(name in JOB_ROWS for part in plan for name in part.scenarios)


def scenarios_of(plan: Plan, broker: str, series: int) -> list[Scenario]:
    """Return what runs on a broker in one series, counted from 1."""
    names = {name for part in plan if broker in part.brokers and series <= part.series for name in part.scenarios}
    return [scenario for scenario in (JOBS if broker == "redis" else SCENARIOS) if scenario.name in names]
