"""The job history, as docs/job-history.md has it."""

import asyncio
import itertools
import json
import random
from datetime import timedelta

import pytest

from sybline import BrokerError, limits
from sybline.delivery import job_recorder
from sybline.delivery.job_recorder import JobRecorder
from sybline.delivery.job_records import RetryRecord, RunRecord
from sybline.errors import NoLeader
from sybline.jobs.support import job_defaults_arguments, read_history_ms
from sybline.jobs.unknown_jobs import WAITED_HEADER
from sybline.replication.pressure import Resource, ResourceAlarm
from sybline.service import history_merging, job_history
from sybline.state_machine.streams import history as stream_history
from sybline.v1 import streams_pb2, streams_pb2_grpc
from tests.support.amqp import serving_amqp
from tests.support.cluster import ADMIN
from tests.support.python_client import connect
from tests.support.tenants import add_vhost, call, confirming, publish
from tests.support.waiting import wait_for


class Scene:
    def __init__(self, amqp, broker, channel):
        self.amqp, self.api, self.log, self.broker, self.channel = amqp, amqp.api, amqp.api.log, broker, channel
        self.jobs = amqp.api.server.services.gate.multiplexer.jobs
        self.services = amqp.api.server.services

    async def send(self, job_id, name="shop.charge", **headers):
        await publish(self.channel, "q", b'["secret"]', headers={"task": name, "id": job_id, "retries": 0, **headers})

    async def take(self):
        return (await self.channel.call("basic.get", queue="q"))["delivery_tag"]

    async def end(self, tag, method="basic.ack", **fields):
        self.channel.send(method, delivery_tag=tag, **fields)
        await self.channel.call("queue.declare", queue="q", passive=True)

    async def run(self, job_id, **headers):
        await self.send(job_id, **headers)
        await self.end(await self.take())

    async def find(self, **fields):
        await self.jobs.recorder.flush()
        self.log.machine.check_invariants()
        return await self.call("FindJobRuns", **fields)

    async def call(self, method, name="q", user=ADMIN, vhost="", **fields):
        async with self.api.client(user) as client:
            return await call(client, vhost, method, name=name, **fields)

    async def ids(self, **fields):
        return [each.job_id for each in (await self.find(**fields)).runs]

    def add(self, recorder, job_id, **fields):
        now_ms = recorder.now_ms()
        record = RunRecord("job", job_id, "", "", (0, 0), 0, 0, now_ms, now_ms, "done", **fields)
        recorder.add(self.log.machine.job_history("q").number, record)

    async def trickle(self, count, pause_s=2):
        """Append one batch for each run, and return their ids, newest first."""
        for number in range(count):
            self.log.advance(pause_s)
            self.add(self.jobs.recorder, str(number))
            await self.jobs.recorder.flush()
        return [str(number) for number in reversed(range(count))]

    async def merge(self):
        await self.services.history_merger.merge_all()
        self.log.compact()

    def count_messages(self):
        return self.log.machine.count_messages(self.log.machine.job_history("q").key)

    def other_process(self):
        return JobRecorder(self.log, lambda: self.log.machine, set)


@pytest.fixture
async def scene(request, monkeypatch):
    monkeypatch.setattr(stream_history, "SEGMENT_RUNS", 12)
    monkeypatch.setattr(history_merging, "_CHUNK_RUNS", 5)
    monkeypatch.setattr(history_merging, "_INTERVAL_S", getattr(request, "param", 86_400))
    async with serving_amqp() as amqp, connect(amqp.api) as broker:
        await broker.create_queue("q", job_history_ms="1h", max_attempts=2, dead_letters=True)
        yield Scene(amqp, broker, await confirming(amqp, properties={"connection_name": "celery@one"}))


@pytest.fixture
def api(scene):
    return scene.api


async def test_each_attempt_has_its_outcome_error_worker_and_times(scene, typed):
    await scene.send("a", **{"x-sybline-group": "acme"})
    tag = await scene.take()
    await scene.send(
        "a", retries=1, **{"x-sybline-group": "acme", "x-exception-message": "KeyError: 1\n  at a.py:3 in f"}
    )
    scene.log.advance(1.5)
    await scene.end(tag)
    await scene.end(await scene.take(), "basic.reject", requeue=True)
    await scene.end(await scene.take())
    runs = (await scene.find(filter={"job_id": "a"})).runs
    assert [(each.attempt, each.outcome) for each in runs] == [(3, "done"), (2, "retried"), (1, "retried")]
    first = runs[-1]
    assert (first.job, first.group, first.worker) == ("shop.charge", "acme", "celery@one")
    assert (first.error, first.frames) == ("KeyError: 1", ["a.py:3 in f"])
    assert first.ended_at_ms - first.started_at_ms == pytest.approx(1500, abs=2)
    assert await scene.ids(words=["secret"]) == []
    assert await scene.ids(words=["keyerror", "ACME"]) == ["a"]
    _, row, note = (await typed("queues history q --job charge --group acme --outcome done"))[1].splitlines()
    assert row.split()[1:6] == ["shop.charge", "a", "acme", "3", "done"]
    assert note.startswith("The history begins at ")
    assert "older runs may match too" in (await typed("queues history q --count 2"))[1]
    assert len(json.loads((await typed("queues history q --output json"))[1])["runs"]) == 3


