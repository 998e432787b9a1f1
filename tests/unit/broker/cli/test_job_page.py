"""docs/failed-jobs.md on the command line: states, causes, workers, times, rescheduling and warnings."""

import asyncio
import json
import math
import random
from argparse import ArgumentTypeError
from datetime import UTC, datetime

import pytest

from sybline.cli.commands.filter_flags import parse_time_ms
from sybline.cli.main import main
from sybline.service import job_warnings, scans
from sybline.telemetry import job_counts
from sybline.v1 import accounts_pb2
from sybline.v1 import queues_pb2 as pb
from tests.support.cluster import ADMIN
from tests.support.definitions import log_in
from tests.support.python_client import connect

ERROR = "KeyError: 'id'\n  at shop/tasks.py:{} in read_address\n  at shop/tasks.py:31 in invoice"


@pytest.fixture
async def broker(api):
    async with connect(api) as opened:
        await opened.create_queue("q", job_figures="always", max_attempts=5, dead_letters=True)
        yield opened


async def send(broker, id_, headers=None, **options):
    await broker.publish("q", b"[[7], {}, {}]", {"task": "shop.invoice", "id": id_} | (headers or {}), **options)


async def fail(broker, *ids, line=12):
    async with broker.consume("q") as consumer:
        for each in ids:
            await send(broker, each)
            await (await consumer.receive()).reject(error=ERROR.format(line))


async def read(typed, command):
    return json.loads((await typed(f"queues {command} --output json"))[1])


async def list_ids(typed, flags):
    return "".join(each["job_id"] for each in (await read(typed, f"peek {flags}"))["messages"])


async def test_one_command_follows_a_job_through_its_states(broker, typed):
    async def show():
        return " ".join((await typed("queues job q a"))[1].split())

    assert (await typed("queues job q a"))[0] == 1
    await send(broker, "b", delay="1d")
    await send(broker, "a", {"retries": "2", "x-exception-message": "OSError: down"}, delay="1d", group="acme")
    assert (await read(typed, "job q b"))["state"] == "scheduled"
    assert (
        "invoice(7) tenant acme state retrying job shop.invoice failed attempts 2 error OSError: down" in await show()
    )
    assert await broker.run_now("q", job_id="a") == 1
    async with broker.consume("q", client_name="zoë@node-7\x1b[2J") as consumer:
        message = await consumer.receive()
        shown = await show()
        assert all(each in shown for each in ("state running", "worker zoë@node-7", "cancel --terminate --job-id a "))
        assert "\x1b" not in shown + (await typed("queues peek q"))[1] + (await typed("queues show q"))[1]
        await message.reject(error=ERROR.format(12))
    assert "state failed job shop.invoice failed attempts 3 error KeyError: 'id' at shop/tasks.py:12" in await show()
    await broker.run_now("q", job_id="b")
    assert (await read(typed, "job q-dlq b"))["state"] == "waiting"


async def test_two_bugs_with_one_exception_form_two_groups_and_frames_widen_no_purge(broker, typed):
    await fail(broker, "a", "b")
    await fail(broker, "c", line=14)
    rows = [line.split()[:4] for line in (await typed("queues count q-dlq --by error"))[1].splitlines()[1:3]]
    assert rows == [["2", "KeyError", "at", "shop/tasks.py:12"], ["1", "KeyError", "at", "shop/tasks.py:14"]]
    request = pb.FindMessagesRequest(name="q-dlq", filter={"cause": "KeyError at shop/tasks.py:14 in read_address"})
    assert [each.job_id for each in (await broker._call("Queues.FindMessages", request, 60)).messages] == ["c"]
    assert await list_ids(typed, "q-dlq --error-type KeyError") == "abc"
    for flag in ("--error", "--contains"):
        assert await list_ids(typed, f"q-dlq {flag} read_address") == ""


async def test_failures_are_selected_by_time_and_paged_newest_first(api, broker, typed, monkeypatch):
    monkeypatch.setattr(scans, "SLICE_MESSAGES", 3)
    monkeypatch.setattr(scans, "CALL_S", 0.0)
    await fail(broker, *"abc")
    api.log.advance(5)
    deployed = datetime.fromtimestamp(api.clock.wall_ms() / 1000 - 2, UTC).isoformat()
    await fail(broker, *"defg")
    pages, cursor = [], ""
    for _ in range(4):
        page = await read(typed, f"peek q-dlq --newest-first --count 2 {cursor}")
        pages.append("".join(each["job_id"] for each in page["messages"]))
        cursor = f"--cursor {page['progress']['cursor']}"
    assert pages == ["gf", "ed", "cb", "a"]
    assert await list_ids(typed, f"q-dlq --until {deployed}") == "abc"
    assert await typed(f"queues redrive q --since {deployed} --yes") == (0, "4 messages moved out of q-dlq")
    assert await list_ids(typed, f"q --since {deployed}") == "defg"


