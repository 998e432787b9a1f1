"""The benchmark against other brokers: measurements on an in-memory broker, reports, and missing tools."""

import asyncio
import contextlib
import os
import shutil
import subprocess
import sys
from collections.abc import AsyncIterator, Callable, Iterable
from pathlib import Path

import pytest

from tests.bench.peers import __main__, network_disk, page, paired, plans
from tests.bench.peers.brokers import Node, Program
from tests.bench.peers.celery_tasks import measure_backlogs
from tests.bench.peers.figures import FIGURES
from tests.bench.peers.fleet import Mark, flow_figures, flow_rows
from tests.bench.peers.scenarios import LIGHT
from tests.bench.peers.table import Column, Kind, Row, write
from tests.bench.report import Report
from tests.support import installing

RATE, TIME = Row("publish", "/s"), Row("publish to receive", "ms")
OURS = Column("Sybline", "ours")
SAFE, SLOWER, UNSAFE = Column("A", "peer"), Column("B", "peer"), Column("C", "unsafe")
OVER_AMQP = Column("Sybline, AMQP", "amqp")


class MemoryBroker:
    """An in-memory queue that acts as both broker and client."""

    title = protocol = user = password = "memory"
    kind: Kind = "unsafe"

    def __init__(self) -> None:
        self.waiting: asyncio.Queue[bytes] = asyncio.Queue()

    async def start(self, directory: Path, tls: object = None) -> None: ...

    def stop(self) -> None: ...

    def pids(self) -> list[int]:
        return [os.getpid()]

    async def members(self) -> list[Node]:
        return []

    async def log_index(self) -> float | None: ...

    async def celery_url(self) -> str | None: ...

    async def create_queue(self, queue: str) -> None: ...

    async def delete_queue(self, queue: str) -> None: ...

    async def address(self, queue: str) -> str:
        return ""

    @contextlib.asynccontextmanager
    async def connect(self, queue: str) -> AsyncIterator[Program]:
        yield self

    connect_caller = connect

    async def publish(self, body: bytes) -> None:
        await asyncio.sleep(0)
        self.waiting.put_nowait(body)

    async def publish_many(self, bodies: Iterable[bytes]) -> None:
        for body in bodies:
            self.waiting.put_nowait(body)

    async def consume(self, handle: Callable[[bytes], bool]) -> None:
        while handle(await self.waiting.get()):
            pass


@pytest.mark.parametrize(
    ("name", "leaves_some"),
    [("one", True), ("calls-8", True), ("send-100", True), ("latency", False), ("backlog", False)],
)
async def test_each_benchmark_returns_all_its_metrics_and_consumes_the_expected_messages(
    name: str, leaves_some: bool
) -> None:
    broker, figure = MemoryBroker(), next(figure for figure in FIGURES if figure.name == name)
    values = await asyncio.wait_for(figure.measure(broker, "queue", 0.1), 30)
    assert len(values) == len(figure.rows)
    assert min(values) > 0
    assert broker.waiting.empty() != leaves_some


def written(values: dict[tuple[Column, Row], list[float]], *columns: Column) -> list[list[str]]:
    lines: list[str] = []
    write(Report(lines.append), columns, [RATE, TIME], values)
    return [[cell.strip() for cell in line.strip("|").split("|")] for line in lines[2:]]


def test_sybline_is_compared_with_the_best_competing_broker_that_fsyncs() -> None:
    values = {
        (OURS, RATE): [3_000.0, 1_000.0, 2_000.0],
        (SAFE, RATE): [1_000.0],
        (SLOWER, RATE): [10.0],
        (UNSAFE, RATE): [50_000.0],
        (OURS, TIME): [4.0],
        (SAFE, TIME): [2.0],
        (SLOWER, TIME): [40.0],
        (UNSAFE, TIME): [0.1],
    }
    assert written(values, OURS, SAFE, SLOWER, UNSAFE) == [
        ["publish, /s", "2,000 (1,000\N{EN DASH}3,000)", "1,000", "10", "50,000", "2.00"],
        ["publish to receive, ms", "4.00", "2.00", "40", "0.10", "0.50"],
    ]


def test_report_omits_unmeasured_rows_and_ratios_without_a_competing_broker() -> None:
    assert written({(OURS, RATE): [5.0], (UNSAFE, RATE): [5.0]}, OURS, SAFE, UNSAFE) == [
        ["publish, /s", "5", "-", "5", "-"]
    ]


def test_earlier_sybline_release_gets_its_own_ratio_and_is_not_a_competing_broker() -> None:
    release = Column("Sybline 0.2.0", "release")
    values = {(OURS, RATE): [90.0], (release, RATE): [100.0], (SAFE, RATE): [30.0]}
    assert written(values, OURS, release, SAFE) == [["publish, /s", "90", "100", "30", "3.00", "0.90"]]


