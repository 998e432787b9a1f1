"""A job that kills its worker becomes a dead letter alone (N-11)."""

import pytest

from sybline import limits
from sybline.state_machine import commands as c
from sybline.state_machine import versions
from sybline.state_machine.accounts.lineage import resumed_id_prefix
from sybline.state_machine.reads.flow import find_throttling_option
from sybline.telemetry.queue_metrics import QueueMetrics
from tests.support.replicas import consumer_named, positions_of, ranges_of
from tests.unit.broker.state_machine.releases.script import PROCESS, ReplicatedScript, Script

TURNS = {"group_max_unacked": 10_000}
RATE = TURNS | {"group_rate_limit": 1_000}


def fill(log, worker, prefetch, queue="q", login=b""):
    """Lease like a push consumer: in as many responses as it takes, each with its own deadline."""
    held = []
    while len(held) < prefetch:
        log.now_ms += 1
        command = c.LeaseMessages(worker, queue, prefetch - len(held), limits.MIB, 15_000, login=login)
        if not (new := positions_of(log.apply(command))):
            break
        held += new
    return held


def start(log):
    return log.session(f"worker {log.index}")


def lose(log, prefetch):
    held = fill(log, worker := start(log), prefetch)
    log.do(c.CloseSession(worker, is_broken=True))
    return held


@pytest.mark.parametrize("options", [{}, TURNS], ids=["ordered", "turns"])
@pytest.mark.parametrize(("prefetch", "attempts", "places"), [(16, 5, [7]), (4, 1, [0, 1, 5, 9]), (120, 2, [60, 149])])
def test_only_poison_jobs_fail_although_they_are_faster_than_their_neighbours(options, prefetch, attempts, places):
    log = Script(versions.KNOWN)
    log.queue("q", attempts=attempts, dlq=True, **options)
    jobs = log.publish("q", 150)
    poison, worker, deaths = {jobs[at] for at in places}, start(log), 0
    while held := fill(log, worker, prefetch):
        if poison.isdisjoint(held):
            log.settle(worker, "q", held)
            continue
        log.do(c.CloseSession(worker, is_broken=True))
        worker, deaths = start(log), deaths + 1
        assert deaths <= len(poison) * (attempts + 4)
        assert {each.position for each in log.machine.peek("q", 0) if each.failures} <= poison
    assert (log.ids("q"), set(log.ids("q-dlq"))) == ([], poison)
    assert all("its worker died" in each.error for each in log.machine.peek("q-dlq", 0))


def test_first_loss_holds_nothing_back_and_each_further_one_leaves_a_tenth():
    log = Script(versions.KNOWN)
    log.queue("q", dlq=True)
    jobs = log.publish("q", 1_000)
    assert [lose(log, 1_000) for _ in range(5)] == [jobs, jobs, jobs[:100], jobs[:10], jobs[:1]]


@pytest.mark.parametrize(
    ("options", "places"),
    [
        ({"dlq": True}, [0]),
        ({"dlq": True, **TURNS}, [0, 3, 4]),
        ({}, [0, 1, 2]),
        ({"dlq": True, "attempts": -1}, [0, 1, 2]),
    ],
)
def test_suspects_wait_only_under_an_attempt_limit_and_are_overtaken_only_with_turns(options, places):
    log = ReplicatedScript()
    log.queue("q", **options)
    jobs = log.publish("q", 5)
    assert [lose(log, 3) for _ in range(3)] == [jobs[:3], jobs[:3], [jobs[at] for at in places]]


def flush_batches(log, prefetch):
    """Ack all that a new worker gets in one batch, until the queue is empty. Return the sizes."""
    worker, batches = start(log), []
    while held := fill(log, worker, prefetch):
        log.settle(worker, "q", held)
        batches.append(len(held))
    return batches