@pytest.mark.parametrize(
    ("flags", "error"),
    [
        ("--since 1h --until 2h", "until must be later than since"),
        ("--job-state done", "the states are waiting"),
        ("--job-state running", "add --unacked"),
    ],
)
async def test_condition_that_can_select_nothing_is_an_error(broker, typed, flags, error):
    status, said = await typed(f"queues purge q {flags} --yes")
    assert (status > 0, error in said) == (True, True)


async def test_run_now_rejects_a_state_that_has_no_due_time(broker, typed):
    assert "only scheduled and delayed" in (await typed("queues run-now q --job-state waiting --yes"))[1]


async def test_purge_of_waiting_jobs_spares_one_that_became_due_after_their_count(api, broker, typed):
    await send(broker, "a", delay=5)
    await send(broker, "b")
    fields = {"name": "q", "filter": {"job_state": "waiting"}}
    counted = await broker._call("Queues.FindMessages", pb.FindMessagesRequest(**fields), 60)
    api.log.advance(6)
    await broker._call(
        "Queues.PurgeMatching", pb.PurgeMatchingRequest(cursor=counted.progress.first_cursor, **fields), 60
    )
    assert await list_ids(typed, "q") == "a"


async def test_job_that_no_worker_knows_is_retrying(broker, typed):
    await send(broker, "a", {"x-sybline-unknown-ms": "1000"}, delay="1d")
    assert await list_ids(typed, "q --job-state retrying") == "a"


async def test_reader_of_dead_letters_sees_a_failed_job_without_its_history(api, broker, typed, monkeypatch, capsys):
    await fail(broker, "a")
    await typed("roles create support --allow PeekQueue:q-dlq")
    await api.add_user("ann", "support")
    monkeypatch.setenv("SYB_PASSWORD", "ann")
    await asyncio.to_thread(main, f"queues job q-dlq a --output json --server {api.address} --user ann".split())
    shown = json.loads(capsys.readouterr().out)
    assert shown["state"] == "failed"
    assert shown["notes"][-1].startswith("The history was not searched")


@pytest.mark.parametrize("text", ["2030-01-31T08:00", "0", "", "yesterday"])
def test_time_needs_a_zone_or_a_unit(text):
    with pytest.raises(ArgumentTypeError, match="a time with its zone"):
        parse_time_ms(text)


async def test_rescheduling_changes_only_the_due_time(api, broker, typed):
    await send(broker, "a", delay=5, group="acme", unique_key="k", unique_until="ack")
    [before] = (await read(typed, "peek q"))["messages"]
    command = f"queues reschedule q --id {before['id']} --delay"
    assert await typed(f"{command} 1d") == (0, "1 message rescheduled")
    api.log.advance(6)
    [after] = (await read(typed, "peek q"))["messages"]
    assert {name for name in before if before[name] != after[name]} - {"at_ms"} == {"age_ms", "ready_at_ms"}
    await typed(f"{command} 2")
    api.log.advance(3)
    assert await list_ids(typed, "q --state ready") == "a"
    assert [(await typed(f"{command} {delay}"))[0] for delay in ("1h", "0", "soon")] == [1, 2, 2]


async def test_rescheduling_ignores_the_header_expires_of_a_message_that_is_no_task(broker, typed):
    await broker.publish("q", b"coupon", headers={"expires": "1970-01-01T00:00:01+00:00"}, delay=60)
    [coupon] = (await read(typed, "peek q"))["messages"]
    assert await typed(f"queues reschedule q --id {coupon['id']} --delay 2h") == (0, "1 message rescheduled")


