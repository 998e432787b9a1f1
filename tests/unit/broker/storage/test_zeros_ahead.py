"""Small log writes prefill zeros, so that later fsyncs need no file system metadata update."""

from collections.abc import Iterator, Sequence
from pathlib import Path

import pytest

from sybline.membership.configuration import NO_MEMBERS
from sybline.storage.files import RealFile
from sybline.storage.journal import COMMAND, Entry, Journal, JournalOptions
from sybline.storage.log.segment_writer import SMALL_WRITE_BYTES, ZEROS_AHEAD_BYTES

SEGMENT_BYTES = 4 * ZEROS_AHEAD_BYTES
SMALL = b"s" * 10_000
LARGE = b"l" * SMALL_WRITE_BYTES


def open_journal(directory: Path) -> Journal:
    options = JournalOptions(segment_bytes=SEGMENT_BYTES)
    return Journal.open(directory, cluster_id="zeros", member=1, first=NO_MEMBERS, options=options)


class Log:
    """A journal on a real disk, and the zeros that it writes."""

    def __init__(self, directory: Path) -> None:
        self.journal = open_journal(directory)
        self.journal.set_vote(1, None)
        self.zeros: list[int] = []

    def store(self, *payloads: bytes) -> list[int]:
        """Sync each payload separately, and return the sizes of the zero prefills."""
        self.zeros.clear()
        for payload in payloads:
            self.journal.append([Entry(self.journal.last + 1, 1, COMMAND, payload)])
            self.journal.sync()
        return self.zeros


@pytest.fixture
def log(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Log]:
    log, write_at = Log(tmp_path), RealFile.write_at

    def watched(file: RealFile, offset: int, parts: Sequence[bytes]) -> None:
        log.zeros += [len(part) for part in parts if not any(part)]
        write_at(file, offset, parts)

    monkeypatch.setattr(RealFile, "write_at", watched)
    yield log
    log.journal.close()


def test_small_write_prefills_more_of_the_segment_with_zeros_only_when_the_prefilled_space_is_used_up(log: Log) -> None:
    assert log.store(SMALL) == [ZEROS_AHEAD_BYTES]
    assert log.store(*[SMALL] * (ZEROS_AHEAD_BYTES // len(SMALL))) == []
    assert log.store(SMALL) == [ZEROS_AHEAD_BYTES]


def test_large_writes_skip_zero_prefill(log: Log) -> None:
    assert log.store(*[LARGE, SMALL] * 5) == []
    assert log.store(*[SMALL] * 10) == [ZEROS_AHEAD_BYTES]


def test_zero_prefill_stays_within_the_segment_and_overwrites_no_entry(log: Log, tmp_path: Path) -> None:
    payloads = [bytes([number]) * len(SMALL) for number in range(1, 250)]
    assert sum(log.store(*payloads)) > 2 * SEGMENT_BYTES
    assert max(path.stat().st_size for path in tmp_path.rglob("*")) == SEGMENT_BYTES
    log.journal.close()
    log.journal = open_journal(tmp_path)
    assert [log.journal.entry(index).payload for index in range(1, log.journal.last + 1)] == payloads
