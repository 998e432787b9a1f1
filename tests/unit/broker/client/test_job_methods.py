"""Programs list, count, redrive and delete jobs, and read their history (docs/reference/jobs.md)."""

import asyncio
import pickle
from datetime import datetime, timedelta

import pytest

import sybline
from sybline import JobChange
from tests.support.amqp import serving_amqp
from tests.support.job_scene import FAILING, fail_a_job
from tests.support.python_client import connect, total
from tests.support.short_scans import lose_second_outcome, shorten_scans

TENANTS = ["acme", "globex", "acme"] * 4
ACME = [str(at) for at, each in enumerate(TENANTS) if each == "acme"]


@pytest.fixture
async def failed(broker, monkeypatch):
    """A broker with twelve dead letters in `shop-dlq`. Every scan of them takes several calls."""
    shorten_scans(monkeypatch, counted_values=5)
    await broker.create_queue("shop", dead_letters=True)
    async with broker.consume("shop") as worker:
        for at, tenant in enumerate(TENANTS):
            await broker.publish("shop", b"[[%d], {}, {}]" % at, {"task": "shop.mail", "id": str(at)}, group=tenant)
            await (await worker.receive()).reject(error="KeyError: 'to'\n  at shop.py:3 in mail")
    return broker


async def test_both_clients_list_and_count_the_jobs_of_one_tenant(api, failed):
    def read_blocking():
        with connect(api).blocking() as broker:
            return list(broker.jobs("shop-dlq", group="acme", newest_first=True)), broker.count_jobs("shop-dlq")

    jobs = [each async for each in failed.jobs("shop-dlq", group="acme")]
    assert [each.id for each in jobs] == ACME
    assert (jobs[1].call, jobs[1].state, jobs[1].frames) == ("mail(2)", "failed", ("shop.py:3 in mail",))
    assert await asyncio.to_thread(read_blocking) == (jobs[::-1], 12)
    assert await failed.count_jobs_by("shop-dlq", "group") == sybline.JobCounts({"acme": 8, "globex": 4}, 0)
    assert await failed.count_jobs("shop-dlq", since=jobs[0].at, headers={"id": "3"}, error_type="KeyError") == 1
    assert await failed.count_jobs("shop-dlq", until=jobs[0].at - timedelta(seconds=1)) == 0


async def test_listing_reads_a_page_only_when_it_is_needed(failed):
    jobs = failed.jobs("shop-dlq")
    assert (await anext(jobs)).id == "0"
    await failed.delete_jobs("shop-dlq", headers={"id": "11"})
    assert [int(each.id) async for each in jobs] == list(range(1, 11))


async def test_failed_jobs_are_found_by_the_name_of_their_own_queue(failed):
    jobs = [each async for each in failed.jobs("shop", job_state="failed")]
    assert pickle.loads(pickle.dumps(jobs)) == jobs
    assert len(jobs) == await failed.count_jobs("shop", job_state="failed") == 12
    assert (await failed.count_jobs_by("shop", "job", job_state="failed")).values == {"shop.mail": 12}
    assert (await failed.delete_jobs("shop", job_state="failed", headers={"id": 3})).changed == 1
    with pytest.raises(sybline.BrokerError, match="its jobs have run in shop"):
        await failed.job_history("shop-dlq")


async def test_routing_key_of_a_dead_letter_exchange_is_not_taken_for_the_name_of_a_queue(caplog):
    async with serving_amqp() as amqp, connect(amqp.api) as broker:
        channel = await amqp.channel()
        routed = {"x-dead-letter-exchange": "amq.direct", "x-dead-letter-routing-key": "mail.XQ"}
        await channel.call("queue.declare", queue="mail", durable=True, arguments=routed)
        await broker.create_queue("mail.XQ", dead_letters=False)
        await broker.create_queue("other", dead_letter_routing_key="mail.XQ")
        await broker.publish("other", b"job")
        async with broker.consume("other") as worker:
            await (await worker.receive()).reject()
        assert await broker.count_jobs("mail.XQ", job_state="failed") == 1
        assert (await broker.delete_jobs("mail", job_state="failed")).changed == 0
    assert "queue mail routes its dead letters elsewhere" in caplog.text


