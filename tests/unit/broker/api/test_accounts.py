"""Permissions, users, passwords and roles through the API (wire contract §6; R-3 to R-6, U-2, G-4)."""

import asyncio
import json
from typing import Any

import grpc
import pytest
from structlog.testing import capture_logs

from sybline import limits
from sybline.state_machine.commands import (
    AssignRole,
    Caller,
    ChangePassword,
    CreateUser,
    DeleteUser,
)
from sybline.v1 import admin_pb2, admin_pb2_grpc
from sybline.v1 import mq_pb2 as mq
from tests.support.api_server import Api
from tests.support.client import Client, logged_in
from tests.support.cluster import ADMIN, ADMIN_PASSWORD
from tests.support.refusals import refused
from tests.support.tenants import call
from tests.support.waiting import HANG_S

WRONG = "invalid login details"
DOCUMENT = json.dumps({"role": "reader", "actions": {"GetMessages": "deny:q1,allow:*"}})


# --- rights ---
@pytest.mark.slow
@pytest.mark.parametrize(
    ("method", "request_"),
    [
        ("CreateQueue", mq.QueueInfo(routingKey="k", name="q", size=1)),
        ("DeleteQueue", mq.DeleteQueueInfo(queueName="q")),
        ("AddRoutingKey", mq.AddRoute(queueName="q", routeName="k")),
        ("DeleteRoutingKey", mq.DeleteRoute(queueName="q", routeName="k")),
        ("CreateUser", mq.UserCreds(username="bob", password="p")),
        ("DeleteUser", mq.UserInformation(username="bob")),
        ("CreateRole", mq.CreateRoleRequest(role=DOCUMENT)),
        ("AssignRole", mq.AssignRoleRequest(role="ROOT", username="bob")),
        ("UnassignRole", mq.UnassignRoleRequest(role="no-such-role", username="nobody")),
    ],
)
async def test_user_without_a_role_is_denied_whether_or_not_the_object_exists(
    api: Api, method: str, request_: Any
) -> None:
    await api.add_user("ann")
    async with api.client("ann") as ann:
        with refused("PERMISSION_DENIED") as info:
            await ann.call(method, request_)
    on = " on 'q'" if method.endswith(("Queue", "RoutingKey")) else ""
    assert info.value.details() == f"does not have permission to perform action {method}{on}"


async def test_permission_denied_error_names_the_queue_whether_or_not_it_exists(api: Api, client: Client) -> None:
    await client.create_queue("present")
    await api.add_user("ann")
    async with api.client("ann") as ann:
        for name in ("present", "missing"):
            with refused("PERMISSION_DENIED", f"perform action DeleteQueue on '{name}'"):
                await ann.call("DeleteQueue", mq.DeleteQueueInfo(queueName=name))
            with refused("PERMISSION_DENIED", f"perform action AddRoutingKey on '{name}'"):
                await call(ann, "", "Bind", exchange="amq.topic", routing_key="k", queue=name)


async def test_admin_cannot_grant_itself_the_root_role(api: Api) -> None:
    await api.add_user("ann", "ADMIN")
    async with api.client("ann") as ann:
        with refused("PERMISSION_DENIED", "perform action AssignRole on 'ROOT'"):
            await ann.call("AssignRole", mq.AssignRoleRequest(role="ROOT", username="ann"))


# --- users ---
async def test_new_user_can_log_in_but_has_no_permissions(api: Api, client: Client) -> None:
    await client.call("CreateUser", mq.UserCreds(username="ann", password="ann"))
    async with api.client("ann") as ann:
        with refused("PERMISSION_DENIED"):
            await ann.create_queue("q")


async def test_retried_user_creation_succeeds_only_with_the_same_password(client: Client, other: Client) -> None:
    request = mq.UserCreds(username="ann", password="p")
    for _ in range(2):
        await client.call("CreateUser", request)
    with refused("ALREADY_EXISTS", "username already taken"):
        await client.call("CreateUser", mq.UserCreds(username="ann", password="another"))
    with refused("ALREADY_EXISTS", "username already taken"):
        await other.call("CreateUser", request)


