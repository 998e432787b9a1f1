"""Permissions by name for creating, deleting and binding (A-7)."""

import pytest

from sybline.auth.role_documents import BadRoleDocument, parse_role_document
from sybline.state_machine.commands import (
    AddBinding,
    AnyCommand,
    Bind,
    Caller,
    ConfigureExchange,
    ConfigureQueue,
    CreateRole,
    DeclareExchange,
    DeclareQueue,
    DeleteExchange,
    DeleteOwnedQueue,
    DeleteQueue,
    Owner,
    Permission,
    RemoveBinding,
    SetQueueOwner,
    Unbind,
)
from sybline.state_machine.declared.stored_options import QueueFeatures
from sybline.state_machine.permissions.actions import Action
from sybline.state_machine.permissions.messages import PerformAction
from sybline.state_machine.replies import Done, PartlyEnqueued, Reason, Rejected
from tests.support.replicas import Replicas, frame, reason_of

OWN = "allow:shop.*"


@pytest.fixture
def replicas() -> Replicas:
    """Replicas with the queues of two teams, and exchanges that they share."""
    made = Replicas()
    for name in ("shop.q", "bank.q"):
        made.declare(name)
    made.apply(DeclareExchange(made.root, "events", "topic"))
    made.apply(DeclareExchange(made.root, "news", "fanout"))
    return made


def user(replicas: Replicas, **actions: str) -> Caller:
    """Create a user whose role has these permissions, spelled as in a role document."""
    raw = str({"role": "team", "actions": actions}).replace("'", '"')
    assert replicas.apply(CreateRole(replicas.root, "team", raw, parse_role_document(raw).permissions)) == Done()
    return replicas.user("ann", "team")


def denied(replicas: Replicas, command: AnyCommand) -> str | None:
    """Apply a command. Return `ACTION NAME` if it is denied, or None if it succeeds."""
    reply = replicas.apply(command)
    if isinstance(reply, Done):
        return None
    assert isinstance(reply, Rejected)
    assert reply.reason is Reason.FORBIDDEN, reply
    return f"{reply.values[0]} {reply.subject}"


def queue(caller: Caller, name: str, key: str = "", features: QueueFeatures | None = None) -> DeclareQueue:
    return DeclareQueue(caller, name, key or name, 10, -1, dead_letter=False, features=features)


def test_name_scoped_role_manages_only_matching_queues_and_exchanges(replicas: Replicas) -> None:
    ann = user(replicas, CreateQueue=OWN, DeleteQueue=OWN, AddRoutingKey=OWN, DeleteRoutingKey=OWN)
    for name in ("shop.new", "bank.q", "bank.unknown"):
        commands: list[tuple[str, AnyCommand]] = [
            ("CreateQueue", queue(ann, name)),
            ("CreateQueue", ConfigureQueue(ann, name, 5, -1, 0)),
            ("CreateQueue", SetQueueOwner(ann, name, Owner("ann", ""), "")),
            ("AddRoutingKey", Bind(ann, name, "shop.key")),
            ("DeleteRoutingKey", Unbind(ann, name, "shop.key")),
            ("CreateQueue", DeclareExchange(ann, name, "fanout")),
            ("CreateQueue", ConfigureExchange(ann, name, "shop.rest")),
            ("AddRoutingKey", AddBinding(ann, "shop.new", "", name)),
            ("DeleteRoutingKey", RemoveBinding(ann, "shop.new", "", name)),
            ("DeleteQueue", DeleteExchange(ann, name)),
            ("DeleteQueue", DeleteOwnedQueue(ann, name, "ann", if_empty=False)),
            ("DeleteQueue", DeleteQueue(ann, name)),
        ]
        for action, command in commands:
            assert denied(replicas, command) == (None if name == "shop.new" else f"{action} {name}"), command


