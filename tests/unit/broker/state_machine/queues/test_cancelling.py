"""A cancellation applies to a job, and not to one message (F-27)."""

import json

import pytest

from sybline.amqp_codec.properties import join_properties
from sybline.jobs.cancelling import LINEAGE_HEADER
from sybline.service.header_sets import amqp_header_set
from sybline.state_machine import commands as c
from sybline.state_machine import table_shares
from sybline.state_machine.cancelling.identity import may_have_ids, read_identity
from sybline.state_machine.metadata.headers import join_headers, shared_headers
from sybline.state_machine.queues.lost_messages import RESULTS_NUMBER
from sybline.state_machine.replies import Reason
from sybline.state_machine.results.table import hash_key
from tests.support.replicas import frame, header_set
from tests.support.table_shares import limit_table
from tests.unit.broker.state_machine.releases.script import ReplicatedScript

DAY_MS = 86_400_000


@pytest.fixture
def log():
    log = ReplicatedScript()
    log.queue("q", dlq=True)
    return log


def send(log, job_id, headers=None, queue="q", **options):
    """Return the position of the message, whether or not it stays."""
    return log.send(queue, headers={"task": "t", "id": job_id} | (headers or {}), **options).index << 20


def cancel(log, job_id, *positions, by=None, queue="q"):
    jobs = tuple(c.FoundJob(queue, each, hash_key(0, job_id), True) for each in positions)
    return log.apply(c.CancelJobs(by or log.root, jobs, (hash_key(0, job_id),), False))


def orphans(log):
    return [each.position for each in log.machine.find_cancelled_orphans("q", log.now_ms, 10)]


def count_rows(log):
    return log.machine.table_sizes()["cancellations"][0]


def test_retries_of_a_running_job_are_cancelled_and_those_of_a_new_job_with_its_id_are_not(log):
    old = send(log, "a")
    log.do(c.LeaseMessages(worker := log.session("worker"), "q", 1, 1_000, 15_000))
    assert cancel(log, "a", old).holders == ((0, worker.consumer),)
    send(log, "a", {"retries": 1})
    assert log.ids("q") == []
    new = send(log, "a")
    send(log, "a", {"retries": 1, LINEAGE_HEADER: str(old)})
    kept = [new, send(log, "a", {"retries": 1, LINEAGE_HEADER: str(new)}), send(log, "a", {"retries": 2})]
    assert (log.ids("q"), log.machine.find_result(hash_key(0, "a"), bool, log.now_ms)) == (kept, None)


def test_guard_outlasts_a_chain_of_long_countdowns_and_then_goes(log):
    first = send(log, "first", delay_ms=30 * DAY_MS)
    cancel(log, "last")
    log.tick(30 * DAY_MS)
    send(log, "second", {LINEAGE_HEADER: str(first)}, delay_ms=30 * DAY_MS)
    log.do(c.Purge(log.root, "q", positions=(c.PositionRange(first, 1),)))
    log.tick(29 * DAY_MS)
    last = send(log, "last", {LINEAGE_HEADER: str(first)})
    assert (last in log.ids("q"), orphans(log)) == (False, [last])
    log.do(c.Purge(log.root, "q"))
    log.tick(2 * DAY_MS)
    assert (count_rows(log), orphans(log), log.machine.next_due_ms() == 0) == (0, [], False)


@pytest.mark.parametrize("rule", [{"x-unique-until": "ack"}, {"x-unique-for": 60_000}])
def test_unique_key_is_free_at_once(log, rule):
    headers = {"x-deduplication-header": "k", **rule}
    old = send(log, "a", headers, delay_ms=DAY_MS)
    send(log, "duplicate", headers)
    assert log.ids("q") == [old]
    cancel(log, "a", old)
    assert [send(log, "b", headers)] == log.ids("q")


@pytest.mark.parametrize("is_one_frame", [False, True])
def test_cancelled_retry_does_not_make_the_next_job_of_its_batch_a_duplicate(log, is_one_frame):
    key = {"task": "t", "x-deduplication-header": "k", "x-unique-until": "ack"}
    cancel(log, "a")
    sets = header_set(key | {"id": "a", LINEAGE_HEADER: "1"}), header_set(key | {"id": "b"})
    batch = c.EnqueueBatch(tuple(frame(log.root, ("q", b"job"), headers=shared_headers(each)) for each in sets))
    joined = frame(log.root, *[("q", b"job")] * 2, headers=join_headers([(1, each) for each in sets]))
    log.apply(joined if is_one_frame else batch)
    assert log.ids("q") == [(log.index << 20) + 1]


@pytest.mark.parametrize("ids", ["ab", "ba", "bac", "abc"])
def test_cancelled_link_pushes_nothing_out_of_a_full_queue(log, ids):
    log.queue("small", size=len(ids) - 1, dlq=True, overflow="drop_oldest")
    cancel(log, "a")
    rows = [(1, header_set({"task": "t", "id": each, LINEAGE_HEADER: "1"})) for each in ids]
    log.apply(frame(log.root, *[("small", b"job")] * len(ids), headers=join_headers(rows)))
    kept = [(log.index << 20) + at for at, each in enumerate(ids) if each != "a"]
    log.tick()
    assert (log.ids("small"), log.ids("small-dlq")) == (kept, [])


