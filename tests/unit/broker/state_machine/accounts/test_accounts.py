"""Administration of users and roles (U-1 to U-3), retries (G-4) and limits (Z-1)."""

import pytest

from sybline import limits
from sybline.state_machine.commands import (
    AssignRole,
    BootstrapAdmin,
    Caller,
    ChangePassword,
    CreateRole,
    CreateUser,
    DeleteRole,
    DeleteUser,
    OpenSession,
    PasswordHash,
    Permission,
    RenewPasswordHash,
    SetPassword,
    UnassignRole,
)
from sybline.state_machine.machine import StateMachine
from sybline.state_machine.replies import AnyReply, Done, Enqueued, Reason, Rejected
from tests.support.checkpoints import restarted
from tests.support.replicas import PASSWORD, Replicas, batch, consumer_named, reason_of, token_named

OTHER_PASSWORD = PasswordHash("scrypt", b"pepper", 32768, 8, 1, b"other")
FETCHING = (Permission("GetMessages", ("*",), ()),)
AGAIN = Done(changed=False)


@pytest.fixture
def replicas() -> Replicas:
    return Replicas()


def epoch(replicas: Replicas, username: str) -> int:
    credential = replicas.machine.credential(username)
    assert credential is not None
    return credential.epoch


def change_password(
    replicas: Replicas,
    caller: Caller,
    *,
    password: PasswordHash = OTHER_PASSWORD,
    already_current: bool = False,
    checked_epoch: int = 0,
) -> AnyReply:
    checked_epoch = checked_epoch or epoch(replicas, caller.user)
    return replicas.apply(ChangePassword(caller, password, checked_epoch, already_current))


def create_role(replicas: Replicas, name: str, raw: str = "{}") -> AnyReply:
    return replicas.apply(CreateRole(replicas.root, name, raw, FETCHING))


# --- the first administrator (U-1) ---
def test_a_new_cluster_has_no_user_until_the_first_administrator_is_created() -> None:
    machine = StateMachine()
    assert not machine.is_bootstrapped
    assert machine.user_names() == ()
    assert machine.credential("root") is None
    replicas = Replicas()
    assert replicas.machine.is_bootstrapped
    assert replicas.machine.vhost(0).user("root").roles == ("ROOT",)
    assert [credential.username for credential in replicas.machine.credentials()] == ["root"]


def test_the_first_administrator_is_never_recreated(replicas: Replicas) -> None:
    replicas.user("ann", "ROOT")
    assert change_password(replicas, replicas.root) == Done()
    assert replicas.apply(BootstrapAdmin("root", PASSWORD)) == AGAIN
    credential = replicas.machine.credential("root")
    assert credential is not None
    assert credential.password == OTHER_PASSWORD
    replicas.root = replicas.login("ann", "ann-2")
    assert replicas.apply(UnassignRole(replicas.root, "root", "ROOT")) == Done()
    assert replicas.apply(BootstrapAdmin("root", PASSWORD)) == AGAIN
    assert replicas.machine.vhost(0).user("root").roles == ()
    assert replicas.apply(DeleteUser(replicas.root, "root")) == Done()
    assert replicas.apply(BootstrapAdmin("root", PASSWORD)) == AGAIN
    assert replicas.machine.user_names() == ("ann",)


def test_deleted_users_stay_deleted_after_a_restart(replicas: Replicas) -> None:
    for name in ("ann", "bob"):
        replicas.user(name)
        assert replicas.apply(DeleteUser(replicas.root, name)) == Done()
    machine = restarted(replicas.machine)
    assert machine.user_names() == ("root",)
    assert machine.is_bootstrapped


# --- users ---
def test_duplicate_user_is_rejected_and_the_password_is_unchanged(replicas: Replicas) -> None:
    replicas.user("ann", "CONSUMER")
    before = replicas.machine.credential("ann")
    reply = replicas.apply(CreateUser(replicas.root, "ann", OTHER_PASSWORD))
    assert reply == Rejected(Reason.USER_EXISTS, "ann")
    assert replicas.machine.credential("ann") == before