def test_name_scoped_role_cannot_bind_a_routing_key_outside_its_scope(replicas: Replicas) -> None:
    ann = user(replicas, CreateQueue=OWN, AddRoutingKey=OWN + ",allow:shared")
    assert denied(replicas, Bind(ann, "shop.q", "bank.q")) == "AddRoutingKey bank.q"
    assert denied(replicas, queue(ann, "shop.spy", "bank.q")) == "AddRoutingKey bank.q"
    assert denied(replicas, queue(ann, "shop.reader", "shared")) is None


@pytest.mark.parametrize(("binding", "expected"), [("deny:bank.*", "AddRoutingKey bank.q"), ("deny", None)])
def test_create_queue_permission_allows_the_initial_binding_unless_its_routing_key_is_denied(
    replicas: Replicas, binding: str, expected: str | None
) -> None:
    ann = user(replicas, CreateQueue="allow", AddRoutingKey=binding)
    assert denied(replicas, queue(ann, "shop.spy", "bank.q")) == expected


@pytest.mark.slow
@pytest.mark.parametrize(
    ("entities", "exchange", "key", "missing"),
    [
        ("allow:events/shop.*", "events", "shop.#", None),
        ("allow:events/shop.*", "events", "shop.*.eu", None),
        ("allow:events/shop.*", "events", "#", "events/#"),
        ("allow:events/shop.*", "events", "*.created", "events/*.created"),
        ("allow:events/shop.*", "events", "bank.paid", "events/bank.paid"),
        ("allow:events/#*", "events", "#", "events/*"),
        ("allow:events/*", "events", "#", None),
        ("allow:events/*,deny:events/bank.*", "events", "#", "events/*"),
        ("allow:events/*,deny:events/bank.*", "events", "*.paid", "events/*"),
        ("allow:events/*,deny:events/bank.*", "events", "shop.#", None),
        ("allow:events/*,deny:events/shop.secret", "events", "shop.*", "events/shop.*"),
        ("allow:events/*,deny:events/shop", "events", "shop.#", "events/shop"),
        ("allow:news/shop.*", "news", "shop.only", "news/*"),
        ("allow:*,deny:news/secret", "news", "", "news/*"),
        ("allow:news/*", "news", "", None),
    ],
)
def test_a_binding_needs_the_permission_on_every_key_that_it_can_match(
    replicas: Replicas, entities: str, exchange: str, key: str, missing: str | None
) -> None:
    ann = user(replicas, AddRoutingKey=f"{OWN},{entities}", DeleteRoutingKey=f"{OWN},{entities}")
    assert denied(replicas, AddBinding(ann, exchange, key, "shop.q")) == (missing and f"AddRoutingKey {missing}")
    assert denied(replicas, RemoveBinding(ann, exchange, key, "shop.q")) == (missing and f"DeleteRoutingKey {missing}")


def test_user_cannot_bypass_binding_permissions_through_an_exchange_it_created(replicas: Replicas) -> None:
    ann = user(replicas, CreateQueue=OWN, AddRoutingKey=OWN + ",allow:events/shop.*")
    assert denied(replicas, DeclareExchange(ann, "shop.x", "fanout")) is None
    assert denied(replicas, AddBinding(ann, "events", "#", "shop.x", True)) == "AddRoutingKey events/#"
    assert denied(replicas, AddBinding(ann, "shop.x", "", "events", True)) == "AddRoutingKey events"
    assert denied(replicas, ConfigureExchange(ann, "events", "shop.x")) == "CreateQueue events"


