"""Permissions (A-1 to A-5): custom and built-in roles, access lists, and the order of checks."""

from collections.abc import Callable, Sequence

import pytest
from hypothesis import HealthCheck, settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, invariant, rule

from sybline.state_machine import versions
from sybline.state_machine.commands import (
    Ack,
    AnyCommand,
    AssignRole,
    Bind,
    Caller,
    ChangePassword,
    ChangeRoles,
    CreateRole,
    CreateUser,
    DeclareQueue,
    DeleteQueue,
    DeleteRole,
    DeleteUser,
    LeaseMessages,
    Nack,
    NewRole,
    Permission,
    Purge,
    RaiseVersion,
    Redrive,
    Reject,
    SetQueueAccess,
    UnassignRole,
    Unbind,
)
from sybline.state_machine.permissions.actions import ADMIN_ACTIONS, ANY, KEY_ACTIONS, QUEUE_ACTIONS, Action
from sybline.state_machine.permissions.messages import PerformAction
from sybline.state_machine.replies import Done, Leased, Moved, Reason, Rejected
from tests.support.replicas import PASSWORD, Replicas, batch, reason_of

EVERY = tuple(Action)
BUILT_IN = {
    "ROOT": EVERY,
    "ADMIN": (*ADMIN_ACTIONS, Action.PURGE_QUEUE, Action.REDRIVE_QUEUE),
    "PRODUCER": (Action.SUBMIT_MESSAGE, Action.SUBMIT_BATCHED_MESSAGES),
    "CONSUMER": (Action.GET_MESSAGES, Action.ACK, Action.BATCH_ACK),
    "DENY": (),
}
# Every command that needs a permission, on things that do not exist: (action, entity named, command)
GUARDED: tuple[tuple[Action, str, Callable[[Caller], AnyCommand]], ...] = (
    (Action.SUBMIT_BATCHED_MESSAGES, "k", lambda who: batch(who, ("k", b"x"))),
    (Action.GET_MESSAGES, "q", lambda who: LeaseMessages(who, "q", 1, 1_000, 1_000)),
    (Action.ACK, "q", lambda who: Ack(who, "q", ())),
    (Action.BATCH_ACK, "q", lambda who: Ack(who, "q", (), True)),
    (Action.ACK, "q", lambda who: Nack(who, "q", ())),
    (Action.BATCH_ACK, "q", lambda who: Nack(who, "q", (), True)),
    (Action.BATCH_ACK, "q", lambda who: Reject(who, "q", ())),
    (Action.PURGE_QUEUE, "q", lambda who: Purge(who, "q")),
    (Action.REDRIVE_QUEUE, "q", lambda who: Redrive(who, "q", 1)),
    (Action.CREATE_QUEUE, "", lambda who: DeclareQueue(who, "q", "q", 1, 1, False)),
    (Action.DELETE_QUEUE, "", lambda who: DeleteQueue(who, "q")),
    (Action.ADD_ROUTING_KEY, "", lambda who: Bind(who, "q", "k")),
    (Action.DELETE_ROUTING_KEY, "", lambda who: Unbind(who, "q", "k")),
    (Action.MANAGE_QUEUE_ACCESS, "", lambda who: SetQueueAccess(who, "q", (), ())),
    (Action.CREATE_USER, "", lambda who: CreateUser(who, "eve", PASSWORD)),
    (Action.DELETE_USER, "", lambda who: DeleteUser(who, "eve")),
    (Action.CREATE_ROLE, "", lambda who: CreateRole(who, "r2", "{}", ())),
    (Action.DELETE_ROLE, "", lambda who: DeleteRole(who, "r2")),
    (Action.ASSIGN_ROLE, "", lambda who: AssignRole(who, "eve", "r2")),
    (Action.UNASSIGN_ROLE, "", lambda who: UnassignRole(who, "eve", "r2")),
)


@pytest.fixture
def replicas() -> Replicas:
    return Replicas()


def role(replicas: Replicas, name: str, *permissions: Permission) -> None:
    assert replicas.apply(CreateRole(replicas.root, name, name, permissions)) == Done()


