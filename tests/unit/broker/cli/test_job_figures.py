"""The figures for each job name, as docs/job-history.md and its reference have them."""

import json
from datetime import UTC, datetime

import pytest
from msgspec import structs

from sybline import limits
from sybline.delivery import job_counter
from sybline.delivery.job_records import ACKED_BLINDLY
from sybline.errors import NoLeader
from sybline.state_machine.commands import SetClock
from sybline.telemetry.job_metrics import render_job_metrics
from sybline.v1 import queues_pb2 as pb
from tests.support.amqp import serving_amqp
from tests.support.cluster import ADMIN
from tests.support.definitions import log_in
from tests.support.python_client import connect
from tests.support.tenants import confirming, publish
from tests.support.waiting import wait_for, wait_until

INVOICE = "facturación.tasks.pdf.render_and_send_monthly_invoice"


@pytest.fixture
async def amqp():
    async with serving_amqp() as serving:
        set_members(serving.api, 1)
        yield serving


@pytest.fixture
def api(amqp):
    return amqp.api


@pytest.fixture
async def broker(api):
    async with connect(api) as opened:
        await opened.create_queue("q", job_figures="always", max_attempts=2, dead_letters=True)
        yield opened


@pytest.fixture
async def worker(amqp, broker):
    return Worker(amqp, await confirming(amqp))


class Worker:
    def __init__(self, amqp, channel):
        self.amqp, self.channel = amqp, channel

    async def idle(self, seconds):
        """Such a leap of the clock ends the connection's session."""
        self.amqp.api.log.advance(seconds)
        await self.amqp.api.server.services.job_figures.report()  # A member notices a new minute at once.
        self.channel = await confirming(self.amqp)

    async def send(self, name=INVOICE, count=1, **headers):
        await publish(self.channel, "q", *[b"[]"] * count, headers={"task": name, "retries": 0, "eta": None, **headers})

    async def run(self, verdict="ack", *, seconds=0.0):
        """Take a job, and end it after this time."""
        tag = (await self.channel.call("basic.get", queue="q"))["delivery_tag"]
        self.amqp.api.log.advance(seconds)
        if verdict == "ack":
            self.channel.send("basic.ack", delivery_tag=tag)
        else:
            self.channel.send("basic.reject", delivery_tag=tag, requeue=verdict == "requeue")
        await self.channel.call("queue.declare", queue="q", passive=True)
        if seconds:
            await self.idle(0)


def set_members(api, count):
    first = api.log.configuration.members[0]
    members = tuple(structs.replace(first, id=number + 1) for number in range(count))
    api.log.configuration = structs.replace(api.log.configuration, members=members)


async def read(api, **fields):
    await api.server.services.job_figures.report()
    return await log_in(api, ADMIN).call("Queues.ListJobFigures", pb.ListJobFiguresRequest(**fields))


async def outcomes(api):
    return {each.job: (each.done, each.retried, each.failed, each.unknown) for each in (await read(api)).jobs}


async def test_command_shows_outcomes_and_times_with_the_worst_job_first(api, worker, typed):
    await worker.send(count=20)
    await worker.idle(40)
    for seconds in [0.3] * 18 + [8] * 2:
        await worker.run(seconds=seconds)
    await worker.send("mail", 2)
    for verdict in ("requeue", "requeue", "reject"):  # The second is the last attempt.
        await worker.run(verdict, seconds=2)
    mail, invoice = (await read(api)).jobs
    assert (mail.job, mail.done, mail.retried, mail.failed, mail.wait.count, mail.run.count) == ("mail", 0, 1, 2, 2, 3)
    assert (invoice.job, invoice.done) == (INVOICE, 20)
    assert (invoice.run.p50_ms, invoice.run.p95_ms) == pytest.approx((300, 8000), abs=2)
    assert 40_000 < invoice.wait.p50_ms < 54_000
    head, _, row, gap = (await typed("queues jobs q"))[1].splitlines()
    assert head.split()[:4] == ["JOB", "DONE", "RETRIED", "FAILED"]
    assert row.split()[:4] == [INVOICE, "20", "0", "0"]
    assert gap == "The figures of q cover only the last 27 s."
    assert json.loads((await typed("queues jobs --output json"))[1])["jobs"][0]["failed"] == 2
    page = render_job_metrics(api.server.services.gate.multiplexer.jobs.list_jobs(), {0: ""}).splitlines()
    assert 'sybline_job_runs_total{queue="q",job_name="mail",outcome="failed"} 2' in page
    assert f'sybline_job_run_seconds_bucket{{queue="q",job_name="{INVOICE}",le="0.5"}} 18' in page