async def test_job_that_its_worker_did_not_know_is_not_done(scene):
    await scene.send("a")
    tag = await scene.take()
    await scene.send("a", **{WAITED_HEADER: 1000})
    await scene.end(tag)
    await scene.end(await scene.take())
    assert [each.outcome for each in (await scene.find()).runs] == ["done", "retried"]


async def test_reject_over_grpc_keeps_its_error_and_a_stop_ends_the_other_runs(scene):
    await scene.send("rejected")
    async with scene.broker.consume("q", prefetch=1) as messages:
        (await messages.receive()).reject(error="no such account")
    await scene.send("running")
    await scene.take()
    await scene.jobs.stop()
    running, rejected = (await scene.find()).runs
    assert (running.outcome, rejected.outcome, rejected.error) == ("unknown", "failed", "no such account")
    assert scene.log.machine.job_history("q").coverage.gaps == ()


async def test_ack_with_an_error_text_is_a_failure_but_no_dead_letter(scene):
    await scene.send("a")
    tag = await scene.take()
    await scene.channel.call("queue.declare", queue="amq.sybline.error", arguments={"delivery-tag": tag, "error": "A"})
    await scene.end(tag)
    await scene.broker.publish_many("q", [b""] * 3)
    session = await scene.broker._connection.session()
    call = streams_pb2_grpc.StreamsStub(session.channel).Consume(metadata=session.metadata)
    await call.write(streams_pb2.ConsumeRequest(queue="q", credit=3))
    first = (await call.read()).ids[0]
    done = {"ids": [first, first + 2], "counts": [2, 1]}
    await call.write(streams_pb2.ConsumeRequest(done=done, done_errors=["B", ""], awaits_answer=True))
    while not (await call.read()).answered:
        pass
    call.cancel()
    runs = [(each.outcome, each.error) for each in (await scene.find()).runs]
    assert runs == [("done", ""), ("failed", "B"), ("failed", "B"), ("failed", "A")]
    assert [scene.log.machine.count_messages(each) for each in ("q", "q-dlq")] == [0, 0]


@pytest.mark.parametrize(("outcomes", "dead"), [(["failed"], 1), (["retried", "retried"], 0)])
async def test_lost_worker_fails_only_a_job_that_it_had_alone(scene, outcomes, dead):
    await scene.broker.update_queue("q", max_attempts=1)
    for _ in outcomes:
        await scene.send("a")
        await scene.take()
    await scene.channel.client.drop()
    await wait_for(lambda: not scene.log.machine.queue("q").leased, what="the leases end")
    assert [each.outcome for each in (await scene.find()).runs] == outcomes
    assert scene.log.machine.count_messages("q-dlq") == dead


async def test_merge_leaves_one_message_of_each_closed_segment_and_every_record(scene):
    await scene.broker.update_queue("q", job_history_ms="30d")
    ids = await scene.trickle(40, pause_s=1_000)
    runs = (await scene.find(page_size=100)).runs
    await asyncio.gather(scene.merge(), scene.merge())  # As by an old leader and a new one.
    assert scene.count_messages() == 3 + 4
    assert (await scene.find(page_size=100)).runs == runs
    for at in range(1, 35, 3):
        times = {"since_ms": runs[at + 2].ended_at_ms, "until_ms": runs[at].ended_at_ms}
        assert await scene.ids(filter=times) == ids[at + 1 : at + 3]
    scene.log.advance(31 * 86_400)
    assert (await scene.ids(), scene.log.machine.job_history("q").size_bytes) == ([], 0)


@pytest.mark.parametrize("scene", [0.01], indirect=True)
async def test_leader_merges_by_itself(scene):
    await scene.trickle(13)
    await wait_for(lambda: scene.count_messages() == 2, what="the merge")