def allow(action: Action, *entities: str, deny: Sequence[str] = ()) -> Permission:
    return Permission(action.value, entities, tuple(deny))


def denied(action: Action, entity: str = "") -> Rejected:
    return Rejected(Reason.FORBIDDEN, entity, (action.value,))


# --- roles ---
@pytest.mark.parametrize("name", BUILT_IN)
def test_built_in_role_grants_exactly_its_specified_actions(replicas: Replicas, name: str) -> None:
    caller = replicas.user("ann", name)
    for action in Action:
        entities = () if action in ADMIN_ACTIONS else ("anything",)
        refused = replicas.machine.decide(caller, PerformAction(action, entities))
        assert (refused is None) is (
            action in BUILT_IN[name] or (action is Action.CHANGE_PASSWORD and name != "DENY")
        ), action


def test_table_of_tested_commands_covers_every_action_except_known_exceptions() -> None:
    assert len(QUEUE_ACTIONS) + len(KEY_ACTIONS) + len(ADMIN_ACTIONS) == len(Action)
    unguarded = set(Action) - {action for action, _, _ in GUARDED}
    edge_only = {Action.PEEK_QUEUE, Action.LIST_ACCOUNTS, Action.MANAGE_CLUSTER}
    assert unguarded - edge_only == {Action.SUBMIT_MESSAGE, Action.CHANGE_PASSWORD}


def test_own_password_needs_no_role_but_a_role_can_deny_it(replicas: Replicas) -> None:
    role(replicas, "shared", Permission("ChangePassword", (), (ANY,)))
    ann, bob = replicas.user("ann"), replicas.user("bob", "shared")
    assert replicas.apply(ChangePassword(ann, PASSWORD, replicas.machine.credential("ann").epoch)) == Done()
    assert replicas.apply(ChangePassword(bob, PASSWORD, 1)) == denied(Action.CHANGE_PASSWORD, "")


def test_user_is_created_with_all_its_roles_or_not_at_all(replicas: Replicas) -> None:
    ann = replicas.user("ann", "ADMIN")
    for wrong in ("mistyped", "ROOT"):
        assert isinstance(replicas.apply(CreateUser(ann, "new", PASSWORD, roles=("CONSUMER", wrong))), Rejected)
    assert replicas.machine.vhost(0).user("new") is None
    assert replicas.apply(CreateUser(ann, "new", PASSWORD, roles=("CONSUMER", "PRODUCER", "CONSUMER"))) == Done()
    assert replicas.machine.vhost(0).user("new").roles == ("CONSUMER", "PRODUCER")


def test_new_role_needs_its_permissions_and_replaces_no_role(replicas: Replicas) -> None:
    role(replicas, "hiring", *(Permission(each, (ANY,), ()) for each in ("CreateUser", "AssignRole", "DeleteUser")))
    ann, bob = replicas.user("ann", "ADMIN"), replicas.user("bob", "hiring")
    new = NewRole("user.new", "{}", (Permission("GetMessages", (ANY,), ()),))
    for command in (CreateUser(bob, "new", PASSWORD, 0, (new.name,), new), AssignRole(bob, "bob", new.name, new)):
        assert replicas.apply(command) == denied(Action.CREATE_ROLE, "")
    assert replicas.apply(CreateUser(ann, "new", PASSWORD, 0, (new.name,), new)) == Done()
    other = NewRole(new.name, "{ }", (Permission("PurgeQueue", (ANY,), ()),))
    assert replicas.apply(AssignRole(ann, "bob", new.name, other)) == Rejected(Reason.ROLE_EXISTS, new.name)
    assert replicas.apply(DeleteUser(bob, "new", with_personal_roles=True)) == Done()
    assert new.name in replicas.machine.role_names()


