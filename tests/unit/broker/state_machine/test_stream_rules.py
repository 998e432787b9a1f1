"""Retention, the disk guard and live bodies of streams, on three replicas and a simulated disk."""

import json
import random

import pytest

from sybline import limits
from sybline.replication.calls.leader_commands import CLOCK_DRIFT_MS_MAX, CLOCK_LAG_MS
from sybline.state_machine import commands as c
from sybline.state_machine import versions
from sybline.state_machine.declared.stored_options import QueueFeatures
from sybline.state_machine.declared.stream_starts import Start
from sybline.state_machine.machine import StateMachine
from sybline.state_machine.metadata.headers import join_headers
from sybline.state_machine.replies import Done, Moved, Reason, Rejected
from sybline.state_machine.streams import history
from sybline.state_machine.streams.reads import StreamView
from sybline.storage.journal import JournalOptions
from tests.simulation.disk import SimulatedDisk
from tests.support.lone_broker import CALLER, QUEUE, LoneBroker
from tests.support.queue_definitions import stream_declaration
from tests.support.replicas import Replicas, batch, check_live_bodies, frame, header_set, reason_of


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


def test_age_retention_deletes_only_older_messages_and_keeps_offsets() -> None:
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
def test_max_length_bytes_policy_lets_a_full_stream_be_trimmed_and_accept_publishes_again(
    own: dict[str, int], vhost_bytes: int | None
) -> None:
    log = with_stream(**own)
    log.apply(c.PutVhost(log.root, "", c.VhostSettings(max_bytes=vhost_bytes)))
    published = [log.publish("s", body=b"four")[0] for _ in range(10)]
    assert isinstance(log.apply(batch(log.root, ("s", b"four"))), Rejected)
    policy = c.Policy("p", "^s$", json.dumps({"max-length-bytes": 8}), "streams")
    assert log.apply(c.PutPolicy(log.root, policy)) == Done()
    assert log.apply(c.TrimStream(log.root, "s", view(log.machine).number)) == Moved(8)
    log.tick(1_000)
    assert positions(log.machine) == published[-2:]
    log.publish("s", body=b"four")


def set_retention(log: Replicas, **options: int) -> None:
    assert log.apply(c.ConfigureQueue(log.root, "s", 1_000, -1, 0, QueueFeatures(**options))) == Done()


@pytest.mark.parametrize("lowered", [{"retention_ms": 1_000}, {"retention_ms": 60_000, "retention_bytes": 1}], ids=str)
def test_lowered_retention_waits_for_a_grace_period_and_reverting_it_cancels_the_deletion(
    lowered: dict[str, int],
) -> None:
    log = with_stream(retention_ms=60_000)
    for _ in range(3):
        log.publish("s")
        log.tick(10_000)
    set_retention(log, **lowered)
    log.tick(30_000)
    assert view(log.machine).first_offset == 1
    set_retention(log, retention_ms=60_000)
    assert view(log.machine).pending_deletion(log.now_ms, 600_000) is None


def test_lowering_a_retention_again_restarts_the_grace_period() -> None:
    log = with_stream()
    published, first_ms = log.publish("s"), log.now_ms
    for retention_ms in (2_000, 1_000):
        set_retention(log, retention_ms=retention_ms)
        log.tick(5_000)
    for began_by_ms, kept in ((first_ms, published), (log.now_ms, [])):
        log.apply(c.EndGracePeriods((view(log.machine).number,), began_by_ms))
        log.tick()
        assert positions(log.machine) == kept


def test_stream_over_retention_bytes_only_as_an_upgrade_counts_headers_is_not_trimmed_until_the_vhost_is_full() -> None:
    log, headers = Replicas(version=5), header_set({"h": "x" * 100})
    log.apply(c.PutVhost(log.root, "", c.VhostSettings(max_bytes=10 * len(headers)), max_share=50))
    log.apply(stream_declaration(log.root, "s", retention_bytes=2 * len(headers)))
    event = frame(log.root, ("s", b""), headers=join_headers([(1, headers)]))
    for _ in range(10):
        log.apply(event)
    log.apply(c.RaiseVersion(6))
    log.tick(3_600_000)
    assert view(log.machine).pending_deletion(log.now_ms, 600_000) == (8, None)
    assert not list(log.machine.find_grace_periods(log.now_ms))
    log.apply(event)
    log.apply(c.EndGracePeriods(tuple(log.machine.find_grace_periods(log.now_ms)), log.now_ms))
    for _ in range(12):
        log.tick(1_000)
        assert len(positions(log.machine)) == 2
        log.apply(event)
    assert view(log.machine).next_offset == 22


