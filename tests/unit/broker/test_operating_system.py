"""Thread timing from the operating system."""

import time
from pathlib import Path

import pytest

from sybline.util import operating_system


def test_thread_busy_time_includes_scheduler_wait_or_falls_back_to_cpu_time(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    times = tmp_path / "schedstat"
    monkeypatch.setattr(operating_system, "_THREAD_TIMES", times)
    used_s = time.thread_time()
    assert used_s <= operating_system.thread_busy_s() <= time.thread_time()
    times.write_text("7000000000000 3000000000000 5\n")
    assert operating_system.thread_busy_s() == 10_000
    times.write_text("0 0 0\n")
    assert used_s <= operating_system.thread_busy_s() <= time.thread_time()
