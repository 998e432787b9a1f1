"""Queues and users that a controller manages: owners, conditional deletion and password rotation (M-1 to M-6)."""

from typing import Any

import pytest
from msgspec.structs import replace

from sybline.state_machine.commands import (
    ApplyUser,
    AssignRole,
    CreateUser,
    DeleteOwnedQueue,
    DeleteQueue,
    DeleteUser,
    Owner,
    PasswordHash,
    Permission,
    ReleaseUser,
    RenewPasswordHash,
    ResetAccess,
    SetClaim,
    SetPassword,
    SetQueueOwner,
)
from sybline.state_machine.permissions.actions import Action
from sybline.state_machine.permissions.questions import AccessQuery
from sybline.state_machine.replies import AnyReply, Done, Reason, Rejected
from tests.support.replicas import PASSWORD, Replicas

ONE, TWO, NONE = Owner("one", "data"), Owner("two", ""), Owner("", "")
FIRST, SECOND, THIRD = (replace(PASSWORD, digest=name) for name in (b"first", b"second", b"third"))
READING = (Permission("GetMessages", ("orders",), ()),)
GRACE_MS = 60_000


@pytest.fixture
def replicas() -> Replicas:
    """Return replicas with the queue `orders` and its dead letters, which `ONE` owns."""
    replicas = Replicas()
    replicas.declare("orders", dead_letter=True)
    assert replicas.apply(SetQueueOwner(replicas.root, "orders", ONE, "")) == Done()
    return replicas


def apply_user(replicas: Replicas, password: PasswordHash | None = FIRST, **fields: Any) -> AnyReply:
    command = ApplyUser(replicas.root, "ann", ONE, "", (), "{}", READING, password, "1", GRACE_MS)
    return replicas.apply(replace(command, **fields))


def restore(replicas: Replicas) -> None:
    assert replicas.apply(ResetAccess("root", None)) == Done()
    replicas.root = replicas.session("after the restore")


def passwords(replicas: Replicas) -> tuple[PasswordHash, PasswordHash | None]:
    credential = replicas.machine.credential("ann")
    assert credential is not None
    return credential.password, credential.without_expired_previous(replicas.now_ms).previous


def test_a_queue_changes_its_owner_only_by_compare_and_set(replicas: Replicas) -> None:
    root, machine = replicas.root, replicas.machine
    assert replicas.apply(SetQueueOwner(root, "orders", ONE, "")) == Done(changed=False), "a retry"
    for owner in (TWO, NONE):
        assert replicas.apply(SetQueueOwner(root, "orders", owner, "")) == Rejected(
            Reason.OTHER_OWNER, "orders", ("one",)
        )
    assert replicas.apply(SetQueueOwner(root, "orders", TWO, "one")) == Done()
    assert machine.queue_owner("orders") == machine.queue_owner("orders-dlq") == TWO
    assert replicas.apply(SetQueueOwner(root, "orders-dlq", ONE, "")) == Rejected(
        Reason.IS_DEAD_LETTER, "orders-dlq", ("orders",)
    )
    assert replicas.apply(SetQueueOwner(root, "orders", NONE, "two")) == Done()
    assert machine.queue_owner("orders") is None


def test_a_queue_or_user_that_is_recreated_has_no_owner(replicas: Replicas) -> None:
    apply_user(replicas)
    replicas.apply(DeleteQueue(replicas.root, "orders"))
    replicas.apply(DeleteUser(replicas.root, "ann"))
    replicas.declare("orders")
    replicas.user("ann")
    assert (replicas.machine.queue_owner("orders"), replicas.machine.user_owner("ann")) == (None, None)
    assert replicas.apply(DeleteOwnedQueue(replicas.root, "orders", "one", False)) == Rejected(
        Reason.OTHER_OWNER, "orders", ("",)
    )
    assert replicas.apply(ReleaseUser(replicas.root, "ann", "one", True)) == Rejected(Reason.OTHER_OWNER, "ann", ("",))