def test_report_compares_grpc_and_amqp_with_competing_brokers_separately() -> None:
    values = {(OURS, RATE): [10.0], (OVER_AMQP, RATE): [60.0], (SAFE, RATE): [40.0]}
    assert written(values, OURS, OVER_AMQP, SAFE) == [["publish, /s", "10", "60", "40", "0.25", "1.50"]]


def test_resource_costs_are_computed_per_delivered_message() -> None:
    counted = {"seconds": 2.0, "confirmed": 1_100.0, "received": 900.0, "received_p50_ms": 7.0}
    first, last = Mark(0.0, [1.0, 1.0, 1.0], 5.0, 80.0, 100.0), Mark(2.0, [1.4, 1.1, 1.3], 5.1, 90.0, 350.0)
    assert flow_figures(counted, first, last) == pytest.approx(
        {"per_s": 500, "received_p50_ms": 7, "entries": 0.25, "per_core_s": 2_500, "mib": 90}
        | {"members_us": 800, "leader_us": 400, "follower_us": 200, "client_us": 100}
    )
    with pytest.raises(RuntimeError, match="no message passed"):
        flow_figures(counted | {"received": 0.0}, first, last)


def test_cpu_cost_ratios_are_computed_within_each_run_not_across_runs() -> None:
    def run(*costs: float) -> paired.Figures:
        return {side: {"members_us": cost, "per_s": 1_000} for side, cost in zip(paired.SIDES, costs, strict=True)}

    lines: list[str] = []
    paired.write(Report(lines.append), {"gRPC": [run(100, 200, 400), run(200, 100, 200), run(300, 150, 300)]})
    assert (
        lines[2].replace("\N{EN DASH}", "-")
        == "| gRPC | 200 | 150 | 300 | 2.000 (0.50-2.00) | 1.000 (0.25-1.00) | 0.70 |"
    )


def test_benchmark_plans_refer_only_to_existing_scenarios_and_brokers() -> None:
    for part in (part for plan in plans.PLANS.values() for part in plan):
        assert set(part.brokers) <= set(plans.BROKERS)
        assert set(part.scenarios) <= {scenario.name for scenario in plans.SCENARIOS}


def test_plan_can_be_filtered_by_scenario_and_broker() -> None:
    def names(plan: plans.Plan, broker: str, series: int = 1) -> list[str]:
        return [scenario.name for scenario in plans.scenarios_of(plan, broker, series)]

    by_scenario = plans.narrowed(plans.PLANS["all"], ["consumers", "fleet-1"], None)
    assert names(by_scenario, "sybline") == ["fleet-1", "consumers"]
    assert names(by_scenario, "sybline", 2) == names(by_scenario, "rabbitmq") == ["fleet-1"]
    by_both = plans.narrowed(plans.PLANS["all"], ["consumers", "rabbitmq"], 1)
    assert names(by_both, "rabbitmq") == ["consumers"]
    assert names(by_both, "sybline") == names(by_both, "rabbitmq", 2) == []


