"""What a dramatiq team runs: Celery's steady flow and backlog, with dramatiq's defaults."""

from contextlib import AbstractContextManager

from tests.bench.peers.brokers import Broker
from tests.bench.peers.celery_tasks import MEASURE_S, WORKERS, measure_backlogs, measure_flow, time_backlog
from tests.bench.peers.job_processes import Application, new_queue, running
from tests.bench.peers.scenarios import Scenario, Setup, Values, tell
from tests.bench.peers.table import Row

TABLE = "dramatiq"
FLOW, BACKLOG = Row("a steady flow", "/s", TABLE), Row("running a backlog", "/s", TABLE)
BACKLOG_JOBS_PER_S = 4_000  # A backlog has so many jobs for each second that is left to measure.


def _application(broker: Broker, setup: Setup, url: str) -> AbstractContextManager[Application]:
    environment = {"BENCH_BROKER": url, "BENCH_QUEUE": new_queue(), "BENCH_SETUP": "1" if broker.kind == "amqp" else ""}
    return running("dramatiq_app", setup.directory, environment)


async def _measure_flow(broker: Broker, setup: Setup) -> Values:
    if (url := await broker.celery_url()) is None:
        return {}
    with _application(broker, setup, url) as application:
        for _ in range(WORKERS):
            application.start("work")
        figures = await measure_flow(broker, application, setup.seconds or MEASURE_S)
    tell(f"{broker.title}, dramatiq: {' '.join(f'{key}={value:.2f}' for key, value in figures.items())}")
    return {FLOW: figures["per_s"]}


async def _measure_backlog(broker: Broker, setup: Setup) -> Values:
    if (url := await broker.celery_url()) is None:
        return {}

    async def run_backlog(left_s: float) -> tuple[int, float]:
        jobs = round(BACKLOG_JOBS_PER_S * max(1.0, left_s))
        with _application(broker, setup, url) as application:
            application.start("fill", jobs)
            await application.wait_until_ready()
            application.start("work")
            return await time_backlog(application, jobs, left_s)

    rate = await measure_backlogs(run_backlog, setup.seconds or MEASURE_S)
    tell(f"{broker.title}, dramatiq-backlog: {rate:,.2f}")
    return {BACKLOG: rate}


DRAMATIQ = (Scenario("dramatiq", (FLOW,), _measure_flow), Scenario("dramatiq-backlog", (BACKLOG,), _measure_backlog))
