"""The replay after a gap in the log keeps what is in doubt, and every member replays alike (C-12)."""

import random

import pytest

from sybline.state_machine import commands as c
from sybline.state_machine import versions
from sybline.state_machine.machine import StateMachine
from sybline.state_machine.meta import Meta
from sybline.state_machine.metadata.headers import shared_headers
from sybline.state_machine.queues.recovered import NAME
from sybline.state_machine.replies import Done, Enqueued, Moved, Reason
from sybline.state_machine.results.table import hash_key
from tests.support import replicas
from tests.support.checkpoints import PageStore
from tests.support.command_log import build_log
from tests.support.queue_definitions import stream_declaration
from tests.support.replicas import Replicas, batch, frame, header_set, reason_of
from tests.support.schedules import occurrence
from tests.unit.broker.state_machine.result_steps import find, storing


class Log(Replicas):
    """A log with the queue `q`. `lose` adds a gap, and `end` the end of the recovery."""

    def __init__(self, monkeypatch, **options):
        self.term = 1
        monkeypatch.setattr(replicas, "Meta", lambda index, _, *rest: Meta(index, self.term, *rest))
        super().__init__(version=versions.FLOOR)
        self.declare("q", **options)

    def lose(self):
        self.apply(c.LostEntries(1, versions.KNOWN, self.term, 0))

    def end(self):
        self.term += 1
        assert self.apply(c.EndReplay()) == Done()

    def send(self, number):
        return self.apply(frame(self.root, ("q", b"x" * number), producer=b"p", sequence=number, after=number - 1))

    def sizes(self, queue):
        return [each.size_bytes for each in self.machine.peek(queue, 0)] if self.machine.queue(queue) else []


def test_frame_that_only_overtook_its_predecessors_does_not_turn_them_into_duplicates(monkeypatch):
    log = Log(monkeypatch)
    log.send(1)
    log.lose()
    for number in (5, 3, 3, 5, 6):
        log.send(number)
    log.end()
    for number in (2, 3, 4, 2, 4, 5, 6, 7):
        assert isinstance(log.send(number), Enqueued)
    assert (log.sizes("q"), log.sizes(NAME)) == ([1, 5, 3, 6, 2, 4, 7], [])
    assert reason_of(log.send(9)) is Reason.FRAME_MISSING


def test_kept_messages_return_to_their_queues_by_a_redrive_which_only_root_may_read(monkeypatch):
    log = Log(monkeypatch, size=1)
    log.lose()
    log.apply(frame(log.root, ("q", b"1"), ("q", b"22"), ("new", b"333")))
    log.end()
    assert (log.sizes(NAME), log.machine.access_list(NAME).consumers) == ([2, 3], ("role:ROOT",))
    log.declare("new")
    log.apply(c.ConfigureQueue(log.root, "q", 2, 3, 0))
    assert log.apply(c.Redrive(log.root, NAME, 10)) == Moved(2)
    assert (log.sizes("q"), log.sizes("new"), log.machine.count_kept_messages()) == ([1, 2], [3], [])


def test_queue_that_is_declared_again_gets_the_bindings_that_were_added_while_it_was_lost(monkeypatch):
    log = Log(monkeypatch)
    log.lose()
    log.apply(c.Bind(log.root, "lost", "q"))
    log.publish("q", body=b"1")
    log.declare("lost")
    log.publish("q", body=b"22")
    log.end()
    assert (log.sizes("q"), log.sizes(NAME), log.sizes("lost")) == ([1, 2], [1], [2])


def test_reader_does_not_advance_to_an_offset_that_may_have_shifted(monkeypatch):
    log = Log(monkeypatch)
    log.apply(stream_declaration(log.root, "s"))
    reader = log.root, "s", log.machine.queue_number("s"), "reader", b"holder"
    log.apply(c.OpenReader(*reader, 0))
    log.lose()
    log.publish("s", 2)
    assert log.apply(c.StoreOffset(*reader, 2)) == Done(changed=False)
    assert log.apply(c.ResetReader(*reader[:-1], 3)) == Done()


