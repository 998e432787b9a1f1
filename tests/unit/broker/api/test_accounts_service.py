"""The service sybline.v1.Accounts: users, roles and sessions."""

from collections.abc import Callable
from typing import Any

import pytest
from structlog.testing import capture_logs

from sybline.auth.password_hash_text import write_password_hash
from sybline.auth.passwords import PasswordHasher
from sybline.v1 import accounts_pb2 as pb
from sybline.v1 import mq_pb2
from sybline.v1.accounts_pb2_grpc import AccountsStub
from tests.support.api_server import TOKEN_S, Api
from tests.support.client import Client, logged_in
from tests.support.cluster import ADMIN
from tests.support.refusals import refused

Call = Callable[..., Any]
READING = pb.Right(action="GetMessages", allow=["orders"])


@pytest.fixture
def call(client: Client) -> Call:
    """Call a method as the administrator: `call("ListUsers", prefix="a")`."""
    return lambda method, **fields: call_as(client, method, **fields)


async def call_as(client: Client, method: str, **fields: Any) -> Any:
    request = getattr(pb, f"{method}Request")(**fields)
    return await getattr(AccountsStub(client.channel), method)(request, metadata=client.metadata, timeout=60)


async def test_caller_can_read_its_identity_and_permissions(api: Api) -> None:
    await api.add_user("ann", "PRODUCER")
    async with api.client("ann") as ann:
        me = await call_as(ann, "WhoAmI")
        assert (me.username, list(me.roles)) == ("ann", ["PRODUCER"])
        assert pb.Right(action="SubmitMessage", allow=["*"]) in me.rights
        assert 0 < me.token_ends_in_ms <= TOKEN_S * 1000


async def test_monitoring_tag_allows_listing_only_sessions_with_unacked_messages(
    api: Api, client: Client, call: Call
) -> None:
    await api.add_user("ann")
    await client.create_queue("orders")
    await client.publish("orders", b"1")
    async with api.client("ann") as ann:
        with refused("PERMISSION_DENIED", "does not have permission to perform action ListAccounts"):
            await call_as(ann, "ListSessions", all_vhosts=True)
        await call("SetUserTags", username="ann", tags=["monitoring"])
        assert not (await call_as(ann, "ListSessions")).sessions
        await client.fetch("orders", 1)
        [session] = (await call_as(ann, "ListSessions", all_vhosts=True)).sessions
        assert (session.username, session.held[0].vhost) == (ADMIN, "/")
        with refused("PERMISSION_DENIED", "does not have permission to perform action DeleteUser"):
            await call_as(ann, "EndSessions", id=session.id)


async def test_active_session_is_renewed_without_a_new_login(api: Api, client: Client) -> None:
    api.clock.now_s += TOKEN_S - 10
    renewed = await call_as(client, "RenewSession")
    assert renewed.token_ends_in_ms == TOKEN_S * 1000
    api.clock.now_s += TOKEN_S - 10
    assert (await call_as(client, "WhoAmI")).username == ADMIN


async def test_user_is_created_with_roles_and_a_retry_adds_missing_ones(call: Call) -> None:
    for roles in (["PRODUCER"], ["PRODUCER", "CONSUMER"]):
        await call("CreateUser", username="ann", password="secret", roles=roles)
    await call("UnassignRole", username="ann", role="PRODUCER")
    await call("AssignRole", username="ann", role="ADMIN")
    listed = await call("ListUsers", prefix="a")
    assert [(user.name, list(user.roles)) for user in listed.users if user.name == "ann"] == [
        ("ann", ["ADMIN", "CONSUMER"])
    ]
    with refused("NOT_FOUND", "role with name 'nonsense' does not exist"):
        await call("CreateUser", username="bob", password="secret", roles=["PRODUCER", "nonsense"])
    assert "bob" not in [user.name for user in (await call("ListUsers")).users]
    await call("DeleteUser", username="ann")
    assert "ann" not in [user.name for user in (await call("ListUsers")).users]


async def test_only_root_can_export_password_hashes_and_importing_one_requires_the_same_pepper(
    api: Api, call: Call
) -> None:
    await api.add_user("ann", "ADMIN")
    with capture_logs() as lines:
        [ann] = (await call("ListUsers", prefix="ann", password_hashes=True)).users
    assert [(line["action"], line["usernames"]) for line in lines] == [("ReadPasswordHashes", ["ann"])]
    await call("CreateUser", username="bob", password_hash=ann.password_hash)
    await call("CreateUser", username="bob", password_hash=ann.password_hash)  # a repeat
    await (await logged_in(api.address, "bob", "ann")).close()
    assert not any(user.HasField("password_hash") for user in (await call("ListUsers")).users)
    async with api.client("ann") as client:
        with refused("PERMISSION_DENIED", "requires the role ROOT"):
            await call_as(client, "ListUsers", password_hashes=True)
    with refused("INVALID_ARGUMENT", "either password or password_hash, not both"):
        await call("CreateUser", username="eve", password="eve", password_hash=ann.password_hash)
    elsewhere = PasswordHasher(pepper=b"other", cost_n=2)
    with refused("FAILED_PRECONDITION", "made with another pepper"):
        hashed = write_password_hash(await elsewhere.hash("eve", deadline_s=60))
        await call("CreateUser", username="eve", password_hash=hashed)
    elsewhere.close()