@pytest.mark.parametrize("resets", [2, 3, 6])
@pytest.mark.parametrize("prefetch", [5, 50, 1_000])
def test_batching_consumer_has_its_full_prefetch_by_the_fourth_flush_after_resets(prefetch, resets):
    log = Script(versions.KNOWN)
    log.queue("q", attempts=20, dlq=True)
    log.publish("q", 5 * prefetch)
    for _ in range(resets):
        lose(log, prefetch)
    batches = flush_batches(log, prefetch)
    assert (set(batches[3:-1]), sum(batches)) == ({prefetch}, 5 * prefetch)


def test_acks_raise_the_limit_of_suspects_until_the_next_loss_also_across_a_restart():
    log = ReplicatedScript()
    log.queue("q", dlq=True)
    log.publish("q", 100)
    assert [len(lose(log, 30)) for _ in range(2)] == [30, 30]
    log.settle(worker := start(log), "q", fill(log, worker, 1))
    assert len(lose(log, 30)) == 10
    assert flush_batches(log, 30)[:3] == [1, 10, 30]


@pytest.mark.parametrize("prefetch", [2, 10, 19])
def test_poison_kills_at_most_three_workers_before_its_attempt_counts_although_acks_raise_the_limit(prefetch):
    for place in range(prefetch):
        log = Script(versions.KNOWN)
        log.queue("q", attempts=1, dlq=True)
        poison, worker, deaths = log.publish("q", 2 * prefetch)[place], start(log), 0
        while held := fill(log, worker, prefetch):
            if poison in held:
                log.do(c.CloseSession(worker, is_broken=True))
                worker, deaths = start(log), deaths + 1
            else:
                log.settle(worker, "q", held)
        assert (log.ids("q-dlq"), deaths <= 3 + 1) == ([poison], True), (place, deaths)


def isolate(log, **marks):
    """Publish a job, and let it lose three workers that each have another job too. It must then run alone."""
    log.queue("other", dlq=True)
    log.send("q", **marks)
    for _ in range(3):
        log.publish("other")
        [suspect] = fill(log, worker := start(log), 1)
        assert fill(log, worker, 1, "other")
        log.do(c.CloseSession(worker, is_broken=True))
        log.do(c.Purge(log.root, "other", False))
    return suspect


@pytest.mark.parametrize(("options", "group"), [({}, ""), (TURNS, "g"), (RATE, "g")], ids=["ordered", "turns", "rate"])
def test_worker_with_a_long_job_passes_a_suspect_that_must_run_alone(options, group):
    log = ReplicatedScript()
    log.queue("q", dlq=True, **options)
    log.publish("q")
    fill(log, busy := start(log), 1)
    suspect = isolate(log, group=group)
    log.send("q", [b"later"] * 3, group=group)
    log.now_ms += 10_000
    assert fill(log, busy, 2) == log.ids("q")[2:4]
    assert fill(log, start(log), 9) == [suspect]


@pytest.mark.parametrize("options", [{}, RATE], ids=["ordered", "rate"])
def test_worker_with_short_jobs_is_drained_in_all_its_queues_until_the_suspect_is_acked(options):
    log = ReplicatedScript()
    log.queue("q", dlq=True, **options)
    suspect, others, worker = isolate(log, group="g"), log.publish("other", 2), start(log)
    log.send("q", group="g")
    later = log.ids("q")[1:]
    log.now_ms += 1_000
    assert fill(log, worker, 1, "other") == others[:1]
    assert fill(log, worker, 9) == fill(log, worker, 9, "other") == []
    assert log.machine.is_held_by_suspects("other", worker.consumer)
    assert not log.machine.is_held_by_suspects("other", log.root.consumer)
    log.settle(worker, "other", others[:1])
    assert (fill(log, worker, 9), fill(log, worker, 9, "other")) == ([suspect], [])
    log.settle(worker, "q", [suspect])
    assert (fill(log, worker, 9), fill(log, worker, 9, "other")) == (later, others[1:])