def test_cancelled_link_replaces_no_job(log):
    key = {"x-deduplication-header": "k", "x-unique-until": "ack"}
    cancel(log, "a")
    waiting = send(log, "b", key)
    link = send(log, "a", key | {LINEAGE_HEADER: "1", "x-unique-replace": "true"})
    assert (log.ids("q"), orphans(log)) == ([waiting], [link])


def test_retry_is_cancelled_although_it_has_a_delay(log):
    cancel(log, "a")
    retry = send(log, "a", {"retries": 1}, delay_ms=1_000)
    log.tick(1_000)
    assert (log.ids("q"), orphans(log)) == ([], [retry])


def test_unclaimed_orphans_take_no_more_disk_than_their_virtual_host_may(log):
    log.do(c.PutVhost(log.root, "", c.VhostSettings(max_bytes=8)))
    jobs = []
    for each in "abc":
        jobs.append(send(log, each))
        assert cancel(log, each, jobs[-1]).numbers == (0,)
    assert orphans(log) == jobs[:2]
    assert log.apply(c.DiscardLost(log.root, RESULTS_NUMBER, ((jobs[0], jobs[0] + 1),), (), 0)).count == 1
    cancel(log, "d", last := send(log, "d"))
    assert orphans(log) == [jobs[1], last]


def test_search_for_live_bodies_passes_an_orphan_of_many_queues(log):
    for name in (names := [f"copy {number}" for number in range(18)]):
        log.queue(name)
        log.do(c.Bind(log.root, name, "all"))
    job = send(log, "a", queue="all")
    log.apply(c.CancelJobs(log.root, tuple(c.FoundJob(each, job, b"", True) for each in names), (), False))
    assert list(log.machine.live_bodies(job, job + 1, 1).positions) == [job]


def test_cancellation_covers_only_the_queues_of_its_user(log):
    log.queue("other")
    ann = log.user("ann", "CONSUMER")
    log.do(c.SetQueueAccess(log.root, "q", ("root",), ("root",)))
    job = send(log, "a")
    assert cancel(log, "a", job, by=ann).reason is Reason.FORBIDDEN
    cancel(log, "a", by=ann)
    send(log, "a", {"retries": 1}, "other")
    retry = send(log, "a", {"retries": 1})
    assert (log.ids("q"), log.ids("other")) == ([job, retry], [])
    assert log.machine.find_result(hash_key(0, "a"), bool, log.now_ms) is None


def test_full_table_rejects_a_guard_but_no_waiting_job_and_forgets_nothing(log, monkeypatch):
    limit_table(log, monkeypatch, table_shares.CANCELLATIONS, 3)
    cancel(log, "link")
    assert cancel(log, "another").reason is Reason.LIMIT
    assert cancel(log, "waiting", send(log, "waiting")).numbers == (0,)
    send(log, "link", {LINEAGE_HEADER: "1"})
    assert log.ids("q") == []


def test_orphan_keeps_its_body_in_a_paused_queue_until_a_worker_has_ended_it(log):
    log.do(c.ChangeQueue(log.root, "q", (("paused", True),)))
    cancel(log, "a", job := send(log, "a"))

    def step(name):
        return log.apply(c.ClaimCancelled(log.root, "q", (job,), name)).count

    assert [step("done"), step("claim"), step("claim"), step("release")] == [0, 1, 0, 1]
    log.now_ms += 5_000
    assert (orphans(log), list(log.machine.live_bodies(0, job + 1, 10).positions)) == ([job], [job])
    assert [step("claim"), step("done"), log.machine.needs_body(0, job + 1)] == [1, 1, False]


def test_id_is_read_from_each_framework_and_not_from_a_nested_value():
    dramatiq = {"queue_name": "q", "actor_name": "t", "kwargs": {"message_id": "b"}, "options": {}, "message_id": "é"}
    for body, headers in (
        (b"", {"stamps": {"task": "t", "id": "b"}, "task": "t", "id": "é"}),
        (b"", {"lang": "py", "task": "t", "id": "é"}),
        (b"", {"task_name": "t", "task_id": "é"}),
        (json.dumps(dramatiq).encode(), {"other": 1}),
        (json.dumps({"body": "", "headers": {"lang": "py", "task": "t", "id": "é"}}).encode(), {"other": 1}),
    ):
        assert read_identity(0, memoryview(body), header_set(headers)).id == hash_key(0, "é")
        assert may_have_ids(memoryview(body), [header_set(headers)])


def test_only_a_publish_without_any_id_is_spared_the_search():
    named = header_set({"message-id": "a"}), amqp_header_set(join_properties({"message-id": b"a"}))
    sets = [header_set({"other": 1}), b"", *named]
    assert [may_have_ids(memoryview(b"{}"), [b"", each]) for each in sets] == [False, False, True, True]