def test_roles_change_together_or_not_at_all_even_if_the_caller_loses_its_permissions(replicas: Replicas) -> None:
    ann = replicas.user("ann", "ADMIN", "PRODUCER")
    for wrong in ("mistyped", "ROOT"):
        assert isinstance(replicas.apply(ChangeRoles(ann, "ann", ("CONSUMER", wrong), ("PRODUCER",))), Rejected)
    assert replicas.machine.vhost(0).user("ann").roles == ("ADMIN", "PRODUCER")
    assert replicas.apply(ChangeRoles(ann, "ann", ("CONSUMER",), ("ADMIN", "PRODUCER", "absent"))) == Done()
    assert replicas.machine.vhost(0).user("ann").roles == ("CONSUMER",)


@pytest.mark.parametrize(("action", "entity", "command"), GUARDED)
def test_every_command_needs_its_permission_and_no_other(
    replicas: Replicas, action: Action, entity: str, command: Callable[[Caller], AnyCommand]
) -> None:
    caller = replicas.user("ann")
    assert replicas.apply(command(caller)) == denied(action, entity)
    role(replicas, "just-this", allow(action, ANY))
    replicas.apply(AssignRole(replicas.root, "ann", "just-this"))
    reply = replicas.apply(command(caller))
    assert not (isinstance(reply, Rejected) and reply.reason is Reason.FORBIDDEN)
    others = tuple(allow(other, ANY) for other in Action if other is not action)
    role(replicas, "all-but-this", *others)
    nearly = replicas.user("bob", "all-but-this")
    assert replicas.apply(command(nearly)) == denied(action, entity)


def test_deny_of_one_queue_overrides_a_wildcard_allow(replicas: Replicas) -> None:
    role(replicas, "most", allow(Action.GET_MESSAGES, ANY, deny=("q1",)))
    caller = replicas.user("ann", "most", "CONSUMER")
    for queue in ("q1", "q2"):
        replicas.declare(queue)
        replicas.publish(queue)
    fetch = LeaseMessages(caller, "q1", 1, 1_000, 1_000)
    assert replicas.apply(fetch) == denied(Action.GET_MESSAGES, "q1")
    assert replicas.counts("q1") == (1, 0, 0)
    assert len(replicas.fetch(caller, "q2")) == 1


def test_deny_in_one_role_overrides_other_roles(replicas: Replicas) -> None:
    caller = replicas.user("ann", "PRODUCER", "DENY")
    replicas.declare("q")
    assert replicas.apply(batch(caller, ("q", b"x"))) == denied(Action.SUBMIT_BATCHED_MESSAGES, "q")
    replicas.apply(UnassignRole(replicas.root, "ann", "DENY"))
    assert replicas.publish("q", by=caller)


def test_one_denied_routing_key_denies_the_whole_batch(replicas: Replicas) -> None:
    role(replicas, "some", allow(Action.SUBMIT_BATCHED_MESSAGES, "a", "b"))
    caller = replicas.user("ann", "some")
    for queue in ("a", "b", "c"):
        replicas.declare(queue)
    reply = replicas.apply(batch(caller, ("a", b"1"), ("c", b"2"), ("b", b"3")))
    assert reply == denied(Action.SUBMIT_BATCHED_MESSAGES, "c")
    assert replicas.counts("a") == (0, 0, 0)


def test_a_redrive_needs_the_permission_on_source_and_target(replicas: Replicas) -> None:
    role(replicas, "half", allow(Action.REDRIVE_QUEUE, "q-dlq"))
    caller = replicas.user("ann", "half")
    replicas.declare("q", dead_letter=True)
    reply = replicas.apply(Redrive(caller, "q-dlq", 1, "q"))
    assert reply == denied(Action.REDRIVE_QUEUE, "q")
    assert replicas.apply(Redrive(caller, "q-dlq", 1)) == Moved(0)


def test_a_command_that_comes_after_a_revocation_in_the_log_is_denied(replicas: Replicas) -> None:
    caller = replicas.user("ann", "PRODUCER")
    replicas.declare("q")
    at_the_door = replicas.machine.decide(caller, PerformAction(Action.SUBMIT_BATCHED_MESSAGES, ("q",)))
    assert at_the_door is None
    replicas.apply(UnassignRole(replicas.root, "ann", "PRODUCER"))
    assert reason_of(replicas.apply(batch(caller, ("q", b"x")))) is Reason.FORBIDDEN