def test_a_user_is_deleted_with_sessions_leases_and_idempotency_keys(replicas: Replicas) -> None:
    ann = replicas.user("ann", "PRODUCER", "CONSUMER")
    replicas.declare("q", retry_limit=1)
    replicas.apply(batch(ann, ("q", b"x"), key="once"))
    other = replicas.login("ann", "ann-2")
    sent = replicas.fetch(other, "q")
    assert replicas.counts("q") == (0, 1, 0)
    assert replicas.apply(DeleteUser(replicas.root, "ann")) == Done()
    assert replicas.counts("q") == (1, 0, 0), "returned, and not counted as a failure (S-5)"
    assert replicas.fetch(replicas.root, "q") == sent
    assert replicas.holder_of("ann") is None
    assert replicas.holder_of("ann-2") is None
    assert replicas.machine.session_count() == 1
    new = replicas.user("ann", "PRODUCER")
    again = replicas.apply(batch(new, ("q", b"x"), key="once"))
    assert isinstance(again, Enqueued)
    assert not again.duplicate


def test_recreated_user_inherits_no_roles_sessions_or_pending_logins(replicas: Replicas) -> None:
    replicas.user("ann", "ROOT", "PRODUCER")
    old_epoch = epoch(replicas, "ann")
    replicas.apply(DeleteUser(replicas.root, "ann"))
    assert replicas.apply(CreateUser(replicas.root, "ann", PASSWORD)) == Done()
    assert replicas.machine.vhost(0).user("ann").roles == ()
    assert replicas.machine.caller_of(token_named("ann"), "ann") is None
    late = OpenSession("ann", old_epoch, token_named("late"), consumer_named("late"), 1_000)
    assert reason_of(replicas.apply(late)) is Reason.INVALID_LOGIN


def test_last_user_cannot_be_deleted(replicas: Replicas) -> None:
    assert replicas.apply(DeleteUser(replicas.root, "root")) == Rejected(Reason.LAST_USER)


def test_last_root_user_cannot_lose_the_role(replicas: Replicas) -> None:
    replicas.user("ann", "ADMIN")
    assert replicas.apply(DeleteUser(replicas.root, "root")) == Rejected(Reason.LAST_ROOT)
    reply = replicas.apply(UnassignRole(replicas.root, "root", "ROOT"))
    assert reply == Rejected(Reason.LAST_ROOT)
    replicas.apply(AssignRole(replicas.root, "ann", "ROOT"))
    assert replicas.apply(UnassignRole(replicas.root, "root", "ROOT")) == Done()
    assert reason_of(create_role(replicas, "r")) is Reason.FORBIDDEN


@pytest.mark.parametrize("role", ["DENY", "no-unassigning"])
def test_last_root_user_able_to_unassign_roles_cannot_be_locked_out(replicas: Replicas, role: str) -> None:
    """Otherwise one assignment could lock out all users for ever."""
    admin = replicas.user("ann", "ADMIN")
    replicas.user("bob", "ROOT")
    denial = (Permission("UnassignRole", (), ("*",)),)
    replicas.apply(CreateRole(replicas.root, "no-unassigning", "{}", denial))
    assert replicas.apply(AssignRole(admin, "bob", role)) == Done()
    for command in (
        AssignRole(admin, "root", role),
        AssignRole(replicas.root, "root", role),
        UnassignRole(replicas.root, "root", "ROOT"),
        DeleteUser(replicas.root, "root"),
    ):
        assert replicas.apply(command) == Rejected(Reason.LAST_ROOT)
    assert replicas.apply(AssignRole(admin, "root", "PRODUCER")) == Done()
    assert replicas.apply(UnassignRole(replicas.root, "bob", role)) == Done()
    assert replicas.apply(AssignRole(admin, "root", role)) == Done()


def test_a_user_may_delete_itself(replicas: Replicas) -> None:
    ann = replicas.user("ann", "ADMIN")
    assert replicas.apply(DeleteUser(ann, "ann")) == Done()
    assert reason_of(replicas.apply(DeleteUser(ann, "ann"))) is Reason.UNAUTHENTICATED


