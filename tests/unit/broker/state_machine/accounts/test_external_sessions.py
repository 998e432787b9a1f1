"""Sessions in an external store: admission, revocation and leases (ADR-0011)."""

from itertools import count

import pytest

from sybline import limits
from sybline.state_machine import versions
from sybline.state_machine.accounts.outside import RANDOM_BYTES, external_consumer
from sybline.state_machine.commands import (
    Caller,
    ChangePassword,
    CloseSession,
    DeleteUser,
    EndSessions,
    LeaseMessages,
)
from sybline.state_machine.replies import Done, Moved, Reason
from tests.support.replicas import LEASE_MS, PASSWORD, Replicas, reason_of

TOKEN_MS = 60_000
_numbers = count()


@pytest.fixture
def replicas() -> Replicas:
    replicas = Replicas()
    replicas.declare("q", retry_limit=9)
    return replicas


def external_caller(replicas: Replicas, user: str = "root") -> Caller:
    """Return the caller of a new external session, which is not in the log."""
    random = next(_numbers).to_bytes(RANDOM_BYTES)
    return Caller(user, external_consumer(random, replicas.machine.next_session_start_ms()))


def is_admitted(replicas: Replicas, caller: Caller) -> bool:
    return reason_of(replicas.apply(LeaseMessages(caller, "nowhere", 1, 1_000, 1_000))) is not Reason.UNAUTHENTICATED


def change_password(replicas: Replicas, caller: Caller) -> None:
    credential = replicas.machine.credential(caller.user)
    assert credential is not None
    assert replicas.apply(ChangePassword(caller, PASSWORD, credential.epoch)) == Done()


def test_external_sessions_need_an_existing_user_and_state_version_2() -> None:
    new, old = Replicas(), Replicas(version=versions.FIRST)
    assert is_admitted(new, external_caller(new))
    assert not is_admitted(new, external_caller(new, "unknown"))
    assert not is_admitted(old, external_caller(old))


def test_logged_out_session_id_is_not_accepted_as_an_external_session(replicas: Replicas) -> None:
    caller = replicas.session("short")
    replicas.logout(caller)
    assert not is_admitted(replicas, caller)


def test_password_change_ends_all_earlier_sessions_except_the_callers(replicas: Replicas) -> None:
    """All of this happens in one millisecond, because a stalled clock must not revive an ended session."""
    before = [external_caller(replicas) for _ in range(3)]
    change_password(replicas, before[0])
    assert [is_admitted(replicas, caller) for caller in before] == [True, False, False]
    after = external_caller(replicas)
    assert is_admitted(replicas, after)
    change_password(replicas, after)
    assert [is_admitted(replicas, caller) for caller in (*before, after)] == [False, False, False, True]


def test_recreated_user_inherits_no_sessions(replicas: Replicas) -> None:
    replicas.user("ann")
    change_password(replicas, replicas.root)
    old = external_caller(replicas, "ann")
    assert replicas.apply(DeleteUser(replicas.root, "ann")) == Done()
    assert not is_admitted(replicas, old)
    replicas.user("ann")
    assert not is_admitted(replicas, old)
    assert is_admitted(replicas, external_caller(replicas, "ann"))


def test_logout_requeues_messages_and_keeps_a_revocation_record_until_the_resume_window_ends(
    replicas: Replicas,
) -> None:
    caller = external_caller(replicas)
    quiet = replicas.machine.next_due_ms()
    replicas.publish("q")
    replicas.fetch(caller, "q")
    assert replicas.apply(CloseSession(caller, tokens_ms=TOKEN_MS)) == Done()
    assert replicas.machine.ready_messages("q") == 1
    remembered_ms = TOKEN_MS + limits.RESUME_WINDOW_MS
    replicas.tick(remembered_ms - 1)
    assert not is_admitted(replicas, caller)
    replicas.tick(1)
    assert replicas.machine.next_due_ms() == quiet, "nothing of it is left (S-9)"


def test_ending_all_sessions_includes_external_ones(replicas: Replicas) -> None:
    own, other = external_caller(replicas), external_caller(replicas)
    assert replicas.apply(EndSessions(own, "root")) == Moved(1)  # that of the fixture
    assert [is_admitted(replicas, each) for each in (own, other, replicas.root)] == [True, False, False]


def test_ending_one_external_session_requeues_its_messages_and_keeps_the_users_other_session(
    replicas: Replicas,
) -> None:
    one, other = external_caller(replicas), external_caller(replicas)
    replicas.publish("q", 2)
    for caller in (one, other):
        replicas.fetch(caller, "q", 1)
    assert replicas.apply(EndSessions(replicas.root, "root", one.consumer)) == Moved(1)
    assert [is_admitted(replicas, caller) for caller in (one, other)] == [False, True]
    assert replicas.machine.ready_messages("q") == 1


def test_lease_expiry_does_not_end_the_session(replicas: Replicas) -> None:
    caller = external_caller(replicas)
    before = replicas.machine.session_count()
    replicas.publish("q", 2)
    replicas.fetch(caller, "q", 1)
    assert replicas.machine.session_count() == before + 1
    replicas.tick(LEASE_MS)
    assert replicas.machine.ready_messages("q") == 2
    replicas.tick(limits.RESUME_WINDOW_MS)
    assert replicas.machine.session_count() == before
    assert len(replicas.fetch(caller, "q", 1)) == 1


def test_external_session_cannot_lease_messages_at_the_session_limit(
    replicas: Replicas, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "SESSIONS_PER_USER_MAX", replicas.machine.session_count())
    replicas.publish("q")
    caller = external_caller(replicas)
    assert reason_of(replicas.apply(LeaseMessages(caller, "q", 1, 1_000, LEASE_MS))) is Reason.LIMIT
    assert replicas.machine.ready_messages("q") == 1


def test_logout_is_rejected_when_the_revocation_table_is_full(
    replicas: Replicas, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "ENDED_SESSIONS_MAX", 1)
    first, second = external_caller(replicas), external_caller(replicas)
    assert replicas.apply(CloseSession(first)) == Done()
    assert reason_of(replicas.apply(CloseSession(second))) is Reason.LIMIT


def test_user_can_still_log_out_after_another_user_has_filled_the_revocation_table(
    replicas: Replicas, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "ENDED_SESSIONS_MAX", 8)
    replicas.user("ann")
    for user, allowed in (("root", 8), ("ann", 2)):
        for _ in range(allowed):
            assert replicas.apply(CloseSession(external_caller(replicas, user))) == Done()
        assert reason_of(replicas.apply(CloseSession(external_caller(replicas, user)))) is Reason.LIMIT
