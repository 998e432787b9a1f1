"""Flow control on the command line and in definitions files."""

import json
from pathlib import Path

import pytest

from sybline.console.troubles import Trend, find_queue_problems
from sybline.v1 import queues_pb2 as pb
from tests.support.admin_cli import Typed
from tests.support.api_server import Api

pytestmark = pytest.mark.slow


async def test_pausing_warns_of_ttl_and_overflow_losses_and_listings_show_the_queue_as_paused(typed: Typed) -> None:
    await typed("queues create q --message-ttl 1h --overflow drop_oldest --rate-limit 100/m")
    await typed("publish q job")
    status, text = await typed("queues pause q")
    assert (status, "after their TTL of 1h" in text, "drops its oldest" in text) == (0, True, True)
    shown = " ".join((await typed("queues show q"))[1].split())
    assert "rate-limit 100/m" in shown
    assert "held back by paused for" in shown
    assert "no consumer" not in shown
    for command in ("queues list", "top"):
        assert "HELD BY" in (await typed(command))[1]


async def test_resuming_fails_while_a_policy_pauses_the_queue(typed: Typed) -> None:
    await typed("queues create q")
    await typed("publish q job --ttl 1h")
    assert "1 message with a TTL" in (await typed('policies set stop q {"paused":true}'))[1]
    status, text = await typed("queues resume q")
    assert (status, "still paused by the policy stop" in text) == (1, True)
    status, text = await typed('policies set stop q {"paused":true} --apply-to streams')
    assert (status, "invalid key 'paused': a stream" in text) == (1, True)


@pytest.mark.parametrize("typing", [{}, {"type": "quorum", "arguments": {"x-max-unacked": 3}}])
async def test_definitions_apply_pauses_or_resumes_a_queue_only_if_the_file_sets_paused(
    api: Api, typed: Typed, tmp_path: Path, typing: dict
) -> None:
    async def apply(**entry: object) -> list[bool]:
        queues = {"q": {**typing, "dead_letters": True, **entry}, "q-dlq": entry}
        (file := tmp_path / "queues.json").write_text(json.dumps({"queues": queues}))
        status, text = await typed(f"definitions apply {file}")
        assert status == 0, text
        assert (await typed(f"definitions diff {file}"))[0] == 0
        return [api.log.machine.queue_options(name).paused for name in queues]

    assert await apply() == [False, False]
    assert await apply(paused=True) == [True, True]
    assert await apply() == [True, True]
    assert await apply(rate_limit="5/10s") == [True, True]
    assert api.log.machine.queue_options("q").rate == (5, 10_000, 2)
    assert await apply(paused=False) == [False, False]


@pytest.mark.parametrize(("minutes", "kinds"), [(59, []), (60, ["long pause"])])
def test_pause_is_reported_as_a_problem_only_after_an_hour(minutes: int, kinds: list[str]) -> None:
    queue = pb.Queue(
        routing_keys=["q"], counts={"ready": 5_000}, flow={"held_by": "paused", "paused_ms": minutes * 60_000}
    )
    assert [each.kind for each in find_queue_problems(queue, Trend(0, 100, 0))] == kinds
