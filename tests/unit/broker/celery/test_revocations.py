"""What a revocation names, that it is stored or raises, and how the stream of 0.11.0 is read."""

import asyncio
import math
from contextlib import ExitStack
from pathlib import Path
from unittest.mock import Mock

import pytest
from amqp import Message
from kombu.exceptions import EncodeError, OperationalError

from sybline.celery import UnsupportedBrokerError
from sybline.celery.revocations import records
from sybline.celery.revocations.stream import RevocationStream
from sybline.client.amqp_workers import cancelling
from sybline.client.amqp_workers.tunnel import CallRejectedError
from sybline.replication.pressure import Resource, ResourceAlarm
from sybline.state_machine.permissions.actions import Action
from sybline.state_machine.permissions.messages import Publish
from tests.support.amqp import serving_amqp
from tests.support.celery_apps import connected_app, take_all, url_of
from tests.support.cluster import Cluster
from tests.support.waiting import wait_for
from tests.unit.broker.state_machine.releases.script import ReplicatedScript

STREAM, REPLIES = "revoked.celery.pidbox", "reply.celery.pidbox"


@pytest.mark.slow
@pytest.mark.parametrize("protocol", [1, 2])
async def test_only_a_valid_revocation_takes_its_task_out_of_the_queue(protocol: int) -> None:
    def program() -> None:
        with connected_app(url_of(amqp), task_protocol=protocol) as app:
            for name in ("kept", "revoked"):
                app.send_task("report", task_id=name, headers={"name": name})
            with pytest.raises(EncodeError):  # As without `setup`.
                app.control.revoke({"kept"})
            with pytest.raises(ValueError, match="destination"):
                app.control.revoke("kept", destination="one@host")
            app.control.revoke(["revoked", ""])
            assert [each["name"] for each in take_all(app)] == ["kept"]

    async with serving_amqp() as amqp:
        await asyncio.to_thread(program)


@pytest.mark.parametrize(
    ("reason", "kind"), [("FORBIDDEN", OperationalError), ("MEMBERS_TOO_OLD", UnsupportedBrokerError)]
)
def test_rejected_revocation_raises_and_is_broadcast_only_for_old_members(reason, kind, monkeypatch) -> None:
    monkeypatch.setattr("sybline.celery.revocations.sending.broadcast_confirmed", broadcast := Mock())
    with connected_app("amqp://127.0.0.1:1") as app:
        app.amqp.sybline_tunnel = Mock(call=Mock(side_effect=CallRejectedError("no", reason)))
        with pytest.raises(kind, match="not stored: no"):
            app.control.revoke("id")
    marks = [records.CANCELLED_ARGUMENT in each.args[4] for each in broadcast.call_args_list]
    assert marks == [False] * (kind is UnsupportedBrokerError)


async def test_revocation_during_a_held_upgrade_is_broadcast_and_raises_without_a_wait(monkeypatch) -> None:
    def program() -> None:
        with (
            connected_app(url_of(amqp), broker_transport_options={"send_timeout": 10}) as app,
            pytest.raises(UnsupportedBrokerError, match="needs all members to be upgraded"),
        ):
            app.control.revoke("id")

    monkeypatch.setattr("sybline.celery.revocations.sending.broadcast_confirmed", broadcast := Mock())
    async with serving_amqp(version=11) as amqp:
        await asyncio.to_thread(program)
    broadcast.assert_called_once()


@pytest.mark.slow
async def test_broker_terminates_a_task_only_if_an_alarm_holds_up_the_command_to_end_it(monkeypatch) -> None:
    monkeypatch.setattr(cancelling, "cancel_jobs", cancel := Mock(wraps=cancelling.cancel_jobs))

    def program() -> None:
        with connected_app(url_of(amqp)) as app:
            app.control.revoke("without-alarm", terminate=True)
            amqp.api.log.short = ResourceAlarm(1, Resource.DISK)
            app.control.revoke("runs-on")
            app.control.revoke("interrupted", terminate=True, signal="SIGUSR1")
            app.control.revoke("elsewhere", terminate=True, destination=["other@host"])
            app.control.revoke("ended", terminate=True)

    async with serving_amqp() as amqp:
        await asyncio.to_thread(program)
    assert [each.args[1] for each in cancel.call_args_list if each.kwargs["terminate"]] == [["ended"]]


def test_stamp_from_the_command_line_covers_only_its_value() -> None:
    revoked = records.RevokedKeys()
    revoked.add(records.keys_of_command("revoke_by_stamped_headers", {"headers": ["run=1"]}), 0)
    times = [revoked.revoked_at_s("id", {"run": each}) for each in ("1", ["0", "1"], 1, None)]
    assert times == [0, 0, -math.inf, -math.inf]


@pytest.mark.slow
def test_record_counts_only_on_its_route_and_with_the_date_of_its_storing(tmp_path: Path) -> None:
    with Cluster(tmp_path, members=1, amqp=True) as cluster, ExitStack() as stack:
        asyncio.run(cluster.start_and_wait())
        app = stack.enter_context(connected_app(cluster.amqp_url(1)))
        channel = stack.enter_context(app.connection_for_write()).channel()
        channel.queue_declare(STREAM, durable=True, auto_delete=False, arguments={"x-queue-type": "stream"})
        app.control.mailbox.reply_exchange(channel).declare()
        for key in ("other", "revoked"):
            channel.queue_bind(STREAM, REPLIES, key)
        late = {"x-message-ttl": 0, "x-dead-letter-exchange": REPLIES, "x-dead-letter-routing-key": "revoked"}
        channel.queue_declare("detour", arguments=late)
        for exchange, key in ((REPLIES, "other"), ("", "detour"), (REPLIES, "revoked")):
            channel.basic_publish(Message(f'99999999999\n"{key}"'.encode()), exchange, key)
        asyncio.run(wait_for(lambda: channel.queue_declare(STREAM, passive=True).message_count == 3, what="records"))
        stream = RevocationStream(app)
        with app.connection_for_read() as connection:
            stream.catch_up(connection)
        assert stream.revoked == {'"revoked"': pytest.approx(app.now().timestamp(), abs=600)}
        stream.revoked.clear()
        channel.basic_publish_confirm(Message(b'7\n"next"'), REPLIES, "revoked")
        with app.connection_for_read() as connection:
            stream.catch_up(connection)
        assert stream.revoked == {'"next"': 7}  # It has resumed at its offset.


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
