"""Connection sessions, exclusive queues and exclusive consumers (S-13, F-11 to F-13)."""

from typing import Any

import pytest

from sybline import limits
from sybline.state_machine import versions
from sybline.state_machine.commands import (
    AnyCommand,
    Caller,
    CloseSession,
    DeclareQueue,
    DeleteQueue,
    DeleteUser,
    EndSessions,
    LeaseMessages,
    OpenSession,
    RenewSubscriptions,
    SetPassword,
    Subscribe,
    Tick,
    Unsubscribe,
)
from sybline.state_machine.declared.stored_options import QueueFeatures
from sybline.state_machine.queues.leases import subscriptions
from sybline.state_machine.replies import AnyReply, Done, Reason, Rejected
from tests.support.replicas import (
    INFO,
    LEASE_MS,
    OTHER_PROCESS,
    PASSWORD,
    PROCESS,
    Replicas,
    connect,
    id_of,
    positions_of,
    reason_of,
)

LOCKED = Rejected(Reason.QUEUE_LOCKED, "q")


@pytest.fixture
def replicas() -> Replicas:
    return Replicas()


def declare(replicas: Replicas, caller: Caller, name: str = "q", **features: Any) -> AnyReply:
    exclusive = QueueFeatures(exclusive=True, overflow="skip", **features)
    return replicas.apply(DeclareQueue(caller, name, name, 10, -1, False, features=exclusive))


def subscribe(replicas: Replicas, login: Caller, holder: str, name: str = "", *, is_sole: bool = False) -> AnyReply:
    return replicas.apply(Subscribe(login, "q", id_of(holder), name, is_sole))


def lease(replicas: Replicas, login: Caller, holder: str, queue: str = "q") -> AnyReply:
    return replicas.apply(
        LeaseMessages(Caller(login.user, id_of(holder)), queue, 1, 1_000, LEASE_MS, login=login.consumer)
    )


def queues(replicas: Replicas) -> list[str]:
    return sorted(replicas.machine.vhost(0).queue_names())


# --- connections ---
def test_connection_session_and_its_exclusive_queues_expire_15_s_after_the_last_lease_renewal(
    replicas: Replicas,
) -> None:
    renewed, forgotten = connect(replicas, "a"), connect(replicas, "b", process=OTHER_PROCESS)
    declare(replicas, renewed, "kept")
    declare(replicas, forgotten, "lost")
    replicas.tick(limits.SUBSCRIPTION_MS - 1)
    assert replicas.apply(RenewSubscriptions(PROCESS)) == Done()
    assert queues(replicas) == ["kept", "lost"]
    replicas.tick(1)
    assert (replicas.machine.has_session(forgotten), queues(replicas)) == (False, ["kept"])
    assert replicas.apply(RenewSubscriptions(OTHER_PROCESS)) == Done(changed=False)
    replicas.tick(limits.SUBSCRIPTION_MS - 2)
    assert replicas.machine.has_session(renewed)
    replicas.tick(1)
    assert (replicas.machine.has_session(renewed), queues(replicas)) == (False, [])


def test_connection_expiry_removes_its_consumers_and_counts_unacked_messages_as_failed_deliveries(
    replicas: Replicas,
) -> None:
    login = connect(replicas, "a")
    replicas.declare("q")
    replicas.publish("q")
    assert positions_of(lease(replicas, login, "one"))
    replicas.tick(limits.SUBSCRIPTION_MS)
    assert [each.consumer for each in replicas.machine.sessions()] == [replicas.root.consumer]
    assert [each.failures for each in replicas.machine.peek("q", -1)] == [1]


@pytest.mark.parametrize("way", ["closed", "ended", "new password", "user deleted"])
def test_exclusive_queues_are_deleted_however_their_connection_ends(replicas: Replicas, way: str) -> None:
    replicas.user("ann", "ROOT")
    login = connect(replicas, "a", "ann")
    declare(replicas, login)
    declare(replicas, connect(replicas, "b"), "other")
    replicas.apply(DeclareQueue(login, "shared", "shared", 10, -1, False))
    replicas.publish("q")
    subscribe(replicas, login, "one")
    assert positions_of(lease(replicas, login, "one"))
    endings: dict[str, AnyCommand] = {
        "closed": CloseSession(login),
        "ended": EndSessions(replicas.root, "ann", login.consumer),
        "new password": SetPassword(replicas.root, "ann", PASSWORD),
        "user deleted": DeleteUser(replicas.root, "ann"),
    }
    assert not isinstance(replicas.apply(endings[way]), Rejected)
    assert queues(replicas) == ["other", "shared"]