def test_seek_by_time_allows_for_the_lag_of_the_replicated_clock() -> None:
    log = with_stream()
    log.apply(c.SetClock(-CLOCK_LAG_MS - CLOCK_DRIFT_MS_MAX))
    log.publish("s")
    assert [view(log.machine).seek(Start("time", log.now_ms + ms), log.now_ms) for ms in (0, 21)] == [0, 1]


def test_reader_lag_is_reported_as_a_fraction_of_the_retention_bytes() -> None:
    log = with_stream(retention_bytes=16)
    for _ in range(4):
        log.publish("s", body=b"four")
    for offset in (0, 2, 4):
        log.apply(c.OpenReader(log.root, "s", view(log.machine).number, str(offset), b"holder", offset))
    assert view(log.machine).retention_used_by_readers([*view(log.machine).readers()], log.now_ms) == [0.75, 0.25, 0]


def test_low_disk_space_blocks_only_publishes_that_would_grow_a_stream() -> None:
    log = with_stream()
    log.apply(stream_declaration(log.root, "bounded", retention_bytes=1))
    log.declare("q")
    for key in ("s", "bounded"):
        log.publish(key)
    log.apply(c.SetLowDiskCaps(True))
    assert reason_of(log.apply(batch(log.root, *[("s", b"x")] * 5))) is Reason.QUEUE_FULL
    for key in ("q", "bounded"):
        log.publish(key)
    log.apply(c.SetLowDiskCaps(False))
    log.publish("s")


def test_stream_at_the_maximum_size_rejects_publishes(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "STREAM_MESSAGES_MAX", 2)
    log = with_stream()
    log.publish("s", 2)
    assert reason_of(log.apply(batch(log.root, ("s", b"x")))) is Reason.QUEUE_FULL


def test_stream_replay_skips_messages_deleted_by_retention() -> None:
    log = with_stream(retention_ms=1_000)
    log.declare("q")
    messages = (c.ReplayedMessage(log.publish("s")[0], 4, 0, 0, ""),)
    log.tick(1_000)
    assert log.apply(c.Replay(log.root, "s", view(log.machine).number, "q", 0, messages)) == Moved(0)


@pytest.mark.slow
@pytest.mark.parametrize("seed", [1, 2])
def test_stream_bodies_survive_compaction_and_power_loss_and_trimming_frees_disk_space(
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
    broker.apply(c.ConfigureQueue(CALLER, QUEUE, 10_000, -1, 0, QueueFeatures(dead_letter_routing_key="s")))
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
            broker.apply(c.Reject(CALLER, QUEUE, (c.PositionRange(position, 1),)))
            expected.append(body)
        if step % 50 == 49:
            broker.restart(power=True)

    def compact() -> None:
        for _ in range(200):
            broker.apply(c.Tick())

    compact()
    assert any(file.name.number for file in broker.journal.cold.tier), "some files were compacted"
    for _ in range(2):
        pages, read_page = [], broker.journal.checkpoints.read_page
        # The function is called only within this iteration, so late binding is harmless.
        monkeypatch.setattr(broker.journal.checkpoints, "read_page", lambda n: pages.append(n) or read_page(n))  # noqa: B023
        assert list(map(broker.body, positions(broker.state.machine))) == expected
        assert len(pages) > 50, "the closed segments are on disk"
        broker.restart(power=True)
    broker.apply(c.ConfigureQueue(CALLER, "s", 10_000, -1, 0, QueueFeatures(retention_ms=1_000)))
    broker.apply(c.TrimStream(CALLER, "s", view(broker.state.machine).number))
    compact()
    assert not broker.journal.cold.tier.files


@pytest.mark.parametrize("sizes", [(100,), (100, 102)])
@pytest.mark.parametrize(("version", "kept"), [(5, 10), (6, 2)])
def test_retention_counts_header_bytes_from_state_version_6_even_without_a_vhost_byte_limit(
    sizes: tuple[int, ...], version: int, kept: int
) -> None:
    log, sets = Replicas(version=version), [header_set({"h": "x" * size}) for size in sizes]
    log.apply(stream_declaration(log.root, "s", retention_bytes=2 * sum(map(len, sets))))
    for _ in range(10):
        log.apply(frame(log.root, *[("s", b"")] * len(sets), headers=join_headers([(1, each) for each in sets])))
    log.tick(2_000)
    assert len(positions(log.machine)) == kept * len(sets)
