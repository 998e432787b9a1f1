"""What release 0.11.0 does where state version 12 has another rule."""

from msgspec import structs

from sybline.state_machine import commands as c
from tests.support.replicas import PASSWORD, batch, frame
from tests.support.schedules import occurrence
from tests.unit.broker.state_machine.releases.script import before


@before("SECONDS_AFTER_DOWNTIME")
def message_after_a_downtime_shares_its_second_with_those_before(log):
    log.queue("q")
    log.do(c.SetClock(0))
    log.now_ms += 100
    log.do(c.SetClock(60_000))
    log.publish("q")


@before("HASHED_IDEMPOTENCY_KEYS")
def state_has_the_idempotency_keys_themselves(log):
    log.queue("q")
    for _ in range(2):
        log.do(batch(log.root, ("q", b"body"), key="once"))
    assert len(log.ids("q")) == 1


@before("TABLE_SHARES", SESSIONS_PER_USER_MAX=20)
def tables_ignore_the_memory_of_the_leader(log):
    log.do(c.AdoptSettings((("spare_memory_bytes", "0"),)))
    log.queue("q")
    log.session("second")
    log.publish("q")


@before("KEPT_JOBS")
def job_defaults_leave_in_place_what_deletes_jobs(log):
    log.classic_queue("q", {"x-max-length": 1})
    log.classic_queue("q.XQ", {"x-message-ttl": 7 * 86_400_000})
    log.classic_queue("q.DQ", {"x-max-length": 0, "x-expires": 60_000})
    log.now_ms += 1_000  # Deriving that queue's options again would restart its idle time.
    log.do(c.SetJobDefaults(log.root, "q", True))
    assert log.publish("q", 2) == log.ids("q-dlq") + log.ids("q")
    assert (log.stats("q-dlq").size, log.stats("q.XQ").options.message_ttl_ms) == (100_000, 7 * 86_400_000)


@before("KEPT_FAILURES")
def reject_deletes_in_a_queue_without_a_target(log):
    log.queue("q")
    jobs, holder = log.publish("q"), c.Caller("root", b"consumerprocess1")
    log.do(c.LeaseMessages(holder, "q", 1, 1_000, 15_000, login=log.root.consumer))
    log.discard(holder, "q", jobs)
    assert log.machine.queue("q-dlq") is None


@before("INHERITED_LISTS")
def access_list_is_only_copied_to_the_dead_letter_queue_of_the_job_defaults(log):
    for name in ("first", "later", "first.XQ"):
        log.queue(name)
    log.do(c.SetQueueAccess(log.root, "first", (), ("role:ADMIN",)))
    for name in ("first", "later"):
        log.do(c.SetJobDefaults(log.root, name, True))
    log.do(c.SetQueueAccess(log.root, "later", (), ("role:ADMIN",)))
    assert log.publish("first.XQ") == log.fetch(log.root, "first.XQ")
    log.do(c.DeleteQueue(log.root, "first"))


@before("KEPT_REPLY_QUEUES")
def reply_queue_ends_with_the_member_of_its_consumer(log):
    log.queue("replies", auto_delete=True)
    log.do(c.Subscribe(log.root, "replies", b"consumerprocess1", ""))
    log.tick(15_000)
    assert log.machine.queue("replies") is None


@before("LATE_ACKS_OF_DEAD_LETTERS")
def late_ack_leaves_a_dead_letter(log):
    log.queue("moved", attempts=1, dlq=True)
    log.queue("parked", attempts=1, dead_letter_routing_key="nowhere")
    for name in ("moved", "parked"):
        jobs = log.publish(name)
        log.fetch(log.root, name, lease_ms=1_000)
        log.tick(1_000)
        assert log.settle(log.root, name, jobs).failed


@before("LATE_ACKS_OF_DEAD_LETTERS")
def parked_dead_letter_names_its_consumer_and_not_its_worker(log):
    log.queue("q", attempts=1, dead_letter_routing_key="nowhere")
    log.publish("q")
    login, epoch, info = b"connectionmember", log.machine.credential("root").epoch, c.ConnectionInfo("amqp", "", "", 1)
    log.do(c.OpenSession("root", epoch, bytes(24), login, 60_000, connection=info))  # A worker's token has this size.
    log.do(c.LeaseMessages(c.Caller("root", b"consumerprocess1"), "q", 1, 1_000, 15_000, login=login))
    log.tick(15_000)
    assert log.counts("q") == (0, 0, 1)


@before("REDRIVEN_FAILURES")
def redriven_message_forgets_its_failed_attempts(log):
    log.queue("q", dlq=True)
    log.publish("q")
    log.discard(log.root, "q", log.fetch(log.root, "q"))
    log.do(c.Redrive(log.root, "q-dlq", 1))
    assert len(log.ids("q")) == 1


@before("FOLLOW_UPS_EXCEED_LIMITS")
def full_queue_rejects_a_follow_up(log):
    log.queue("q", size=1)
    assert log.publish("q") == log.fetch(log.root, "q")
    link = frame(log.root, ("q", b"link"), producer=b"jobend0123456789", sequence=1)
    log.apply(c.EnqueueNumbered(**structs.asdict(link)))
    assert log.machine.queue("q").ready == 0


@before("UNROUTABLE_DELAYS")
def delayed_exchange_holds_a_message_without_a_route(log):
    log.delayed_exchange("later")
    log.send("q", exchange="later", delay_ms=1_000)
    assert log.machine.queue("amq.delayed.later").scheduled == 1


@before("EXTRA_RUNS")
def extra_run_is_a_regular_one(log):
    log.queue("q")
    for headers in ({}, {"x-sybline-extra": "1"}):
        log.send("q", headers=occurrence(log.now_ms - 1_000) | headers)
    assert len(log.ids("q")) == 1


@before("OWN_PASSWORDS")
def own_password_needs_a_role(log):
    assert log.apply(c.ChangePassword(log.user("ann"), PASSWORD, 1)).reason.name == "FORBIDDEN"


@before("SPLIT_ROUTES_KEEP_KEYS")
def waiting_copy_gets_the_empty_routing_key_when_its_queue_stops_replacing_it(log):
    log.do(c.DeclareExchange(log.root, "x", "direct"))
    log.queue("full", "failed", size=1, dead_letter_exchange="x")
    log.queue("free", "failed")
    log.queue("last")
    log.do(c.AddBinding(log.root, "x", "", "last"))
    log.queue("q", dead_letter_routing_key="failed")
    log.publish("q", 2)
    log.reject_all("q")
    log.configure("q", dead_letter_exchange="x")
    log.settle(log.root, "full", log.fetch(log.root, "full"))
    log.tick()
    log.reject_all("full")
    assert len(log.ids("last")) == 1