async def test_role_is_created_replaced_and_deleted(api: Api, call: Call) -> None:
    await call("PutRole", name="clerk", rights=[READING])
    await api.add_user("ann", "clerk")
    await call("PutRole", name="clerk", rights=[READING, pb.Right(action="CreateQueue", allow=["*"])])
    [clerk] = (await call("ListRoles", prefix="clerk")).roles
    assert (clerk.built_in, clerk.users, len(clerk.rights)) == (False, 1, 2)
    async with api.client("ann") as ann:
        await ann.create_queue("orders")
    with refused("FAILED_PRECONDITION", "role 'clerk' is assigned to users"):
        await call("DeleteRole", name="clerk")
    await call("UnassignRole", username="ann", role="clerk")
    await call("DeleteRole", name="clerk")
    assert (await call("ListRoles", prefix="clerk")).total == 0


@pytest.mark.parametrize(
    ("right", "text"),
    [
        (pb.Right(action="Fetch", allow=["*"]), "invalid field found: 'Fetch'"),
        (pb.Right(action="GetMessages"), "is not allow:<name> or deny:<name>"),
        (pb.Right(action="CreateUser", allow=["orders"]), "'CreateUser' accepts only '*'"),
        (pb.Right(action="GetMessages", allow=["a#b", "orders.#"]), "is not a supported pattern"),
    ],
)
async def test_put_role_rejects_unknown_actions_and_invalid_resource_patterns(
    call: Call, right: pb.Right, text: str
) -> None:
    with refused("INVALID_ARGUMENT", text):
        await call("PutRole", name="clerk", rights=[right])


async def test_create_only_can_be_repeated_and_never_replaces_a_role(call: Call) -> None:
    rights = [pb.Right(action="GetMessages", allow=["orders.*"])]
    for _ in range(2):
        await call("PutRole", name="clerk", rights=rights, create_only=True)
    with refused("ALREADY_EXISTS", "role 'clerk' already exists"):
        await call("PutRole", name="clerk", rights=[pb.Right(action="GetMessages", allow=["*"])], create_only=True)
    with refused("INVALID_ARGUMENT", "expressions must be empty with create_only"):
        await call("PutRole", name="clerk", rights=rights, expressions=["", "", ""], create_only=True)
    assert [list(role.rights) for role in (await call("ListRoles", prefix="clerk")).roles] == [rights]


async def test_put_role_with_the_previous_role_can_be_repeated_and_never_undoes_another_change(call: Call) -> None:
    first, second, third = ([pb.Right(action="GetMessages", allow=[name])] for name in "abc")
    with refused("ABORTED", "another call has changed role 'clerk'"):
        await call("PutRole", name="clerk", rights=second, previous={"rights": first})
    await call("PutRole", name="clerk", rights=first)
    for _ in range(2):
        await call("PutRole", name="clerk", rights=second, previous={"rights": first})
    with refused("ABORTED", "another call has changed role 'clerk'"):
        await call("PutRole", name="clerk", rights=third, previous={"rights": first})
    with refused("INVALID_ARGUMENT", "previous exceeds a role's limit of 65536 bytes"):
        await call("PutRole", name="clerk", rights=third, previous={"rights": [{"action": "x" * 65_536}]})
    assert [list(role.rights) for role in (await call("ListRoles", prefix="clerk")).roles] == [second]


async def test_check_access_explains_a_denial_and_needs_list_accounts_to_check_another_user(
    api: Api, client: Client, call: Call
) -> None:
    await api.add_user("ann")
    await client.create_queue("orders")

    async def asked(action: str, entity: str) -> tuple[bool, str]:
        answer = await call("CheckAccess", username="ann", action=action, entity=entity)
        return answer.allowed, answer.text

    assert await asked("GetMessages", "orders") == (
        False,
        "the roles of user 'ann' do not allow GetMessages on 'orders'",
    )
    await call("AssignRole", username="ann", role="CONSUMER")
    assert (await asked("GetMessages", "orders"))[0]
    with refused("INVALID_ARGUMENT", "there is no action 'Read'"):
        await asked("Read", "orders")
    async with api.client("ann") as ann:
        assert (await call_as(ann, "CheckAccess", action="GetMessages", entity="orders")).allowed
        with refused("PERMISSION_DENIED", "does not have permission to perform action ListAccounts"):
            await call_as(ann, "CheckAccess", username=ADMIN, action="GetMessages")