@pytest.mark.parametrize(("options", "passes"), [({}, True), ({"max_unacked": 1}, False)])
def test_drain_ends_when_a_job_turns_out_to_be_long_but_a_serial_queue_keeps_its_order(options, passes):
    log = ReplicatedScript()
    log.queue("q", dlq=True, **options)
    _, later, others = isolate(log), log.publish("q"), log.publish("other", 2)
    log.now_ms += 1_000
    worker = start(log)
    assert (fill(log, worker, 1, "other"), fill(log, worker, 9)) == (others[:1], [])
    log.now_ms += 2_000
    assert (fill(log, worker, 9), fill(log, worker, 9, "other")) == (later if passes else [], others[1:])


@pytest.mark.parametrize(("slots", "places"), [(1, [0, 4, 5]), (9, [0, 2, 4, 5])])
def test_groups_with_a_rate_pass_suspects_within_their_slots_and_tokens(slots, places):
    log = ReplicatedScript()
    log.queue("q", dlq=True, group_max_unacked=slots, group_rate_limit=1, group_rate_burst=3)
    for group in "ab":
        log.send("q", group=group)
    assert lose(log, 2) == lose(log, 2) == log.ids("q")
    for group in ("b", "b", "c", ""):
        log.send("q", group=group)
    assert sorted(fill(log, start(log), 9)) == [log.ids("q")[at] for at in places]


LOGINS = {  # Those of a worker's two consumers.
    "one connection": lambda log: [log.connect(f"c {log.index}")] * 2,
    "named connections": lambda log: [log.connect(f"c {log.index}", client="celery@host") for _ in range(2)],
    "gRPC": lambda log: [start(log)] * 2,
}


@pytest.mark.parametrize("options", [{}, TURNS], ids=["ordered", "turns"])
@pytest.mark.parametrize("names", [("poison", "long"), ("long", "poison")], ids="-".join)
@pytest.mark.parametrize("kind", LOGINS)
def test_only_job_from_another_queue_loses_no_attempt_although_poison_jobs_keep_coming(kind, names, options):
    log = Script(versions.KNOWN)
    for name in names:
        log.queue(name, attempts=1, dlq=True, **options)
    log.publish("long")
    for life in range(20):
        if life < 4:
            log.publish("poison")
        holders = {name: c.Caller("root", consumer_named(f"{name} {life}")) for name in names}
        logins = dict(zip(names, LOGINS[kind](log), strict=True))
        held = {name: fill(log, holders[name], 1, name, logins[name].consumer) for name in names}
        for name in filter(held.get, names):
            if held["poison"]:
                log.do(c.CloseSession(holders[name], is_broken=True))
            else:
                log.settle(holders[name], name, held[name])
    assert (len(log.ids("poison-dlq")), log.ids("long"), log.ids("long-dlq")) == (4, [], [])


@pytest.mark.parametrize(("second", "letters"), [("a@host", 0), ("b@host", 2)])
def test_consumers_share_a_loss_only_within_their_worker_also_across_a_restart(second, letters):
    log = ReplicatedScript()
    log.queue("q", attempts=1, dlq=True)
    log.publish("q", 2)
    holders = [c.Caller("root", consumer_named(name)) for name in "12"]
    for holder, name in zip(holders, ("a@host", second), strict=True):
        assert fill(log, holder, 1, login=log.connect(f"c {log.index}", client=name).consumer)
    for holder in holders:
        assert log.machine.spares_lost_messages("q", holder.consumer, 1) == (not letters)
        log.do(c.CloseSession(holder, is_broken=True))
    assert len(log.ids("q-dlq")) == letters