@pytest.mark.parametrize("is_in_memory", [True, False])
async def test_delay_and_time_as_a_dead_letter_are_no_wait(api, broker, worker, is_in_memory, monkeypatch):
    monkeypatch.setattr(api.log, "is_in_memory", lambda _: is_in_memory)
    await broker.publish("q", b"", {"task": "later"}, delay=600)
    await worker.idle(600)
    api.log.compact()
    await worker.idle(4)
    await worker.run("reject")
    await worker.idle(900)
    await log_in(api, ADMIN).call("Queues.RedriveMessages", pb.RedriveMessagesRequest(name="q-dlq"))
    await worker.idle(4)
    await worker.run()
    [job] = (await read(api)).jobs
    assert (job.wait.count, job.wait.p95_ms) == (2, pytest.approx(4000, abs=2 if is_in_memory else 1000))


async def test_time_until_an_eta_in_the_worker_is_neither_wait_nor_run_time(api, worker):
    await worker.send(eta=datetime.fromtimestamp(api.clock.wall_ms() / 1000 + 30, UTC).isoformat())
    await worker.idle(20)
    await worker.run(seconds=13)
    [job] = (await read(api)).jobs
    assert (job.wait.p50_ms, job.run.p50_ms) == (0, pytest.approx(3000, abs=2))


async def test_downtime_of_the_cluster_is_wait_and_an_expired_task_has_failed(api, worker):
    api.log.apply(SetClock(0))
    for seconds in (60, 600):
        await worker.send(expires=datetime.fromtimestamp(api.clock.wall_ms() / 1000 + seconds, UTC).isoformat())
    api.log.advance(1)
    api.log.apply(SetClock(90_000))
    await worker.run()
    await worker.run()
    [job] = (await read(api)).jobs
    assert (job.done, job.failed, job.wait.p50_ms) == (1, 1, pytest.approx(91_000, abs=2))


@pytest.mark.parametrize(
    "message",
    [
        lambda retries: (b"[]", {"task": "sync", "retries": retries}),
        lambda retries: (json.dumps({"headers": {"task": "sync", "retries": retries}, "properties": {}}).encode(), {}),
        lambda retries: (json.dumps({"actor_name": "sync", "options": {"retries": retries}}).encode(), {}),
    ],
    ids=["celery", "celery's envelope", "dramatiq"],
)
async def test_run_that_publishes_its_retry_is_no_success_while_the_retry_waits(api, worker, message):
    for retries in (0, 1):
        body, headers = message(retries)
        await publish(worker.channel, "q", body, headers=headers | {"x-delay": 60_000 * retries})
    await worker.run()
    assert await outcomes(api) == {"sync": (0, 1, 0, 0)}
    await worker.idle(60)
    await worker.run()
    assert await outcomes(api) == {"sync": (1, 1, 0, 0)}


async def test_ack_of_taskiq_over_amqp_is_no_success(api, broker, worker):
    await broker.update_queue("q", job_history_ms="1h")
    job = {"task_name": "sync", "task_id": "7"}
    for headers in (job, job | {"_retries": "1"}):
        await publish(worker.channel, "q", b"{}", headers=headers)
    await worker.run()
    await worker.run()
    assert await outcomes(api) == {"sync": (0, 1, 0, 2)}

    async def read_runs():
        runs = (await broker.job_history("q")).runs
        return runs if len(runs) == 2 else None

    last, first = await wait_until(read_runs, what="both records")
    assert (first.outcome, last.outcome, last.error) == ("retried", "unknown", ACKED_BLINDLY)


async def test_retry_counts_in_the_queue_that_it_names_and_not_in_one_with_that_routing_key(broker, api, worker):
    await broker.create_queue("named", key="other", job_figures="always")
    await broker.create_queue("bound", key="named", job_figures="always")
    await publish(worker.channel, "named", b"[]", headers={"task": "sync", "retries": 1})
    assert [(each.queue, each.retried) for each in (await read(api)).jobs] == [("named", 1)]


