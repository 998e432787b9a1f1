"""Revoked and given-up tasks end as the manual's table says, on the oldest Celery."""

from pathlib import Path

import pytest

from tests.frameworks.comparison.harness import Side, compare

pytestmark = [pytest.mark.integration, pytest.mark.slow]


async def test_revocation_reaches_every_worker_and_given_up_tasks_have_a_result(tmp_path: Path) -> None:
    async def scenario(side: Side) -> None:
        sender = side.shell("sender", "endings_app")
        await sender.run("send()")
        side.start("worker", "-m", "celery", "-A", "endings_app", "worker", "-c", "1", "--without-mingle")
        await sender.run("send_after_revocations()")
        await sender.run("note_states()")

    await compare(tmp_path, scenario, layers=["celery-5.6"])