def test_message_in_any_state_prevents_delete_if_empty(replicas: Replicas) -> None:
    root = replicas.root
    delete, kept = DeleteOwnedQueue(root, "orders", "one", True), Rejected(Reason.QUEUE_NOT_EMPTY, "orders", (1,))
    positions = replicas.publish("orders")
    assert replicas.apply(delete) == kept
    replicas.fetch(root, "orders")
    assert replicas.apply(delete) == kept
    replicas.give_back(root, "orders", positions, delays_ms=[10])
    assert replicas.apply(delete) == kept
    replicas.tick(10)
    replicas.discard(root, "orders", replicas.fetch(root, "orders"))
    assert replicas.apply(delete) == kept
    replicas.settle(root, "orders-dlq", replicas.fetch(root, "orders-dlq"))
    assert replicas.apply(delete) == Done()
    assert replicas.apply(delete) == Done(changed=False)
    assert replicas.machine.vhost(0).queue_names() == []


def test_only_the_owning_controller_can_delete_an_owned_queue_and_its_dead_letter_queue(replicas: Replicas) -> None:
    root = replicas.root
    replicas.publish("orders", 3)
    replicas.discard(root, "orders", replicas.fetch(root, "orders", 1))
    assert replicas.apply(DeleteOwnedQueue(root, "orders", "two", False)) == Rejected(
        Reason.OTHER_OWNER, "orders", ("one",)
    )
    assert replicas.apply(DeleteOwnedQueue(root, "orders", "one", False)) == Done()
    assert (replicas.machine.vhost(0).queue_names(), replicas.machine.deleted_messages) == ([], 3)


def test_apply_user_sets_roles_and_permissions_but_does_not_enable_a_disabled_user(replicas: Replicas) -> None:
    machine = replicas.machine
    assert apply_user(replicas, None) == Rejected(Reason.USER_NOT_FOUND, "ann")
    assert apply_user(replicas, roles=("typo",)) == Rejected(Reason.ROLE_NOT_FOUND, "typo")
    assert apply_user(replicas, roles=("PRODUCER",)) == Done()
    assert machine.vhost(0).user("ann").roles == ("PRODUCER", "user.ann")
    assert machine.vhost(0).may("ann", AccessQuery(Action.GET_MESSAGES, "orders"))
    assert apply_user(replicas, owner=TWO) == Rejected(Reason.OTHER_OWNER, "ann", ("one",))
    assert apply_user(replicas, None, permissions=()) == Done()
    assert not machine.vhost(0).may("ann", AccessQuery(Action.GET_MESSAGES, "orders"))
    replicas.apply(AssignRole(replicas.root, "ann", "DENY"))
    assert apply_user(replicas) == Done()
    assert machine.vhost(0).user("ann").roles == ("DENY", "user.ann")


def test_user_restored_from_a_backup_is_disabled_until_its_controller_sets_a_password(replicas: Replicas) -> None:
    machine = replicas.machine
    apply_user(replicas)
    apply_user(replicas, SECOND)
    replicas.user("unowned", "CONSUMER")
    restore(replicas)
    assert [machine.vhost(0).may(name, AccessQuery(Action.GET_MESSAGES, "orders")) for name in ("ann", "unowned")] == [
        False,
        True,
    ]
    assert apply_user(replicas, None) == Done()
    assert not machine.vhost(0).may("ann", AccessQuery(Action.GET_MESSAGES, "orders"))
    revoked = replicas.login("ann", "revoked")
    assert apply_user(replicas, THIRD) == Done()
    assert (machine.vhost(0).user("ann").roles, passwords(replicas)) == (("user.ann",), (THIRD, None))
    assert replicas.apply(DeleteQueue(revoked, "orders")) == Rejected(Reason.UNAUTHENTICATED)
    apply_user(replicas, FIRST)
    assert passwords(replicas) == (FIRST, THIRD), "later rotations have their grace period"


@pytest.mark.parametrize("is_before", [True, False])
def test_user_disabled_by_an_administrator_stays_disabled_across_a_restore(replicas: Replicas, is_before: bool) -> None:
    apply_user(replicas)
    if not is_before:
        restore(replicas)
    assert replicas.apply(AssignRole(replicas.root, "ann", "DENY")) == Done()
    if is_before:
        restore(replicas)
    assert apply_user(replicas) == Done()
    assert "DENY" in replicas.machine.vhost(0).user("ann").roles


