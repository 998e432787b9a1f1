"""Tasks, monitors and receivers of signals see the same fields with `setup`, in a zone that is not UTC."""

from pathlib import Path

import pytest

from tests.frameworks.comparison.harness import IS_LONG, Side, compare

pytestmark = [pytest.mark.integration, pytest.mark.slow]
WORKER = "-m celery -A request_app worker -n worker --pool=solo --task-events --without-mingle --without-gossip"
TASKS = 12


@pytest.mark.parametrize("layer", ["", "celery-5.6"] if IS_LONG else [""])
async def test_requests_events_and_signals_have_the_same_fields(tmp_path: Path, layer: str) -> None:
    async def scenario(side: Side) -> None:
        await (sender := side.shell("sender", "request_app")).run("send()")
        worker = side.start("worker", *WORKER.split())
        await sender.run(f"read_events({TASKS})")
        await worker.stop()
        await sender.run(f"read_events({TASKS})")  # The worker has flushed the last ones.
        await sender.run("note_waits_of_a_group()")

    notes = await compare(tmp_path, scenario, layers=layer.split())
    assert notes["request of naive.eta"] == ["'2020-01-15T12:00:00'"]
