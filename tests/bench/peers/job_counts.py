"""What the programs of all job frameworks share: the files in which they count, and the pace of a producer."""

import os
import struct
import time
from collections.abc import Callable
from pathlib import Path

BACKLOG_MAX = 200  # producers pause above it, so the rate is one that the workers keep up with
PAUSE_S = 0.01
TEXT = "x" * 200
TIME = struct.Struct("d")
SENT, DONE, SEEN, TIMES = map(Path, ("tasks-sent", "tasks-done", "tasks-seen", "send-times"))


def count(path: Path) -> None:
    with path.open("ab") as file:
        file.write(TIME.pack(time.monotonic()))


def say_ready(*_: object, **__: object) -> None:
    os.write(1, b"bench: ready\n")  # a worker redirects sys.stdout to its log


def keep_sending(send: Callable[[], object]) -> None:
    """Send jobs as fast as the workers run them."""
    send()
    count(SENT)
    say_ready()
    while True:
        while SENT.stat().st_size - DONE.stat().st_size > BACKLOG_MAX * TIME.size:
            time.sleep(PAUSE_S)
        send()
        count(SENT)
