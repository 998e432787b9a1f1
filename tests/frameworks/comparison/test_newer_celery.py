"""On a newer Celery, a worker with `setup` works as the plain one does, or fails before it takes a task."""

from pathlib import Path

import pytest

from tests.frameworks.comparison.harness import Side, compare

pytestmark = [pytest.mark.integration, pytest.mark.slow]
WORKER = "-m celery -A newer_celery_app worker --pool=solo --without-mingle --without-gossip"


@pytest.mark.parametrize("release", ["compatible", "changed"])
async def test_newer_celery_works_or_fails_at_the_start(tmp_path: Path, release: str) -> None:
    async def scenario(side: Side) -> None:
        (worker := side.start("worker", *WORKER.split())).is_stopping = True
        await side.wait(lambda: side.notes()["_ran"] or worker.popen.poll() is not None, "the task or the exit")
        log = (side.directory / "worker.log").read_text()
        side.note(f"worker on a {release} Celery", "runs" if side.notes()["_ran"] else "fails")
        side.note("untested Celery is named", "not tested with celery 5.99.0" in log)
        if not side.notes()["_ran"]:
            assert worker.popen.returncode != 0
            assert "Request.on_timeout has changed" in log
            assert (await side.broker.queue_info("celery")).ready == 1

    notes = await compare(tmp_path, scenario, release=release)
    assert notes[f"worker on a {release} Celery"] == ["runs"]
