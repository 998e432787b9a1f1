"""Revocations are stored once, read from where a worker has left off, and bounded."""

import asyncio
import math
from contextlib import ExitStack
from datetime import timedelta
from pathlib import Path
from unittest.mock import Mock

import pytest
from amqp import Message
from celery import Celery
from kombu import Connection
from kombu.exceptions import EncodeError

import sybline.celery
from sybline.celery.revocations import records
from sybline.celery.revocations.stream import RevocationStream
from sybline.celery.revocations.worker import RevokedTasks
from sybline.state_machine.permissions.actions import Action
from sybline.state_machine.permissions.messages import Publish
from tests.support.celery_apps import connected_app
from tests.support.cluster import Cluster
from tests.support.waiting import HANG_S, wait_for
from tests.unit.broker.state_machine.releases.script import ReplicatedScript

STREAM, REPLIES = "revoked.celery.pidbox", "reply.celery.pidbox"


@pytest.mark.slow
def test_reader_resumes_at_its_offset_unless_the_stream_is_shorter(tmp_path: Path) -> None:
    def read(offset: int) -> list[str]:
        found: list[bytes] = []
        with app.connection_for_read() as connection:
            RevocationStream(app, connection).catch_up(found.append, offset)
        return [key.strip('"') for each in found for key in records.decode_record(each)[0]]

    with Cluster(tmp_path, members=1, amqp=True) as cluster, connected_app(cluster.amqp_url(1)) as app:
        asyncio.run(cluster.start_and_wait())
        assert read(0) == []
        with pytest.raises(EncodeError):  # As without `setup`.
            app.control.revoke({"in a set"})
        app.control.revoke("a")
        with app.connection_for_write() as own:
            app.control.terminate("b", connection=own)
        assert [read(offset) for offset in range(4)] == [["a", "b"], ["b"], [], ["a", "b"]]


@pytest.mark.slow
def test_revocation_and_task_are_dated_by_one_clock(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """With freezegun's `tz_offset`, Celery's `now` differs from `time.time`."""
    monkeypatch.setattr("celery.app.base.to_utc", lambda now: now - timedelta(hours=5))
    with Cluster(tmp_path, members=1, amqp=True) as cluster, connected_app(cluster.amqp_url(1)) as app:
        asyncio.run(cluster.start_and_wait())
        app.send_task("report", queue="reports").revoke()
        found: list[bytes] = []
        with app.connection_for_read() as connection:
            RevocationStream(app, connection).catch_up(found.append, 0)
            sent_s = connection.channel().basic_get("reports").properties["timestamp"]
    assert 0 <= records.decode_record(*found)[1] - sent_s < HANG_S


def test_stamp_from_the_command_line_covers_only_its_value() -> None:
    revoked = records.RevokedKeys()
    revoked.add(records.keys_of_command("revoke_by_stamped_headers", {"headers": ["run=1"]}), 0)
    times = [revoked.revoked_at_s("id", {"run": each}) for each in ("1", ["0", "1"], 1, None)]
    assert times == [0, 0, -math.inf, -math.inf]


@pytest.mark.parametrize(
    ("reach", "later_s", "is_covered"),
    [
        (60, 0, True),
        ("1m", 60, True),
        (60, 61, False),
        (0, 0, True),
        (0, 1, False),
        (None, 10_800, True),
        (None, 10_801, False),
    ],
)
def test_only_the_reach_says_which_later_tasks_are_covered(reach, later_s, is_covered, monkeypatch, caplog) -> None:
    monkeypatch.setattr("celery.worker.state.REVOKE_EXPIRES", 3)
    sybline.celery.setup(app := Celery(set_as_current=False), revocation_reach=reach)
    step, request = RevokedTasks(Mock(app=app)), Mock(id="report", request_dict={})
    step._on_record(b'1000\n"report"')
    request.message.properties = {"timestamp": 1000 + later_s}
    assert step.covers(request) == is_covered
    assert ("revocation_reach" in caplog.text) == (is_covered and later_s > 0)


@pytest.mark.parametrize("reach", [-1, "4h", "soon", True])
def test_invalid_reach_is_rejected(reach) -> None:
    with pytest.raises(ValueError, match="revocation_reach must be from 0 to 10800 seconds"):
        sybline.celery.setup(Celery(set_as_current=False), revocation_reach=reach)


@pytest.mark.slow
def test_record_counts_only_on_its_route_and_with_the_date_of_its_storing(tmp_path: Path) -> None:
    with Cluster(tmp_path, members=1, amqp=True) as cluster, ExitStack() as stack:
        asyncio.run(cluster.start_and_wait())
        app = stack.enter_context(connected_app(cluster.amqp_url(1)))
        app.control.revoke("first")
        channel = stack.enter_context(Connection(cluster.amqp_url(1))).channel()
        app.control.mailbox.reply_exchange(channel).declare()
        for key in ("other", "revoked"):
            channel.queue_bind(STREAM, REPLIES, key)
        late = {"x-message-ttl": 0, "x-dead-letter-exchange": REPLIES, "x-dead-letter-routing-key": "revoked"}
        channel.queue_declare("detour", arguments=late)
        for exchange, key in ((REPLIES, "other"), ("", "detour"), (REPLIES, "revoked")):
            channel.basic_publish(Message(f'99999999999\n"{key}"'.encode()), exchange, key)
        asyncio.run(wait_for(lambda: channel.queue_declare(STREAM, passive=True).message_count == 4, what="records"))
        app.now, found = Mock(return_value=app.now() + timedelta(days=1)), list[bytes]()
        stream = RevocationStream(app, stack.enter_context(app.connection_for_read()))
        stream.catch_up(found.append, 0)
    [(first, first_s), (second, second_s)] = map(records.decode_record, found)
    assert (first, second, second_s) == (['"first"'], ['"revoked"'], pytest.approx(first_s, abs=HANG_S))


@pytest.mark.parametrize(("exchange", "key"), [(REPLIES, "revoked"), ("", f"{REPLIES}/revoked")])
def test_storing_a_record_needs_the_permission_to_send_commands(exchange: str, key: str) -> None:
    log = ReplicatedScript()
    allowed = {"replier": (f"{REPLIES}/*",), "commander": (f"{REPLIES}/*", "celery.pidbox/*")}
    replier, commander = (
        log.role(x, ("SubmitBatchedMessages", names), has_patterns=True) for x, names in allowed.items()
    )
    action = Action.SUBMIT_BATCHED_MESSAGES
    assert log.machine.decide(commander, Publish(action, exchange, key)) is None
    assert log.machine.decide(replier, Publish(action, exchange, key + "-not")) is None
    assert log.machine.decide(replier, Publish(action, exchange, key)).subject == "celery.pidbox/"


@pytest.mark.parametrize(("ids", "expected"), [(b"a", []), ([b"a", "b"], ['"b"']), ({"a"}, ['"a"']), (("a",), ['"a"'])])
def test_revocation_names_the_tasks_that_celery_would_match(ids: object, expected: list[str]) -> None:
    assert records.keys_of_command("revoke", {"task_id": ids}) == expected


def test_worker_forgets_the_oldest_revocation_first(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(records, "KEYS_MAX", 2)
    revoked = records.RevokedKeys()
    revoked.add("abac", 0)
    assert list(revoked) == ["a", "c"]
