"""Scattered messages are read through the maps of their log entries, and are the same as those that were published."""

import asyncio
import random
from collections.abc import Iterable, Sequence
from dataclasses import replace
from pathlib import Path
from typing import NamedTuple

import pytest

from sybline import limits
from sybline.delivery.bodies import BodyReader
from sybline.delivery.entry_bodies import EntryBodies
from sybline.delivery.entry_maps import EntryMaps
from sybline.delivery.publish_batch import build_batch
from sybline.delivery.rows import Row
from sybline.errors import DeadlinePassed
from sybline.replication.calls.codec import compact_payload, decode_command, encode_request
from sybline.replication.member import Member
from sybline.replication.raft.checkpointing import CheckpointThresholds
from sybline.state_machine.batches import entry_as_single_publish
from sybline.state_machine.commands import (
    Ack,
    Caller,
    DeliveryOptions,
    Enqueue,
    EnqueueBatch,
    EnqueueFrame,
    EnqueueRun,
    LeaseMessages,
)
from sybline.state_machine.machine import StateMachine
from sybline.state_machine.metadata.sizes import OWN_SIZES
from sybline.state_machine.replies import Delivery
from sybline.storage import files
from sybline.util.memory_room import MemoryRoom
from tests.support import members
from tests.support.members import Group, Root, engine_of, propose, running, until
from tests.support.replicas import ranges_of
from tests.support.stored_payloads import Payloads
from tests.support.waiting import HANG_S

PER_ENTRY = limits.BATCH_MESSAGES_MAX
CALLER = Caller("u", bytes(16))
ENTRIES, JOBS, BODY_BYTES = 12, 40, 600
CACHE_BYTES = 3 * JOBS * BODY_BYTES


class Job(NamedTuple):
    body: bytes
    headers: bytes = b""
    key: str = "q"
    group: str = ""


def frame_of(jobs: Sequence[Job], caller: Caller = CALLER) -> EnqueueFrame:
    keys = tuple(dict.fromkeys(each.key for each in jobs))
    return build_batch(
        caller,
        keys,
        [EnqueueRun(keys.index(each.key), 1, len(each.body)) for each in jobs],
        memoryview(b"".join(each.body for each in jobs)),
        headers=[each.headers for each in jobs],
        delivery_options=[DeliveryOptions(group=each.group) for each in jobs],
    )


def jobs_in(rows: Iterable[Row]) -> dict[int, Job]:
    return {
        row.position + at: Job(
            bytes(row.bodies[at * row.size : (at + 1) * row.size]),
            row.headers,
            row.routing.routing_key,
            row.routing.group,
        )
        for row in rows
        for at in range(row.count)
    }


def random_publish(rng: random.Random) -> tuple[Enqueue, list[Job]]:
    sizes = rng.choice([[8], [0, 8], [1, 2, 3, 300], [1_500], [70_000, 5]])
    count = rng.choice([1, 2, 20, 300 if max(sizes) < 500 else 3])
    if rng.random() < 0.3:
        jobs = [Job(rng.randbytes(8)) for _ in range(count)]
        return Enqueue(CALLER, ("q",), (EnqueueRun(0, count, 8),), b"".join(each.body for each in jobs)), jobs
    headers = rng.choice([[b""], [b"same"], [b"", *(rng.randbytes(rng.choice([3, 300])) for _ in range(20))]])
    keys, groups = rng.choice([["q"], ["q", "ü"]]), rng.choice([[""], ["a"], ["", "a", "b"]])
    jobs = [Job(rng.randbytes(rng.choice(sizes)), *map(rng.choice, (headers, keys, groups))) for _ in range(count)]
    return frame_of(jobs), jobs


@pytest.mark.parametrize("seed", range(60))
def test_map_returns_what_was_published_for_any_shape_of_entry(seed: int) -> None:
    rng, payloads = random.Random(seed), Payloads()
    commands, published = zip(*[random_publish(rng) for _ in range(rng.choice([1, 2, 20]))], strict=True)
    jobs = dict(enumerate([job for each in published for job in each], PER_ENTRY))
    payload = encode_request(1, 1, 0, EnqueueBatch(commands) if len(commands) > 1 else commands[0], now_ms=7)
    live = sorted(rng.sample(list(jobs), rng.randint(1, len(jobs)))) if seed % 2 else list(jobs)
    payload = payloads.by_index[1] = compact_payload(payload, [(each - PER_ENTRY, 1) for each in live])
    maps = EntryMaps(payloads, limits.MIB, lambda: 0)
    maps.add(1, payload, EntryBodies(entry_as_single_publish(decode_command(payload)), 7))
    for first in rng.sample(live, min(len(live), 100)):
        wanted, size = {first: jobs[first]}, OWN_SIZES if jobs[first].body else 0
        while rng.random() < 0.9 and (more := first + len(wanted)) in live and bool(jobs[more].body) == bool(size):
            wanted[more] = jobs[more]
        rows = maps.read_now((Delivery(first, len(wanted), size, 0, 1), first, len(wanted), first))
        assert jobs_in(rows) == wanted
        assert {row.published_ms for row in rows} == {7}
    for removed in list(jobs.keys() - set(live))[:1]:
        assert maps.read_now((Delivery(removed, 1, len(jobs[removed].body), 0, 1), removed, 1, removed)) is None


