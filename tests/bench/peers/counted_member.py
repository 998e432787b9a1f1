"""Runs a member of any release, and counts its function calls between two signals: DIRECTORY ARGUMENT…"""

import cProfile
import os
import signal
import sys
from pathlib import Path

from sybline.cli.main import main

BEGIN, END = signal.SIGRTMIN, signal.SIGRTMIN + 1


def run(directory: Path) -> int:
    profile = cProfile.Profile()  # From Python 3.12 on, it covers all threads.

    def end(*_: object) -> None:
        profile.dump_stats(temporary := directory / f"{os.getpid()}.tmp")
        profile.clear()
        temporary.rename(temporary.with_suffix(".calls"))

    signal.signal(BEGIN, lambda *_: profile.enable())
    signal.signal(END, end)
    return main()


if __name__ == "__main__":
    sys.exit(run(Path(sys.argv.pop(1))))
