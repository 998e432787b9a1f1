"""Real workers on three members: the limits through the leader's death, and the example of their page.

See `make test SUITE=flow`.
"""

import asyncio
import json
import os
import signal
import subprocess
from collections.abc import AsyncIterator
from contextlib import ExitStack
from pathlib import Path

import pytest

from tests.frameworks.flow_control.bounds import needed_burst, peak_concurrency
from tests.frameworks.flow_control.jobs import JOBS
from tests.interop.amqp_suites.programs import building
from tests.support.cluster import ADMIN_PASSWORD, ROOT, STEADY, SYBLINE, Cluster
from tests.support.transcripts import is_as_shown, read_blocks
from tests.support.waiting import wait_for, wait_until

pytestmark = pytest.mark.integration
PER_S, BURST, MAX_UNACKED, GROUP_MAX_UNACKED = 10, 2, 3, 2
POLICY = {"rate-limit": PER_S, "rate-burst": BURST, "max-unacked": MAX_UNACKED, "group-max-unacked": GROUP_MAX_UNACKED}
DEADLINE_S = 180
PAGE = ROOT / "docs/limits.md"


class Shell(ExitStack):
    """Runs commands beside a cluster."""

    def __init__(self, cluster: Cluster, directory: Path) -> None:
        super().__init__()
        self.cluster, self.directory = cluster, directory
        self._environment = {
            "PATH": f"{SYBLINE.parent}:{os.environ['PATH']}",
            "PYTHONPATH": f"{ROOT}:{ROOT / 'build/flow'}",
            "SYB_PASSWORD": ADMIN_PASSWORD,
            "SYBLINE_URL": f"sybline://{','.join(cluster.addresses)}",
            "XDG_CONFIG_HOME": str(directory),
            "AMQP_URL": cluster.amqp_url(1),
            "AMQP_URLS": cluster.amqp_url(1),
        }

    async def run(self, command: str) -> str:
        options = {"cwd": self.directory, "env": self._environment, "timeout": DEADLINE_S}
        ran = await asyncio.to_thread(
            subprocess.run, ["bash", "-c", command], capture_output=True, text=True, **options
        )
        assert ran.returncode == 0, ran.stderr
        return ran.stdout + ran.stderr

    def start(self, command: str) -> None:
        options = {"cwd": self.directory, "env": self._environment, "start_new_session": True}
        process = self.enter_context(subprocess.Popen(["bash", "-c", f"{command}\nwait"], **options))
        self.callback(os.killpg, process.pid, signal.SIGKILL)

    async def wait_for_consumers(self, queue: str, count: int) -> None:
        async def are_there() -> bool:
            pages = [await self.cluster.metrics(each) for each in self.cluster.members]
            return sum(page.get(f'sybline_queue_push_consumers{{queue="{queue}"}}', 0) for page in pages) == count

        await wait_until(are_there, what=f"{count} consumers", deadline_s=DEADLINE_S, poll_s=1)


@pytest.fixture
async def shell(tmp_path: Path) -> AsyncIterator[Shell]:
    with Cluster(tmp_path / "cluster", amqp=True, settings=STEADY) as cluster, Shell(cluster, tmp_path) as opened:
        await cluster.start_and_wait()
        yield opened


def commands_of(client: str) -> tuple[str, str]:
    """Return the commands of a worker and of the sender."""
    if client == "go":
        [program] = building.go("limited")
        return str(program), f"{program} " + " ".join(
            f"'{number} {group} {seconds}'" for number, group, seconds in JOBS
        )
    app = f"tests.frameworks.flow_control.{client}_app"
    workers = {
        "celery": f"celery -A {app} worker --concurrency 3 --hostname w$$",
        "dramatiq": f"dramatiq_queue_prefetch=3 python -m dramatiq {app} --processes 1 --threads 3",
    }
    return workers[client], f"python -m {app}"


