"""How a broken member ends: always, whatever else is broken (C-8)."""

import os
import subprocess
import sys

import pytest

from sybline.util.fail_stop import EXIT_CODE, LAST_WORDS_S, FailStopEdge

FILLS_ITS_CONSOLE = """
import os
from sybline.util.fail_stop import end_process
os.set_blocking(2, False)
try:
    while True:
        os.write(2, b"x" * 4096)
except BlockingIOError:
    os.set_blocking(2, True)
end_process("the disk is broken")
"""


def test_a_console_without_a_reader_does_not_keep_a_broken_member_alive() -> None:
    unread, console = os.pipe()
    ended = subprocess.run([sys.executable, "-c", FILLS_ITS_CONSOLE], stderr=console, timeout=60 + LAST_WORDS_S)
    os.close(console)
    os.close(unread)
    assert ended.returncode == EXIT_CODE


def test_a_member_without_words_for_its_error_ends_all_the_same() -> None:
    def describe() -> str:
        raise MemoryError

    reasons: list[str] = []
    edge = FailStopEdge(reasons.append, describe=describe)
    with pytest.raises(MemoryError):
        edge.fail(ValueError("broken"))
    assert len(reasons) == 1
    assert "broken" in reasons[0]