# --- the choice between whole entries and maps ---
def entry_of_jobs(number: int) -> list[Job]:
    return [Job((b"%03d-%05d " % (number, at)) * (BODY_BYTES // 10), b"h-%d-%d" % (number, at)) for at in range(JOBS)]


def stored_backlog() -> tuple[Payloads, dict[int, Job]]:
    payloads, jobs = Payloads(), {}
    for index in range(1, ENTRIES + 1):
        payloads.by_index[index] = encode_request(1, index, 0, frame_of(entry_of_jobs(index)))
        jobs.update(enumerate(entry_of_jobs(index), index * PER_ENTRY))
    return payloads, jobs


def in_turns(positions: Iterable[int]) -> list[int]:
    return sorted(positions, key=lambda each: each % PER_ENTRY)


async def check_reads(reader: BodyReader, jobs: dict[int, Job], order: Sequence[int], at_once: int = 5) -> None:
    """Read messages as the adapters do, and compare them with those that were published."""
    for start in range(0, len(order), at_once):
        deliveries = [Delivery(each, 1, BODY_BYTES, 0, 1) for each in order[start : start + at_once]]
        now = reader.read_now("q", deliveries)
        read = [now] if now else [each async for each in reader.read("q", deliveries, within_s=HANG_S, repair_s=HANG_S)]
        found = jobs_in(row for each in read for row in each.rows)
        assert list(found.items()) == [(each.position, jobs[each.position]) for each in deliveries]


@pytest.mark.parametrize("is_cached", [True, False])
@pytest.mark.parametrize("order", ["turns", "random"])
async def test_scattered_reads_load_each_entry_a_few_times_and_then_only_their_messages(
    order: str, is_cached: bool
) -> None:
    payloads, jobs = stored_backlog()
    payloads.is_cached = is_cached
    positions = in_turns(jobs) if order == "turns" else random.Random(1).sample(list(jobs), len(jobs))
    await check_reads(payloads.reader(StateMachine, cache_bytes_max=CACHE_BYTES), jobs, positions)
    assert len(payloads.loads) <= 2 * ENTRIES
    assert 0 < payloads.part_bytes < len(jobs) * (BODY_BYTES + 10)


@pytest.mark.parametrize("step", [1, JOBS // 2])
async def test_reads_in_log_order_load_each_entry_once_and_make_no_map(step: int) -> None:
    payloads, jobs = stored_backlog()
    reader = payloads.reader(StateMachine, cache_bytes_max=CACHE_BYTES)
    await check_reads(reader, jobs, list(jobs)[::step])
    assert (payloads.loads, reader._maps.bytes) == (list(payloads.by_index), 0)


async def test_scan_loads_whole_entries_although_they_have_maps() -> None:
    payloads, jobs = stored_backlog()
    reader = payloads.reader(StateMachine, cache_bytes_max=CACHE_BYTES)
    await check_reads(reader, jobs, in_turns(jobs))
    payloads.part_bytes = 0
    await check_reads(reader, jobs, list(jobs), at_once=len(jobs))
    assert not payloads.part_bytes


async def test_maps_stay_within_their_memory_still_serve_a_longer_round_and_go_when_unused() -> None:
    (payloads, jobs), machine = stored_backlog(), StateMachine()
    reader = payloads.reader(lambda: machine, cache_bytes_max=CACHE_BYTES, map_bytes_max=6_000)
    await check_reads(reader, jobs, in_turns(jobs))
    assert 6_000 <= reader._maps.bytes < 8_000
    assert len(payloads.loads) < len(jobs) * 2 / 3
    machine._state.now_ms += 300_000
    reader._maps.drop_unused()
    assert not reader._maps.bytes


async def test_read_through_a_map_has_a_deadline(monkeypatch: pytest.MonkeyPatch) -> None:
    payloads, jobs = stored_backlog()
    reader = payloads.reader(StateMachine, cache_bytes_max=CACHE_BYTES)
    await check_reads(reader, jobs, in_turns(jobs))
    payloads.is_cached = False
    monkeypatch.setattr(payloads, "read_parts", lambda _wanted: asyncio.Event().wait())
    with pytest.raises(DeadlinePassed):
        await anext(reader.read("q", [Delivery(PER_ENTRY, 1, BODY_BYTES, 0, 1)], within_s=0.01))


# --- real files ---
class Backlog:
    """Jobs on a member's disk, and a reader that has maps of their entries."""

    def __init__(self, member: Member) -> None:
        self.member, self.journal = member, engine_of(member).journal
        self.jobs: dict[int, Job] = {}
        self.loads: list[int] = []
        self.reader = BodyReader(
            lambda index: self.loads.append(index) or member.payload(index),
            member.read_ahead,
            lambda: member.machine,
            report_missing_body=member.report_missing_body,
            cache_bytes_max=0,
            stored=member,
        )

    async def fill(self, root: Root) -> None:
        for number in range(ENTRIES):
            reply = await propose(self.member, frame_of(entry_of_jobs(number), root.caller))
            self.jobs.update(enumerate(entry_of_jobs(number), reply.index * PER_ENTRY))
        await until(lambda: self.journal.durable >= reply.index, "the entries are on disk")
        await self.check_that_maps_serve()

    async def check_that_maps_serve(self) -> None:
        self.journal._recent.clear()
        await check_reads(self.reader, self.jobs, in_turns(self.jobs))
        self.loads.clear()
        await check_reads(self.reader, self.jobs, in_turns(self.jobs))
        assert not self.loads


@pytest.fixture(params=["page cache", "thread"])
def _either_way_to_read(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> None:
    if request.param == "thread":
        monkeypatch.setattr(files, "read_cached", lambda *_: None)


@pytest.mark.usefixtures("_either_way_to_read")
@pytest.mark.parametrize("damaged", ["body", "headers", "end"])
async def test_damaged_message_is_not_delivered_through_its_map_but_repaired_from_a_peer(
    tmp_path: Path, damaged: str
) -> None:
    async with running(Group(tmp_path)) as group:
        root = await Root.create(await group.leader())
        await (backlog := Backlog((await group.followers())[0])).fill(root)
        position, job = list(backlog.jobs.items())[JOBS + 7]
        path = backlog.journal.locate_record(position // PER_ENTRY).path
        with path.open("r+b") as file:
            file.seek(path.read_bytes().index(job.headers if damaged == "headers" else job.body) + 2)
            file.truncate() if damaged == "end" else file.write(b"!")
        await check_reads(backlog.reader, backlog.jobs, [position])
        assert backlog.journal.damage.reports
        await until(lambda: not backlog.journal.damage.count, "the file is repaired")
        await backlog.check_that_maps_serve()


@pytest.mark.usefixtures("_either_way_to_read")
@pytest.mark.parametrize("is_compressed", [False, True])
async def test_maps_follow_entries_that_compaction_has_rewritten(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, is_compressed: bool
) -> None:
    monkeypatch.setattr(members, "SMALL", replace(members.SMALL, compress_cold=is_compressed))
    async with running(Group(tmp_path, size=1, checkpoint=CheckpointThresholds(entries=20))) as group:
        root = await Root.create(member := await group.leader())
        await (backlog := Backlog(member)).fill(root)
        await propose(member, LeaseMessages(root.caller, "q", 10_000, limits.MESSAGE_BYTES_MAX, 3_600_000))
        await propose(member, Ack(root.caller, "q", ranges_of([each for each in backlog.jobs if each % 4 != 3]), True))
        backlog.jobs = {position: job for position, job in backlog.jobs.items() if position % 4 == 3}
        async with asyncio.timeout(HANG_S):
            while (record := backlog.journal.locate_record(min(backlog.jobs) // PER_ENTRY)).path.name[:4] != "cold":
                await root.publish(member, bytes(9_000))
        assert (record.end - record.start < JOBS // 4 * BODY_BYTES) == is_compressed
        await backlog.check_that_maps_serve()
        assert not backlog.journal.damage.reports


@pytest.mark.parametrize(("used_mib", "is_mapped"), [(205, True), (215, False)])
def test_maps_leave_the_memory_of_a_password_check_free(used_mib: int, is_mapped: bool) -> None:
    payloads, command = Payloads(), random_publish(random.Random(0))[0]
    payload = payloads.by_index[1] = encode_request(1, 1, 0, command, now_ms=7)
    maps = EntryMaps(payloads, limits.MIB, lambda: 0, MemoryRoom(lambda: (used_mib * limits.MIB, 256 * limits.MIB)))
    maps.add(1, payload, EntryBodies(entry_as_single_publish(decode_command(payload)), 7))
    assert bool(maps.bytes) == is_mapped