async def test_creating_an_existing_user_does_not_reveal_its_password(api: Api) -> None:
    """Writing a log entry would reveal it, because an administrator can see the length of the log."""
    await api.add_user("ann", "ADMIN")
    async with api.client("ann") as ann:
        before = len(api.log.proposed)
        for password in ("wrong", ADMIN_PASSWORD):
            with refused("ALREADY_EXISTS", "username already taken"):
                await ann.call("CreateUser", mq.UserCreds(username=ADMIN, password=password))
        assert len(api.log.proposed) == before


async def test_password_guessing_through_create_user_is_throttled(api: Api, client: Client) -> None:
    await client.call("CreateUser", mq.UserCreds(username="ann", password="first"))
    async with Client(api.address) as ann:
        await ann.login("ann", "first")
        await client.call("AssignRole", mq.AssignRoleRequest(role="ADMIN", username="ann"))
        await ann.call("ChangePassword", change("first", "second", "ann"))
    for number in range(limits.FAILED_LOGINS_PER_MINUTE):
        with refused("ALREADY_EXISTS", "username already taken"):
            await client.call("CreateUser", mq.UserCreds(username="ann", password=f"{number}"))
    with refused("RESOURCE_EXHAUSTED", "too many failed logins, retry in "):
        await client.call("CreateUser", mq.UserCreds(username="ann", password="second"))


@pytest.mark.parametrize("by_itself", [True, False])
async def test_create_user_rechecks_for_a_duplicate_name_after_hashing_the_password(
    api: Api, client: Client, monkeypatch: pytest.MonkeyPatch, by_itself: bool
) -> None:
    """The name is taken by an earlier attempt of the caller, or by another caller with the same password."""
    await client.create_queue("q")
    own: Caller = api.log.proposed[-1].caller
    creator = own if by_itself else api.admin
    hash_ = api.hasher.hash

    async def taken_meanwhile(*arguments: Any, **named: Any) -> Any:
        hashed = await hash_(*arguments, **named)
        api.log.commit_elsewhere(CreateUser(creator, "ann", hashed))
        return hashed

    monkeypatch.setattr(api.hasher, "hash", taken_meanwhile)
    creation = client.call("CreateUser", mq.UserCreds(username="ann", password="p"))
    if by_itself:
        await creation
    else:
        with refused("ALREADY_EXISTS", "username already taken"):
            await creation


async def test_only_one_of_two_concurrent_user_creations_succeeds(client: Client, other: Client) -> None:
    outcomes = await asyncio.gather(
        client.call("CreateUser", mq.UserCreds(username="ann", password="one")),
        other.call("CreateUser", mq.UserCreds(username="ann", password="two")),
        return_exceptions=True,
    )
    [loser] = [each for each in outcomes if isinstance(each, grpc.aio.AioRpcError)]
    assert loser.details() == "username already taken"


async def test_delete_user_ends_sessions_and_protects_the_last_root_user(
    api: Api, client: Client, other: Client
) -> None:
    await api.add_user("ann", "CONSUMER")
    async with api.client("ann") as ann:
        await client.create_queue("q")
        assert await ann.fetch("q") == []
        for _ in range(2):
            await client.call("DeleteUser", mq.UserInformation(username="ann"))
        with refused("UNAUTHENTICATED", "no valid auth token provided"):
            await ann.fetch("q")
    with refused("NOT_FOUND", "user does not exist"):
        await other.call("DeleteUser", mq.UserInformation(username="ann"))
    with refused("FAILED_PRECONDITION", "cannot delete all accounts, at least one must remain"):
        await client.call("DeleteUser", mq.UserInformation(username=ADMIN))
    await api.add_user("bob")
    with refused("FAILED_PRECONDITION", "at least one user must keep the role ROOT"):
        await client.call("DeleteUser", mq.UserInformation(username=ADMIN))


