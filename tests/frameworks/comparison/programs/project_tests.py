"""A project's tests. Without `setup` they run tasks eagerly, and with it through Sybline's fixtures."""

import time
from contextlib import ExitStack, nullcontext
from importlib.util import find_spec

import freezegun
import pytest
import time_machine
from celery import Celery
from celery.contrib.testing.worker import start_worker
from observing import BROKER_URL, IS_CONVERTED, note

app = Celery("project", broker=BROKER_URL, task_routes=[lambda name, args, *_, **__: {"queue": args[0]}])
if IS_CONVERTED:
    import sybline.celery

    assert not find_spec("pysyncobj"), "the project must not have the server's packages"
    sybline.celery.setup(app)
    pytest_plugins = ["sybline.testing.fixtures"]
CLOCKS = {
    "past": lambda: freezegun.freeze_time("2020-01-01"),
    "future": lambda: freezegun.freeze_time("2050-01-01"),
    "travel": lambda: time_machine.travel("2020-01-01", tick=False),
    "real": nullcontext,
}


@app.task(name="project.report")
def report(queue):
    note(f"runs in {queue}", time.gmtime().tm_year)


@pytest.mark.parametrize("is_worker_first", [False, True])
@pytest.mark.parametrize("clock", CLOCKS)
def test_routed_task(request, clock, is_worker_first):
    queue = f"{clock}-{is_worker_first}"
    if not IS_CONVERTED:
        with CLOCKS[clock]():
            report.apply([queue])
        return
    with ExitStack() as stack:
        stack.enter_context(nullcontext() if is_worker_first else CLOCKS[clock]())
        (vhost := request.getfixturevalue("sybline_vhost")).use_celery(app)
        stack.enter_context(start_worker(app, perform_ping_check=False, shutdown_timeout=8))
        stack.enter_context(CLOCKS[clock]() if is_worker_first else nullcontext())
        report.apply_async([queue], countdown=3600)
        assert ([each.state for each in vhost.jobs(report.name)], vhost.run_now()) == (["scheduled"], 1)
        vhost.wait_for_jobs(report.name, count=0, timeout=5)
        with pytest.raises(ValueError, match=r"did you mean 'project\.report'"):
            vhost.wait_for_jobs("report", count=0)
        vhost.strict_names = True
        for call in (vhost.jobs, vhost.run_now, lambda name: vhost.wait_for_jobs(name, count=0)):
            with pytest.raises(ValueError, match="known_names"):
                call("billing.charge")
        vhost.known_names.add("billing.charge")
        assert vhost.jobs("billing.charge") == []