def test_resumed_consumer_still_runs_its_suspect_alone():
    log = ReplicatedScript()
    log.queue("q", dlq=True)
    suspect, _ = isolate(log), log.publish("q")
    first, second = (c.Caller("root", resumed_id_prefix(b"consumer", attempt) + b"process1") for attempt in (0, 1))
    assert fill(log, first, 9, login=log.root.consumer) == [suspect]
    log.do(c.ResumeConsumer(second, "q", log.root.consumer, first.consumer, ranges_of([suspect]), 15_000))
    assert fill(log, second, 9) == []


# --- a suspect never stops healthy work (N-12) ---
HOUR_MS = 3_600_000
QUEUES = pytest.mark.parametrize("options", [{}, TURNS], ids=["ordered", "turns"])


def receive(log, worker, countdowns, wait_ms=HOUR_MS):
    """Lease all that a worker may get, and mark the countdowns among it as its member does."""
    received = []
    while new := fill(log, worker, 20):
        log.do(c.MarkHeld(worker, "q", tuple((each, wait_ms) for each in new if each in countdowns)))
        received += new
    return received


@QUEUES
@pytest.mark.parametrize("number", [1, 5])
def test_countdowns_neither_fail_nor_stop_other_jobs_however_many_workers_they_lose(options, number):
    log = ReplicatedScript()
    log.queue("q", attempts=1, dlq=True, **options)
    countdowns = log.publish("q", number)
    for _ in range(5):
        job = log.publish("q")
        worker = start(log)
        assert receive(log, worker, countdowns) == countdowns + job
        log.settle(worker, "q", job)
        log.do(c.CloseSession(worker, is_broken=True))
        assert log.machine.queue("q").suspects == 0


@QUEUES
def test_poison_job_goes_alone_although_its_workers_hold_more_countdowns_than_a_command_requeues(options, monkeypatch):
    monkeypatch.setattr(limits, "MOVES_PER_COMMAND_MAX", 3)
    log = Script(versions.KNOWN)
    log.queue("q", attempts=2, dlq=True, **options)
    *countdowns, poison = log.publish("q", 6)
    for _ in range(5):
        log.publish("q")
        worker = start(log)
        assert poison in receive(log, worker, countdowns)
        log.do(c.CloseSession(worker, is_broken=True))
        log.tick(100)
        if log.ids("q-dlq"):
            break
    assert log.ids("q-dlq") == [poison]


def test_countdown_is_blamed_once_it_is_due_and_only_its_consumer_can_mark_it():
    log = ReplicatedScript()
    log.queue("q", attempts=1, dlq=True)
    countdowns = log.publish("q")
    receive(log, start(log), countdowns)
    log.tick(16_000)
    assert log.ids("q-dlq") == [], "the lease of a held job expires without a failed attempt"
    receive(log, worker := start(log), countdowns, 1_000)
    log.do(c.MarkHeld(log.root, "q", ((countdowns[0], HOUR_MS),)))
    log.now_ms += 1_000
    log.do(c.CloseSession(worker, is_broken=True))
    assert log.ids("q-dlq") == countdowns


def test_hold_ends_with_its_lease():
    log = ReplicatedScript()
    log.queue("q", attempts=1, dlq=True)
    receive(log, worker := start(log), log.publish("q"))
    log.do(c.CloseSession(worker))
    assert lose(log, 1) == log.ids("q-dlq")


@QUEUES
@pytest.mark.parametrize("losses", [2, 3, 4])
def test_worker_that_survives_suspects_for_ten_seconds_gets_later_messages(options, losses):
    """The broker cannot know why this worker keeps its messages."""
    log = Script(versions.KNOWN)
    log.queue("q", attempts=9, dlq=True, **options)
    for _ in range(losses):
        log.publish("q", 3)
        lose(log, 20)
    log.now_ms += HOUR_MS
    later, worker = log.publish("q", 2), start(log)
    received = fill(log, worker, 20)
    assert find_throttling_option(log.machine.queue("q"), log.now_ms) == "suspects"
    log.now_ms += 9_900
    assert fill(log, worker, 20) == []
    log.now_ms += 100
    received += fill(log, worker, 20)
    assert set(later) < set(received)
    assert options or received == log.ids("q"), "the order is kept"


