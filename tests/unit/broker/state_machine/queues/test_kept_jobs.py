"""No default deletes a job or a failed message, and a job that has succeeded is no dead letter (Q-10, D-13, L-6)."""

import json

import pytest

from sybline import limits
from sybline.state_machine import commands as c
from sybline.state_machine import versions
from sybline.state_machine.accounts import lineage
from sybline.state_machine.replies import AckResult, Reason
from tests.support.replicas import LEASE_MS, batch, positions_of, ranges_of
from tests.unit.broker.state_machine.releases.script import PROCESS, ReplicatedScript

DAY_MS = 86_400_000
TO_XQ = {"x-dead-letter-exchange": "", "x-dead-letter-routing-key": "q.XQ"}


@pytest.fixture
def log():
    return ReplicatedScript()


def set_job_defaults(log, enabled=True):
    log.do(c.SetJobDefaults(log.root, "q", enabled))


def put_policy(log, pattern, definition):
    log.do(c.PutPolicy(log.root, c.Policy("p", pattern, json.dumps(definition))))
    log.tick()


def update(log, name, **options):
    own = log.stats(name).declared.own
    config, features = type(own).of(own.by_name() | options, dead_letters=own.config.dead_letter)
    changed = config.size, config.retry_limit, config.max_bytes, features
    log.do(c.ConfigureQueue(log.root, name, *changed, explicit=tuple(options)))


def fail_one(log, name="q"):
    [job] = log.publish(name)
    log.reject_all(name)
    return job


def limits_of(log, name):
    stats = log.stats(name)
    return stats.size, stats.max_bytes, stats.options.overflow


# --- the dead-letter queue of the job defaults ---
def test_dead_letter_queue_has_no_limit_and_a_chosen_one_drops_nothing(log):
    log.classic_queue("q")
    set_job_defaults(log)
    assert limits_of(log, "q-dlq") == (limits.QUEUE_NUMBER_MAX, 0, "reject")
    update(log, "q-dlq", max_messages=1)
    jobs = [fail_one(log) for _ in range(3)]
    assert (log.ids("q-dlq"), log.counts("q")) == (jobs[:1], (0, 0, 2))
    update(log, "q-dlq", max_messages=3)
    assert log.ids("q-dlq") == jobs


@pytest.mark.parametrize(
    ("chosen", "expected"),
    [
        ({}, (limits.QUEUE_NUMBER_MAX, 0, "reject")),
        ({"overflow": "reject"}, (limits.QUEUE_NUMBER_MAX, 0, "reject")),
        ({"max_messages": 500_000}, (500_000, 0, "drop_oldest")),
        ({"max_messages": 7, "max_bytes": 900}, (7, 900, "drop_oldest")),
    ],
)
def test_upgrade_lifts_the_former_bound_and_keeps_what_somebody_has_chosen(chosen, expected):
    log = ReplicatedScript(version=versions.FLOOR)
    log.classic_queue("q")
    set_job_defaults(log)
    update(log, "q-dlq", **chosen)
    log.queue("own", dlq=True, size=100_000)
    job = fail_one(log)
    log.do(c.RaiseVersion(versions.KNOWN))
    assert (limits_of(log, "q-dlq"), log.ids("q-dlq"), log.stats("own-dlq").size) == (expected, [job], 100_000)


def test_failed_job_without_a_route_waits_for_one(log):
    log.classic_queue("q", TO_XQ)
    set_job_defaults(log)
    job = fail_one(log)
    log.classic_queue("q.XQ")
    log.tick()
    assert log.ids("q.XQ") == [job]


# --- dramatiq ---
@pytest.mark.parametrize("last", ["job defaults", "declaration", "upgrade"])
def test_dramatiq_keeps_failed_jobs_beyond_its_week(last):
    log = ReplicatedScript(version=versions.FLOOR if last == "upgrade" else versions.KNOWN)
    log.classic_queue("q", TO_XQ)
    if last != "job defaults":
        set_job_defaults(log)
    log.classic_queue("q.XQ", {"x-message-ttl": 7 * DAY_MS})
    jobs = [fail_one(log)]
    set_job_defaults(log)
    log.do(c.RaiseVersion(versions.KNOWN))
    jobs.append(fail_one(log))
    log.tick(8 * DAY_MS)
    assert (log.ids("q.XQ"), log.machine.option_sources("q.XQ")) == (jobs, {"message_ttl_ms": "job defaults"})
    set_job_defaults(log, enabled=False)
    assert log.stats("q.XQ").options.message_ttl_ms == 7 * DAY_MS