def test_only_root_grants_or_revokes_root_or_deletes_its_holder(replicas: Replicas) -> None:
    admin = replicas.user("ann", "ADMIN")
    replicas.user("bob", "ROOT")

    def denied(action: str, subject: str) -> Rejected:
        return Rejected(Reason.FORBIDDEN, subject, (action,))

    for user in ("ann", "bob", "unknown"):
        reply = replicas.apply(AssignRole(admin, user, "ROOT"))
        assert reply == denied("AssignRole", "ROOT")
        reply = replicas.apply(UnassignRole(admin, user, "ROOT"))
        assert reply == denied("UnassignRole", "ROOT")
    assert replicas.apply(DeleteUser(admin, "bob")) == denied("DeleteUser", "bob")
    assert replicas.apply(AssignRole(admin, "ann", "PRODUCER")) == Done()
    assert replicas.apply(DeleteUser(replicas.root, "bob")) == Done()


# --- passwords ---
def test_only_one_of_two_concurrent_password_changes_succeeds(replicas: Replicas) -> None:
    first, second = replicas.session("first"), replicas.session("second")
    checked = epoch(replicas, "root")
    assert change_password(replicas, first, checked_epoch=checked) == Done()
    reply = change_password(replicas, second, checked_epoch=checked)
    assert reason_of(reply) is Reason.UNAUTHENTICATED, "its session has ended"
    reply = change_password(replicas, first, password=PASSWORD, checked_epoch=checked)
    assert reply == Rejected(Reason.INVALID_LOGIN)
    credential = replicas.machine.credential("root")
    assert credential is not None
    assert credential.password == OTHER_PASSWORD
    assert credential.epoch > checked


def test_password_rehash_is_not_treated_as_a_password_change_and_keeps_sessions(replicas: Replicas) -> None:
    ann, checked = replicas.user("ann"), epoch(replicas, "ann")
    assert replicas.apply(RenewPasswordHash("ann", checked, OTHER_PASSWORD)) == Done()
    credential = replicas.machine.credential("ann")
    assert credential is not None
    assert (credential.password, credential.epoch) == (OTHER_PASSWORD, checked)
    assert replicas.holder_of("ann") == ann


def test_password_rehash_is_ignored_if_the_password_changed_or_the_user_does_not_exist(replicas: Replicas) -> None:
    checked = epoch(replicas, "root")
    assert change_password(replicas, replicas.root) == Done()
    for name, at in (("root", checked), ("nobody", checked)):
        assert replicas.apply(RenewPasswordHash(name, at, PASSWORD)) == Done(changed=False)
    credential = replicas.machine.credential("root")
    assert credential is not None
    assert credential.password == OTHER_PASSWORD


def test_a_password_change_ends_the_other_sessions_at_once(replicas: Replicas) -> None:
    ann = replicas.user("ann", "ROOT")
    other = replicas.login("ann", "other")
    replicas.login("ann", "ann-again", resume="ann")
    replicas.declare("q", retry_limit=1)
    sent = replicas.publish("q")
    replicas.fetch(other, "q")
    old_epoch = epoch(replicas, "ann")
    assert change_password(replicas, ann) == Done()
    assert replicas.holder_of("other") is None
    assert replicas.holder_of("ann") == replicas.holder_of("ann-again") == ann
    assert replicas.fetch(ann, "q") == sent, "its leases have returned, uncounted"
    late = OpenSession("ann", old_epoch, token_named("late"), consumer_named("late"), 1_000)
    assert replicas.apply(late) == Rejected(Reason.INVALID_LOGIN)
    assert replicas.holder_of("root") == replicas.root


def test_role_change_applies_immediately_to_every_session(replicas: Replicas) -> None:
    callers = replicas.user("ann", "PRODUCER"), replicas.login("ann", "other")
    replicas.declare("q")
    assert all(replicas.publish("q", by=caller) for caller in callers)
    replicas.apply(UnassignRole(replicas.root, "ann", "PRODUCER"))
    for caller in callers:
        assert reason_of(replicas.apply(batch(caller, ("q", b"x")))) is Reason.FORBIDDEN
    replicas.apply(AssignRole(replicas.root, "ann", "PRODUCER"))
    assert all(replicas.publish("q", by=caller) for caller in callers)


