"""The threads that work beside a worker's loop."""

import os
import sys
import threading
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from sybline.celery.application.workers import background, pulse
from sybline.celery.application.workers.background import BackgroundCalls
from tests.support.waiting import HANG_S


def test_heartbeat_never_enters_tls_during_a_read(monkeypatch) -> None:
    def read() -> None:
        beat = threading.Thread(target=line.beat_if_silent)
        beat.start()
        beat.join()

    monkeypatch.setattr(pulse, "WORKER_TICK_S", 0)
    sock = Mock(_sslobj=SimpleNamespace(read=read))
    line = pulse._Line(Mock(sock=sock, _transport=Mock(sock=sock), heartbeat=1e-9, bytes_sent=0))
    sock._sslobj.read()
    assert not sock.send.called
    read()
    assert sock.send.called


def test_hook_that_exits_holds_back_no_later_call() -> None:
    calls, has_run = BackgroundCalls("endings"), threading.Event()
    calls.submit(sys.exit)
    calls.submit(has_run.set)
    assert has_run.wait(HANG_S)
    calls.close()


def _fork_has_lock(lock) -> bool:
    if (pid := os.fork()) == 0:
        os._exit(lock.acquire(blocking=False))
    return os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1]) == 1


@pytest.mark.filterwarnings("ignore:.*fork.*:DeprecationWarning")
@pytest.mark.parametrize("hangs", [False, True])
def test_fork_waits_for_the_locks_of_a_call_unless_that_hangs(monkeypatch, hangs: bool) -> None:
    calls, lock, is_locked, may_end = BackgroundCalls("endings"), threading.Lock(), threading.Event(), threading.Event()

    def call() -> None:
        with lock:
            is_locked.set()
            may_end.wait(HANG_S if hangs else 0.2)

    monkeypatch.setattr(background, "_FORK_WAIT_S", 0 if hangs else HANG_S)
    calls.submit(call)
    assert is_locked.wait(HANG_S)
    assert _fork_has_lock(lock) is not hangs
    may_end.set()
    calls.close()
