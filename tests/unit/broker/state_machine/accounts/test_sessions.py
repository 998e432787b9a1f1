"""Sessions: login, tokens, resume, logout, expiry, and what becomes of leases (S-1 to S-9, N-7)."""

from dataclasses import dataclass

import pytest
from hypothesis import HealthCheck, settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, invariant, rule

from sybline import limits
from sybline.state_machine.commands import Caller, CloseSession, DeleteUser, LeaseMessages, OpenSession
from sybline.state_machine.replies import AckResult, Done, Reason, Rejected, SessionOpened
from tests.support.replicas import LEASE_MS, Replicas, consumer_named, failures_of, reason_of, token_named

TOKEN_MS = 60_000


@pytest.fixture
def replicas() -> Replicas:
    replicas = Replicas()
    replicas.declare("q", retry_limit=1, dead_letter=True)
    return replicas


def refusal(replicas: Replicas, caller: Caller) -> Reason:
    """Return why a command on an unknown queue is rejected. The session is checked before the queue."""
    return reason_of(replicas.apply(LeaseMessages(caller, "nowhere", 1, 1_000, 1_000)))


# --- login and tokens (S-1, S-2) ---
def test_login_creates_a_replicated_session(replicas: Replicas) -> None:
    reply = replicas.open_session("root", "new", token_ms=TOKEN_MS)
    consumer = consumer_named("new")
    assert reply == SessionOpened(consumer, replicas.now_ms + TOKEN_MS, resumed=False)
    assert replicas.holder_of("new", "root") == Caller("root", consumer)
    assert replicas.holder_of("new") == Caller("root", consumer)


def test_token_is_valid_only_for_its_user(replicas: Replicas) -> None:
    replicas.user("ann")
    assert replicas.holder_of("ann", "ann") is not None
    assert replicas.holder_of("ann", "root") is None
    assert replicas.holder_of("unknown", "ann") is None


def test_token_expires_exactly_at_its_deadline(replicas: Replicas) -> None:
    caller = replicas.login("root", "short", token_ms=TOKEN_MS)
    replicas.tick(TOKEN_MS - 1)
    assert replicas.holder_of("short") == caller
    assert replicas.machine.next_due_ms() == replicas.now_ms + 1
    assert replicas.tick(1) == 1, "a tick carries log time on"
    assert replicas.holder_of("short") is None
    assert refusal(replicas, caller) is Reason.UNAUTHENTICATED


@pytest.mark.parametrize("username", ["root", "unknown"])
def test_a_login_with_an_outdated_or_unknown_credential_is_rejected(replicas: Replicas, username: str) -> None:
    command = OpenSession(username, 77, token_named("t"), consumer_named("t"), TOKEN_MS)
    assert replicas.apply(command) == Rejected(Reason.INVALID_LOGIN)
    assert replicas.holder_of("t") is None


def test_login_with_a_missing_or_duplicate_id_is_an_internal_error(replicas: Replicas) -> None:
    credential = replicas.machine.credential("root")
    assert credential is not None
    for token, consumer in (
        (token_named("t"), b""),
        (token_named("t"), replicas.root.consumer),
        (b"", consumer_named("t")),
        (token_named("root"), consumer_named("t")),
    ):
        reply = replicas.apply(OpenSession("root", credential.epoch, token, consumer, TOKEN_MS))
        assert reply == Rejected(Reason.INTERNAL, "ValueError")
    assert replicas.machine.session_count() == 1


# --- logout (S-5) ---
def test_logout_ends_only_its_own_session_on_all_replicas(replicas: Replicas) -> None:
    older, newer = replicas.session("older"), replicas.session("newer")
    replicas.logout(newer)
    assert replicas.holder_of("newer") is None
    assert refusal(replicas, newer) is Reason.UNAUTHENTICATED
    assert replicas.holder_of("older") == older
    assert refusal(replicas, older) is Reason.QUEUE_NOT_FOUND
    again = CloseSession(newer)
    assert reason_of(replicas.apply(again)) is Reason.UNAUTHENTICATED