def test_simulated_disk_delays_both_kinds_of_sync(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(installing, "BUILT", tmp_path)
    program = """import os, time
for sync in (os.fsync, os.fdatasync):
    began_s = time.monotonic()
    for _ in range(10):
        try:
            sync(1 << 20)
        except OSError as error:
            number = error.errno
    print(number, time.monotonic() - began_s >= 0.02)"""
    environment = {"LD_PRELOAD": str(network_disk.build_library(lambda _: None))}
    assert subprocess.check_output([sys.executable, "-c", program], env=environment) == b"9 True\n" * 2


def test_broker_that_escapes_the_simulated_disk_fails_the_run() -> None:
    row = Row("sequential publish", "ms", LIGHT)
    assert network_disk.check_and_move({row: 2.5}) == {Row(row.title, "ms", network_disk.TABLE): 2.5}
    with pytest.raises(RuntimeError, match="less than the 2 ms of one sync"):
        network_disk.check_and_move({row: 0.9})


def test_results_of_several_runs_are_merged_and_newer_values_win(tmp_path: Path) -> None:
    page.merge(tmp_path / "results", {(OURS, RATE): [1.0], (OURS, TIME): [2.0]})
    assert page.merge(tmp_path / "results", {(OURS, TIME): [3.0]}) == {(OURS, RATE): [1.0], (OURS, TIME): [3.0]}


ROWS = [row for scenario in plans.SCENARIOS for row in scenario.rows if row.table not in page.ONLY_PRINTED]
ROWS += filter(None, map(network_disk.move_row, ROWS[:]))


@pytest.fixture
def pages(tmp_path: Path) -> list[Path]:
    (tmp_path / "docs" / "internals").mkdir(parents=True)
    names = {"docs/performance.md", *page.PAGES.values()}
    return [Path(shutil.copy(installing.ROOT / name, tmp_path / name)) for name in names]


def read_lines(pages: list[Path]) -> list[str]:
    return [line for path in pages for line in path.read_text().splitlines()]


def test_updating_the_docs_inserts_every_table_and_the_machine_and_keeps_the_prose(
    tmp_path: Path, pages: list[Path]
) -> None:
    def prose(lines: list[str]) -> list[str]:
        return [line for line in lines if not line.startswith(("|", page.MACHINE))]

    before = read_lines(pages)
    page.update_docs(tmp_path, "a test.", ROWS, {(column, row): [77.0] for column in (OVER_AMQP, SAFE) for row in ROWS})
    after = read_lines(pages)
    assert sum(line.endswith("| 77 | 77 | 1.00 |") for line in after) == len(ROWS) + 4  # The README repeats four.
    assert after.count(f"{page.MACHINE}a test.") == 1
    assert prose(after) == prose(before)


@pytest.mark.parametrize(("lacking", "name"), [("delay", "Performance"), ("dramatiq", "dramatiq")])
def test_docs_stay_unless_every_table_was_measured_beside_a_peer(
    tmp_path: Path, pages: list[Path], lacking: str, name: str
) -> None:
    before = read_lines(pages)
    results = {(OVER_AMQP, row): [77.0] for row in ROWS}
    results |= {(SAFE, row): [77.0] for row in ROWS if lacking not in row.title + row.table}
    with pytest.raises(ValueError, match=f"lack these tables: {name}$"):
        page.update_docs(tmp_path, "a test.", ROWS, results)
    assert read_lines(pages) == before


@pytest.mark.usefixtures("pages")
def test_readme_shows_the_medians_of_celery_with_setup_beside_redis(tmp_path: Path) -> None:
    values = {OURS: [1.0], OVER_AMQP: [10.0, 20.0, 90.0], SAFE: [10.0], Column("Redis", "single"): [40.0]}
    page.update_docs(tmp_path, "a test.", ROWS, {(column, row): values[column] for column in values for row in ROWS})
    table = [line for line in (tmp_path / "README.md").read_text().splitlines() if ", /s |" in line or ", ms |" in line]
    assert (table[0], len(table)) == ("| a steady flow, /s | 20 | 10 | 40 | 2.00 | 0.50 |", 4)


async def test_a_backlog_that_ends_early_is_repeated_until_the_time_is_over() -> None:
    backlogs = {10.0: (900, 6.0), 4.0: (100, 4.0)}

    async def run_backlog(left_s: float) -> tuple[int, float]:
        return backlogs[left_s]

    assert await measure_backlogs(run_backlog, 10.0) == 100


@pytest.mark.usefixtures("pages")
def test_generated_docs_state_a_cores_per_node_estimate(tmp_path: Path) -> None:
    rabbitmq, rows = Column("RabbitMQ 4", "peer"), flow_rows("20 queues")
    results = {(column, row): [6_000.0] for column in (OURS, OVER_AMQP, rabbitmq) for row in ROWS}
    page.update_docs(tmp_path, "a test.", ROWS, results | {(rabbitmq, rows["members_us"]): [4_500.0]})
    assert "about **9.0 cores per node" in (tmp_path / "docs" / "sizing.md").read_text()


def test_all_headline_scenarios_use_tls() -> None:
    assert all(scenario.has_tls for scenario in plans.scenarios_of(plans.PLANS["headline"], "sybline", 1))


def test_a_missing_tool_is_reported(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PATH", str(tmp_path))
    monkeypatch.setattr(installing, "INSTALLED", tmp_path / "peers")
    with pytest.raises(installing.Missing, match=r"^needs go$"):
        installing.install_nats_server(print)
    with pytest.raises(installing.Missing, match=r"^needs micromamba or mamba or conda$"):
        installing.install_rabbitmq(print)
    assert not (tmp_path / "peers").exists()


@pytest.mark.parametrize("arguments", [["--seconds", "0"], ["--seconds", "-1"], ["--series", "0"]])
def test_non_positive_benchmark_duration_or_repeat_count_is_a_usage_error(
    arguments: list[str], monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    async def measure(*_: object) -> None:
        """Replace a measurement that would take minutes."""

    monkeypatch.setattr(__main__, "measure", measure)
    monkeypatch.setattr(sys, "argv", ["peers", *arguments])
    with pytest.raises(SystemExit) as ended:
        __main__.main()
    assert ended.value.code == 2
    assert "is not allowed; allowed:" in capsys.readouterr().err