@pytest.mark.parametrize(
    ("method", "fields", "text"),
    [
        ("DeleteRole", {"name": ""}, "role name cannot be empty"),
        ("DeleteRole", {"name": "r" * 10_000}, "role name of 10000 bytes exceeds the limit of 255 bytes"),
        ("EndSessions", {"id": "xyz"}, "id must be a session id from ListSessions"),
        ("EndSessions", {"username": "ann", "id": "00" * 10_000}, "id must be a session id from ListSessions"),
    ],
)
async def test_invalid_role_name_or_session_id_is_rejected_without_a_raft_proposal(
    api: Api, call: Call, method: str, fields: dict[str, str], text: str
) -> None:
    entries = len(api.log.proposed)
    with refused("INVALID_ARGUMENT", text):
        await call(method, **fields)
    assert len(api.log.proposed) == entries


async def test_sessions_can_be_listed_with_their_leases_and_ended(api: Api, client: Client, call: Call) -> None:
    await api.add_user("ann", "CONSUMER")
    await client.create_queue("orders")
    await client.publish("orders", b"body")
    async with api.client("ann") as ann, api.client("ann") as second:
        await ann.call("GetMessages", mq_pb2.RequestMessageData(queueName="orders", amount=1))
        api.log.advance(90)
        held = {
            each.id: [(one.queue, one.messages, one.held_ms) for one in each.held]
            for each in await sessions(call, "ann")
        }
        mine = (await call_as(ann, "WhoAmI")).session
        assert (len(held), held[mine]) == (2, [("orders", 1, 90_000)])
        assert (await call("EndSessions", id=mine)).ended == 1
        with refused("UNAUTHENTICATED"):
            await call_as(ann, "WhoAmI")
        with refused("PERMISSION_DENIED", "does not have permission to perform action DeleteUser"):
            await call_as(second, "EndSessions", username=ADMIN)
        assert (await call_as(second, "EndSessions", username="ann")).ended == 0, "not the one that asks"
    with refused("NOT_FOUND", "there is no session"):
        await call("EndSessions", id="00" * 16)


async def sessions(call: Call, username: str) -> Any:
    return (await call("ListSessions", username=username)).sessions


@pytest.mark.parametrize(
    ("method", "fields", "action"),
    [
        ("ListUsers", {}, "ListAccounts"),
        ("ListRoles", {}, "ListAccounts"),
        ("ListSessions", {}, "ListAccounts"),
        ("CreateUser", {"username": "bob", "password": "b"}, "CreateUser"),
        ("DeleteUser", {"username": "bob"}, "DeleteUser"),
        ("AssignRole", {"username": "ann", "role": "ADMIN"}, "AssignRole"),
        ("UnassignRole", {"username": "ann", "role": "ADMIN"}, "UnassignRole"),
        ("ChangeRoles", {"username": "ann", "assign": ["ADMIN"]}, "AssignRole"),
        ("PutRole", {"name": "clerk", "rights": [READING]}, "CreateRole"),
        ("DeleteRole", {"name": "clerk"}, "DeleteRole"),
    ],
)
async def test_every_denial_names_the_missing_permission(
    api: Api, method: str, fields: dict[str, Any], action: str
) -> None:
    await api.add_user("ann", "CONSUMER")
    async with api.client("ann") as ann:
        with refused("PERMISSION_DENIED", action):
            await call_as(ann, method, **fields)


async def test_audit_log_records_actor_action_and_source_address_but_no_password(api: Api, call: Call) -> None:
    await api.add_user("ann", "CONSUMER")
    with capture_logs() as lines:
        await call("CreateUser", username="bob", password="very secret", roles=["PRODUCER"])
        await call("EndSessions", username="ann")
        with refused("NOT_FOUND"):
            await call("AssignRole", username="bob", role="unknown")
    noted = [line for line in lines if line["event"] == "administered"]
    assert [(line["action"], line["username"]) for line in noted] == [
        ("CreateUser", "bob"),
        ("EndSessions", "ann"),
        ("AssignRole", "bob"),
    ]
    assert {(line["by"], line["source"].startswith("ipv4:127.0.0.1")) for line in noted} == {(ADMIN, True)}
    assert [line.get("refused") for line in noted] == [None, None, "role_not_found"]
    assert noted[0]["roles"] == ("PRODUCER",)
    assert "secret" not in str(lines)


async def test_caller_checks_several_own_permissions_in_one_call(api: Api, call: Call) -> None:
    await api.add_user("ann")
    await call("SetPermissions", username="ann", permissions={"read": "^orders$"})
    checks = [{"action": "PurgeQueue", "entity": each} for each in ("orders", "mail")]
    async with api.client("ann") as ann:
        me = await call_as(ann, "WhoAmI", checks=checks, with_denied=True)
        assert (me.verdicts, "PurgeQueue" in me.denied, "CreateQueue" in me.denied) == ([True, False], False, True)
        for wrong in (checks * 51, [checks[0] | {"username": ADMIN}], [checks[0] | {"target": "mail"}]):
            with refused("INVALID_ARGUMENT"):
                await call_as(ann, "WhoAmI", checks=wrong)
