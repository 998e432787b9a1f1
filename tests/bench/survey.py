"""`make bench ONLY=survey`: the CPU time of compaction's survey, over interleaved streams whose indexes are on disk."""

import gc
import sys
import tempfile
import time
import zlib
from pathlib import Path

from sybline import limits
from sybline.util.process import GC_THRESHOLDS
from tests.support.interleaved_streams import PER_ENTRY, build_streams, save

FILE_RUNS = 300_000  # About as many events of 100 bytes fill a file.
FILE_POSITIONS = FILE_RUNS // PER_ENTRY * limits.BATCH_MESSAGES_MAX
STREAMS = (1, 2, 10, 1_000)


class Survey:
    def __init__(self, streams: int, messages: int, directory: Path) -> None:
        def read_page(number: int) -> bytes:
            zlib.crc32(page := (directory / f"{streams}-{number}").read_bytes())
            return page

        self.machine, self.positions = build_streams(streams, messages)
        for number, page in save(self.machine, read_page).items():
            (directory / f"{streams}-{number}").write_bytes(page)
        self.runs, self.slices, self.cpu_s = 0, 0, 0.0

    def survey_file(self, position: int) -> None:
        end, began_s = position + FILE_POSITIONS, time.process_time()
        while position < end:
            live = self.machine.live_bodies(position, end, limits.SURVEY_RUNS)
            position, self.runs, self.slices = live.end, self.runs + len(live.positions), self.slices + 1
        self.cpu_s += time.process_time() - began_s


def main(messages: int, directory: Path) -> None:
    gc.set_threshold(*GC_THRESHOLDS)  # As in a member.
    surveys = {streams: Survey(streams, messages, directory) for streams in STREAMS}
    for position in surveys[1].positions[::FILE_POSITIONS]:
        for each in surveys.values():  # They take turns, so that other load on the machine affects all alike.
            each.survey_file(position)
    for streams, each in surveys.items():
        assert each.runs == messages
        print(
            f"{streams:,} streams: {each.cpu_s / messages * 1e6:.2f} µs per run "
            f"({each.cpu_s / surveys[1].cpu_s:.2f} times one), {each.cpu_s / each.slices * 1e3:.1f} ms per slice"
        )


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as name:
        main(int(float(sys.argv[1]) * 1e6), Path(name))