@pytest.mark.parametrize(("way", "days"), [("argument", 1), ("policy", 1), ("policy", 30), ("option", 7)])
def test_chosen_ttl_of_failed_dramatiq_jobs_applies(log, way, days):
    log.classic_queue("q", TO_XQ)
    log.classic_queue("q.XQ", {"x-message-ttl": (days if way == "argument" else 7) * DAY_MS})
    set_job_defaults(log)
    if way == "policy":
        put_policy(log, "XQ$", {"message-ttl": days * DAY_MS})
    elif way == "option":
        update(log, "q.XQ", message_ttl_ms=days * DAY_MS)
    log.do(c.ChangeQueue(log.root, "q.XQ", (("max_unacked", 5),)))
    job = fail_one(log)
    log.tick(days * DAY_MS - 1)
    assert log.ids("q.XQ") == [job]
    log.tick(1)
    assert log.ids("q.XQ") == []


# --- overflow ---
@pytest.mark.parametrize(
    ("arguments", "policy", "name"),
    [
        ({}, {"max-length": 1}, "q"),
        ({}, {"max-length": 1, "overflow": "drop-head"}, "q"),
        ({"x-max-length": 1}, {"overflow": "drop-head"}, "q"),
        ({}, {"max-length-bytes": 4}, "q"),
        ({"x-max-length": 1}, {"max-unacked": 9}, "q"),
        ({}, {"max-length": 1}, "q.XQ"),
    ],
)
def test_length_limit_makes_a_job_queue_reject(log, arguments, policy, name):
    log.classic_queue("q", arguments)
    log.classic_queue("q.XQ")
    put_policy(log, "^q", policy)
    set_job_defaults(log)
    jobs = log.publish(name)
    assert log.apply(batch(log.root, (name, b"body"))).reason in (Reason.QUEUE_FULL, Reason.QUEUE_BYTES_FULL)
    assert log.ids(name) == jobs


@pytest.mark.parametrize("way", ["argument", "option"])
def test_job_queue_drops_if_its_own_overflow_says_so(log, way):
    log.classic_queue("q", {"x-max-length": 1} | ({"x-overflow": "drop-head"} if way == "argument" else {}))
    set_job_defaults(log)
    if way == "option":
        update(log, "q", overflow="drop_oldest")
    assert log.publish("q") + log.publish("q") == log.ids("q-dlq") + log.ids("q")


# --- queues without a dead-letter target ---
def lease(log, name="q", login=None, lease_ms=LEASE_MS):
    """Lease all messages as a streaming consumer, and return that with their ids."""
    holder = c.Caller("root", b"%08d" % log.index + PROCESS)
    command = c.LeaseMessages(holder, name, 100, limits.MIB, lease_ms, login=(login or log.root).consumer)
    return holder, positions_of(log.do(command))


def reject(log, name="q", login=None):
    log.publish(name)
    holder, ids = lease(log, name, login)
    log.discard(holder, name, ids)
    return ids


def test_first_failure_creates_a_dead_letter_queue_that_takes_only_failures(log):
    log.queue("q", attempts=1, size=1, overflow="drop_oldest", message_ttl_ms=1_000)
    failed = reject(log)
    failed += log.publish("q")
    log.give_back(lease(log)[0], "q", failed[1:])
    log.publish("q", 2)
    log.tick(1_000)
    assert (log.ids("q"), log.ids("q-dlq"), log.stats("q").keeps_only_failures) == ([], failed, True)
    log.configure("q")
    assert log.do(c.Redrive(log.root, "q-dlq", 9)).count == 2


@pytest.mark.parametrize("case", ["AMQP", "original API", "classic", "temporary"])
def test_other_contracts_still_delete_a_failed_message(log, case):
    if case == "classic":
        log.classic_queue("q")
    else:
        log.queue("q", attempts=1, expires_ms=DAY_MS * (case == "temporary"))
    if case == "original API":
        log.give_back(log.root, "q", log.publish("q") and log.fetch(log.root, "q"))
    else:
        reject(log, login=log.connect("worker") if case == "AMQP" else None)
    assert (log.ids("q"), log.machine.queue("q-dlq")) == ([], None)


def test_failed_message_is_parked_while_no_dead_letter_queue_can_be_created(log):
    log.queue("q")
    log.queue("q-dlq")
    failed = reject(log)
    assert log.counts("q") == (0, 0, 1)
    log.do(c.DeleteQueue(log.root, "q-dlq"))
    failed += reject(log)
    log.tick()
    assert log.ids("q-dlq") == failed


