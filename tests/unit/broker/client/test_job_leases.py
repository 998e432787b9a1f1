"""Which deliveries a worker starts after a lost connection, and which verdicts it sends again."""

import socket
import threading
import time
from collections.abc import Callable, Iterator
from unittest.mock import Mock, call

import pytest

from sybline.client.amqp_workers import failover as job_failover
from sybline.client.amqp_workers import resuming as job_resuming
from sybline.client.amqp_workers.leases import LeaseChannel, WorkerLeases
from sybline.client.amqp_workers.resuming import Resumer, read_resume_options


@pytest.fixture
def new_channel() -> Iterator[Callable[[], LeaseChannel]]:
    channels = []
    with socket.socket() as unconnected:

        def new() -> LeaseChannel:
            channels.append(LeaseChannel({"sybline.resume": {"connection": len(channels)}}, unconnected.fileno()))
            return channels[-1]

        yield new
    for each in channels:
        each.close_socket()


@pytest.fixture
def thread(monkeypatch) -> Mock:
    """Stand in for the thread of a resumer, which then does not run."""
    monkeypatch.setattr(job_resuming, "threading", module := Mock(Lock=threading.Lock, Event=threading.Event))
    return module.Thread.return_value


@pytest.mark.parametrize("ends_after_the_loss", [False, True])
@pytest.mark.parametrize(
    ("verdict", "receipt", "is_resumed", "outcome"),
    [
        ("ack", "m:1", True, "ack"),
        ("reject", "m:1", True, "reject"),
        ("requeue", "m:1", True, "requeue"),
        ("requeue", "m:2", True, "release"),  # The requeue was committed, and the next delivery never arrived.
        ("ack", "m:2", False, "ack"),  # A reset has requeued a job that succeeded.
        ("requeue", "m:2", False, "start"),
        ("reject", "m:1", False, "start"),  # It was redriven.
        ("release", "m:2", False, "start"),
        ("ack", "other:1", True, "release"),
    ],
)
def test_delivery_after_a_loss(new_channel, ends_after_the_loss, verdict, receipt, is_resumed, outcome) -> None:
    leases, earlier, sent = WorkerLeases(), new_channel(), []
    lease = leases.receive(earlier, "m:1", lambda *_: None)
    if ends_after_the_loss:
        leases.lose(earlier)
    leases.settle(lease, verdict)
    leases.lose(earlier)
    if leases.receive(new_channel(), receipt, lambda each, _: sent.append(each), is_resumed=is_resumed):
        sent.append("start")
    assert sent == [outcome]


def test_older_verdict_on_a_channel_that_is_lost_later_does_not_replace_an_ack(new_channel) -> None:
    leases, first, second, sent = WorkerLeases(), new_channel(), new_channel(), []
    leases.settle(leases.receive(first, "m:1", lambda *_: None), "release")
    leases.settle(leases.receive(second, "m:2", lambda *_: None), "ack")
    leases.lose(second)
    leases.lose(first)
    leases.receive(new_channel(), "m:2", lambda each, _: sent.append(each), is_resumed=True)
    assert sent == ["ack"]


def test_running_job_acks_each_of_its_open_deliveries_with_its_error(new_channel) -> None:
    leases, lost, current, sent = WorkerLeases(), new_channel(), new_channel(), []
    lease = leases.receive(lost, "m:1", lambda *_: sent.append("lost"))
    leases.lose(lost)
    assert leases.list_stranded() == {"m"}
    for receipt in ("m:2", "m:3"):
        assert leases.receive(current, receipt, lambda *each: sent.append(each)) is None
    lease.error = "LookupError"
    leases.settle(lease, "reject")
    assert (sent, leases.list_open()) == ([("reject", "LookupError")] * 2, [])


@pytest.mark.parametrize(
    ("verdict", "is_stored", "has_ended"), [(None, False, False), ("ack", False, True), ("release", True, True)]
)
def test_worker_fails_no_orphan_that_it_has_run(new_channel, verdict, is_stored, has_ended) -> None:
    leases, lost, stored = WorkerLeases(), new_channel(), []
    lease = leases.receive(lost, "m:1", lambda *_: None)
    leases.lose(lost)
    if verdict:
        leases.settle(lease, verdict)
    assert leases.end_orphan({"x-sybline-receipt": "m:0"}, lambda: stored.append(1) is None) == has_ended
    assert bool(stored) == is_stored


@pytest.mark.parametrize(
    ("silence", "grace", "text"),
    [
        (1, None, "silence_timeout must be at least 3 seconds"),
        ("soon", None, "silence_timeout must be"),
        (None, "6m", "resume_grace must be from 0 to 300 seconds"),
        (None, True, "resume_grace must be"),
    ],
)
def test_invalid_option_is_named_with_its_range(silence, grace, text) -> None:
    with pytest.raises(ValueError, match=text):
        read_resume_options(silence, grace)