def test_lease_that_nobody_may_have_had_is_no_attempt(monkeypatch):
    log = Log(monkeypatch, retry_limit=1, dead_letter=True)
    log.publish("q", 2)
    log.lose()
    log.fetch(log.root, "q", 1)
    log.tick(replicas.LEASE_MS)
    log.fetch(log.root, "q", 1)
    log.end()
    log.tick(replicas.LEASE_MS)
    assert (log.counts("q"), log.sizes("q-dlq")) == ((2, 0, 0), [])


def test_purge_of_dead_letters_keeps_them_because_the_gap_may_have_redriven_them(monkeypatch):
    log = Log(monkeypatch, dead_letter=True)
    first, _ = positions = log.publish("q", 2)
    log.discard(log.root, "q", log.fetch(log.root, "q"))
    log.lose()
    log.apply(c.Purge(log.root, "q-dlq", positions=replicas.ranges_of([first])))
    log.apply(c.Purge(log.root, "q-dlq"))
    log.end()
    assert [each.position for each in log.machine.peek(NAME, 0)] == positions[1:]


def test_cancellations_and_results_hold_although_the_gap_had_their_permission_or_queue(monkeypatch):
    log = Log(monkeypatch)
    ann, (cancelled, other) = log.user("ann"), log.publish("q", 2)
    log.lose()
    log.apply(frame(log.root, ("lost", b"job")))
    jobs = c.FoundJob("q", cancelled, hash_key(0, "a"), True), c.FoundJob("lost", log.index << 20, b"", True)
    log.apply(c.CancelJobs(ann, jobs, (), False))
    log.apply(storing(ann, "b"))
    log.end()
    assert ([each.position for each in log.machine.peek("q", 0)], log.sizes(NAME)) == ([other], [])
    assert [find(log, each).rank.name for each in "ab"] == ["CANCELLED", "SUCCEEDED"]


def test_stored_retry_replaces_the_kept_attempts_with_its_idempotency_key(monkeypatch):
    log = Log(monkeypatch)
    log.lose()
    for _ in range(2):
        log.apply(batch(log.root, ("new", b"1"), key="k"))
    assert log.sizes(NAME) == [1]
    log.declare("new")
    log.apply(batch(log.root, ("new", b"1"), key="k"))
    assert (log.sizes("new"), log.sizes(NAME)) == ([1], [])


def test_repeated_occurrence_of_a_periodic_job_is_not_kept(monkeypatch):
    log = Log(monkeypatch)
    log.lose()
    for _ in range(2):
        log.apply(frame(log.root, ("q", b"1"), headers=shared_headers(header_set(occurrence(log.now_ms)))))
    assert (log.sizes("q"), log.sizes(NAME)) == ([1], [])


def test_end_of_an_earlier_recovery_does_not_end_the_replay_of_a_later_one(monkeypatch):
    log = Log(monkeypatch)
    log.apply(c.LostEntries(1, versions.KNOWN, 3, 0))
    log.lose()
    log.term = 2
    assert log.apply(c.EndReplay()) == Done(changed=False)
    assert isinstance(log.send(2), Enqueued)


@pytest.mark.slow
def test_random_log_with_gaps_replays_alike_across_restarts():
    seed = random.randrange(1 << 32)
    print("seed", seed)
    log, rng = build_log(seed, 400), random.Random(seed)
    last, lost = log[-1][0], rng.sample(range(len(log)), 5)
    for at in lost:
        log[at] = Meta(at + 1, log[at][0].term, 0), c.LostEntries(1, versions.KNOWN, last.term, 0)
    log.append((Meta(last.index + 1, last.term + 1, 0), c.EndReplay()))
    machine, pages = StateMachine(), PageStore()
    restarted = pages.restart(StateMachine())
    for meta, command in log:
        assert machine.apply(meta, command) == restarted.apply(meta, command)
        if rng.random() < 0.1:
            machine.check_invariants()
            restarted = pages.restart(restarted)
    assert (restarted.dump(), machine.internal_errors) == (machine.dump(), 0)