def test_alternate_and_dead_letter_exchanges_need_publish_permission_on_the_target(replicas: Replicas) -> None:
    ann = user(replicas, CreateQueue=OWN, SubmitBatchedMessages="allow:events/shop.*,allow:news/*,allow:inbox")
    assert denied(replicas, DeclareExchange(ann, "shop.x", "direct", "events")) == "SubmitMessage events/*"
    assert denied(replicas, DeclareExchange(ann, "shop.x", "direct", "news")) is None
    assert denied(replicas, ConfigureExchange(ann, "shop.x", "events")) == "SubmitMessage events/*"
    for exchange, key, missing in (
        ("events", "", "events/*"),
        ("events", "bank.paid", "events/bank.paid"),
        ("", "bank.q", "bank.q"),
        ("events", "shop.dead", None),
        ("shop.x", "", None),
        ("", "inbox", None),
    ):
        features = QueueFeatures(dead_letter_exchange=exchange, dead_letter_routing_key=key)
        for command in (
            queue(ann, f"shop.{exchange}-{key}", "", features),
            ConfigureQueue(ann, "shop.q", 9, -1, 0, features),
        ):
            assert denied(replicas, command) == (missing and f"SubmitMessage {missing}")


def test_user_can_update_a_queue_while_keeping_a_dead_letter_target_set_by_an_admin(replicas: Replicas) -> None:
    ann = user(replicas, CreateQueue=OWN)
    replicas.apply(ConfigureQueue(replicas.root, "shop.q", 9, -1, 0, QueueFeatures(dead_letter_exchange="events")))
    changed = QueueFeatures(dead_letter_exchange="events", message_ttl_ms=1_000)
    assert denied(replicas, ConfigureQueue(ann, "shop.q", 9, -1, 0, changed)) is None


def test_publishing_to_an_exchange_needs_the_permission_on_exchange_and_key(replicas: Replicas) -> None:
    ann = user(replicas, SubmitMessage="allow:events/shop.*,allow:bank.*", SubmitBatchedMessages="allow:events/shop.*")
    replicas.apply(AddBinding(replicas.root, "events", "#", "shop.q"))
    replicas.apply(frame(ann, ("shop.paid", b"x"), exchanges=("events",)))
    reply = replicas.apply(frame(ann, ("bank.paid", b"x"), exchanges=("events",)))
    rejected = reply.keys[0].refused if isinstance(reply, PartlyEnqueued) else reply
    assert (reason_of(rejected), replicas.stats("shop.q").ready) == (Reason.FORBIDDEN, 1)


def test_exchange_with_the_reply_queue_prefix_still_requires_publish_permission(replicas: Replicas) -> None:
    ann, entity = replicas.user("ann", "CONSUMER"), "sybline.reply.x/key"
    assert replicas.machine.decide(ann, PerformAction(Action.SUBMIT_MESSAGE, (entity,))) is not None


def test_create_queue_denial_omits_the_queue_name_at_state_version_2() -> None:
    replicas = Replicas(version=2)
    ann = replicas.user("ann", "PRODUCER")
    assert replicas.apply(queue(ann, "q")) == Rejected(Reason.FORBIDDEN, "", ("CreateQueue",))


def test_name_scoped_permissions_require_state_version_3() -> None:
    replicas = Replicas(version=2)
    role = CreateRole(replicas.root, "team", "{}", (Permission(Action.CREATE_QUEUE, ("shop.*",), ()),))
    assert reason_of(replicas.apply(role)) is Reason.INTERNAL


def test_a_mailbox_pattern_allows_only_the_queues_of_that_control_exchange(replicas: Replicas) -> None:
    ann = user(replicas, CreateQueue="allow:*.celery.pidbox,deny:secret*")
    allowed = ["a@host.example.celery.pidbox", "1f.reply.celery.pidbox"]
    others = ["a.other.pidbox", "celery.pidbox", "a.celery.pidbox.b", "events/a.celery.pidbox", "secret.celery.pidbox"]
    assert [name for name in allowed + others if not denied(replicas, queue(ann, name, name))] == allowed


@pytest.mark.parametrize("entry", ["deny:*.celery.pidbox", "allow:*.pidbox", "allow:*.*.pidbox", "allow:*.a.b.pidbox"])
def test_other_suffix_patterns_are_rejected(replicas: Replicas, entry: str) -> None:
    with pytest.raises(BadRoleDocument, match="not a supported pattern"):
        user(replicas, CreateQueue=entry)
