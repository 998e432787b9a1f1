"""What release 0.8.0 does where state version 9 has another rule."""

from sybline.state_machine import commands as c
from sybline.state_machine.metadata.header_values import digest_of_key
from sybline.state_machine.replies import Rejected
from tests.support.schedules import occurrence
from tests.unit.broker.state_machine.releases.script import before, upgrading_to


@before("INHERITED_DENIES")
def dead_letter_queue_has_neither_the_denies_nor_the_later_access_list_of_its_source(log):
    log.queue("salaries")
    log.do(c.SetJobDefaults(log.root, "salaries", True))
    log.do(c.SetQueueAccess(log.root, "salaries", (), ("root",)))
    log.do(c.CreateRole(log.root, "most", "{}", (c.Permission("GetMessages", ("*",), ("salaries",)),)))
    assert log.fetch(log.user("reader", "most"), "salaries-dlq") == []


@before("SCHEDULE_CLAIMS")
def occurrence_has_one_message_whatever_its_part(log):
    log.queue("q")
    due_ms = log.now_ms
    for part in "12":
        log.send("q", headers=occurrence(due_ms) | {"x-sybline-scheduler": "a", "x-sybline-part": part})
    assert len(log.ids("q")) == 1


@before("SCHEDULE_CLAIMS")
def dead_letter_that_an_occurrence_pushes_out_is_no_run_in_its_target(log):
    key = {"x-deduplication-header": "k"}
    log.queue("target", "both", unique_until="ack")
    log.queue("full", "both", size=1, overflow="skip")
    log.queue("short", "both", size=1, overflow="drop_oldest", dead_letter_exchange="failed")
    log.do(c.DeclareExchange(log.root, "failed", "fanout"))
    log.do(c.AddBinding(log.root, "failed", "", "target"))
    log.send("both", headers=key)
    log.send("both")
    before_count = len(log.ids("target"))
    log.send("both", headers=key | occurrence(log.now_ms))
    assert len(log.ids("target")) == before_count + 1


@before("MAILBOX_PATTERNS")
def mailbox_pattern_is_an_ordinary_name(log):
    log.queue("a.celery.pidbox")
    log.do(c.CreateRole(log.root, "worker", "{}", (c.Permission("DeleteQueue", ("*.celery.pidbox",), ()),)))
    assert isinstance(log.apply(c.DeleteQueue(log.user("ann", "worker"), "a.celery.pidbox")), Rejected)


@before("SUSPECTS")
def lost_consumer_fails_each_message_that_it_got_separately(log):
    log.queue("q", attempts=1, dlq=True)
    log.publish("q", 2)
    worker = log.session("worker")
    for lease_ms in (1_000, 2_000):
        log.fetch(worker, "q", 1, lease_ms=lease_ms)
    log.do(c.CloseSession(worker, is_broken=True))
    assert len(log.ids("q-dlq")) == 2


@before("SUSPECTS")
def session_of_a_push_consumer_does_not_name_its_worker(log):
    log.queue("q")
    log.publish("q")
    holder = c.Caller("root", b"consumerprocess1")
    assert log.apply(c.LeaseMessages(holder, "q", 1, 1_000, 1_000, login=log.root.consumer)).deliveries


@before("SPLIT_ROUTES")
def full_queue_keeps_a_dead_letter_from_its_other_targets(log):
    log.queue("full", "failed", size=1)
    log.queue("healthy", "failed")
    log.queue("q", dead_letter_routing_key="failed")
    log.publish("q", 2)
    log.reject_all("q")
    assert len(log.ids("healthy")) == 1


@upgrading_to("SPLIT_ROUTES")
def upgrade_passes_a_parked_dead_letter_to_its_targets_with_room(log):
    log.queue("full", "failed", size=1)
    log.queue("healthy", "failed")
    log.queue("q", dead_letter_routing_key="failed")
    log.publish("q", 2)
    log.reject_all("q")
    log.tick()
    log.do(c.RaiseVersion(9))
    log.tick()
    assert len(log.ids("healthy")) == 2


@before("RECOGNIZED_RETRIES")
def retry_without_a_mark_is_a_duplicate(log):
    key = {"x-deduplication-header": "k"}
    log.queue("q", unique_until="ack")
    log.queue("delay", message_ttl_ms=1_000, dead_letter_routing_key="q")
    log.send("q", headers=key)
    running = log.fetch(log.root, "q")
    log.send("q", headers=key | {"task": "sync", "retries": 1})
    log.send("q", (b'{"queue_name":"q","kwargs":{},"options":{"retries":1}}',), headers=key)
    log.send("delay", headers=key)
    log.one_tick(2_000)
    assert log.ids("q") == running


@before("EXPIRED_JOBS_KEPT")
def expired_job_is_a_duplicate_of_an_earlier_dead_letter(log):
    log.queue("failed")
    log.queue("q", message_ttl_ms=1_000, dead_letter_routing_key="failed")
    log.do(c.SetJobDefaults(log.root, "q", True))
    for _ in range(2):
        log.send("q", headers={"x-deduplication-header": "k", "x-unique-until": "ack"})
        log.one_tick(2_000)
    assert (log.ids("q"), len(log.ids("failed"))) == ([], 1)


@before("LISTED_KEYS")
def cancel_misses_a_message_that_does_not_take_its_key(log):
    for name, options in {"plain": {}, "routing": {"dead_letter_routing_key": "plain"}}.items():
        log.queue(name, **options)
        log.send(name, headers={"x-deduplication-header": "k"}, delay_ms=1_000)
        assert log.do(c.CancelByKey(log.root, name, digest_of_key(b"k"))).count == 0