# --- passwords ---
def change(old: str, new: str, username: str = ADMIN) -> mq.ChangeCredentials:
    return mq.ChangeCredentials(username=username, oldPassword=old, newPassword=new)


async def test_password_change_takes_effect_and_ends_other_sessions(api: Api, client: Client, other: Client) -> None:
    await client.call("ChangePassword", change(ADMIN_PASSWORD, "new"))
    await client.create_queue("q")
    with refused("UNAUTHENTICATED", "no valid auth token provided"):
        await other.create_queue("r")
    with refused("UNAUTHENTICATED", WRONG):
        await other.login(ADMIN, ADMIN_PASSWORD)
    await other.login(ADMIN, "new")


async def test_a_wrong_old_password_changes_nothing(api: Api, client: Client) -> None:
    before = api.log.machine.credential(ADMIN)
    with refused("UNAUTHENTICATED", WRONG):
        await client.call("ChangePassword", change("wrong", "new"))
    assert api.log.machine.credential(ADMIN) == before
    assert api.metrics.failed_logins == 1


async def test_only_one_of_two_concurrent_password_changes_succeeds(
    api: Api, client: Client, other: Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The other change is committed after this one has compared the old password."""
    hash_ = api.hasher.hash
    held = api.log.machine.credential(ADMIN)
    assert held is not None

    async def overtaken(*arguments: Any, **named: Any) -> Any:
        monkeypatch.setattr(api.hasher, "hash", hash_)
        first = ChangePassword(api.admin, await hash_("first", deadline_s=HANG_S), held.epoch)
        consumer = api.log.proposed[-1].caller.consumer
        assert consumer != api.admin.consumer
        api.log.commit_elsewhere(first)
        return await hash_(*arguments, **named)

    await client.create_queue("q")
    monkeypatch.setattr(api.hasher, "hash", overtaken)
    with refused("UNAUTHENTICATED"):
        await client.call("ChangePassword", change(ADMIN_PASSWORD, "second"))
    await other.login(ADMIN, "first")


async def test_retried_password_change_succeeds_if_the_original_request_commits_concurrently(
    api: Api, client: Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    await client.create_queue("q")
    own: Caller = api.log.proposed[-1].caller
    held = api.log.machine.credential(ADMIN)
    assert held is not None
    hash_ = api.hasher.hash

    async def overtaken(*arguments: Any, **named: Any) -> Any:
        hashed = await hash_(*arguments, **named)
        api.log.commit_elsewhere(ChangePassword(own, hashed, held.epoch))
        return hashed

    monkeypatch.setattr(api.hasher, "hash", overtaken)
    await client.call("ChangePassword", change(ADMIN_PASSWORD, "new"))


async def test_retried_password_change_succeeds_in_the_same_session(client: Client) -> None:
    for _ in range(2):
        await client.call("ChangePassword", change(ADMIN_PASSWORD, "new"))


async def test_wrong_old_password_fails_even_if_the_new_one_is_the_current_one(api: Api, client: Client) -> None:
    with refused("UNAUTHENTICATED", WRONG):
        await client.call("ChangePassword", change("wrong", ADMIN_PASSWORD))
    assert api.metrics.failed_logins == 1, "or it would be a way to guess"


async def test_guessing_the_old_password_is_throttled(client: Client) -> None:
    for number in range(limits.FAILED_LOGINS_PER_MINUTE):
        with refused("UNAUTHENTICATED", WRONG):
            await client.call("ChangePassword", change(f"wrong {number}", "new"))
    with refused("RESOURCE_EXHAUSTED", "too many failed logins, retry in "):
        await client.call("ChangePassword", change(ADMIN_PASSWORD, "new"))


async def test_guessing_through_the_new_password_field_is_throttled(client: Client) -> None:
    for number in range(limits.FAILED_LOGINS_PER_MINUTE):
        with refused("UNAUTHENTICATED", WRONG):
            await client.call("ChangePassword", change("wrong", f"guess {number}"))
    with refused("RESOURCE_EXHAUSTED", "too many failed logins, retry in "):
        await client.call("ChangePassword", change("wrong", ADMIN_PASSWORD))


async def test_concurrent_guesses_of_the_old_password_are_throttled(client: Client) -> None:
    calls = (
        client.call("ChangePassword", change(f"wrong {number}", "new"))
        for number in range(limits.FAILED_LOGINS_PER_MINUTE * 2)
    )
    errors = await asyncio.gather(*calls, return_exceptions=True)
    codes = [error.code().name for error in errors if isinstance(error, grpc.aio.AioRpcError)]
    assert codes.count("UNAUTHENTICATED") == limits.FAILED_LOGINS_PER_MINUTE


async def test_user_cannot_change_another_users_password(api: Api, client: Client) -> None:
    await api.add_user("ann")
    with refused("PERMISSION_DENIED", "password of another user cannot be changed"):
        await client.call("ChangePassword", change(ADMIN_PASSWORD, "stolen", "ann"))


async def test_set_password_replaces_another_users_password_and_ends_their_sessions(api: Api, client: Client) -> None:
    await api.add_user("ann")
    admin = admin_pb2_grpc.AdminStub(client.channel)

    async def set_password(username: str, password: str) -> None:
        request = admin_pb2.SetPasswordRequest(username=username, password=password)
        await admin.SetPassword(request, metadata=client.metadata, timeout=60)

    async with api.client("ann") as ann:
        await set_password("ann", "new")
        with refused("UNAUTHENTICATED", "no valid auth token provided"):
            await ann.create_queue("q")
    await (await logged_in(api.address, "ann", "new")).close()
    with refused("UNAUTHENTICATED", "invalid login details"):
        await logged_in(api.address, "ann", "ann")
    with refused("NOT_FOUND", "nobody"):
        await set_password("nobody", "new")
    with refused("INVALID_ARGUMENT", "password cannot be empty"):
        await set_password("ann", "")
    with refused("INVALID_ARGUMENT", "call ChangePassword with the old password"):
        await set_password(ADMIN, "stolen")


async def test_password_change_fails_if_the_user_is_deleted_concurrently(api: Api) -> None:
    await api.add_user("ann", "ADMIN")
    async with api.client("ann") as ann:
        api.log.commit_elsewhere(DeleteUser(api.admin, "ann"))
        with refused("UNAUTHENTICATED", "no valid auth token provided"):
            await ann.call("ChangePassword", change("ann", "new", "ann"))


# --- roles ---
async def test_role_document_allows_and_denies_actions(api: Api, client: Client) -> None:
    for name in ("q1", "q2"):
        await client.create_queue(name)
    for _ in range(2):
        await client.call("CreateRole", mq.CreateRoleRequest(role=DOCUMENT))
    await api.add_user("ann")
    for _ in range(2):
        await client.call("AssignRole", mq.AssignRoleRequest(role="reader", username="ann"))
    async with api.client("ann") as ann:
        assert await ann.fetch("q2") == []
        with refused("PERMISSION_DENIED", "perform action GetMessages on 'q1'"):
            await ann.fetch("q1")
        request = mq.UnassignRoleRequest(role="reader", username="ann")
        for _ in range(2):
            await client.call("UnassignRole", request)
        with refused("PERMISSION_DENIED"):
            await ann.fetch("q2")


async def test_role_wildcards_are_enforced(api: Api, client: Client) -> None:
    for name in ("secret.plans", "news"):
        await client.create_queue(name)
    document = '{"role": "press", "actions": {"SubmitMessage": "allow:*,deny:secret.*"}}'
    await client.call("CreateRole", mq.CreateRoleRequest(role=document))
    await api.add_user("ann", "press")
    async with api.client("ann") as ann:
        await ann.publish("news", b"a")
        with refused("PERMISSION_DENIED"):
            await ann.publish("secret.plans", b"a")


async def test_duplicate_action_in_a_role_is_merged_and_logged(api: Api, client: Client) -> None:
    document = '{"role": "twice", "actions": {"GetMessages": "allow:*", "Ack": "allow:*", "GetMessages": "deny:q1"}}'
    for name in ("q1", "q2"):
        await client.create_queue(name)
    with capture_logs() as lines:
        await client.call("CreateRole", mq.CreateRoleRequest(role=document))
    told = [line for line in lines if line["event"] == "role_entries_merged"]
    assert [(line["role"], line["in_force"]) for line in told] == [("twice", {"GetMessages": "deny:q1,allow:*"})]
    await api.add_user("ann", "twice")
    async with api.client("ann") as ann:
        assert await ann.fetch("q2") == []
        with refused("PERMISSION_DENIED"):
            await ann.fetch("q1")


@pytest.mark.parametrize(
    ("document", "text"),
    [
        ("{", "role is not valid JSON: "),
        ('{"actions": {"Ack": "allow:*"}}', "missing role name"),
        ('{"role": "r", "actions": {"Ack": "allow:*"}}', "role name must have length >1"),
        ('{"role": "rr"}', "missing actions"),
        ('{"role": "rr", "actions": []}', "invalid actions"),
        ('{"role": "rr", "actions": {}}', "no actions provided under actions"),
        ('{"role": "rr", "actions": {"Ack": 1}}', "invalid permission"),
        ('{"role": "rr", "actions": {"Eat": "allow"}}', "invalid field found: 'Eat'"),
        ('{"role": "rr", "actions": {"Ack": "allow"}}', "invalid number of parts"),
        ('{"role": "rr", "actions": {"Ack": "allow:"}}', "invalid entity length"),
        ('{"role": "rr", "actions": {"Ack": "may:*"}}', "action can only be: deny or allow"),
        ('{"role": "\\ud800\\ud800", "actions": {"Ack": "allow:*"}}', "must come in pairs"),
    ],
)
async def test_malformed_role_document_gets_the_legacy_error_text(client: Client, document: str, text: str) -> None:
    with refused("INVALID_ARGUMENT", text):
        await client.call("CreateRole", mq.CreateRoleRequest(role=document))


async def test_oversized_role_document_error_states_the_limit(client: Client) -> None:
    with refused("INVALID_ARGUMENT", "role document of 70000 bytes exceeds the limit of 65536"):
        await client.call("CreateRole", mq.CreateRoleRequest(role="x" * 70_000))


async def test_a_role_name_that_is_taken_is_rejected(client: Client) -> None:
    await client.call("CreateRole", mq.CreateRoleRequest(role=DOCUMENT))
    with refused("ALREADY_EXISTS", "role 'reader' already exists"):
        await client.call("CreateRole", mq.CreateRoleRequest(role=DOCUMENT + " "))


async def test_unknown_users_and_roles_get_the_legacy_error_texts(api: Api, client: Client) -> None:
    await api.add_user("ann")
    for method, request in (("AssignRole", mq.AssignRoleRequest), ("UnassignRole", mq.UnassignRoleRequest)):
        with refused("NOT_FOUND", "user with name 'nobody' does not exist"):
            await client.call(method, request(role="ROOT", username="nobody"))
        with refused("NOT_FOUND", "role with name 'rr' does not exist"):
            await client.call(method, request(role="rr", username="ann"))
    text = "user with name 'ann' does not have role 'ROOT' to be unassigned"
    with refused("NOT_FOUND", text):
        await client.call("UnassignRole", mq.UnassignRoleRequest(role="ROOT", username="ann"))
    with refused("FAILED_PRECONDITION", "at least one user must keep the role ROOT"):
        await client.call("UnassignRole", mq.UnassignRoleRequest(role="ROOT", username=ADMIN))


async def test_role_assigned_at_another_member_applies_immediately(api: Api) -> None:
    await api.add_user("ann")
    async with api.client("ann") as ann:
        api.log.commit_elsewhere(AssignRole(api.admin, "ann", "ADMIN"))
        await ann.create_queue("q")