@pytest.mark.parametrize("client", ["celery", "dramatiq", "go"])
async def test_flow_control_limits_hold_across_a_leader_crash(shell: Shell, client: str) -> None:
    def read_runs() -> list[tuple[str, str, float, float]]:
        lines = map(str.split, file.read_text().split("\n")[:-1])
        return [(number, group, float(start), float(end)) for number, group, start, end in lines]

    (file := shell.directory / "runs").touch()
    cluster, (worker, sender) = shell.cluster, commands_of(client)
    await shell.run(f"sybline policies set limits '^jobs$' '{json.dumps(POLICY)}' && {sender}")
    await shell.run("sybline queues pause jobs")
    urls = [cluster.amqp_url(each) for each in cluster.members]
    for first in range(len(urls)):  # A worker at each member, which fails over to the next.
        shell.start(f"AMQP_URLS='{' '.join(urls[first:] + urls[:first])}' {worker} >worker-{first}.log 2>&1")
    await shell.wait_for_consumers("jobs", len(urls))
    assert json.loads(await shell.run("sybline queues show jobs --output json"))["totals"]["delivered"] in (0, "0")
    await shell.run("sybline queues resume jobs")
    await wait_for(
        lambda: len(read_runs()) > len(JOBS) // 3, what="a third of the jobs", deadline_s=DEADLINE_S, poll_s=0.1
    )
    cluster[await cluster.wait_leader()].kill()
    await wait_for(
        lambda: len({run[0] for run in read_runs()}) == len(JOBS), what="all jobs", deadline_s=DEADLINE_S, poll_s=0.5
    )
    runs = read_runs()
    burst = needed_burst([(start_s, start_s) for _, _, start_s, _ in runs], PER_S)
    running = peak_concurrency(run[2:] for run in runs)
    per_group = max(peak_concurrency(run[2:] for run in runs if run[1] == group) for group in "ab")
    print(f"{client}: {len(runs)} runs, a burst of {burst:.1f}, {running} at once, {per_group} of one group")
    assert burst <= BURST + MAX_UNACKED  # So many jobs may be between their delivery and their start.
    assert running == MAX_UNACKED
    assert per_group == GROUP_MAX_UNACKED or client == "dramatiq"  # It sends no headers.


async def test_retries_of_a_periodic_task_run_across_a_leader_crash(shell: Shell) -> None:
    def read_starts(retries: int) -> dict[str, float]:
        lines = map(str.split, file.read_text().split("\n")[:-1])
        return {task: float(at) for task, attempt, at in lines if int(attempt) == retries}

    async def wait_for_runs(count: int) -> None:
        await wait_for(lambda: len(read_starts(0)) >= count, what=f"{count} runs", deadline_s=DEADLINE_S, poll_s=0.1)

    (file := shell.directory / "runs").touch()
    cluster = shell.cluster
    url = ";".join(map(cluster.amqp_url, cluster.members))
    celery = f"AMQP_URL='{url}' PYTHONPATH=.:$PYTHONPATH celery -A tests.frameworks.flow_control.beat_app"
    shell.start(f"{celery} worker --concurrency 2 >worker.log 2>&1")
    await shell.wait_for_consumers("reports", 1)
    for number in (1, 2):
        shell.start(f"{celery} beat --loglevel info >beat{number}.log 2>&1")
    await wait_for_runs(6)
    cluster[await cluster.wait_leader()].kill()
    await wait_for_runs(len(read_starts(0)) + 10)
    firsts = read_starts(0)
    await wait_for(lambda: firsts.keys() <= read_starts(1).keys(), what="each retry", deadline_s=DEADLINE_S, poll_s=0.1)


async def test_commands_of_the_page_on_limits_print_what_it_shows(shell: Shell) -> None:
    for block in read_blocks(PAGE):
        if block.language == "python":
            (shell.directory / block.title).write_text(block.text)
        elif block.title:
            shell.start(f"{block.text.strip()} --concurrency 1")
            await shell.wait_for_consumers("mail", 1)
        else:
            for command, shown in block.commands():
                assert is_as_shown(printed := await shell.run(command), shown), (command, printed)
