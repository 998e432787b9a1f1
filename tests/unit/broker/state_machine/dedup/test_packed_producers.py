"""Packing idle producers saves memory, and changes no reply, dump or digest (T-2)."""

import random
import tracemalloc
from itertools import pairwise

import pytest
from msgspec import msgpack

from sybline import limits
from sybline.state_machine import versions
from sybline.state_machine.checkpoints.pages import Capture, PageReader
from sybline.state_machine.dedup import packed_rows, producers
from sybline.state_machine.dedup.producers import Producers
from sybline.state_machine.replies import Enqueued, Reason, Rejected
from tests.support.checkpoints import PageStore
from tests.support.replicas import START_MS, Replicas, frame

STORED, FULL = Enqueued(1), Rejected(Reason.QUEUE_FULL, "q", (1, 2))


def build_table(*, shares_pages=True):
    table = Producers()
    table.packed.shares_pages = shares_pages
    return table


def restart(table, disk):
    capture = Capture(disk.next_page)
    pages = table.add_to_checkpoint(capture)
    disk.finish(capture, saved=True)
    loaded = build_table(shares_pages=table.packed.shares_pages)
    loaded.load(pages, PageReader(disk.pages.__getitem__, is_kept=True))
    return loaded


def hashed(rows, turn):
    parts, turns = rows.digest_rows(turn)
    return [part() for part in parts], turns


@pytest.mark.parametrize("shares_pages", [False, True])
@pytest.mark.parametrize("seed", [1, 2])
def test_packed_table_behaves_like_a_plain_one(seed, shares_pages, monkeypatch):
    monkeypatch.setattr(limits, "PRODUCERS_MAX", 80)
    monkeypatch.setattr(packed_rows, "PAGE_BYTES", 200)
    monkeypatch.setattr(packed_rows, "_hash_key", lambda key: (key[-1] % 2, key[-1] % 5))  # Many keys collide.
    rng, plain, packed, disk = random.Random(seed), Producers(), build_table(shares_pages=shares_pages), PageStore()
    now_ms = START_MS
    for step in range(1, 900):
        user, name, reply = rng.choice(["ann", "bob"]), bytes([rng.randrange(60)]), rng.choice([STORED, STORED, FULL])
        now_ms += rng.randrange(limits.PRODUCER_IDLE_MS // 100)
        after, results = plain.last_sequence(user, name) - rng.randrange(2), []
        for table, unpacked in ((plain, limits.PRODUCERS_MAX), (packed, 3)):
            monkeypatch.setattr(producers, "UNPACKED_MAX", unpacked)
            if not (has_advanced := table.try_advance_sequence(user, name, after, step, now_ms)):
                table.remember(user, name, step, reply, now_ms)
            if step == 500:
                table.forget_user("bob")
            results.append((has_advanced, table.expire(now_ms, 2), table.next_due_ms(), len(table)))
        assert results[0] == results[1]
        assert packed.dump() == plain.rows.dump()
        if step % 40 == 0:
            assert hashed(packed, step // 40) == hashed(plain.rows, step // 40)
            packed.check_invariants()
            packed = restart(packed, disk)
    assert not plain.packed


def test_packed_producer_gets_the_first_replies_to_its_resent_frames(monkeypatch):
    monkeypatch.setattr(producers, "UNPACKED_MAX", 1)
    replicas = Replicas()
    replicas.declare("q", size=1)
    frames = [frame(replicas.root, ("q", b"1"), producer=b"a", sequence=each + 1, after=each) for each in (0, 1)]
    _, rejection = map(replicas.apply, frames)
    replicas.apply(frame(replicas.root, ("q", b"1"), producer=b"b", sequence=1))
    assert list(map(replicas.apply, frames)) == [Enqueued(0, duplicate=True), rejection]


@pytest.mark.parametrize(("version", "rows"), [(versions.SHARED_PRODUCER_PAGES - 1, [1] * 4), (versions.KNOWN, [3, 1])])
def test_producers_share_a_page_only_if_no_earlier_release_can_load_it(version, rows, monkeypatch):
    monkeypatch.setattr(producers, "UNPACKED_MAX", 1)
    replicas, capture = Replicas(version=version), Capture(1)
    replicas.declare("q")
    for name in (b"a", b"b", b"c", b"d"):
        replicas.apply(frame(replicas.root, ("q", b"1"), producer=name, sequence=1))
    replicas.machine._state.producers.add_to_checkpoint(capture)
    assert [len(msgpack.decode(page.data)) for page in capture.collect(limits.MIB)] == rows


@pytest.mark.slow
@pytest.mark.parametrize("returning", ["none", "oldest first", "newest first"])
def test_idle_producer_takes_less_than_150_bytes(returning, monkeypatch):
    """Those that return leave gaps between the others."""
    monkeypatch.setattr(producers, "UNPACKED_MAX", 1)
    monkeypatch.setattr(packed_rows, "_BUCKETS", 64)
    rng, table = random.Random(1), build_table()
    names = [rng.randbytes(16) for _ in range(3_000)]
    again = [name for number, name in enumerate(names) if number % 50]
    tracemalloc.start()
    try:
        for name in names + {"none": [], "oldest first": again, "newest first": again[::-1]}[returning]:
            table.remember("sybline", name, 1, STORED, START_MS)
        used_bytes, _ = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert used_bytes < 150 * len(names)
    sizes = [len(each.data) for each in table.packed.chunks]
    assert all(one + other > packed_rows.PAGE_BYTES for one, other in pairwise(sizes))