def test_metrics_name_suspects_as_the_cause_only_while_they_restrict_a_worker():
    def read_series():
        page = QueueMetrics().render(
            [log.stats("q")], now_ms=log.now_ms, age_ms=lambda _: 0, deleted={}, vhosts={0: ""}
        )
        return {line for line in page.splitlines() if "suspects" in line and not line.startswith("#")}

    log = Script(versions.KNOWN)
    log.queue("q", dlq=True)
    isolate(log)
    log.publish("q")
    count, held = 'sybline_queue_suspects{queue="q"} 1', 'sybline_queue_held{queue="q",by="suspects"} '
    assert read_series() == {count, held + "0"}
    fill(log, start(log), 9)
    assert read_series() == {count, held + "1"}
    log.one_tick(10_000)
    assert read_series() == {count, held + "0"}


def test_serial_queue_waits_only_ten_seconds_for_an_idle_worker():
    log = ReplicatedScript()
    log.queue("q", dlq=True, max_unacked=1)
    suspect, _, worker = isolate(log), log.publish("other"), start(log)
    assert fill(log, worker, 1, "other")
    log.now_ms += 10_000
    assert fill(log, worker, 1) == [suspect]


def test_poison_job_that_kills_after_ten_minutes_of_a_backlog_goes_alone():
    log = Script(versions.KNOWN)
    log.queue("q", attempts=1, dlq=True, **TURNS)
    poison, deaths = log.publish("q"), 0
    while not log.ids("q-dlq") and deaths < 9:
        log.publish("q")
        worker = start(log)
        assert fill(log, worker, 1) == poison
        log.now_ms += 600_000
        fill(log, worker, 9)
        log.do(c.CloseSession(worker, is_broken=True))
        deaths += 1
    assert (log.ids("q-dlq"), deaths) == (poison, 6)


def test_upgrade_frees_a_queue_that_state_version_9_has_stopped():
    log = ReplicatedScript(version=9)
    log.queue("q", dlq=True)
    jobs = log.publish("q", 6)
    assert lose(log, 5) == lose(log, 5)
    worker = start(log)
    assert fill(log, worker, 9) == jobs[:1]
    log.do(c.RaiseVersion(10))
    assert fill(log, worker, 9) == jobs[1:]


@pytest.mark.parametrize("messages", [1, 3])
@pytest.mark.parametrize("protocol", ["AMQP", "gRPC"])
@pytest.mark.parametrize("last_renewal", [c.RenewAll(PROCESS, b"", b"z", 15_000), c.RenewSubscriptions(PROCESS)])
def test_death_of_a_member_blames_no_message(protocol, messages, last_renewal):
    log = Script(versions.KNOWN)
    log.queue("q", attempts=1, dlq=True)
    jobs = log.publish("q", messages)
    for life in range(3):
        login = log.connect(f"c {life}") if protocol == "AMQP" else log.root
        assert fill(log, c.Caller("root", b"holder %d" % life + PROCESS), 9, login=login.consumer) == jobs
        log.now_ms += 4_000
        log.do(last_renewal)
        log.tick(11_000)
        log.tick(4_000)
    assert (log.ids("q"), log.machine.queue("q").suspects) == (jobs, 0)


def test_timeout_of_a_consumer_still_counts_while_its_member_lives():
    log = Script(versions.KNOWN)
    log.queue("q", attempts=1, dlq=True)
    jobs, holder = log.publish("q"), c.Caller("root", b"consumer" + PROCESS)
    fill(log, holder, 1, login=log.root.consumer)
    for _ in range(8):
        log.tick(4_000)
        log.do(c.RenewAll(PROCESS, b"", b"z", 15_000, timeouts_ms=((holder.consumer, 30_000),)))
    assert log.ids("q-dlq") == jobs
