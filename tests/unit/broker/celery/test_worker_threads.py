"""The threads that work beside a worker's loop."""

import sys
import threading
from types import SimpleNamespace
from unittest.mock import Mock

from sybline.celery.application.workers import pulse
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
