"""Revoked and requeued tasks end as the manual's table says, on the oldest Celery."""

from pathlib import Path

import pytest

from tests.comparison.harness import Side, compare

pytestmark = [pytest.mark.integration, pytest.mark.slow]


async def test_revocation_reaches_a_later_worker_and_requeues_end_with_a_result(tmp_path: Path) -> None:
    async def scenario(side: Side) -> None:
        sender = side.shell("sender", "endings_app")
        await sender.run("send()")
        side.start("worker", "-m", "celery", "-A", "endings_app", "worker", "-c", "1", "--without-mingle")
        await sender.run("note_states()")

    await compare(tmp_path, scenario, layers=["celery-5.3"])