def test_expired_connections_are_closed_in_bounded_batches(replicas: Replicas, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(subscriptions, "ENDED_PER_TICK_MAX", 2)
    logins = [connect(replicas, name) for name in "dcba"]
    for name in "xyz":
        declare(replicas, logins[0], name)
    replicas.now_ms += limits.SUBSCRIPTION_MS
    for ended in (1, 3, 4):
        assert replicas.apply(Tick()) == Done()
        assert replicas.machine.connections_of_process(PROCESS) == logins[ended:]
    assert (queues(replicas), replicas.tick()) == ([], 0)


def test_session_limit_never_evicts_the_session_of_an_open_connection(
    replicas: Replicas, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "SESSIONS_PER_USER_MAX", 2)
    oldest = connect(replicas, "a")
    replicas.now_ms += 2_000
    replicas.declare("q")  # The administrator's login is now the more recently used one.
    connect(replicas, "b")
    assert (replicas.machine.has_session(oldest), replicas.machine.has_session(replicas.root)) == (True, False)
    assert reason_of(replicas.open_session("root", "third")) is Reason.LIMIT


def test_a_consumer_is_listed_with_its_connection_while_that_is_open(replicas: Replicas) -> None:
    def connections() -> dict[bytes, object]:
        listed = ((each.consumer, each.connection) for each in replicas.machine.sessions())
        return {consumer: (found.session, found.info) for consumer, found in listed if found is not None}

    login = connect(replicas, "a")
    replicas.declare("q")
    replicas.publish("q", 2)
    assert positions_of(lease(replicas, login, "amqp"))
    assert positions_of(lease(replicas, replicas.root, "stream"))
    assert connections() == dict.fromkeys((login.consumer, id_of("amqp")), (login.consumer, INFO))
    replicas.logout(login)
    assert connections() == {}
    assert {each.consumer for each in replicas.machine.sessions()} == {replicas.root.consumer, id_of("stream")}


def test_commands_with_amqp_specific_fields_require_state_machine_version_3(replicas: Replicas) -> None:
    root = replicas.root
    for before, now in (
        (OpenSession("root", 1, b"t", b"c", 1), OpenSession("root", 1, b"t", b"c", 1, connection=INFO)),
        (DeleteQueue(root, "q"), DeleteQueue(root, "q", if_empty=True)),
        (DeclareQueue(root, "q", "q", 1, 1, False), DeclareQueue(root, "q", "q", 1, 1, False, declaration=b"x")),
    ):
        assert (versions.required_state_version(before), versions.required_state_version(now)) == (versions.FIRST, 3)


# --- exclusive queues ---
def test_exclusive_queue_is_locked_for_other_sessions_of_the_same_user(replicas: Replicas) -> None:
    owner = connect(replicas, "a")
    declare(replicas, owner)
    replicas.publish("q")
    assert subscribe(replicas, owner, "own", "name") == Done()
    for other in (connect(replicas, "b"), replicas.root):
        assert replicas.machine.is_exclusive_to_another("q", other)
        assert declare(replicas, other) == LOCKED
        assert subscribe(replicas, other, "foreign") == subscribe(replicas, other, "foreign", "name") == LOCKED
        assert reason_of(lease(replicas, other, "foreign")) is Reason.FETCH_NOT_ALLOWED
    assert not replicas.machine.is_exclusive_to_another("q", owner)
    assert isinstance(declare(replicas, owner), Done)


def test_connection_may_consume_and_fetch_from_its_exclusive_queue_repeatedly(replicas: Replicas) -> None:
    owner = connect(replicas, "a")
    declare(replicas, owner)
    published = replicas.publish("q", 3)
    assert subscribe(replicas, owner, "one") == subscribe(replicas, owner, "two") == Done()
    assert [positions_of(lease(replicas, owner, each))[0] for each in ("two", "one", "poller")] == published


@pytest.mark.parametrize("auto_delete", [False, True])
def test_exclusive_queue_survives_its_last_consumer_unless_it_is_auto_delete(
    replicas: Replicas, *, auto_delete: bool
) -> None:
    owner = connect(replicas, "a")
    declare(replicas, owner, auto_delete=auto_delete)
    replicas.now_ms += limits.UNCLAIMED_QUEUE_MS
    replicas.apply(RenewSubscriptions(PROCESS))
    replicas.tick()
    assert subscribe(replicas, owner, "one") == Done()
    replicas.apply(Unsubscribe("q", id_of("one"), 0))
    assert queues(replicas) == ([] if auto_delete else ["q"])


def test_closing_a_connection_keeps_an_exclusive_queue_recreated_by_another_connection(replicas: Replicas) -> None:
    first = connect(replicas, "a")
    declare(replicas, first)
    replicas.apply(DeleteQueue(first, "q"))
    declare(replicas, connect(replicas, "b"))
    replicas.logout(first)
    assert queues(replicas) == ["q"]


@pytest.mark.parametrize("name", [limits.SERVER_NAMED_PREFIX + "abc", limits.DIRECT_REPLY_TO + ".abc"])
def test_producer_role_can_read_replies_from_a_server_named_queue(replicas: Replicas, name: str) -> None:
    replicas.user("asker", "PRODUCER")
    asker, server = connect(replicas, "a", "asker"), replicas.user("server", "CONSUMER")
    assert reason_of(declare(replicas, asker, "amq.other")) is Reason.FORBIDDEN
    assert declare(replicas, asker, name) == Done()
    assert replicas.publish(name, by=server) == positions_of(lease(replicas, asker, "poller", name))


# --- sole consumers ---
def test_exclusive_consumer_locks_out_others_until_it_ends(replicas: Replicas) -> None:
    root = replicas.root
    replicas.declare("q")
    first, second, third = replicas.publish("q", 3)
    assert replicas.fetch(root, "q", 1) == [first]
    assert subscribe(replicas, root, "sole", is_sole=True) == Done()
    assert subscribe(replicas, root, "other") == subscribe(replicas, root, "other", is_sole=True) == LOCKED
    assert lease(replicas, root, "other") == LOCKED
    assert positions_of(lease(replicas, root, "sole")) == [second]
    replicas.settle(root, "q", [first])
    assert replicas.counts("q") == (1, 1, 0)
    replicas.tick(limits.SUBSCRIPTION_MS)
    assert replicas.fetch(root, "q") == [third]


@pytest.mark.parametrize("name", ["", "first"], ids=["new", "takeover"])
def test_exclusive_consume_fails_while_another_subscription_exists(replicas: Replicas, name: str) -> None:
    root = replicas.root
    replicas.apply(DeclareQueue(root, "q", "q", 10, -1, False, features=QueueFeatures(expires_ms=60_000)))
    assert subscribe(replicas, root, "one", "first") == subscribe(replicas, root, "two") == Done()
    assert subscribe(replicas, root, "sole", name, is_sole=True) == LOCKED