async def test_tenant_may_be_a_number(broker):
    for group in "01":
        await broker.publish("q", b"job", group=group)
    assert await broker.count_jobs("q", group=0) == 1


async def test_count_of_too_many_values_is_bounded_and_says_so(failed):
    counts = await failed.count_jobs_by("shop-dlq", "header:id")
    assert (len(counts.values), counts.uncounted) == (5, 7)


async def test_changes_stop_at_their_limit_and_report_what_they_have_kept(api, failed):
    assert await failed.redrive_jobs("shop", group="acme", limit=5) == JobChange(5, 0, False)
    assert [each.id async for each in failed.jobs("shop")] == ACME[:5]
    await failed.update_queue("shop", max_messages=6)
    assert await failed.redrive_jobs("shop-dlq", group="acme") == JobChange(1, 2, False)
    assert await failed.redrive_jobs("shop-dlq", group="acme", to="q") == JobChange(2, 0, True)
    async with failed.consume("shop", prefetch=1) as worker:
        await worker.receive()
        assert await failed.delete_jobs("shop", job="shop.mail") == JobChange(5, 1, False)
        assert await failed.delete_jobs("shop", job="shop.mail", unacked=True) == JobChange(1, 0, True)
    assert await failed.delete_jobs("shop-dlq", job_state="failed", limit=3) == JobChange(3, 0, False)
    assert total(api, "shop-dlq") == 1


@pytest.mark.parametrize("method", ["redrive_jobs", "delete_jobs"])
async def test_empty_or_unknown_condition_changes_nothing(api, failed, method):
    change = getattr(failed, method)
    with pytest.raises(ValueError, match="at least one condition"):
        await change("shop-dlq", limit=1)
    naive = datetime.fromisoformat("2030-01-31T08:00")
    invalid = {
        "group": [None, "", False],
        "tenant": ["acme"],
        "headers": [None, {}, {"id": None}],
        "states": [[], "ready", ["lost"]],
        "since": [None, "", 0, "soon", naive, timedelta(0)],
        "limit": [0, -1, True],
    }
    for name, value in ((name, value) for name, values in invalid.items() for value in values):
        with pytest.raises((TypeError, ValueError), match=name):
            await change("shop-dlq", job="shop.mail", **{name: value})
    with pytest.raises(sybline.BrokerError, match="no job in the state"):
        await change("shop-dlq", job_state="dead")
    assert total(api, "shop-dlq") == 12


async def test_redrive_keeps_its_limit_after_a_lost_response(api, failed, monkeypatch):
    lose_second_outcome(api, monkeypatch)
    assert (await failed.redrive_jobs("shop", job="shop.mail", limit=5)).changed == total(api, "shop") == 5


async def test_deletion_stops_after_a_lost_response_and_says_how_far_it_came(api, failed, monkeypatch):
    lose_second_outcome(api, monkeypatch)
    with pytest.raises(sybline.UnavailableError, match="at least 2 were deleted") as raised:
        await failed.delete_jobs("shop-dlq", job="shop.mail", limit=5)
    assert (raised.value.outcome_unknown, total(api, "shop-dlq")) == (True, 8)


async def test_job_has_its_dead_letter_and_its_attempts_and_a_partial_history_says_so():
    async with serving_amqp() as amqp, connect(amqp.api) as broker:
        job = await broker.job_info("shop", await fail_a_job(amqp))
        assert (job.state, [each.queue for each in job.messages], job.gaps) == ("failed", ["shop-dlq"], ())
        assert [(each.attempt, each.outcome) for each in job.attempts] == [(2, "failed"), (1, "retried")]
        newest = await broker.job_history("shop", job=FAILING, limit=1)
        rest = await broker.job_history("shop", job=FAILING, cursor=newest.cursor)
        assert (newest.runs + rest.runs, newest.is_complete, rest.is_complete) == (job.attempts, False, True)
        assert (await broker.job_history("shop", outcomes=["retried"])).runs == rest.runs


async def test_missing_history_is_not_taken_for_an_empty_one(broker):
    job = await broker.job_info("q", "7")
    assert (job.state, job.gaps) == ("unknown", ("Queue q has no job history, so finished runs are not known.",))
    with pytest.raises(sybline.BrokerError, match="has no job history"):
        await broker.job_history("q")