# --- roles ---
def test_role_creation_is_idempotent_and_a_conflict_is_rejected(replicas: Replicas) -> None:
    assert create_role(replicas, "r", "one") == Done()
    assert create_role(replicas, "r", "one") == AGAIN
    assert create_role(replicas, "r", "two") == Rejected(Reason.ROLE_EXISTS, "r")
    assert "r" in replicas.machine.role_names()


@pytest.mark.parametrize("name", ["ROOT", "ADMIN", "PRODUCER", "CONSUMER", "DENY"])
def test_a_built_in_role_can_neither_be_replaced_nor_deleted(replicas: Replicas, name: str) -> None:
    assert create_role(replicas, name, "") == Rejected(Reason.ROLE_EXISTS, name)
    reply = replicas.apply(DeleteRole(replicas.root, name))
    assert reply == Rejected(Reason.ROLE_BUILT_IN, name)


def test_a_role_is_deleted_only_when_no_user_has_it(replicas: Replicas) -> None:
    create_role(replicas, "r")
    replicas.user("ann", "r")
    delete = DeleteRole(replicas.root, "r")
    assert replicas.apply(delete) == Rejected(Reason.ROLE_ASSIGNED, "r")
    replicas.apply(DeleteUser(replicas.root, "ann"))
    assert replicas.apply(delete) == Done()
    assert "r" not in replicas.machine.role_names()


def test_a_role_assigned_twice_is_gone_after_one_unassignment(replicas: Replicas) -> None:
    replicas.user("ann", "CONSUMER")
    assert replicas.apply(AssignRole(replicas.root, "ann", "CONSUMER")) == AGAIN
    assert replicas.apply(UnassignRole(replicas.root, "ann", "CONSUMER")) == Done()
    assert replicas.machine.vhost(0).user("ann").roles == ()


def test_assignment_error_names_the_missing_user_or_role(replicas: Replicas) -> None:
    replicas.user("ann")
    no_user, no_role = Rejected(Reason.USER_NOT_FOUND, "x"), Rejected(Reason.ROLE_NOT_FOUND, "x")
    for command in (AssignRole, UnassignRole):
        assert replicas.apply(command(replicas.root, "x", "ROOT")) == no_user
        assert replicas.apply(command(replicas.root, "ann", "x")) == no_role
    reply = replicas.apply(UnassignRole(replicas.root, "ann", "ADMIN"))
    assert reply == Rejected(Reason.ROLE_NOT_ASSIGNED, "ADMIN", ("ann",))
    assert replicas.apply(DeleteUser(replicas.root, "x")) == no_user
    assert replicas.apply(DeleteRole(replicas.root, "x")) == no_role


# --- repeats by the same session (G-4 b) ---
def test_retried_deletion_succeeds_only_for_the_same_session_within_the_retry_window(replicas: Replicas) -> None:
    create_role(replicas, "r")
    replicas.user("ann", "CONSUMER")
    other = replicas.session("other")
    for command, reason in (
        (UnassignRole(replicas.root, "ann", "CONSUMER"), Reason.ROLE_NOT_ASSIGNED),
        (DeleteUser(replicas.root, "ann"), Reason.USER_NOT_FOUND),
        (DeleteRole(replicas.root, "r"), Reason.ROLE_NOT_FOUND),
    ):
        assert replicas.apply(command) == Done()
        replicas.now_ms += limits.RETRY_WINDOW_MS
        assert replicas.apply(command) == AGAIN
        by_other = type(command)(other, *_fields(command)[1:])
        assert reason_of(replicas.apply(by_other)) is reason
        replicas.now_ms += 1
        assert reason_of(replicas.apply(command)) is reason


def _fields(command: UnassignRole | DeleteUser | DeleteRole) -> tuple[object, ...]:
    return tuple(getattr(command, name) for name in command.__struct_fields__)