async def test_merge_during_a_read_hides_no_run_and_repeats_none(scene, monkeypatch):
    monkeypatch.setattr(job_history, "SLICE_MESSAGES", 4)
    ids, bodies, reads = await scene.trickle(13), scene.services.streams.bodies, itertools.count()
    read = bodies.read

    async def merge_and_read(*values, **options):
        if next(reads) == 2:
            await scene.merge()
            return  # A read leaves out the bodies that compaction has deleted.
        async for each in read(*values, **options):
            yield each

    monkeypatch.setattr(bodies, "read", merge_and_read)
    assert (await scene.ids(page_size=100), scene.count_messages()) == (ids, 2)


@pytest.mark.parametrize("merges", [False, True])
async def test_pages_have_each_run_of_three_members_once_and_newest_first(scene, monkeypatch, merges):
    monkeypatch.setattr(job_history, "CALL_S", 0)
    monkeypatch.setattr(job_history, "SLICE_MESSAGES", 3)
    rng = random.Random(seed := random.randrange(1 << 32))
    print("seed", seed)
    members, stream = [scene.other_process() for _ in range(3)], scene.log.machine.job_history("q").number
    runs = []
    for number in range(300):
        scene.log.advance(rng.uniform(0.01, 0.9))
        if is_retried := rng.random() < 0.1:
            rng.choice(members).add(stream, RetryRecord(str(number), (1, 0), members[0].now_ms(), "Timeout"))
        scene.add(rng.choice(members), str(number))
        runs.insert(0, (str(number), is_retried, members[0].now_ms()))
        if number % 3 == 0:
            await members[number // 3 % 3].flush()
    for each in members:
        await each.stop()
    scene.log.compact()
    for fields, expected in (
        ({}, runs),
        ({"outcomes": ["done"]}, [each for each in runs if not each[1]]),
        ({"filter": {"error": "Timeout"}}, [each for each in runs if each[1]]),
        ({"filter": {"job_id": "0"}}, runs[-1:]),
        ({"filter": {"since_ms": runs[200][2], "until_ms": runs[100][2]}}, runs[101:201]),
    ):
        pages = [await scene.find(page_size=40, **fields)]
        if merges:  # The first search continues with a cursor from before the merge.
            await scene.merge()
        while not pages[-1].progress.complete:
            pages.append(await scene.find(page_size=rng.randint(1, 60), cursor=pages[-1].progress.cursor, **fields))
        assert len(pages) > 1
        assert [each.job_id for page in pages for each in page.runs] == [each[0] for each in expected]


async def test_crash_before_the_first_flush_leaves_a_gap_for_its_time_only(scene, typed):
    await scene.run("a")
    assert not (await scene.find()).gaps
    scene.other_process().expect(scene.log.machine.job_history("q").number)
    (gap,) = (await scene.find(filter={"job_id": "lost"})).gaps
    assert gap.kind == "unflushed"
    assert "may be missing: member" in (await typed("queues history q"))[1]
    assert not (await scene.find(filter={"since_ms": gap.until_ms + 1})).gaps
    assert not (await scene.find(filter={"until_ms": gap.since_ms})).gaps


async def test_alarm_drops_records_but_stops_no_job(scene, monkeypatch):
    await scene.send("a")
    monkeypatch.setattr(scene.log, "resource_alarm", lambda: ResourceAlarm(member=1, resource=Resource.DISK))
    await scene.end(await scene.take())
    found = await scene.find()
    assert (len(found.runs), [each.kind for each in found.gaps]) == (0, ["alarm"])
    await wait_for(lambda: not scene.log.machine.count_messages("q"), what="the ack")


@pytest.mark.parametrize("fault", ["no leader", "full buffer"])
async def test_records_that_were_not_stored_leave_a_gap(scene, monkeypatch, fault):
    async def fail(*_, **__):
        raise NoLeader

    with monkeypatch.context() as patch:
        patch.setattr(
            *((scene.log, "propose", fail) if fault == "no leader" else (job_recorder, "_BUFFER_BYTES_MAX", 0))
        )
        scene.add(scene.jobs.recorder, "a")
        await scene.jobs.recorder.flush()
    assert [each.kind for each in (await scene.find()).gaps] == ["not_stored"]


async def test_many_crashes_keep_a_bounded_list_that_covers_the_first(scene):
    first_ms = scene.jobs.recorder.now_ms()
    for _ in range(80):
        scene.other_process().expect(scene.log.machine.job_history("q").number)
        scene.log.advance(1)
    gaps = (await scene.find()).gaps
    assert (len(gaps), gaps[0].kind, gaps[0].since_ms) == (64, "several", first_ms)


async def test_oldest_records_go_beyond_the_size_or_the_retention(scene, monkeypatch):
    monkeypatch.setattr(limits, "JOB_HISTORY_BYTES", 1000)
    await scene.broker.update_queue("q", job_history_ms="10m")
    for number in range(60):
        scene.add(scene.jobs.recorder, str(number))
        await scene.jobs.recorder.flush()
        scene.log.advance(2)
    found = await scene.find(page_size=100)
    assert found.runs[0].job_id == "59"
    assert found.since_ms == pytest.approx(found.runs[-1].ended_at_ms - 2000, abs=2)
    assert scene.log.machine.job_history("q").size_bytes < 1200
    scene.log.advance(600)
    assert (await scene.ids(), scene.log.machine.job_history("q").size_bytes) == ([], 0)


async def test_history_outlasts_a_purge_and_ends_with_its_option_or_its_queue(scene, typed):
    await scene.run("a")
    await scene.call("PurgeQueue", all=True)
    assert await scene.ids() == ["a"]
    assert not list(scene.jobs.list_jobs()), "it does not turn the figures on"
    assert "use `sybline queues history q" in (await typed("queues history q-dlq"))[1]
    await scene.broker.delete_queue("q")
    await scene.broker.create_queue("q", job_history_ms="1h")
    assert await scene.ids() == []
    await scene.broker.update_queue("q", job_history_ms=0)
    assert not (await scene.find()).enabled
    assert "has no job history" in (await typed("queues history q"))[1]


async def test_history_uses_no_quota_and_is_in_no_listing(scene):
    caller = add_vhost(scene.api, "small", max_queues=1, max_bytes=10)
    await scene.call("CreateQueue", vhost="small")
    await scene.call("ConfigureQueue", vhost="small", options={"job_history_ms": 60_000})
    channel = await confirming(scene.amqp, virtual_host="small")
    for _ in range(2):
        assert await publish(channel, "q", b"0123456789") == "basic.ack"
        await channel.call("basic.get", queue="q", no_ack=True)
        await wait_for(lambda: not scene.log.machine.count_messages(caller.queue_key("q")), what="the ack")
        assert await scene.ids() == []
    assert len((await scene.call("FindJobRuns", vhost="small")).runs) == 2
    assert scene.log.machine.vhost(caller.vhost).queue_names() == ["q"]
    assert [each.name for each in scene.log.machine.queue_stats()] == ["q", "q-dlq", "q"]


async def test_history_takes_no_place_under_the_clusters_limit_of_queues(scene, monkeypatch):
    monkeypatch.setattr(limits, "QUEUES_MAX", 3)
    await scene.broker.create_queue("third", job_history_ms="1h")
    with pytest.raises(BrokerError, match="queues"):
        await scene.broker.create_queue("fourth")


@pytest.mark.parametrize(
    ("fields", "text"),
    [
        ({"filter": {"contains": "x"}}, "cannot be searched by 'contains'"),
        ({"outcomes": ["ok"]}, "no outcome 'ok'"),
        ({"cursor": "zz"}, "not a cursor"),
        ({"cursor": "00" * 40}, "of another queue"),
    ],
)
async def test_invalid_search_is_rejected(scene, fields, text):
    with pytest.raises(Exception, match=text):
        await scene.find(**fields)


async def test_reading_needs_the_permission_to_peek_at_the_queue(scene, typed):
    await scene.broker.create_queue("open", job_history_ms="1h")
    assert (await typed("roles create support --allow PeekQueue:* --deny PeekQueue:q"))[0] == 0
    await scene.api.add_user("ann", "support")
    assert (await scene.call("FindJobRuns", user="ann", name="open")).enabled
    with pytest.raises(Exception, match="PeekQueue"):
        await scene.call("FindJobRuns", user="ann", name="q")


async def test_worker_sets_keeps_and_ends_the_history():
    async with serving_amqp() as amqp:
        channel = await confirming(amqp, "q")
        for history, expected_ms in (("1m", 60_000), (None, 60_000), (timedelta(seconds=5), 5_000), (0, 0)):
            arguments = job_defaults_arguments(read_history_ms(history))
            await channel.call("queue.declare", queue="q", passive=True, arguments=arguments)
            queue = amqp.api.log.machine.queue("q")
            assert (queue.has_job_defaults, queue.options.job_history_ms) == (True, expected_ms)


@pytest.mark.parametrize("history", [True, 86_400, "week", "400d", timedelta(days=-1)])
def test_history_that_is_no_duration_is_rejected(history):
    with pytest.raises(ValueError, match="history must be a duration"):
        read_history_ms(history)