def test_caller_with_a_mismatched_name_or_session_is_rejected(replicas: Replicas) -> None:
    ann, bob = replicas.user("ann", "ROOT"), replicas.user("bob", "ROOT")
    for caller in (Caller("ann", bob.consumer), Caller("nobody", ann.consumer)):
        assert reason_of(replicas.apply(DeleteQueue(caller, "q"))) is Reason.UNAUTHENTICATED


def test_denial_is_the_same_whether_a_role_was_unassigned_or_never_held(replicas: Replicas) -> None:
    had, never = replicas.user("ann", "CONSUMER"), replicas.user("bob")
    replicas.apply(UnassignRole(replicas.root, "ann", "CONSUMER"))
    replies = {replicas.apply(LeaseMessages(who, "q", 1, 1_000, 1_000)) for who in (had, never)}
    assert replies == {denied(Action.GET_MESSAGES, "q")}


def test_without_permission_known_and_unknown_names_are_denied_alike(replicas: Replicas) -> None:
    caller = replicas.user("ann", "PRODUCER", "CONSUMER")
    replicas.user("bob", "CONSUMER")
    for command, action in ((AssignRole, "AssignRole"), (UnassignRole, "UnassignRole")):
        replies = {
            replicas.apply(command(caller, user, name))
            for user in ("bob", "unknown")
            for name in ("CONSUMER", "ROOT", "unknown")
        }
        assert replies == {denied(Action(action))}


def test_invalid_role_that_reaches_the_state_machine_is_an_internal_error(replicas: Replicas) -> None:
    broken = (
        (Permission("FlyAway", (ANY,), ()),),
        (Permission("CreateUser", ("q",), ()),),
        (Permission("CreateUser", (ANY,), (ANY,)),),
        (Permission("GetMessages", (), ()),),
        (Permission("GetMessages", ("",), ()),),
        (allow(Action.ACK, "q"), allow(Action.ACK, "r")),
    )
    for permissions in broken:
        reply = replicas.apply(CreateRole(replicas.root, "bad", "{}", permissions))
        assert reply == Rejected(Reason.INTERNAL, "ValueError")
    assert "bad" not in replicas.machine.role_names()


# --- access lists (A-5) ---
def test_access_list_admits_only_its_listed_users_and_roles(replicas: Replicas) -> None:
    replicas.declare("q")
    role(replicas, "team", allow(Action.ACK, "nothing"))
    ann = replicas.user("ann", "PRODUCER", "CONSUMER")
    bob = replicas.user("bob", "PRODUCER", "CONSUMER", "team")
    access = SetQueueAccess(replicas.root, "q", ("ann",), ("role:team",))
    assert replicas.apply(access) == Done()
    assert replicas.apply(access) == Done(changed=False)
    assert replicas.publish("q", by=ann)
    assert replicas.apply(batch(bob, ("q", b"x"))) == denied(Action.SUBMIT_BATCHED_MESSAGES, "q")
    fetch = LeaseMessages(ann, "q", 1, 1_000, 1_000)
    assert replicas.apply(fetch) == denied(Action.GET_MESSAGES, "q")
    assert replicas.fetch(bob, "q")
    assert replicas.machine.access_list("q") == (("ann",), ("role:team",))
    replicas.apply(UnassignRole(replicas.root, "bob", "team"))
    assert reason_of(replicas.apply(LeaseMessages(bob, "q", 1, 1_000, 1_000))) is Reason.FORBIDDEN


def test_access_list_entry_does_not_override_a_denying_role(replicas: Replicas) -> None:
    replicas.declare("q")
    caller = replicas.user("ann", "CONSUMER", "DENY")
    replicas.apply(SetQueueAccess(replicas.root, "q", (), ("ann",)))
    fetch = LeaseMessages(caller, "q", 1, 1_000, 1_000)
    assert replicas.apply(fetch) == denied(Action.GET_MESSAGES, "q")


