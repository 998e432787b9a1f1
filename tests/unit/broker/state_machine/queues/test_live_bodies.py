"""The incremental scan for live bodies agrees with the full state."""

import random
from collections.abc import Iterator
from typing import Any

import pytest

from sybline import limits
from sybline.state_machine.machine import StateMachine
from sybline.state_machine.metadata.sizes import average_size
from sybline.state_machine.queues.live_bodies import live_bodies, needs_body
from sybline.state_machine.queues.queue import Queue
from sybline.state_machine.queues.structures.moves import COPY
from tests.support import interleaved_streams
from tests.support.command_log import build_log
from tests.support.replicas import Replicas

PER_ENTRY = limits.BATCH_MESSAGES_MAX


def held_by(queue: Queue) -> Iterator[tuple[int, int]]:
    """Yield the body position and size of each message of a queue. A copy (D-10) counts as the queue's average."""
    for run in () if queue.history is None else queue.history.read(0):
        yield from ((run.position + run.shift + at, average_size(run.size_bytes)) for at in range(run.count))
    for span in queue.ranges():
        for key in range(span.key, span.end):
            is_copy = queue.moves.message_id_of(key) >= COPY
            size = queue.bytes // queue.total if is_copy else average_size(span.size_bytes)
            yield queue.moves.body_position(key), size


def needed_by(machine: StateMachine) -> dict[int, set[int]]:
    """Return the sizes of all needed bodies, by position. Queues may know an average instead of the size."""
    found = {row.position: {row.size_bytes} for row in machine._state.results.values_between(0, 1 << 60)}
    for queue in machine._state.queues.values():
        for position, size in held_by(queue):
            found.setdefault(position, set()).add(size)
    return found


def scan_in_slices(machine: StateMachine, first: int, end: int, runs_max: int) -> tuple[Any, int]:
    """Scan in slices, and return the live positions and bytes."""
    positions: list[int] = []
    total, start = 0, first
    while start < end:
        live = live_bodies(machine._state, start, end, runs_max)
        assert start < live.end <= end
        for position, count in zip(live.positions, live.counts, strict=True):
            positions += range(position, position + count)
        total += live.body_bytes
        start = live.end
    return positions, total


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(25))
def test_incremental_scan_finds_exactly_the_message_bodies_that_queues_still_reference(seed: int) -> None:
    rng = random.Random(seed)
    machine = StateMachine()
    for number, (meta, command) in enumerate(build_log(seed, 400)):
        machine.apply(meta, command)
        if number % 40:
            continue
        needed = needed_by(machine)
        first, end = sorted(rng.sample(range(PER_ENTRY * (meta.index + 2)), 2))
        for start, stop in ((0, PER_ENTRY * (meta.index + 1)), (first, end)):
            inside = {p: sizes for p, sizes in needed.items() if start <= p < stop}
            told, total = scan_in_slices(machine, start, stop, rng.choice((1, 20, 5_000)))
            assert told == sorted(inside)
            assert needs_body(machine._state, start, stop) is bool(inside)
            assert sum(map(min, inside.values())) <= total <= sum(map(max, inside.values()))


def test_body_shared_by_several_queues_counts_once_toward_live_bytes() -> None:
    replicas = Replicas()
    for name in ("a", "b", "c"):
        replicas.declare(name, key="shared")
    positions = replicas.publish("shared", 5, body=b"x" * 7)
    replicas.settle(replicas.root, "a", replicas.fetch(replicas.root, "a", 3))
    told, total = scan_in_slices(replicas.machine, 0, positions[-1] + 1, 100)
    assert (told, total) == (positions, 35)


def test_bodies_of_dead_lettered_messages_stay_referenced_at_their_original_log_positions() -> None:
    replicas = Replicas()
    replicas.declare("a", dead_letter=True)
    positions = replicas.publish("a", 6, body=b"12345")
    replicas.discard(replicas.root, "a", replicas.fetch(replicas.root, "a")[1:4])
    replicas.settle(replicas.root, "a", [positions[0], *positions[4:]])
    end = PER_ENTRY * (replicas.index + 1)
    assert scan_in_slices(replicas.machine, 0, end, 100) == (positions[1:4], 15)


@pytest.mark.parametrize("streams", [1, 2, 10])
def test_scan_for_referenced_bodies_in_interleaved_streams_fills_its_batches_and_reads_few_index_pages(
    streams: int,
) -> None:
    def read_page(number: int) -> bytes:
        reads.append(number)
        return pages[number]

    machine, whole = interleaved_streams.build_streams(streams, 25_000)
    reads, pages = [], interleaved_streams.save(machine, read_page)
    assert 150 <= len(machine.live_bodies(whole.start, whole.stop, 200).positions) <= 200 + 32 * streams
    positions, _ = scan_in_slices(machine, whole.start, whole.stop, 200)
    assert positions == [whole.start + at // 100 * PER_ENTRY + at % 100 for at in range(25_000)]
    assert 0 < len(reads) < 25_000 / 150


@pytest.mark.parametrize("sizes", [[100], [10, 200], [10] * 99 + [5_000]], ids=["equal", "alternating", "rarely large"])
def test_first_slice_estimates_a_large_backlog_of_dead_letters_without_exceeding_it(sizes: list[int]) -> None:
    replicas, positions, total = Replicas(), [], 0
    replicas.declare("a", size=10_000, dead_letter=True)
    for size in sizes * (100 // len(sizes)):
        positions += replicas.publish("a", 50, body=bytes(size))
        total += 50 * size
    while leased := replicas.fetch(replicas.root, "a", 1_000):
        replicas.discard(replicas.root, "a", leased)
    live = replicas.machine.live_bodies(0, positions[-1] + 1, 100)
    assert live.end < positions[200]
    assert live.retained[0] == 5_000
    assert 0.8 * min(total, 5_000 * sorted(sizes)[len(sizes) // 2]) <= live.retained[1] <= total
    assert replicas.machine.live_bodies(positions[500], positions[-7], 100).retained[0] == 4_493
    assert replicas.machine.live_bodies(positions[2_000], positions[-1], 100).retained == (0, 0)