def test_controller_cannot_manage_root_users_its_own_user_or_shared_roles(replicas: Replicas) -> None:
    replicas.user("boss", "ROOT")
    admin = replicas.user("admin", "ADMIN")
    assert apply_user(replicas, username="boss") == Rejected(Reason.USER_PROTECTED, "boss")
    assert apply_user(replicas, username="admin", caller=admin) == Rejected(Reason.USER_PROTECTED, "admin")
    assert apply_user(replicas, roles=("ROOT",)) == Rejected(Reason.USER_PROTECTED, "ann")
    apply_user(replicas)
    replicas.user("bob", "user.ann")
    assert apply_user(replicas, permissions=()) == Rejected(Reason.ROLE_ASSIGNED, "user.ann")


def test_a_rotation_keeps_sessions_and_the_previous_password_for_the_grace_period(replicas: Replicas) -> None:
    apply_user(replicas)
    assert passwords(replicas) == (FIRST, None)
    session, before = replicas.login("ann", "ann"), replicas.machine.credential("ann")
    assert before is not None
    apply_user(replicas, SECOND, password_version="2")
    assert replicas.apply(RenewPasswordHash("ann", before.epoch, FIRST)) == Done(changed=False)
    replicas.tick(GRACE_MS - 1)
    apply_user(replicas, SECOND, password_version="3")
    assert passwords(replicas) == (SECOND, FIRST)
    replicas.tick(1)
    assert passwords(replicas) == (SECOND, None)
    assert replicas.machine.has_session(session)
    apply_user(replicas, THIRD)
    apply_user(replicas, THIRD, grace_ms=0)
    assert passwords(replicas) == (THIRD, None), "a shorter grace period applies at once"


def test_original_password_stays_valid_after_two_rotations_with_an_empty_password_version(
    replicas: Replicas,
) -> None:
    apply_user(replicas)
    apply_user(replicas, SECOND, password_version="")
    apply_user(replicas, THIRD, password_version="")
    assert passwords(replicas) == (THIRD, FIRST)


def test_controller_rotates_an_existing_users_password_with_a_grace_period_and_reverts_manual_resets(
    replicas: Replicas,
) -> None:
    replicas.apply(CreateUser(replicas.root, "ann", FIRST))
    apply_user(replicas, SECOND)
    assert passwords(replicas) == (SECOND, FIRST)
    replicas.apply(SetPassword(replicas.root, "ann", THIRD))
    assert passwords(replicas) == (THIRD, None)
    apply_user(replicas, SECOND)
    assert passwords(replicas) == (SECOND, None)


def test_owning_controller_can_orphan_a_user_or_delete_it_with_its_role(replicas: Replicas) -> None:
    root, machine = replicas.root, replicas.machine
    apply_user(replicas)
    assert replicas.apply(ReleaseUser(root, "ann", "two", True)) == Rejected(Reason.OTHER_OWNER, "ann", ("one",))
    assert replicas.apply(ReleaseUser(root, "ann", "one", False)) == Done()
    assert (machine.user_owner("ann"), machine.vhost(0).user("ann").roles) == (None, ("user.ann",))
    apply_user(replicas)
    assert replicas.apply(ReleaseUser(root, "ann", "one", True)) == Done()
    assert replicas.apply(ReleaseUser(root, "ann", "one", True)) == Done(changed=False)
    assert machine.vhost(0).user("ann") is None
    assert "user.ann" not in machine.role_names()


def test_every_command_of_a_controller_needs_its_permissions(replicas: Replicas) -> None:
    apply_user(replicas)
    bob = replicas.user("bob", "PRODUCER", "CONSUMER")
    for reply in (
        replicas.apply(SetQueueOwner(bob, "orders", NONE, "one")),
        replicas.apply(DeleteOwnedQueue(bob, "orders", "one", False)),
        apply_user(replicas, caller=bob),
        replicas.apply(ReleaseUser(bob, "ann", "one", False)),
    ):
        assert isinstance(reply, Rejected)
        assert reply.reason is Reason.FORBIDDEN


def test_setting_and_releasing_an_ownership_claim_are_idempotent() -> None:
    replicas = Replicas()
    for owner in ("controller", ""):
        command = SetClaim(replicas.root, "exchange/x", Owner(owner, ""), "" if owner else "controller")
        assert [replicas.apply(command), replicas.apply(command)] == [Done(), Done(changed=False)]
