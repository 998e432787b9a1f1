"""Changing roles (A-6) and sessions (S-11, S-12) that are in use."""

from sybline.state_machine.commands import AssignRole, EndSessions, Permission, RenewSession, ReplaceRole
from sybline.state_machine.permissions.actions import Action
from sybline.state_machine.permissions.messages import PerformAction
from sybline.state_machine.replies import Done, Moved, Reason, Rejected, SessionOpened
from tests.support.replicas import START_MS, Replicas, consumer_named, reason_of, token_named

READING = (Permission("GetMessages", ("*",), ()),)
PURGING = (Permission("PurgeQueue", ("q",), ()),)


def test_replaced_role_applies_immediately_to_all_its_users() -> None:
    replicas = Replicas()
    assert replicas.apply(ReplaceRole(replicas.root, "clerk", "1", READING)) == Done()
    ann = replicas.user("ann", "clerk")
    assert replicas.apply(ReplaceRole(replicas.root, "clerk", "2", PURGING)) == Done()
    assert replicas.apply(ReplaceRole(replicas.root, "clerk", "3", PURGING)) == Done(changed=False)
    assert replicas.machine.decide(ann, PerformAction(Action.PURGE_QUEUE, ("q",))) is None
    assert replicas.machine.decide(ann, PerformAction(Action.GET_MESSAGES, ("q",))) is not None


def test_replacing_an_assigned_role_needs_the_assign_permission() -> None:
    replicas = Replicas()
    replicas.apply(ReplaceRole(replicas.root, "maker", "", (Permission("CreateRole", ("*",), ()),)))
    replicas.apply(ReplaceRole(replicas.root, "free", "", READING))
    maker = replicas.user("maker", "maker")
    assert replicas.apply(ReplaceRole(maker, "free", "", PURGING)) == Done()
    refused = replicas.apply(ReplaceRole(maker, "maker", "", PURGING))
    assert refused == Rejected(Reason.FORBIDDEN, "", ("AssignRole",))


def test_replacing_a_role_cannot_lock_out_the_last_root_user() -> None:
    replicas = Replicas()
    replicas.apply(ReplaceRole(replicas.root, "extra", "", READING))
    replicas.user("ann", "ROOT", "extra")
    denying = (Permission("UnassignRole", (), ("*",)),)
    assert replicas.apply(ReplaceRole(replicas.root, "extra", "", denying)) == Done(), "root can still take it back"
    replicas.apply(ReplaceRole(replicas.root, "all", "", READING))
    assert replicas.apply(AssignRole(replicas.root, "root", "all")) == Done()
    assert reason_of(replicas.apply(ReplaceRole(replicas.root, "all", "", denying))) is Reason.LAST_ROOT
    assert reason_of(replicas.apply(ReplaceRole(replicas.root, "ROOT", "", READING))) is Reason.ROLE_BUILT_IN


def test_ending_sessions_of_other_users_needs_a_permission() -> None:
    replicas = Replicas()
    replicas.declare("q")
    ann = replicas.user("ann", "CONSUMER")
    second, third = replicas.login("ann", "second"), replicas.login("ann", "third")
    replicas.publish("q")
    replicas.fetch(third, "q")
    assert replicas.apply(EndSessions(ann, "ann", second.consumer)) == Moved(1)
    assert replicas.holder_of("second") is None
    assert replicas.apply(EndSessions(ann, "ann")) == Moved(1)
    assert (replicas.holder_of("third"), replicas.holder_of("ann")) == (None, ann)
    assert replicas.counts("q") == (1, 0, 0), "what a session held goes back"
    assert reason_of(replicas.apply(EndSessions(ann, "root"))) is Reason.FORBIDDEN
    assert replicas.apply(EndSessions(replicas.root, "ann", consumer_named("second"))) == Moved(0)
    assert replicas.apply(EndSessions(replicas.root, "ann")) == Moved(1)
    assert reason_of(replicas.apply(EndSessions(replicas.root, "nobody"))) is Reason.USER_NOT_FOUND


def test_renewal_extends_a_token_but_not_an_expired_one() -> None:
    replicas = Replicas()
    caller = replicas.login("root", "short", token_ms=1_000)
    replicas.tick(900)
    renewed = replicas.apply(RenewSession(caller, token_named("short"), 1_000))
    assert renewed == SessionOpened(caller.consumer, START_MS + 1_900, resumed=True)
    replicas.tick(900)
    assert replicas.holder_of("short") == caller
    replicas.tick(200)
    assert reason_of(replicas.apply(RenewSession(caller, token_named("short"), 1_000))) is Reason.UNAUTHENTICATED
