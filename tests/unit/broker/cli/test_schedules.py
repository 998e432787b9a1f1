"""A queue accepts each occurrence of a periodic job once (F-25), and `sybline schedules` shows and changes that."""

import asyncio
import json

import pytest
from structlog.testing import capture_logs

import sybline
from sybline import limits
from sybline.cli.main import main
from sybline.state_machine.commands import SetClock
from sybline.telemetry.schedule_metrics import render_schedule_metrics
from sybline.v1.queues_pb2 import ListSchedulesRequest
from tests.support.admin_cli import ask
from tests.support.cluster import ADMIN
from tests.support.python_client import connect
from tests.support.schedules import occurrence
from tests.support.waiting import wait_for


@pytest.fixture
async def broker(api):
    async with connect(api) as opened:
        await opened.create_queue("q")
        yield opened
    api.log.machine.check_invariants()


@pytest.fixture
def send(api, broker):
    """Publish an occurrence of a job that runs every 10 s, and return whether it was stored."""
    start_ms = api.log.now_ms()

    async def publish(due_s, *, name="nightly", catch_up=False, **options):
        headers = occurrence(due_ms := start_ms + due_s * 1000, due_ms + 10_000, name=name, catch_up=catch_up)
        return await broker.publish("q", b"job", headers=headers, **options) is None

    return publish


async def counts(typed):
    [listed] = json.loads((await typed("schedules list q --output json"))[1])["schedules"]
    return tuple(int(listed[each]) for each in ("runs", "skipped", "gaps"))


async def test_pause_and_taken_key_skip_an_occurrence_for_good(send, typed):
    unique = {"unique_key": "k", "unique_until": "ack"}
    assert [await send(-40, **unique), await send(-30, **unique), await send(-30)] == [True, False, False]
    await typed("schedules pause q nightly")
    assert not await send(-20)
    assert "paused" in (await typed("schedules list"))[1]
    await typed("schedules resume q nightly")
    assert [await send(-20), await send(-10), await counts(typed)] == [False, True, (2, 2, 0)]
    assert "has no schedule" in (await typed("schedules pause q nihgtly"))[1]


async def test_schedule_is_skipping_until_a_run_is_stored_but_not_for_a_pause(api, send, typed):
    for each in (-50, -40, -30):
        await send(each, unique_key="k", unique_until="ack")
    assert "skipping (2 in a row)" in (await typed("schedules list"))[1]
    page = render_schedule_metrics([api.log.machine.vhost(0)], api.log.now_ms())
    assert 'sybline_schedule_skipped_in_a_row{queue="q",schedule="nightly"} 2\n' in page
    await send(-20)
    assert "last sent" in (await typed("schedules list"))[1].lower()
    assert "on time" in (await typed("schedules list"))[1]
    await typed("schedules pause q nightly")
    await send(-10)
    assert "skipped_in_a_row{" not in render_schedule_metrics([api.log.machine.vhost(0)], api.log.now_ms())


async def test_pause_ends_the_alert_of_a_skipping_schedule(api, send, typed):
    for each in (-50, -40):
        await send(each, unique_key="k", unique_until="ack")
    await typed("schedules pause q nightly")
    assert "skipped_in_a_row{" not in render_schedule_metrics([api.log.machine.vhost(0)], api.log.now_ms())


async def test_run_that_is_given_up_is_missed_until_the_schedule_is_resumed(api, broker, send, typed):
    await send(-130)
    await broker.publish("q", b"-", headers=occurrence(0, api.log.now_ms() + 600_000))
    assert " missed " in (await typed("schedules list"))[1]
    page = render_schedule_metrics([api.log.machine.vhost(0)], api.log.now_ms())
    assert 'sybline_schedule_missed_seconds{queue="q",schedule="nightly"} 12' in page
    await typed("schedules resume q nightly")
    assert "on time" in (await typed("schedules list"))[1]


async def test_wrong_time_is_rejected_with_the_right_one_as_a_field(api, broker):
    start_ms = api.log.now_ms()
    await broker.publish("q", b"job", headers=occurrence(start_ms - 10))
    with pytest.raises(sybline.PublishError) as stale:
        await broker.publish("q", b"job", headers=occurrence(start_ms, **{"last-run": 1}))
    assert (stale.value.reason, int(stale.value.metadata["due_ms"])) == ("WRONG_LAST_RUN", start_ms - 10)
    with pytest.raises(sybline.PublishError) as early:
        await broker.publish("q", b"job", headers=occurrence(start_ms + 3_600_000))
    assert early.value.reason == "WRONG_CLOCK"
    assert start_ms <= int(early.value.metadata["clock_ms"]) <= api.log.now_ms()


async def test_claim_keeps_out_others_until_it_expires_and_each_message_renews_it(api, broker):
    due_ms = api.log.now_ms()

    async def claim(scheduler, **others):
        try:
            await broker.publish("q", b"-", headers=occurrence(0, scheduler=scheduler, claim=due_ms, **others))
        except sybline.PublishError as error:
            return error.reason, int(error.metadata["claimed_ms"])
        return "confirmed"

    assert [await claim(each) for each in "aab"] == ["confirmed", "confirmed", ("CLAIM_DENIED", due_ms)]
    api.log.apply(SetClock(15_000))
    await broker.publish("q", b"job", headers=occurrence(due_ms, scheduler="a", part=1))
    api.log.apply(SetClock(21_000))
    assert await claim("b") == ("CLAIM_DENIED", due_ms)
    api.log.apply(SetClock(36_000))
    assert [await claim("b"), await claim("a", outcome="sent")] == ["confirmed"] * 2
    assert (await claim("b"), (await broker.queue_info("q")).ready) == (("CLAIM_DENIED", 0), 1)


