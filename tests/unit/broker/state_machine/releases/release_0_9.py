"""What release 0.9.0 does where state version 10 has another rule."""

from sybline.state_machine import commands as c
from sybline.state_machine.replies import Rejected
from tests.unit.broker.state_machine.releases.script import before, upgrading_to


@before("KEY_EXPIRY")
def waiting_message_keeps_its_key_whatever_its_header_says(log):
    log.queue("q", unique_until="ack")
    for _ in range(2):
        log.send("q", headers={"x-deduplication-header": "k", "x-unique-expires": 1_000})
        log.one_tick(2_000)
    assert len(log.ids("q")) == 1


@before("PROBATION")
def suspect_restricts_its_worker_for_as_long_as_it_is_unacked(log):
    log.queue("q", dlq=True)
    log.publish("q", 2)
    for name in "ab":
        worker = log.session(name)
        log.fetch(worker, "q")
        log.fetch(worker, "q")
        log.do(c.CloseSession(worker, is_broken=True))
    assert len(log.fetch(log.root, "q", lease_ms=60_000)) == 1
    log.tick(30_000)
    assert log.fetch(log.root, "q") == []


@upgrading_to("HELD_JOBS")
def upgrade_acquits_all_suspects(log):
    log.queue("q", dlq=True)
    log.publish("q", 2)
    for name in "ab":
        worker = log.session(name)
        log.fetch(worker, "q")
        log.fetch(worker, "q")
        log.do(c.CloseSession(worker, is_broken=True))
    log.do(c.RaiseVersion(10))
    assert len(log.fetch(log.root, "q") + log.fetch(log.root, "q")) == 2


@before("MEMBER_LOSSES")
def death_of_a_member_fails_the_only_message_of_a_worker(log):
    log.queue("q", attempts=1, dlq=True)
    jobs, holder = log.publish("q"), c.Caller("root", b"consumerprocess1")
    log.do(c.LeaseMessages(holder, "q", 1, 1_000, 15_000, login=log.connect("worker").consumer))
    log.tick(15_000)
    assert log.ids("q-dlq") == jobs


@before("ORPHANS")
def queue_forgets_a_job_whose_worker_died_at_its_last_attempt(log):
    log.queue("q", attempts=1, dlq=True)
    log.do(c.SetJobDefaults(log.root, "q", enabled=True))
    jobs = log.publish("q")
    log.fetch(worker := log.session("worker"), "q")
    log.do(c.CloseSession(worker, is_broken=True))
    assert log.ids("q-dlq") == jobs


@before("RPC_PATTERN")
def pattern_of_result_queues_is_an_ordinary_name(log):
    log.queue(name := "temporary/6fa459ea-ee8a-3ca4-894e-db77e160355e")
    log.do(c.CreateRole(log.root, "worker", "{}", (c.Permission("DeleteQueue", ("<celery-rpc>",), ()),)))
    assert isinstance(log.apply(c.DeleteQueue(log.user("ann", "worker"), name)), Rejected)


@before("WORKERS_REPLACE_JOBS")
def replacement_needs_the_permission_to_purge(log):
    log.queue("q", unique_until="delivery")
    actions = ("CreateQueue", "GetMessages", "BatchAck", "SubmitMessage", "SubmitBatchedMessages")
    allowed = *(c.Permission(each, ("q",), ()) for each in actions), c.Permission("PurgeQueue", ("<replace>q",), ())
    log.do(c.CreateRole(log.root, "worker", "{}", allowed))
    log.root = log.user("ann", "worker")
    log.send("q", headers={"x-deduplication-header": "k", "x-unique-replace": True})
    assert log.ids("q") == []


@upgrading_to("HELD_JOBS")
def upgrade_forgets_the_suspects(log):
    log.queue("q", dlq=True)
    log.publish("q", 2)
    for name in "ab":
        worker = log.session(name)
        log.fetch(worker, "q")
        log.fetch(worker, "q")
        log.do(c.CloseSession(worker, is_broken=True))
    log.do(c.RaiseVersion(10))
    assert log.fetch(log.root, "q")
    assert log.fetch(log.root, "q")
