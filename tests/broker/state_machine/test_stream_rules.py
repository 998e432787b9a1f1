"""Retention, the hold and the live bodies of streams, in three replicas and on a simulated disk."""

import json
import random

import pytest

from sybline import limits
from sybline.state_machine import commands as c
from sybline.state_machine import versions
from sybline.state_machine.declared.stream_starts import Start
from sybline.state_machine.machine import StateMachine
from sybline.state_machine.policy import QueuePolicy
from sybline.state_machine.replies import Done, Moved, Reason, Rejected
from sybline.state_machine.streams import history
from sybline.state_machine.streams.reads import StreamView
from sybline.storage.journal import JournalOptions
from tests.simulation.disk import SimulatedDisk
from tests.support.lone_broker import CALLER, QUEUE, LoneBroker
from tests.support.queue_definitions import stream_declaration
from tests.support.replicas import Replicas, batch, check_live_bodies, reason_of


def with_stream(**options: int) -> Replicas:
    log = Replicas()
    assert log.apply(stream_declaration(log.root, "s", **options)) == Done()
    return log


def view(machine: StateMachine) -> StreamView:
    stream = machine.stream(machine.queue_number("s"))
    assert stream is not None
    return stream


def positions(machine: StateMachine) -> list[int]:
    return [run.position + run.shift + at for run in view(machine).read(0, 10**6, 10**9) for at in range(run.count)]


def test_retention_by_age_deletes_only_what_is_older_and_offsets_go_on() -> None:
    log = with_stream(retention_ms=60_000)
    log.publish("s", 2)
    log.tick(30_000)
    younger = log.publish("s")
    log.tick(29_999)
    assert [view(log.machine).seek(Start("age", ms), log.now_ms) for ms in (59_999, 59_998, 1)] == [0, 2, 3]
    log.tick(1)
    assert positions(log.machine) == younger
    check_live_bodies(log.machine)
    log.tick(30_000)
    log.publish("s")
    assert (view(log.machine).first_offset, view(log.machine).next_offset) == (3, 4)


def test_a_policy_overrides_the_retention_by_bytes() -> None:
    log = with_stream(retention_bytes=4)
    policy = c.Policy("p", "^s$", json.dumps({"max-length-bytes": 10}), "streams")
    assert log.apply(c.PutPolicy(log.root, policy)) == Done()
    published = [log.publish("s", body=b"four")[0] for _ in range(5)]
    log.tick(1_000)
    assert positions(log.machine) == published[2:]


@pytest.mark.parametrize(
    ("own", "vhost_bytes"), [({"max_bytes": 40}, None), ({"max_messages": 10}, None), ({}, 40)], ids=str
)
def test_a_retention_by_bytes_makes_room_in_a_stream_that_is_already_full(
    own: dict[str, int], vhost_bytes: int | None
) -> None:
    log = with_stream(**own)
    log.apply(c.PutVhost(log.root, "", c.VhostSettings(max_bytes=vhost_bytes)))
    published = [log.publish("s", body=b"four")[0] for _ in range(10)]
    assert isinstance(log.apply(batch(log.root, ("s", b"four"))), Rejected)
    policy = c.Policy("p", "^s$", json.dumps({"max-length-bytes": 8}), "streams")
    assert log.apply(c.PutPolicy(log.root, policy)) == Done()
    log.tick(1_000)
    assert positions(log.machine) == published[-2:]
    log.publish("s", body=b"four")


def test_a_hold_stops_only_the_streams_that_grow() -> None:
    log = with_stream()
    log.apply(stream_declaration(log.root, "bounded", retention_bytes=1))
    log.declare("q")
    for key in ("s", "bounded"):
        log.publish(key)
    log.apply(c.HoldStreams(True))
    assert reason_of(log.apply(batch(log.root, *[("s", b"x")] * 5))) is Reason.QUEUE_FULL
    for key in ("q", "bounded"):
        log.publish(key)
    log.apply(c.HoldStreams(False))
    log.publish("s")


def test_the_largest_stream_rejects_publishes(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "STREAM_MESSAGES_MAX", 2)
    log = with_stream()
    log.publish("s", 2)
    assert reason_of(log.apply(batch(log.root, ("s", b"x")))) is Reason.QUEUE_FULL


def test_a_replay_does_not_revive_a_trimmed_body() -> None:
    log = with_stream(retention_ms=1_000)
    log.declare("q")
    messages = (c.ReplayedMessage(log.publish("s")[0], 4, 0, 0, ""),)
    log.tick(1_000)
    assert log.apply(c.Replay(log.root, "s", view(log.machine).number, "q", 0, messages)) == Moved(0)


@pytest.mark.slow
@pytest.mark.parametrize("seed", [1, 2])
def test_retained_bodies_survive_compaction_and_power_loss_and_trimmed_ones_free_the_disk(
    monkeypatch: pytest.MonkeyPatch, seed: int
) -> None:
    monkeypatch.setattr(history, "SEGMENT_RUNS", 7)
    monkeypatch.setattr(limits, "SURVEY_RUNS", 16)
    rng, options = (
        random.Random(seed),
        JournalOptions(segment_bytes=8192, recent_bytes=0, margin_entries=4, margin_bytes=4096),
    )
    broker, expected = LoneBroker(SimulatedDisk(rng), options), []
    broker.apply(c.RaiseVersion(versions.KNOWN))
    broker.apply(stream_declaration(CALLER, "s"))
    broker.apply(c.ConfigureQueue(CALLER, QUEUE, 10_000, -1, 0, QueuePolicy(dead_letter_routing_key="s")))
    bodies = [rng.randbytes(20) for _ in range(60)]
    letters = list(zip(broker.publish(*bodies), bodies, strict=True))
    broker.fetch(len(letters))
    rng.shuffle(letters)
    for step in range(120):
        own = [rng.randbytes(rng.randint(1, 600 if step > 90 else 20)) for _ in range(3)]
        broker.apply(batch(CALLER, *(("s", body) for body in own), (QUEUE, bytes(1 if step > 90 else 900))))
        expected += own
        broker.settle(broker.fetch(1))
        if letters:
            position, body = letters.pop()
            broker.apply(c.Discard(CALLER, QUEUE, (c.PositionRange(position, 1),)))
            expected.append(body)
        if step % 50 == 49:
            broker.restart(power=True)

    def compact() -> None:
        for _ in range(200):
            broker.apply(c.Tick())

    compact()
    assert broker.journal.cold.rewrites
    for _ in range(2):
        pages, read_page = [], broker.journal.checkpoints.read_page
        monkeypatch.setattr(broker.journal.checkpoints, "read_page", lambda n: pages.append(n) or read_page(n))  # noqa: B023
        assert list(map(broker.body, positions(broker.state.machine))) == expected
        assert len(pages) > 50, "the closed segments are on disk"
        broker.restart(power=True)
    broker.apply(c.ConfigureQueue(CALLER, "s", 10_000, -1, 0, QueuePolicy(retention_ms=1_000)))
    compact()
    assert not broker.journal.cold.tier.files
