"""`queues update --dead-letters` and `--job-defaults`."""

import pytest

from tests.support.admin_cli import Typed

pytestmark = pytest.mark.slow


async def test_queue_in_use_gets_a_dead_letter_queue_and_job_defaults(typed: Typed) -> None:
    await typed("queues create q")
    status, shown = await typed("queues update q --dead-letters --max-attempts 3")
    assert (status, "q-dlq" in shown, "job defaults" in shown) == (0, True, False)
    _, shown = await typed("queues update q --job-defaults")
    assert "3 attempts" in shown
    assert "job defaults" in shown
    assert "job defaults" not in (await typed("queues update q --no-job-defaults"))[1]


async def test_dead_letter_queue_that_would_conflict_is_rejected(typed: Typed) -> None:
    await typed("queues create routed --dead-letter-routing-key other")
    for name, text in (("routed", "routing"), ("missing", "missing")):
        status, shown = await typed(f"queues update {name} --dead-letters")
        assert (status != 0, text in shown) == (True, True), shown
