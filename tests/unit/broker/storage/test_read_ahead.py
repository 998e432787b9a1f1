"""Bodies that are only on disk: the loop is not blocked while they are read, and files may be removed meanwhile."""

import asyncio
import os
import threading
from pathlib import Path

import pytest

from sybline import limits
from sybline.replication.calls.codec import decode_command
from sybline.replication.member import Member
from sybline.storage.files import RealFiles
from sybline.storage.log.read_windows import ReadWindows
from sybline.storage.log.segment_reader import GAP_BYTES, Span, coalesce_spans, read_cost_bytes, warm_page_cache
from tests.support.members import Group, Root, engine_of, running
from tests.support.waiting import HANG_S, wait_for

BODY = b"b" * 100_000


async def with_bodies_on_disk(member: Member, count: int) -> tuple[Root, list[int]]:
    """Publish messages, and remove the entries from the member's memory."""
    root = await Root.create(member)
    indexes = [await root.publish(member, BODY) for _ in range(count)]
    engine_of(member).journal._recent.clear()
    return root, indexes


async def test_slow_disk_read_does_not_block_the_event_loop(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async with running(Group(tmp_path, size=1)) as group:
        member = group.running[1]
        root, indexes = await with_bodies_on_disk(member, 3)
        loop_went_on, read, loop_thread = threading.Event(), os.pread, threading.get_ident()

        def slow(descriptor: int, size: int, offset: int) -> bytes:
            assert threading.get_ident() != loop_thread, "the loop waits for the disk"
            assert loop_went_on.wait(HANG_S)
            return read(descriptor, size, offset)

        with monkeypatch.context() as patched:
            patched.setattr(os, "pread", slow)
            reading = asyncio.create_task(member.read_ahead(indexes))
            await asyncio.sleep(0)
            loop_went_on.set()
            assert await reading == 3
        assert decode_command(member.payload(indexes[0])) == root.message(BODY)


async def test_hung_disk_blocks_only_the_read_ahead_threads(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async with running(Group(tmp_path, size=1)) as group:
        member = group.running[1]
        _, indexes = await with_bodies_on_disk(member, 1)
        answers, stuck = threading.Event(), []

        def hang(spans: list[Span]) -> None:
            stuck.append(spans)
            assert answers.wait(HANG_S)

        monkeypatch.setattr(engine_of(member).journal, "warm_page_cache", hang)
        many = 3 * (os.cpu_count() or 1) + 12  # more than the threads of the default executor
        reading = [asyncio.create_task(member.read_ahead(indexes)) for _ in range(many)]
        await wait_for(lambda: len(stuck) == limits.READ_AHEAD_THREADS, what="all threads hang")
        async with asyncio.timeout(HANG_S):
            await asyncio.to_thread(answers.set)
        await asyncio.gather(*reading)


def test_double_close_does_not_close_a_reused_file_descriptor(tmp_path: Path) -> None:
    closed = RealFiles().create(tmp_path / "one")
    closed.close()
    other = RealFiles().create(tmp_path / "two")
    closed.close()
    assert other.size() == 0
    other.close()


async def test_read_ahead_stops_at_its_byte_limit_but_reads_at_least_one_entry(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with running(Group(tmp_path, size=1)) as group:
        member = group.running[1]
        _, indexes = await with_bodies_on_disk(member, 5)
        monkeypatch.setattr(limits, "READ_AHEAD_BYTES", 2 * len(BODY) + 1_000)
        assert await member.read_ahead(indexes) == 2
        monkeypatch.setattr(limits, "READ_AHEAD_BYTES", 1)
        assert await member.read_ahead(indexes) == 1


def test_adjacent_entries_share_one_read() -> None:
    one, two = Path("one"), Path("two")
    spans = [Span(two, 0, 9), Span(one, 10, 20), Span(one, 0, 10), Span(one, 21 + GAP_BYTES, 99_999)]
    assert coalesce_spans(spans) == [Span(one, 0, 20), Span(one, 21 + GAP_BYTES, 99_999), Span(two, 0, 9)]


def count_reads(spans: list[Span], pause_s: float) -> tuple[int, int]:
    """Return the number of reads and their bytes, after checking that each span was read before its use."""
    windows, reads = ReadWindows(), []
    for number, span in enumerate(spans):
        reads += (planned := windows.plan_reads([span], number * pause_s))
        windows.note_read(planned, number * pause_s)
        assert any(each.start <= span.start and span.end <= each.end for each in reads)
    return len(reads), sum(each.end - each.start for each in reads)


def test_only_a_quick_reader_in_log_order_is_read_ahead_for() -> None:
    size = limits.READ_AHEAD_BYTES // 16
    in_order = [Span(Path("one"), at * size, (at + 1) * size) for at in range(160)]
    reads, read_bytes = count_reads(in_order, 0.001)
    assert reads <= 15
    assert read_bytes <= 176 * size
    assert count_reads(in_order, 2.0) == (160, 160 * size)
    assert count_reads(in_order[::4], 0.001) == (40, 40 * size)


def test_gaps_between_entries_count_toward_the_read_limit() -> None:
    one, two = Path("one"), Path("two")
    assert read_cost_bytes(Span(one, 500, 600), after=None) == 100
    assert read_cost_bytes(Span(one, 500, 600), after=Span(one, 0, 200)) == 400
    assert read_cost_bytes(Span(two, 500, 600), after=Span(one, 0, 200)) == 100
    assert read_cost_bytes(Span(one, 2 * GAP_BYTES, 2 * GAP_BYTES + 100), after=Span(one, 0, 200)) == 100


def test_read_ahead_ignores_a_deleted_file(tmp_path: Path) -> None:
    warm_page_cache(RealFiles(), [Span(tmp_path / "gone", 0, 100)])