def test_logout_requeues_unacked_messages_immediately_without_counting_a_failed_attempt(replicas: Replicas) -> None:
    caller = replicas.session("consumer")
    sent = replicas.publish("q", 2)
    replicas.fetch(caller, "q")
    replicas.logout(caller)
    assert replicas.counts("q") == (2, 0, 0)
    assert replicas.counts("q-dlq") == (0, 0, 0)
    assert replicas.fetch(replicas.root, "q") == sent


def test_deleting_a_user_ends_its_sessions_and_requeues_messages_without_counting_a_failed_attempt(
    replicas: Replicas,
) -> None:
    callers = replicas.user("ann", "CONSUMER"), replicas.login("ann", "ann-2")
    replicas.publish("q", 2)
    for caller in callers:
        replicas.fetch(caller, "q", 1)
    assert replicas.apply(DeleteUser(replicas.root, "ann")) == Done()
    assert replicas.counts("q") == (2, 0, 0)
    assert all(refusal(replicas, caller) is Reason.UNAUTHENTICATED for caller in callers)


def test_deleting_a_user_is_immediate_and_its_unacked_messages_are_requeued_in_batches(
    replicas: Replicas, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Requeuing 200,000 leases in one command would block every member for 5 s."""
    monkeypatch.setattr(limits, "MOVES_PER_COMMAND_MAX", 3)
    monkeypatch.setattr(limits, "EXPIRIES_PER_TICK_MAX", 3)
    callers = replicas.user("ann", "CONSUMER"), replicas.login("ann", "ann-2")
    sent = [position for size in range(8) for position in replicas.publish("q", body=b"x" * size)]
    for caller in callers:
        replicas.fetch(caller, "q", 4)
    assert replicas.apply(DeleteUser(replicas.root, "ann")) == Done()
    assert replicas.counts("q") == (3, 5, 0)
    assert all(refusal(replicas, caller) is Reason.UNAUTHENTICATED for caller in callers)
    assert all(replicas.holder_of(name) is None for name in ("ann", "ann-2"))
    assert replicas.tick(LEASE_MS) > 1, "also when they would have ended by themselves meanwhile"
    assert replicas.counts("q") == (8, 0, 0)
    assert replicas.counts("q-dlq") == (0, 0, 0), "none of it counted as a failed attempt"
    assert replicas.machine.session_count() == 1
    assert replicas.fetch(replicas.root, "q") == sent


# --- expiry (S-4, S-9) ---
def test_resumed_session_keeps_leases_after_token_expiry(replicas: Replicas) -> None:
    caller = replicas.login("root", "short", token_ms=1_000)
    sent = replicas.publish("q", 2)
    replicas.fetch(caller, "q", lease_ms=200_000)
    replicas.tick(100_000)
    assert replicas.counts("q") == (0, 2, 0)
    assert replicas.login("root", "second", resume="short") == caller
    assert replicas.settle(caller, "q", sent[:1]) == AckResult(1)
    assert replicas.fetch(caller, "q", repeated=True) == sent[1:]


def test_lease_keeps_its_deadline_after_token_expiry(replicas: Replicas) -> None:
    caller = replicas.login("root", "short", token_ms=1_000)
    replicas.publish("q")
    replicas.fetch(caller, "q", lease_ms=50_000)
    replicas.tick(49_999)
    assert replicas.counts("q") == (0, 1, 0)
    replicas.tick(1)
    assert replicas.counts("q-dlq") == (1, 0, 0), "a failed attempt at the limit of one"


def test_unacked_messages_count_a_failed_attempt_once_their_expired_session_can_no_longer_be_resumed(
    replicas: Replicas,
) -> None:
    caller = replicas.login("root", "short", token_ms=1_000)
    replicas.publish("q")
    replicas.fetch(caller, "q", lease_ms=3_000_000)
    replicas.tick(1_000 + limits.RESUME_WINDOW_MS - 1)
    assert replicas.counts("q") == (0, 1, 0)
    replicas.tick(1)
    assert replicas.counts("q") == (0, 0, 0)
    assert replicas.counts("q-dlq") == (1, 0, 0)


def test_expired_sessions_are_removed_from_the_state_in_batches(
    replicas: Replicas, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "EXPIRIES_PER_TICK_MAX", 7)
    due_ms, before = replicas.machine.next_due_ms(), len(replicas.machine.dump())
    for number in range(40):
        replicas.login("root", f"short-{number}", token_ms=1_000 + number % 3)
    assert replicas.machine.session_count() == 41
    replicas.tick(2_000)
    assert replicas.machine.session_count() == 41
    assert replicas.tick(limits.RESUME_WINDOW_MS) == 6, "in portions: 40 sessions, 7 a tick"
    assert replicas.machine.session_count() == 1
    assert replicas.machine.next_due_ms() == due_ms
    assert len(replicas.machine.dump()) <= before


# --- resume (S-6, S-7) ---
def test_resume_keeps_the_consumer_id_and_repeated_acks_stay_idempotent(replicas: Replicas) -> None:
    caller = replicas.login("root", "t1")
    sent = replicas.publish("q")
    replicas.fetch(caller, "q")
    replicas.settle(caller, "q", sent)
    reply = replicas.open_session("root", "t2", token_ms=TOKEN_MS, resume="t1")
    assert reply == SessionOpened(caller.consumer, replicas.now_ms + TOKEN_MS, resumed=True)
    assert replicas.settle(caller, "q", sent) == AckResult(1)
    assert replicas.machine.session_count() == 2
    new = replicas.session("new")
    assert failures_of(replicas.settle(new, "q", sent)) == {sent[0]: Reason.MESSAGE_NOT_FOUND}


def test_expired_token_works_for_a_grace_period_after_a_resume(replicas: Replicas) -> None:
    caller = replicas.login("root", "old", token_ms=1_000)
    sent = replicas.publish("q", 2)
    replicas.fetch(caller, "q", lease_ms=1_000_000)
    replicas.tick(1_000)
    assert replicas.holder_of("old") is None
    replicas.login("root", "new", token_ms=1_800_000, resume="old")
    assert replicas.holder_of("old") == replicas.holder_of("new") == caller
    replicas.tick(limits.OLD_TOKEN_GRACE_MS - 1)
    assert replicas.holder_of("old") == caller
    assert replicas.settle(caller, "q", sent) == AckResult(2)
    replicas.tick(1)
    assert replicas.holder_of("old") is None
    assert replicas.holder_of("new") == caller


def test_resume_does_not_shorten_the_old_tokens_lifetime(replicas: Replicas) -> None:
    long_ms = limits.OLD_TOKEN_GRACE_MS + 50_000
    caller = replicas.login("root", "old", token_ms=long_ms)
    replicas.login("root", "new", resume="old")
    replicas.tick(long_ms - 1)
    assert replicas.holder_of("old") == caller
    replicas.tick(1)
    assert replicas.holder_of("old") is None


@pytest.mark.parametrize("token", ["old", "new"])
def test_logout_of_a_resumed_session_revokes_both_old_and_new_token(replicas: Replicas, token: str) -> None:
    replicas.login("root", "old")
    replicas.login("root", "new", resume="old")
    caller = replicas.holder_of(token)
    assert caller is not None
    replicas.logout(caller)
    assert replicas.holder_of("old") is None
    assert replicas.holder_of("new") is None


def test_no_session_is_resumed_with_a_foreign_unknown_revoked_or_outdated_token(replicas: Replicas) -> None:
    replicas.user("ann")
    revoked = replicas.session("revoked")
    replicas.logout(revoked)
    replicas.login("root", "outdated", token_ms=1_000)
    replicas.tick(1_000 + limits.RESUME_WINDOW_MS)
    for number, older in enumerate(("ann", "unknown", "revoked", "outdated")):
        reply = replicas.open_session("root", f"plain-{number}", resume=older)
        assert isinstance(reply, SessionOpened)
        assert not reply.resumed
        assert reply.consumer == consumer_named(f"plain-{number}")


def test_session_can_be_resumed_only_until_the_resume_window_ends(replicas: Replicas) -> None:
    caller = replicas.login("root", "old", token_ms=1_000)
    replicas.now_ms += 1_000 + limits.RESUME_WINDOW_MS - 1
    assert replicas.login("root", "new", resume="old", token_ms=1_000) == caller
    # Its last token is the old one, by the grace; then it is over, though no tick came yet.
    replicas.now_ms += limits.OLD_TOKEN_GRACE_MS + limits.RESUME_WINDOW_MS
    assert replicas.login("root", "late", resume="new") != caller
    replicas.tick()
    assert replicas.holder_of("new") is None


def test_oldest_token_is_evicted_at_the_per_session_limit(replicas: Replicas, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "TOKENS_PER_SESSION_MAX", 3)
    caller = replicas.login("root", "t0")
    for number in range(1, 5):
        assert replicas.login("root", f"t{number}", resume=f"t{number - 1}") == caller
    held = [name for name in ("t0", "t1", "t2", "t3", "t4") if replicas.holder_of(name)]
    assert held == ["t2", "t3", "t4"]
    assert replicas.machine.session_count() == 2


def test_token_used_to_resume_is_not_evicted(replicas: Replicas, monkeypatch: pytest.MonkeyPatch) -> None:
    """Legacy clients keep sending their first token for some methods (wire §5 row 4)."""
    monkeypatch.setattr(limits, "TOKENS_PER_SESSION_MAX", 3)
    replicas.login("root", "t0")
    for number in range(1, 5):
        replicas.login("root", f"t{number}", resume="t0")
        assert replicas.holder_of("t0") is not None


def test_session_expiry_ignores_evicted_tokens(replicas: Replicas, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "TOKENS_PER_SESSION_MAX", 1)
    monkeypatch.setattr(limits, "OLD_TOKEN_GRACE_MS", 10)
    replicas.login("root", "long", token_ms=10**9)
    replicas.login("root", "short", token_ms=1_000, resume="long")
    replicas.tick(1_000 + limits.RESUME_WINDOW_MS)
    assert replicas.machine.session_count() == 1


# --- limits (S-8) ---
def test_state_version_1_rejects_logins_above_the_session_limits(monkeypatch: pytest.MonkeyPatch) -> None:
    replicas = Replicas(version=1)
    monkeypatch.setattr(limits, "SESSIONS_MAX", 4)
    monkeypatch.setattr(limits, "SESSIONS_PER_USER_MAX", 3)
    replicas.user("ann")
    replicas.session("second")
    third = replicas.session("third")
    reply = replicas.open_session("ann", "ann-2")
    assert reply == Rejected(Reason.LIMIT, "sessions", (4,))
    assert replicas.login("root", "third-again", resume="third") == third, "is no further session"
    replicas.logout(replicas.login("ann", "ann-again", resume="ann"))
    reply = replicas.open_session("root", "fourth")
    assert reply == Rejected(Reason.LIMIT, "sessions of a user", (3,))
    assert replicas.machine.session_count() == 3
    assert replicas.login("ann", "ann-3")


def test_per_user_session_limit_evicts_the_longest_idle_session_without_unacked_messages(
    replicas: Replicas, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Jobs that never log out do not lock out their user, nor the administrator (S-8)."""
    monkeypatch.setattr(limits, "SESSIONS_PER_USER_MAX", 4)
    replicas.publish("q")
    worker = replicas.session("leases a message")
    replicas.fetch(worker, "q")
    publisher = replicas.session("publishes")
    for number in range(6):
        replicas.now_ms += 60_000
        replicas.publish("q", by=publisher)
        replicas.publish("q", by=replicas.session(f"job {number}"))
    replicas.now_ms += 60_000
    assert replicas.session("administrator")
    assert replicas.machine.session_count() == 4
    alive = ("leases a message", "publishes", "job 5", "administrator")
    assert all(replicas.holder_of(name) for name in alive)
    assert replicas.holder_of("root") is None


def test_login_at_the_per_user_session_limit_is_rejected_if_every_session_has_unacked_messages(
    replicas: Replicas, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "SESSIONS_PER_USER_MAX", 2)
    replicas.publish("q", 2)
    replicas.fetch(replicas.root, "q", 1)
    second = replicas.session("second")
    sent = replicas.fetch(second, "q", 1)
    assert replicas.open_session("root", "third") == Rejected(Reason.LIMIT, "sessions of a user", (2,))
    replicas.settle(second, "q", sent)
    assert replicas.session("third")
    assert replicas.holder_of("second") is None


def test_cluster_session_limit_evicts_sessions_of_any_user(replicas: Replicas, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "SESSIONS_MAX", 3)
    replicas.user("ann")
    replicas.now_ms += 60_000
    assert replicas.login("root", "second")
    replicas.publish("q", by=replicas.root)
    assert replicas.login("root", "third")
    assert replicas.holder_of("ann") is None


# --- against a plain model ---
@dataclass
class ModelSession:
    user: str
    consumer: bytes
    tokens: dict[str, int]

    def ends_ms(self) -> int:
        return max(self.tokens.values()) + limits.RESUME_WINDOW_MS


USERS = ("root", "ann")


class SessionsAgainstModel(RuleBasedStateMachine):
    """Two users log in, resume, log out and let time pass. Each token always belongs to the session that it should."""

    def __init__(self) -> None:
        super().__init__()
        self.replicas = Replicas()
        self.replicas.user("ann")
        self.sessions = [ModelSession(name, consumer_named(name), {name: 2 * 10**12}) for name in USERS]
        self.issued = list(USERS)

    def _find(self, token: str) -> ModelSession | None:
        return next((one for one in self.sessions if token in one.tokens), None)

    @rule(user=st.sampled_from(USERS), token_ms=st.sampled_from((1_000, 30_000, 400_000)), data=st.data())
    def log_in(self, user: str, token_ms: int, data: st.DataObject) -> None:
        older = data.draw(st.sampled_from(("", *self.issued[-6:])), label="older token")
        now_ms = self.replicas.now_ms
        token = f"token-{len(self.issued)}"
        reply = self.replicas.open_session(user, token, token_ms=token_ms, resume=older)
        session = self._find(older)
        is_resumed = session is not None and session.user == user and now_ms < session.ends_ms()
        if session is None or not is_resumed:
            session = ModelSession(user, consumer_named(token), {})
            self.sessions.append(session)
        else:
            grace_ms = now_ms + limits.OLD_TOKEN_GRACE_MS
            session.tokens[older] = max(session.tokens[older], grace_ms)
        session.tokens[token] = now_ms + token_ms
        self.issued.append(token)
        assert reply == SessionOpened(session.consumer, now_ms + token_ms, is_resumed)

    @rule(data=st.data())
    def log_out(self, data: st.DataObject) -> None:
        token = data.draw(st.sampled_from(self.issued[-6:]), label="token")
        session = self._find(token)
        if session is None:
            return
        reply = self.replicas.apply(CloseSession(Caller(session.user, session.consumer)))
        if max(session.tokens.values()) > self.replicas.now_ms:
            assert reply == Done()
            self.sessions.remove(session)
        else:
            assert reply == Rejected(Reason.UNAUTHENTICATED)

    @rule(after_ms=st.sampled_from((1, 999, 1_000, 29_000, 299_999, 300_000, 450_000)))
    def pass_time(self, after_ms: int) -> None:
        self.replicas.tick(after_ms)
        now_ms = self.replicas.now_ms
        self.sessions = [session for session in self.sessions if now_ms < session.ends_ms()]

    @invariant()
    def tokens_agree(self) -> None:
        assert self.replicas.machine.session_count() == len(self.sessions)
        now_ms = self.replicas.now_ms
        for token in self.issued:
            session = self._find(token)
            holder = None
            if session is not None and now_ms < session.tokens[token]:
                holder = Caller(session.user, session.consumer)
            assert self.replicas.holder_of(token) == holder, token


SessionsAgainstModel.TestCase.settings = settings(
    max_examples=80, stateful_step_count=30, deadline=None, suppress_health_check=list(HealthCheck)
)
TestSessionsAgainstModel = pytest.mark.slow(SessionsAgainstModel.TestCase)
