"""`make bench-survey`: the CPU time of compaction's survey, over interleaved streams whose indexes are on disk."""

import sys
import tempfile
import time
import zlib
from pathlib import Path

from sybline import limits
from tests.support.interleaved_streams import PER_ENTRY, build_streams, save

FILE_RUNS = 300_000  # About as many events of 100 bytes fill a file.


def measure(streams: int, messages: int, directory: Path) -> str:
    def read_page(number: int) -> bytes:
        zlib.crc32(page := (directory / str(number)).read_bytes())
        return page

    machine, positions = build_streams(streams, messages)
    for number, page in save(machine, read_page).items():
        (directory / str(number)).write_bytes(page)
    runs, slices, began_s = 0, 0, time.process_time()
    width = FILE_RUNS // PER_ENTRY * limits.BATCH_MESSAGES_MAX
    for first in range(positions.start, positions.stop, width):
        position = first
        while position < first + width:
            live = machine.live_bodies(position, first + width, limits.SURVEY_RUNS)
            position, runs, slices = live.end, runs + len(live.positions), slices + 1
    assert runs == messages
    cpu_s = time.process_time() - began_s
    return f"{streams:,} streams: {cpu_s / runs * 1e6:.2f} µs per run, {cpu_s / slices * 1e3:.1f} ms per slice"


if __name__ == "__main__":
    for each in (1, 2, 10, 1_000):
        with tempfile.TemporaryDirectory() as name:
            print(measure(each, int(float(sys.argv[1]) * 1e6), Path(name)), flush=True)
