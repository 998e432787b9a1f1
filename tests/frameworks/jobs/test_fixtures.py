"""The pytest fixtures of `sybline.testing`, in projects of their own."""

import os
import re
import socket
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.repository import ROOT
from tests.support.waiting import wait_for

pytestmark = pytest.mark.integration

RUN_S = 300
MORE = """
import uuid
import dramatiq, pytest, sybline
from celery import Celery
from celery.contrib.testing.worker import start_worker
from sybline.dramatiq import SyblineBroker

dramatiq.set_broker(SyblineBroker(url="amqp://localhost:9"))
results = Celery("results", backend="rpc://", set_as_current=False)
sybline.celery.setup(results)

@dramatiq.actor(max_retries=0)
def mail(to):
    raise KeyError(to)

@results.task(shared=False)
def echo(value):
    return value

@pytest.mark.parametrize("turn", range(2))
def test_dramatiq(sybline_vhost, turn):
    sybline_vhost.use_dramatiq(mail.broker)
    mail.send_with_options(kwargs={"to": turn}, delay=3_600_000)
    assert [(job.kwargs, job.state) for job in sybline_vhost.jobs()] == [({"to": turn}, "scheduled")]
    assert (sybline_vhost.run_now("other"), sybline_vhost.run_now("mail")) == (0, 1)
    worker = dramatiq.Worker(mail.broker, worker_threads=1, worker_timeout=100)
    worker.start()
    assert sybline_vhost.wait_for_jobs(state="failed")[0].error == f"KeyError: {turn}"
    worker.stop()

@pytest.mark.parametrize("turn", range(2))
def test_results(sybline_vhost, turn):
    sybline_vhost.use_celery(results)
    with start_worker(results, perform_ping_check=False, shutdown_timeout=8):
        assert echo.delay(turn).get(timeout=60) == turn

def test_arguments_and_errors(sybline_vhost):
    sybline_vhost.use_celery(results)
    values = [uuid.UUID(int=1), "x" * 3_000_000, {1, 2}]
    echo.delay(values[0]), echo.delay(values[1])
    echo.apply_async([values[2]], serializer="pickle", compression="gzip")
    assert [job.args[0] for job in sybline_vhost.jobs()] == values
    with sybline.connect(sybline_vhost.url).blocking() as client:
        assert client.queue_info("celery").ready == 3
    with pytest.raises(TimeoutError, match="found 3 matching jobs instead of 0"):
        sybline_vhost.wait_for_jobs(count=0, timeout=0)
    with pytest.raises(ValueError, match="state must be"):
        sybline_vhost.jobs(state="ready")
    with pytest.raises(ValueError, match="task_always_eager"):
        sybline_vhost.use_celery(Celery(task_always_eager=True, set_as_current=False))
"""
KILLED = """
import os, pathlib, sys

def test_nothing_is_imported_unless_a_project_asks(request):
    assert not [name for name in sys.modules if name.startswith("sybline")]
    request.config.pluginmanager.import_plugin("sybline.testing.fixtures")
    pathlib.Path("address").write_text(request.getfixturevalue("sybline_member").address)
    os.kill(os.getpid(), 9)
"""


def run_pytest(project: Path, scratch: Path, *options: str) -> str:
    command = [sys.executable, "-m", "pytest", "-q", "-pno:cacheprovider", "-pno:schemathesis", *options]
    environment = {"PATH": os.environ["PATH"], "SERVER_PORT": "the application's", "SYBLINE_OWN": "1"}
    command.append(f"--basetemp={scratch / 'base'}")
    done = subprocess.run(command, cwd=project, env=environment, capture_output=True, text=True, timeout=RUN_S)
    print(done.stdout, done.stderr)
    return done.stdout.strip().rpartition("\n")[2]


def test_the_manuals_examples_pass_in_parallel_with_other_frameworks(tmp_path: Path) -> None:
    for name, code in re.findall(r'```py title="(.*?)"\n(.*?)```', (ROOT / "docs/testing.md").read_text(), re.DOTALL):
        (tmp_path / name).write_text(code)
    (tmp_path / "test_more.py").write_text(MORE)
    assert re.match(r"7 passed(, \d+ warnings?)? in", run_pytest(tmp_path, tmp_path, "-n2", "--dist=loadfile"))


def test_the_shops_tests_pass(tmp_path: Path) -> None:
    assert run_pytest(ROOT / "examples/django-shop", tmp_path).startswith("4 passed in")


async def test_the_member_exits_when_pytest_is_killed(tmp_path: Path) -> None:
    (tmp_path / "test_killed.py").write_text(KILLED)
    run_pytest(tmp_path, tmp_path)
    host, port = (tmp_path / "address").read_text().split(":")

    def is_gone() -> bool:
        with socket.socket() as probe:
            return probe.connect_ex((host, int(port))) != 0

    await wait_for(is_gone, what="the member's exit")
