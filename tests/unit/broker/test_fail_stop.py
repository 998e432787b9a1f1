"""A fail-stop always ends the process, even if logging is broken too (C-8)."""

import os
import subprocess
import sys

import pytest

from sybline.util.fail_stop import EXIT_CODE, LAST_WORDS_S, ExitOnError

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


def test_blocked_stderr_does_not_prevent_a_fail_stop() -> None:
    unread, console = os.pipe()
    ended = subprocess.run([sys.executable, "-c", FILLS_ITS_CONSOLE], stderr=console, timeout=60 + LAST_WORDS_S)
    os.close(console)
    os.close(unread)
    assert ended.returncode == EXIT_CODE


def test_member_stops_even_if_formatting_the_error_fails() -> None:
    def describe() -> str:
        raise MemoryError

    reasons: list[str] = []
    edge = ExitOnError(reasons.append, describe=describe)
    with pytest.raises(MemoryError):
        edge.fail(ValueError("broken"))
    assert len(reasons) == 1
    assert "broken" in reasons[0]