@pytest.mark.parametrize("has_expired", [False, True])
async def test_scheduler_without_claims_takes_a_claimed_run_for_the_last_one(api, broker, has_expired):
    last_ms = (due_ms := api.log.now_ms()) - 5_000
    after_last = {"x-sybline-last-run": str(last_ms)}
    await broker.publish("q", b"job", headers=occurrence(last_ms))
    await broker.publish("q", b"-", headers=occurrence(0, scheduler="new", claim=due_ms) | after_last)
    if has_expired:
        api.log.apply(SetClock(21_000))
        await broker.publish("q", b"job", headers=occurrence(due_ms + 20_000) | after_last)
    else:
        with pytest.raises(sybline.PublishError, match=f"the last run was at {due_ms} "):
            await broker.publish("q", b"job", headers=occurrence(due_ms - 4) | after_last)
        await broker.publish("q", b"job", headers=occurrence(due_ms, scheduler="new") | after_last)
    assert (await broker.queue_info("q")).ready == 2


async def test_changes_are_told_apart_in_the_audit_log_and_print_no_raw_line_feed(api, send, typed, capsys):
    await send(0, name="one\ntwo")
    changes = ["pause", "resume", "forget", "forget"]
    with capture_logs() as lines:
        for each in changes:
            await asyncio.to_thread(
                main, ["schedules", each, "q", "one\ntwo", "--server", api.address, "--user", ADMIN]
            )
            assert "one\\ntwo" in capsys.readouterr().out
    assert [each["change"] for each in lines if "change" in each] == changes


async def test_overtaken_occurrences_are_accepted_once(send, typed):
    assert [await send(-40), await send(-10, catch_up=True), await counts(typed)] == [True, True, (2, 0, 1)]
    assert [await send(each) for each in (-40, -30, -30, -20, -20, -10)] == [False, True, False, True, False, False]
    assert await counts(typed) == (4, 0, 0)


async def test_overdue_schedule_has_a_metric_until_it_is_forgotten(api, send, typed):
    await send(-130)
    await send(-20, name="punctual")
    page = render_schedule_metrics([api.log.machine.vhost(0)], api.log.now_ms())
    assert page.endswith('gauge\nsybline_schedule_overdue_seconds{queue="q",schedule="nightly"} 120\n')
    assert "overdue by" in (await typed("schedules list"))[1]
    listed = await ask(api.address, "Queues.ListSchedules", ListSchedulesRequest(needs_attention=True))
    assert [each.name for each in listed.schedules] == ["nightly"]
    await typed("schedules forget q nightly")
    assert "nightly" not in (await typed("schedules list"))[1]


async def test_time_from_the_future_silences_nothing_even_if_the_cluster_shared_it(api, send):
    with pytest.raises(sybline.PublishError, match="correct the clock"):
        await send(900)
    api.log.apply(SetClock(900_000))
    assert await send(900)
    api.log.apply(SetClock(0))
    assert await send(0)


async def test_table_is_bounded_and_ended_schedules_make_room(api, broker, send, monkeypatch):
    monkeypatch.setattr(limits, "SCHEDULES_MAX", 2)
    await send(0)
    await broker.publish("q", b"job", headers=occurrence(api.log.now_ms(), name="one-off"))
    with pytest.raises(sybline.PublishError, match="schedules"):
        await send(0, name="third")
    api.log.apply(SetClock(25 * 3_600_000))
    assert [await send(0, name="third"), await send(0)] == [True, False]


async def test_retry_with_copied_headers_is_stored(api, broker):
    headers = occurrence(api.log.now_ms())
    assert [await broker.publish("q", b"job", headers=headers | {"retries": each}) for each in "01"] == [None, None]


@pytest.mark.parametrize(
    ("header", "value"),
    [
        ("due", "1700000000"),
        ("due", ""),
        ("next", "1"),
        ("schedule", ""),
        ("catch-up", "y"),
        ("claim", "5"),
        ("outcome", "sent"),
        ("part", "-1"),
        ("scheduler", "s" * 65),
    ],
)
async def test_invalid_header_is_named(api, broker, header, value):
    with pytest.raises(sybline.PublishError, match=f"invalid header x-sybline-{header}"):
        await broker.publish("q", b"job", headers=occurrence(api.log.now_ms()) | {f"x-sybline-{header}": value})


@pytest.mark.parametrize(("is_sent", "said"), [(True, "a scheduler has sent"), (False, "none will")])
async def test_run_now_waits_and_says_whether_a_scheduler_has_sent_the_run(api, broker, send, typed, is_sent, said):
    await send(0)
    command, table = (
        asyncio.create_task(typed("schedules run-now q nightly")),
        api.log.machine.vhost(0).schedules()["q"],
    )
    await wait_for(lambda: table.requested, what="the request")
    if is_sent:
        await broker.publish("q", b"job", headers=occurrence(table["nightly"].requested_ms, extra=1))
    else:
        api.log.advance(limits.EXTRA_RUN_WAIT_MS / 1000)
    status, text = await command
    assert (status, said in text) == (int(not is_sent), True)
    assert "has no schedule" in (await typed("schedules run-now q nihgtly"))[1]