async def test_retry_counts_although_a_duplicate_is_dropped_from_its_batch(api, worker):
    key = {"x-deduplication-header": "k", "x-unique-until": "ack"}
    await worker.send("sync", **key)
    for headers in (key, {"retries": 1}):
        worker.channel.publish("q", b"[]", headers={"task": "sync", **headers})
    await wait_for(lambda: api.log.machine.queue("q").ready == 2, what="the retry")
    assert await outcomes(api) == {"sync": (0, 1, 0, 0)}


async def test_consumers_and_fetches_over_grpc_are_counted_and_an_expired_lease_is_unknown(api, broker):
    for name in ("consumed", "fetched", "forgotten"):
        await broker.publish("q", b"", {"type": name})
    async with broker.consume("q", prefetch=1) as messages:
        message = await messages.receive()
        await broker.update_queue("q", paused=True)
        message.ack()
    await broker.update_queue("q", paused=False)
    async with api.client() as client:
        (first, _), _ = await client.fetch("q", 2)
        await client.ack("q", first)
        api.log.advance(600)
    assert await outcomes(api) == {"consumed": (1, 0, 0, 0), "fetched": (1, 0, 0, 0), "forgotten": (0, 0, 0, 1)}


async def test_messages_that_differ_only_in_their_bodies_keep_their_own_names(api, broker):
    async with api.client() as client:
        await client.publish_batch([("q", json.dumps({"actor_name": name}).encode()) for name in "aab"])
        await client.batch_ack("q", [id_ for id_, _ in await client.fetch("q", 3)])
    assert await outcomes(api) == {"a": (2, 0, 0, 0), "b": (1, 0, 0, 0)}


async def test_names_are_those_that_filters_know(api, broker, worker):
    await worker.send(INVOICE * 3)
    await broker.publish("q", b"", {"task": INVOICE})
    await publish(worker.channel, "q", b"", message_type="order.created")
    await publish(worker.channel, "q", b"", headers={"__TypeId__": "com.shop.Order"})
    await publish(worker.channel, "q", b"", content_type="text/plain")
    await worker.send(INVOICE * 4)
    await worker.send("(others)")
    for _ in range(7):
        await worker.run()
    jobs = (await read(api)).jobs
    assert {each.job for each in jobs if not each.others} == {
        INVOICE * 3,
        INVOICE,
        "order.created",
        "com.shop.Order",
        "",
    }
    assert [each.done for each in jobs if each.others] == [2]


async def test_job_of_a_dead_worker_is_retried_and_then_failed_but_not_that_of_a_closed_channel(amqp, api, worker):
    await worker.send("crash")
    await worker.channel.call("basic.get", queue="q")
    await worker.channel.close()
    for _ in range(2):
        other = await confirming(amqp)
        await other.call("basic.get", queue="q")
        other.client.writer.transport.abort()
        await wait_for(lambda: not api.log.machine.queue("q").leased, what="the requeue")
    assert await outcomes(api) == {"crash": (0, 1, 1, 0)}


async def test_ack_that_is_retried_after_an_outage_counts_once(api, worker):
    await worker.send()
    tag = (await worker.channel.call("basic.get", queue="q"))["delivery_tag"]
    api.log.error, before = NoLeader("election"), len(api.log.proposed)
    worker.channel.send("basic.ack", delivery_tag=tag)
    await wait_for(lambda: len(api.log.proposed) > before, what="the first attempt")
    api.log.error = None
    await wait_for(lambda: not api.log.machine.queue("q").leased, what="the second attempt")
    assert await outcomes(api) == {INVOICE: (1, 0, 0, 0)}


async def test_minutes_leave_the_figures_after_an_hour(api, worker):
    for _ in range(3):
        await worker.send()
        await worker.run()
        await read(api)
        await worker.idle(25 * 60)
    listed = await read(api, with_minutes=True)
    assert (listed.jobs[0].done, [each.done for each in listed.jobs[0].minutes], list(listed.gaps)) == (2, [1, 1], [])
    await worker.idle(3600)
    assert not (await read(api)).jobs


