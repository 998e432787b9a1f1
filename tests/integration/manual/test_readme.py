"""A reader follows the README's example on three members, and sees the claim of each bullet."""

import asyncio
import os
import re
import signal
import subprocess
import time
from contextlib import ExitStack
from pathlib import Path
from typing import Final

import pytest

from tests.support.cluster import ADMIN_PASSWORD, ROOT, STEADY, SYBLINE, Cluster
from tests.support.transcripts import read_blocks
from tests.support.waiting import HANG_S, wait_for, wait_until

pytestmark = pytest.mark.integration

README: Final = ROOT / "README.md"
PERIOD_S: Final = 5  # of the README's schedule


class Reader(ExitStack):
    """The README's terminals. Only the cluster's addresses differ from those of `make run`."""

    def __init__(self, cluster: Cluster, directory: Path) -> None:
        super().__init__()
        _, _, application, session, *_ = read_blocks(README)
        self._export, self.sending, self._working = session.text.splitlines()
        bullets = re.findall(r"^- \*\*(.*?)\*\*(.*(?:\n  .*)*)", README.read_text().split("\n## ")[1], re.MULTILINE)
        self.unchecked = {claim: re.findall(r"`(sybline .*?)`", text) for claim, text in bullets}
        self._log = directory / "workers.log"
        url = f"sybline://{cluster.addresses[0]}"
        environment = {"PATH": os.environ["PATH"], "HOME": str(directory), "SYBLINE_URL": url}
        self._options = {"cwd": directory, "env": environment, "stdin": subprocess.DEVNULL}
        (directory / ".venv").symlink_to(SYBLINE.parents[1])
        (directory / "dev_data").mkdir()
        (directory / "dev_data/admin-password").write_text(ADMIN_PASSWORD)
        (directory / application.title).write_text(application.text.replace(":5672", f":{cluster[1].amqp_port}"))

    def take_commands(self, claim: str) -> list[str]:
        [bullet] = (each for each in self.unchecked if claim in each)
        return self.unchecked.pop(bullet)

    async def type(self, command: str) -> str:
        shell = ["bash", "-c", f"{self._export}; {command}"]
        ran = await asyncio.to_thread(
            subprocess.run, shell, capture_output=True, text=True, timeout=HANG_S, **self._options
        )
        assert ran.returncode == 0, (command, ran.stderr)
        return str(ran.stdout)

    async def wait_for_output(self, command: str, pattern: str) -> None:
        async def prints_it() -> bool:
            return bool(re.search(pattern, await self.type(command)))

        await wait_until(prints_it, what=f"{command} prints {pattern}", poll_s=0.5)

    def start_worker(self) -> None:
        log = self.enter_context(self._log.open("a"))
        shell = ["bash", "-c", f"{self._export}; exec {self._working} --concurrency 1"]  # So it logs in order.
        worker = subprocess.Popen(shell, stdout=log, stderr=log, start_new_session=True, **self._options)
        self.enter_context(worker)
        self.callback(os.killpg, worker.pid, signal.SIGKILL)

    def find_logged(self, pattern: str) -> list[str]:
        return re.findall(pattern, self._log.read_text())

    async def time_tasks(self, account: str, count: int) -> float:
        """Send tasks, and return the seconds from the first call until all have run."""
        program = f"import time; print(time.monotonic()); [sync.delay('{account}', -n) for n in range(1, {count + 1})]"
        began_s = float(await self.type(f'python -c "from tasks import sync; {program}"'))
        await wait_for(lambda: len(self.find_logged(f"synced {account} -")) == count, what=f"{count} tasks have run")
        return time.monotonic() - began_s


async def send_twice_and_crash(reader: Reader, cluster: Cluster) -> None:
    assert reader.take_commands("burst") == reader.take_commands("fsynced") == []
    await reader.type(reader.sending)
    await reader.type(reader.sending)
    cluster.kill_all()
    await cluster.restart(*cluster.members)
    await reader.wait_for_output("sybline queues count celery", r"^31 messages")


async def find_the_failed_task(reader: Reader) -> None:
    peek, redrive = reader.take_commands("Failed tasks")
    find, figures = reader.take_commands("Find any task")
    await reader.wait_for_output(peek, r"nobody .* LookupError: no such account")
    assert "nobody" in await reader.type(find)
    assert "nobody" not in await reader.type(find.replace("LookupError", "KeyError"))
    await reader.wait_for_output(figures, r"tasks\.sync +30 +0 +1 ")
    await reader.type(redrive)
    await wait_for(lambda: len(reader.find_logged("raised unexpected")) == 2, what="the task has run again")


async def limit_and_pause(reader: Reader) -> None:
    """A burst of two is free, so the other tasks need their time at the limit's rate."""
    [limit_tenant], [limit_all] = reader.take_commands("take turns"), reader.take_commands("One rate limit")
    pause, resume, summary = reader.take_commands("Pause")
    await reader.type(limit_tenant)
    assert await reader.time_tasks("acme", 5) > 2.9
    await reader.type(limit_all)
    await reader.type(pause)
    await reader.type("python -c \"from tasks import sync; sync.delay('acme', 'paused')\"")
    assert await reader.time_tasks("globex", 8) > 2.9
    assert reader.find_logged("synced acme paused") == []
    assert "Tenant acme has 1 job, and is paused." in await reader.type(summary)
    await reader.type(resume)
    await wait_for(lambda: reader.find_logged("synced acme paused"), what="the tenant's task has run")


@pytest.mark.timeout(600)
@pytest.mark.parametrize("start_method", ["fork", "spawn"])
async def test_each_bullet_of_the_readme_holds(tmp_path: Path, start_method: str) -> None:
    with Cluster(tmp_path / "cluster", amqp=True, settings=STEADY) as cluster, Reader(cluster, tmp_path) as reader:
        if start_method == "spawn":  # It is the default on macOS. On a busy machine, such a process starts slowly.
            with (tmp_path / "tasks.py").open("a") as application:
                application.write("\napp.conf.update(worker_pool_start_method='spawn', worker_proc_alive_timeout=60)\n")
        await cluster.start_and_wait()
        await send_twice_and_crash(reader, cluster)
        began_s = time.monotonic()
        reader.start_worker()
        await wait_for(lambda: len(reader.find_logged("synced acme")) == 30, what="the backlog has run")
        assert "raised" in reader.find_logged("synced acme|raised")[:20], "the last task has had its turn early"
        reader.start_worker()
        await find_the_failed_task(reader)
        await limit_and_pause(reader)
        [list_schedules] = reader.take_commands("Periodic")
        await wait_for(lambda: len(reader.find_logged(r"\] report")) >= 3, what="reports have run")
        assert len(reader.find_logged(r"\] report")) <= (time.monotonic() - began_s) / PERIOD_S + 1
        assert " report " in await reader.type(list_schedules)
        assert reader.take_commands("Results") == []
        [get_result] = re.findall(r"`(python -c .*)` prints `sent`", README.read_text())
        assert await reader.type(get_result) == "sent\n"
        assert reader.unchecked == {}