def test_fanout_publish_is_denied_if_the_access_list_of_one_target_queue_excludes_the_user(replicas: Replicas) -> None:
    replicas.declare("open", key="k")
    replicas.declare("closed", key="k")
    caller = replicas.user("ann", "PRODUCER")
    replicas.apply(SetQueueAccess(replicas.root, "closed", ("root",), ()))
    reply = replicas.apply(batch(caller, ("k", b"x")))
    assert reply == denied(Action.SUBMIT_BATCHED_MESSAGES, "closed")
    assert replicas.counts("open") == (0, 0, 0)


def test_deleting_the_only_user_on_an_access_list_does_not_open_the_queue_to_everyone(replicas: Replicas) -> None:
    replicas.declare("q")
    replicas.user("ann", "CONSUMER")
    replicas.apply(SetQueueAccess(replicas.root, "q", ("ann",), ("ann",)))
    replicas.apply(DeleteUser(replicas.root, "ann"))
    assert replicas.machine.access_list("q") == (("role:DENY",), ("role:DENY",))
    for name in ("ann", "bob"):  # the new ann is another one (U-3)
        caller = replicas.user(name, "CONSUMER")
        assert reason_of(replicas.apply(LeaseMessages(caller, "q", 1, 1_000, 1_000))) is Reason.FORBIDDEN


def test_recreated_role_is_not_on_the_old_access_lists(replicas: Replicas) -> None:
    replicas.declare("q")
    replicas.apply(SetQueueAccess(replicas.root, "q", (), ("role:team",)))
    fetch = LeaseMessages(replicas.user("ann", "CONSUMER"), "q", 1, 1_000, 1_000)
    for is_listed in (True, False):
        role(replicas, "team", allow(Action.ACK, "nothing"))
        replicas.apply(AssignRole(replicas.root, "ann", "team"))
        assert isinstance(replicas.apply(fetch), Leased) is is_listed
        replicas.apply(UnassignRole(replicas.root, "ann", "team"))
        assert replicas.apply(DeleteRole(replicas.root, "team")) == Done()


# --- patterns ---
def test_trailing_star_matches_a_prefix_once_all_members_support_patterns() -> None:
    """Release 0.1.0 reads `secret.*` as a literal name. That rule applies until all members are upgraded."""
    replicas = Replicas(version=versions.ROLE_PATTERNS - 1)
    role(replicas, "press", allow(Action.SUBMIT_MESSAGE, ANY, deny=("secret.*", "s3", "plan*")))
    role(replicas, "news", allow(Action.GET_MESSAGES, "news.*", "n", deny=("news.old*",)))
    caller = replicas.user("ann", "press", "news")

    def permitted(action: Action, *names: str) -> list[str]:
        return [name for name in names if replicas.machine.decide(caller, PerformAction(action, (name,))) is None]

    keys = ("secret.plans", "secret.", "secret", "s3", "s33", "plan")
    queues = ("news.a", "news.old", "news.older", "n", "nn")
    assert permitted(Action.SUBMIT_MESSAGE, *keys) == ["secret.plans", "secret.", "secret", "s33", "plan"]
    assert permitted(Action.GET_MESSAGES, *queues) == ["n"]
    assert replicas.apply(RaiseVersion(versions.ROLE_PATTERNS)) == Done()
    assert permitted(Action.SUBMIT_MESSAGE, *keys) == ["secret", "s33"]
    assert permitted(Action.GET_MESSAGES, *queues) == ["news.a", "n"]


# --- against a plain model ---
ENTITIES = ("a", "ab", "b", "bc")
MODEL_ACTIONS = (Action.GET_MESSAGES, Action.SUBMIT_BATCHED_MESSAGES, Action.CREATE_QUEUE)
USERS = ("ann", "bob")
ROLES = ("r1", "r2", "r3", "r4")
Statements = dict[str, list[tuple[str, str]]]  # action -> ("allow" or "deny", entity)


def statements() -> st.SearchStrategy[Statements]:
    entity = st.tuples(st.sampled_from(("allow", "deny")), st.sampled_from((*ENTITIES, ANY, "a*", "ab*", "b*")))
    admin = st.tuples(st.sampled_from(("allow", "deny")), st.just(ANY))
    return st.fixed_dictionaries(
        {},
        optional={
            action.value: st.lists(entity, min_size=1, max_size=4)
            if action not in ADMIN_ACTIONS
            else st.lists(admin, min_size=1, max_size=1)
            for action in MODEL_ACTIONS
        },
    )