async def test_missing_and_removed_members_are_named(api, worker):
    set_members(api, 2)
    await worker.send()
    await worker.run()
    assert "Member 2 has not reported" in (await read(api)).gaps[1].text
    await worker.idle(1800)
    set_members(api, 1)
    await read(api)
    await worker.idle(3000)
    assert [each.text for each in (await read(api)).gaps] == [
        "A member was removed 50 min ago, so the jobs that it delivered are missing."
    ]


@pytest.mark.slow
async def test_names_beyond_the_limit_are_counted_together_until_old_ones_are_idle(api, broker, worker):
    count = limits.JOB_NAMES_PER_QUEUE_MAX + 5
    for number in range(count):
        await worker.send(f"{INVOICE}:{hash(str(number))}")
        await worker.run()
    jobs = (await read(api)).jobs
    assert (len(jobs), [each.done for each in jobs if each.others]) == (limits.JOB_NAMES_PER_QUEUE_MAX + 1, [5])
    await worker.idle(3700)
    for _ in range(2):
        await worker.send("new")
        await worker.run()
        counted = await outcomes(api)
    assert counted == {"": (1, 0, 0, 0), "new": (1, 0, 0, 0)}


async def test_job_defaults_turn_the_figures_on_unless_the_option_says_never(api, broker, worker, typed):
    await worker.send()
    await worker.run()
    for flags, queues in (("--job-figures auto", []), ("--job-defaults", ["q"]), ("--job-figures never", [])):
        assert (await typed(f"queues update q {flags}"))[0] == 0
        listed = await read(api)
        assert (list(listed.queues), list(listed.jobs)) == (queues, [])
    assert "`sybline jobs update q --job-figures always`" in (await typed("queues jobs q"))[1]
    assert (await typed("queues jobs misspelt"))[0] == 1


async def test_retry_counts_behind_a_body_that_is_not_json(api, broker):
    retry = json.dumps({"actor_name": "sync", "args": [float("nan")], "options": {"retries": 1}}).encode()
    async with api.client() as client:
        await client.publish_batch([("q", b"text"), ("q", retry)])
    assert await outcomes(api) == {"sync": (0, 1, 0, 0)}


async def test_name_with_a_control_character_does_not_repeat_a_series(api, worker):
    for name in ("a\nb", "a\\nb"):
        await worker.send(name)
        await worker.run()
    page = render_job_metrics(api.server.services.gate.multiplexer.jobs.list_jobs(), {0: ""}).splitlines()
    assert len(page) == len(set(page))
    assert any("(others)" in line for line in page)


@pytest.mark.parametrize("before", [{"meta": {"task": "inner"}}, {"kind": "task", "name-with-18-bytes": "x"}])
async def test_only_the_top_level_header_names_the_job(api, worker, before):
    await publish(worker.channel, "q", b"[]", headers={**before, "task": "outer"})
    await worker.run()
    assert list(await outcomes(api)) == ["outer"]


async def test_consumer_that_hoards_jobs_leaves_room_to_count_those_of_others(api, broker, worker, monkeypatch):
    monkeypatch.setattr(job_counter, "_RUNS_MAX", 10)
    await worker.send("hoarded", 12)
    async with api.client() as client:
        await client.fetch("q", 12)
        await worker.send("mail")
        await worker.run("reject")
        assert (await outcomes(api))["mail"] == (0, 0, 1, 0)


async def test_purge_of_a_running_job_leaves_the_other_jobs_of_its_consumer_running(api, broker, worker):
    await broker.publish("q", b"", {"task": "delayed"}, delay=5)  # Its id differs from its place in the queue.
    await worker.idle(6)
    for name in ("purged", "plain"):
        await worker.send(name)
    async with api.client() as client:
        delayed, _, plain = (id_ for id_, _ in await client.fetch("q", 3))
        request = pb.PurgeQueueRequest(name="q", ids=[list(api.log.machine.peek("q", -1))[1].position], leased=True)
        await log_in(api, ADMIN).call("Queues.PurgeQueue", request)
        await read(api)
        await client.batch_ack("q", [delayed, plain])
    assert await outcomes(api) == {"delayed": (1, 0, 0, 0), "purged": (0, 0, 0, 1), "plain": (1, 0, 0, 0)}
