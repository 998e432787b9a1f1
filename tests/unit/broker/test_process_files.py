"""The open file limit. It is process-wide, so the test uses a subprocess."""

import subprocess
import sys

import pytest
from structlog.testing import capture_logs

from sybline.app import process

PROGRAM = """
import errno
import resource
from sybline.util.process import count_open_files, open_files_max, raise_open_files_limit

resource.setrlimit(resource.RLIMIT_NOFILE, (64, 128))
assert open_files_max() == 64
assert raise_open_files_limit() == 128
assert open_files_max() == 128
before = count_open_files()
kept = [open("/dev/null")]
assert count_open_files() == before + 1
try:
    while True:
        kept.append(open("/dev/null"))
except OSError as error:
    assert error.errno == errno.EMFILE
assert count_open_files() == 128
"""


def test_open_file_limit_is_raised_and_exhaustion_is_detected() -> None:
    done = subprocess.run(
        [sys.executable, "-W", "ignore", "-c", PROGRAM], capture_output=True, text=True, timeout=60, check=False
    )
    assert done.returncode == 0, done.stderr


@pytest.mark.parametrize(("allowed", "events"), [(4_095, ["few_open_files_allowed"]), (4_096, [])])
def test_member_warns_if_its_open_file_limit_is_below_4096(
    allowed: int, events: list[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(process, "raise_open_files_limit", lambda: allowed)
    with capture_logs() as logged:
        process._raise_open_file_limit()
    assert [each["event"] for each in logged] == events