@pytest.mark.parametrize(("silence", "warnings"), [(None, 0), ("8s", 0), (9, 1)])
def test_worker_warns_of_a_silence_that_can_outlast_its_leases(caplog, silence, warnings) -> None:
    Resumer(read_resume_options(silence, None), pytest.fail)
    assert caplog.text.count("a job can start again") == warnings


@pytest.mark.parametrize(
    ("error", "outage_s", "waits"),
    [(ConnectionRefusedError, 0, False), (TimeoutError, 0, True), (TimeoutError, 30, False)],
)
def test_exiting_worker_waits_only_for_a_member_that_may_still_answer(
    new_channel, monkeypatch, caplog, error, outage_s, waits
):
    monkeypatch.setattr(job_resuming, "_PAUSE_S", 0.01)
    monkeypatch.setattr(job_resuming, "_POLL_S", 0.01)
    monkeypatch.setattr(job_resuming, "_EXIT_S", exit_s := 0.3 if waits else 10)
    monkeypatch.setattr(job_failover, "_left_at_s", {})

    def connect():
        return job_failover.connect_to_any(job_failover.current_send.get(), ["a"], Mock(side_effect=error), (OSError,))

    resumer, channel = Resumer(read_resume_options(None, None), connect), new_channel()
    resumer.leases.settle(resumer.leases.receive(channel, "m:1", lambda *_: None), "ack")
    began_s = time.monotonic()
    resumer.lose(channel)
    thread = resumer._thread
    monkeypatch.setattr(job_resuming, "monotonic", lambda: time.monotonic() + outage_s)
    resumer.close()
    assert (time.monotonic() - began_s >= exit_s, "those jobs may run again" in caplog.text) == (waits, True)
    thread.join()


@pytest.mark.parametrize(("silent_s", "wait_s"), [(5, 10), (40, 1)])
def test_exiting_worker_counts_its_wait_from_the_last_frame(new_channel, thread, monkeypatch, silent_s, wait_s):
    monkeypatch.setattr(job_resuming, "monotonic", lambda: 100.0)
    resumer = Resumer(read_resume_options(None, None), pytest.fail)
    resumer.leases.settled_at_s = 100.0
    resumer.lose(new_channel(), silent_s)
    resumer.close()
    thread.join.assert_called_once_with(wait_s)


def test_exiting_worker_waits_for_the_election_after_a_long_outage(new_channel, thread, monkeypatch):
    monkeypatch.setattr(job_resuming, "monotonic", lambda: 100.0)
    resumer = Resumer(read_resume_options(None, None), Mock(side_effect=[ConnectionRefusedError, SystemExit]))
    monkeypatch.setattr(job_resuming, "_PAUSE_S", 0)
    resumer.leases.settled_at_s = 100.0
    resumer.lose(new_channel(), silent_s=90)
    with pytest.raises(SystemExit):
        resumer._run()
    resumer.close()
    thread.join.assert_called_once_with(15)


@pytest.mark.parametrize("is_closing", [False, True])
def test_resumer_repeats_a_verdict_after_its_error_text_and_resumes_nothing_once_closed(
    new_channel, thread, caplog, is_closing
):
    connection = Mock(channel=new_channel(), **{"get.return_value": (7, "m:1"), "declare.side_effect": [1, 0, 0]})
    resumer, lost = Resumer(read_resume_options(None, None), lambda: connection, has_queues=False), new_channel()
    resumer.leases.settle(resumer.leases.receive(lost, "m:1", lambda *_: None), "reject", "KeyError")
    resumer.lose(lost)
    if is_closing:
        thread.join.side_effect = lambda _: resumer._run()
    else:
        resumer._run()
    resumer.close()
    resumer.lose(new_channel())
    assert connection.mock_calls[2:] == [
        call.declare("amq.sybline.error", arguments={"delivery-tag": 7, "error": "KeyError"}),
        call.settle(7, "reject"),
        call.declare("amq.sybline.resume", {"grace": 5000, "release": [], "connections": []}),
        call.close(),
    ]
    assert (thread.start.call_count, thread.join.called, "may run again" in caplog.text) == (1, is_closing, False)


@pytest.mark.parametrize(
    ("verdict", "is_known", "acked"), [("ack", True, ["m"]), ("ack", False, None), ("reject", True, None)]
)
def test_resumer_that_is_too_late_stays_until_the_job_ends_and_reports_its_ack(
    new_channel, thread, monkeypatch, verdict, is_known, acked
):
    monkeypatch.setattr(job_resuming, "_POLL_S", 0)
    connection, sent = Mock(channel=new_channel(), capabilities={"sybline.late-acks": is_known}), []
    resumer, lost = Resumer(read_resume_options(None, None), lambda: connection, has_queues=False), new_channel()
    lease = resumer.leases.receive(lost, "m:1", pytest.fail)

    def declare(_, arguments):
        sent.append(arguments.get("acked"))
        if len(sent) == 3:
            resumer.leases.settle(lease, verdict)
        return 0

    connection.declare = declare
    resumer.lose(lost)
    resumer._run()
    assert sent[:4] == [None, None, None, acked]
    assert not any(sent[4:])