def permissions_of(document: Statements) -> tuple[Permission, ...]:
    def named(effect: str, action: str) -> tuple[str, ...]:
        return tuple(entity for said, entity in document[action] if said == effect)

    return tuple(Permission(action, named("allow", action), named("deny", action)) for action in document)


class RolesAgainstModel(RuleBasedStateMachine):
    """Roles are made, deleted, assigned and taken away. After every step, all rights are as in a simple model."""

    def __init__(self) -> None:
        super().__init__()
        self.replicas = Replicas()
        self.callers = {user: self.replicas.user(user) for user in USERS}
        self.documents: dict[str, Statements] = {}
        self.assigned: dict[str, list[str]] = {user: [] for user in USERS}

    @rule(name=st.sampled_from(ROLES), document=statements())
    def create(self, name: str, document: Statements) -> None:
        root, raw = self.replicas.root, repr(document)
        reply = self.replicas.apply(CreateRole(root, name, raw, permissions_of(document)))
        if name not in self.documents:
            assert reply == Done()
            self.documents[name] = document
        elif repr(self.documents[name]) == raw:
            assert reply == Done(changed=False)
        else:
            assert reply == Rejected(Reason.ROLE_EXISTS, name)

    @rule()
    def put_patterns_in_force(self) -> None:
        self.replicas.apply(RaiseVersion(versions.ROLE_PATTERNS))

    @rule(name=st.sampled_from(ROLES))
    def delete(self, name: str) -> None:
        reply = self.replicas.apply(DeleteRole(self.replicas.root, name))
        if any(name in roles for roles in self.assigned.values()):
            assert reply == Rejected(Reason.ROLE_ASSIGNED, name)
        elif self.documents.pop(name, None) is not None:
            assert reply == Done()

    @rule(user=st.sampled_from(USERS), name=st.sampled_from(ROLES))
    def assign(self, user: str, name: str) -> None:
        reply = self.replicas.apply(AssignRole(self.replicas.root, user, name))
        if name not in self.documents:
            assert reply == Rejected(Reason.ROLE_NOT_FOUND, name)
            return
        assert reply == Done(changed=name not in self.assigned[user])
        if name not in self.assigned[user]:
            self.assigned[user].append(name)

    @rule(user=st.sampled_from(USERS), name=st.sampled_from(ROLES))
    def unassign(self, user: str, name: str) -> None:
        reply = self.replicas.apply(UnassignRole(self.replicas.root, user, name))
        if name in self.assigned[user]:
            assert reply == Done()
            self.assigned[user].remove(name)

    @invariant()
    def every_answer_agrees(self) -> None:
        for user in USERS:
            assert self.replicas.machine.vhost(0).user(user).roles == tuple(sorted(self.assigned[user]))
            for action in MODEL_ACTIONS:
                entities = (ANY,) if action in ADMIN_ACTIONS else ENTITIES
                for entity in entities:
                    asked = () if action in ADMIN_ACTIONS else (entity,)
                    refused = self.replicas.machine.decide(self.callers[user], PerformAction(action, asked))
                    assert (refused is None) is self._may(user, action, entity)

    def _may(self, user: str, action: Action, entity: str) -> bool:
        has_patterns = self.replicas.machine.version >= versions.ROLE_PATTERNS
        said = [
            effect
            for name in self.assigned[user]
            for effect, about in self.documents[name].get(action.value, [])
            if about in (entity, ANY) or (has_patterns and about[-1] == ANY and entity.startswith(about[:-1]))
        ]
        return "deny" not in said and "allow" in said


RolesAgainstModel.TestCase.settings = settings(
    max_examples=60, stateful_step_count=25, deadline=None, suppress_health_check=list(HealthCheck)
)
TestRolesAgainstModel = pytest.mark.slow(RolesAgainstModel.TestCase)