async def test_rescheduling_past_the_expiry_of_one_task_changes_none(broker, typed):
    await send(broker, "a", delay=60)
    due_ms = int((await read(typed, "peek q"))["messages"][0]["ready_at_ms"])
    await send(broker, "b", {"expires": datetime.fromtimestamp(due_ms / 1000 + 600, UTC).isoformat()}, delay=60)
    a, b = (await read(typed, "peek q"))["messages"]
    command = f"queues reschedule q --id {a['id']} --id {b['id']} --delay"
    status, text = await typed(f"{command} 2h")
    assert (status, f"message {b['id']} expires in" in text) == (1, True)
    assert [each["ready_at_ms"] for each in (await read(typed, "peek q"))["messages"]] == [
        a["ready_at_ms"],
        b["ready_at_ms"],
    ]
    assert await typed(f"{command} 5m") == (0, "2 messages rescheduled")


async def test_retry_is_not_rescheduled_past_its_ttl(broker, typed):
    await send(broker, "a", ttl=600)
    async with broker.consume("q") as consumer:
        await (message := await consumer.receive()).nack(delay=60)
    command = f"queues reschedule q --id {message.id} --delay"
    assert [(await typed(f"{command} {delay}"))[0] for delay in ("2h", "5m")] == [1, 0]


async def test_jobs_are_flagged_while_they_lack_a_worker_retry_or_run_long(api, broker, typed, monkeypatch):
    async def warnings():
        await api.server.services.job_figures.report()
        return [each["text"] for job in (await read(typed, "jobs"))["jobs"] for each in job["warnings"]]

    await fail(broker, "dead")
    await send(broker, "later", delay="1d")
    assert await warnings() == []
    await send(broker, "a")
    await send(broker, "b", {"retries": "1"}, delay="1d")
    assert await warnings() == ["1 waiting without a worker", "1 retrying"]
    async with api.client() as worker:
        await worker.fetch("q", 1)
        assert await warnings() == ["1 retrying"]
        api.log.advance(12)
        assert await warnings() == ["1 running long: 12 s", "1 retrying"]
    monkeypatch.setattr(job_warnings, "SAMPLE_MESSAGES", 100)
    for queue, headers in (("misrouted", {"task": "mail"}), ("plain", {})):
        await broker.create_queue(queue)
        await broker.publish_many(queue, [b""] * 150, headers=headers)
        await broker.publish(queue, b"", headers, ttl="1d")
    assert (await warnings()).count("at least 100 waiting without a worker") == 1


async def test_only_sampled_queues_shrink_the_sample_and_a_cut_one_is_a_gap(api, broker, monkeypatch):
    async def examine():
        request = pb.ListJobFiguresRequest(with_warnings=True)
        response = await log_in(api, ADMIN).call("Queues.ListJobFigures", request)
        gaps = [each.text for each in response.gaps if each.kind == "not_examined"]
        return [each.text for job in response.jobs for each in job.warnings], gaps

    monkeypatch.setattr(job_warnings, "_SAMPLED_IN_ALL", 200)
    await broker.publish_many("q", [b""] * 150, headers={"task": "mail"}, delay="1h")
    await send(broker, "b", {"retries": "1"}, delay="1d")
    await broker.create_queue("never", job_figures="never")
    await broker.publish("never", b"")
    assert await examine() == (["1 retrying"], [])
    await broker.create_queue("idle")
    await broker.publish("idle", b"")
    assert await examine() == ([], ["The member has looked at only the first jobs of q, so warnings may be missing."])


@pytest.mark.parametrize(("tag", "queues"), [("monitoring", ["q"]), ("management", [])])
async def test_monitoring_user_sees_the_figures(api, broker, tag, queues):
    await api.add_user("ann")
    await log_in(api, ADMIN).call("Accounts.SetUserTags", accounts_pb2.SetUserTagsRequest(username="ann", tags=[tag]))
    assert (await log_in(api, "ann").call("Queues.ListJobFigures", pb.ListJobFiguresRequest())).queues == queues


@pytest.mark.parametrize("seed", range(5))
def test_p95_hides_no_tail_and_is_exact_for_equal_times(seed):
    def estimate(times_ms):
        totals = job_counts.JobCounts().totals
        for each in times_ms:
            job_counts.observe(totals, job_counts.RUN, each)
        return job_counts.p95_ms(totals, job_counts.RUN)

    chance = random.Random(seed)
    times_ms = sorted(round(chance.lognormvariate(3 + 3 * seed, 0.4)) for _ in range(chance.randint(1, 300)))
    assert estimate(times_ms) >= 0.99 * times_ms[math.ceil(len(times_ms) * 0.95) - 1]
    assert estimate(times_ms[:1] * 50) == times_ms[0]
    assert 2_400 <= estimate([1_200] * 90 + [2_400] * 10) <= 2_500