def test_chosen_target_replaces_the_dead_letter_queue_of_a_failure(log):
    log.queue("q")
    log.queue("elsewhere")
    first = reject(log)
    log.configure("q", dead_letter_routing_key="elsewhere")
    assert (reject(log), first) == (log.ids("elsewhere"), log.ids("q-dlq"))


# --- late acks ---
def expire_last_attempt(log):
    log.publish("q")
    holder, ids = lease(log, lease_ms=1_000)
    log.tick(1_000)
    return holder, ids


def count_all(log):
    return sum(len(log.ids(each.name)) for each in log.machine.queue_stats())


@pytest.mark.parametrize("target", ["own", "key", "exchange", "parked", "expired"])
def test_late_ack_deletes_the_dead_letter_that_its_lease_has_made(log, target):
    log.do(c.DeclareExchange(log.root, "failures", "fanout"))
    for name in "ab":
        log.queue(name)
        log.do(c.AddBinding(log.root, "failures", "", name))
    options = {
        "own": {"dlq": True},
        "key": {"dead_letter_routing_key": "a"},
        "exchange": {"dead_letter_exchange": "failures"},
        "parked": {"dead_letter_routing_key": "nowhere"},
        "expired": {"dlq": True, "attempts": 5, "message_ttl_ms": 500},
    }
    log.queue("q", **{"attempts": 1} | options[target])
    holder, ids = expire_last_attempt(log)
    assert log.settle(log.root, "q", ids).failed
    assert log.discard(holder, "q", ids).failed
    assert (log.stats("q").ready, count_all(log)) == (0, 1 + (target == "exchange"))
    assert log.settle(holder, "q", ids) == log.settle(holder, "q", ids) == AckResult(1, ())
    assert count_all(log) == 0


@pytest.mark.parametrize("reason", ["rejected", "nacked", "taken", "redriven"])
def test_late_ack_leaves_a_dead_letter_that_is_no_longer_its_own(log, reason):
    log.queue("q", attempts=1, dlq=True)
    if reason in ("taken", "redriven"):
        holder, ids = expire_last_attempt(log)
    else:
        log.publish("q")
        holder, ids = lease(log)
    if reason == "taken":
        log.fetch(log.root, "q-dlq")
    elif reason == "redriven":
        log.do(c.Redrive(log.root, "q-dlq", 1))
        log.reject_all("q")
    else:
        (log.discard if reason == "rejected" else log.give_back)(holder, "q", ids)
    assert log.settle(holder, "q", ids).failed
    assert log.ids("q-dlq") == ids


def test_late_ack_counts_after_a_resume(log):
    log.queue("q", attempts=1, dlq=True)
    former, ids = expire_last_attempt(log)
    holder = c.Caller("root", lineage.resumed_id_prefix(former.consumer, 1) + PROCESS)
    log.do(c.ResumeConsumer(holder, "q", log.root.consumer, former.consumer, ranges_of(ids), LEASE_MS))
    assert (log.settle(holder, "q", ids), log.ids("q-dlq")) == (AckResult(1, ()), [])


# --- reply queues ---
@pytest.mark.parametrize(
    ("key", "options", "kept_ms"),
    [
        ("replies", {"auto_delete": True}, limits.REPLY_QUEUE_KEPT_MS),
        ("replies", {"exclusive": True}, limits.REPLY_QUEUE_KEPT_MS),
        ("replies", {"auto_delete": True, "expires_ms": DAY_MS}, DAY_MS),
        ("ticks", {"auto_delete": True}, 0),
    ],
)
def test_only_a_reply_queue_outlasts_the_member_of_its_consumer(log, key, options, kept_ms):
    log.queue("replies", key, **options)
    log.do(c.Subscribe(log.root, "replies", b"consumer" + PROCESS, ""))
    results = log.publish(key)
    log.tick(limits.SUBSCRIPTION_MS)
    if kept_ms:
        log.tick(kept_ms - 1)
        assert log.ids("replies") == results
        log.tick(1)
    assert log.machine.queue("replies") is None


@pytest.mark.parametrize("is_reset", [True, False])
def test_reply_queue_outlasts_a_reset_connection_until_it_expires(log, is_reset):
    log.queue("replies", auto_delete=True, expires_ms=DAY_MS)
    log.do(c.Subscribe(log.root, "replies", b"consumer" + PROCESS, ""))
    log.do(c.Unsubscribe("replies", b"consumer" + PROCESS, 1_000 * is_reset))
    log.tick(1_000)
    log.tick(DAY_MS - 1)
    assert (log.machine.queue("replies") is not None) == is_reset
    log.tick(1)
    assert log.machine.queue("replies") is None