def test_deleting_a_recreated_user_or_unassigning_a_reassigned_role_is_not_treated_as_a_retry(
    replicas: Replicas,
) -> None:
    unassign = UnassignRole(replicas.root, "ann", "CONSUMER")
    for _ in range(2):
        assert replicas.apply(CreateUser(replicas.root, "ann", PASSWORD)) == Done()
        for _ in range(2):
            assert replicas.apply(AssignRole(replicas.root, "ann", "CONSUMER")) == Done()
            assert replicas.apply(unassign) == Done()
            assert replicas.apply(unassign) == AGAIN
        assert replicas.apply(DeleteUser(replicas.root, "ann")) == Done()
        assert replicas.apply(DeleteUser(replicas.root, "ann")) == AGAIN


def test_a_retried_creation_of_a_user_succeeds_only_with_the_same_password(replicas: Replicas) -> None:
    replicas.apply(CreateUser(replicas.root, "ann", PASSWORD))
    same = CreateUser(replicas.root, "ann", PASSWORD, epoch(replicas, "ann"))
    assert replicas.apply(same) == AGAIN
    assert reason_of(replicas.apply(CreateUser(replicas.root, "ann", PASSWORD))) is (Reason.USER_EXISTS)
    other = replicas.session("other")
    by_other = CreateUser(other, "ann", PASSWORD, epoch(replicas, "ann"))
    assert reason_of(replicas.apply(by_other)) is Reason.USER_EXISTS
    change_password(replicas, _with_permission_to_change(replicas, "ann"))
    assert reason_of(replicas.apply(same)) is Reason.USER_EXISTS
    replicas.tick(limits.RETRY_WINDOW_MS + 1)
    late = CreateUser(replicas.root, "ann", PASSWORD, epoch(replicas, "ann"))
    assert reason_of(replicas.apply(late)) is Reason.USER_EXISTS


def _with_permission_to_change(replicas: Replicas, username: str) -> Caller:
    replicas.apply(AssignRole(replicas.root, username, "ADMIN"))
    return replicas.login(username, username)


def test_a_retried_password_change_succeeds_for_the_same_session(replicas: Replicas) -> None:
    ann = replicas.user("ann", "ADMIN")
    guess = change_password(replicas, ann, already_current=True)
    assert guess == Rejected(Reason.INVALID_LOGIN), "it has not changed it"
    assert change_password(replicas, ann) == Done()
    assert change_password(replicas, ann, already_current=True) == AGAIN
    stale = change_password(replicas, ann, already_current=True, checked_epoch=1)
    assert stale == Rejected(Reason.INVALID_LOGIN)
    other = replicas.login("ann", "other")
    assert change_password(replicas, other, already_current=True) == Rejected(Reason.INVALID_LOGIN)


def test_retry_deduplication_covers_only_the_newest_operations_of_a_session(
    replicas: Replicas, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "RETRY_OPERATIONS_MAX", 4)  # creations count as well
    for name in ("a", "b", "c"):
        replicas.apply(CreateUser(replicas.root, name, PASSWORD))
    for name in ("a", "b", "c"):
        replicas.apply(DeleteUser(replicas.root, name))
    for name in ("x", "y"):
        replicas.apply(CreateUser(replicas.root, name, PASSWORD))
    replies = [replicas.apply(DeleteUser(replicas.root, name)) for name in ("a", "b", "c")]
    assert replies == [Rejected(Reason.USER_NOT_FOUND, "a"), AGAIN, AGAIN]


def test_deduplication_records_of_account_commands_expire_and_are_deleted_on_logout(replicas: Replicas) -> None:
    empty = replicas.machine.next_due_ms()
    replicas.user("ann")
    create_role(replicas, "r")
    admin = replicas.session("admin")
    assert replicas.machine.next_due_ms() == replicas.now_ms + limits.RETRY_WINDOW_MS + 1
    replicas.tick(limits.RETRY_WINDOW_MS)
    assert replicas.apply(DeleteRole(admin, "r")) == Done()
    replicas.tick(1)  # the memory of root is over, that of the other is not
    assert replicas.machine.next_due_ms() == replicas.now_ms + limits.RETRY_WINDOW_MS
    replicas.logout(admin)
    assert replicas.machine.next_due_ms() == empty


def test_deduplication_records_of_a_session_expire_relative_to_its_latest_operation(replicas: Replicas) -> None:
    other = replicas.session("other")
    for caller, name in ((replicas.root, "ann"), (other, "bob"), (replicas.root, "ann")):
        replicas.now_ms += 1_000
        assert replicas.apply(CreateUser(caller, name, PASSWORD)) == Done()
        assert replicas.apply(DeleteUser(caller, name)) == Done()
    replicas.tick(limits.RETRY_WINDOW_MS - 500)
    assert replicas.apply(DeleteUser(replicas.root, "ann")) == AGAIN
    assert reason_of(replicas.apply(DeleteUser(other, "bob"))) is Reason.USER_NOT_FOUND


# --- limits (Z-1) ---
def test_user_and_role_limits_are_enforced_and_reported(replicas: Replicas, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "USERS_MAX", 2)
    monkeypatch.setattr(limits, "ROLES_MAX", 1)
    monkeypatch.setattr(limits, "ROLES_PER_USER_MAX", 2)
    replicas.user("ann", "ADMIN", "PRODUCER")
    reply = replicas.apply(CreateUser(replicas.root, "bob", PASSWORD))
    assert reply == Rejected(Reason.LIMIT, "users", (2,))
    reply = replicas.apply(AssignRole(replicas.root, "ann", "CONSUMER"))
    assert reply == Rejected(Reason.LIMIT, "roles of a user", (2,))
    assert create_role(replicas, "r") == Done()
    assert create_role(replicas, "s") == Rejected(Reason.LIMIT, "roles", (1,))
    assert create_role(replicas, "r") == AGAIN, "what exists is no new one"


# --- a new password for another user ---
def test_password_reset_by_an_administrator_ends_the_users_sessions_and_keeps_its_roles(replicas: Replicas) -> None:
    admin, ann = replicas.user("admin", "ADMIN"), replicas.user("ann", "PRODUCER")
    before = epoch(replicas, "ann")
    assert replicas.apply(SetPassword(admin, "ann", OTHER_PASSWORD)) == Done()
    credential = replicas.machine.credential("ann")
    assert credential is not None
    assert credential.password == OTHER_PASSWORD
    assert credential.epoch > before, "a login that compared the old password is refused"
    assert replicas.machine.vhost(0).user("ann").roles == ("PRODUCER",)
    assert reason_of(replicas.apply(batch(ann, ("k", b"x")))) is Reason.UNAUTHENTICATED
    assert reason_of(replicas.apply(SetPassword(admin, "nobody", OTHER_PASSWORD))) is Reason.USER_NOT_FOUND


def test_password_reset_needs_create_delete_and_assign_permissions(replicas: Replicas) -> None:
    """Resetting a password gives access to all roles of that user."""
    actions = ("CreateUser", "DeleteUser", "AssignRole")
    replicas.user("ann", "PRODUCER")
    for lacking in actions:
        permissions = tuple(Permission(action, ("*",), ()) for action in actions if action != lacking)
        assert replicas.apply(CreateRole(replicas.root, f"no-{lacking}", lacking, permissions)) == Done()
        caller = replicas.user(f"without-{lacking}", f"no-{lacking}")
        assert replicas.apply(SetPassword(caller, "ann", OTHER_PASSWORD)) == Rejected(Reason.FORBIDDEN, "", (lacking,))


def test_only_root_can_reset_a_root_password(replicas: Replicas) -> None:
    admin = replicas.user("admin", "ADMIN")
    refused = replicas.apply(SetPassword(admin, "root", OTHER_PASSWORD))
    assert refused == Rejected(Reason.FORBIDDEN, "root", ("ChangePassword",))
    replicas.user("second", "ROOT")
    assert replicas.apply(SetPassword(replicas.root, "second", OTHER_PASSWORD)) == Done()
