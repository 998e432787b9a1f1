"""Without a leader, the configured administrator password still gives access to a member's local status."""

import base64

import grpc
import pytest

from sybline import limits
from sybline.errors import NoLeader
from sybline.v1 import admin_pb2 as pb
from sybline.v1 import admin_pb2_grpc
from tests.support.admin_calls import NO_AUTH, REQUESTS, call_admin
from tests.support.api_server import Api
from tests.support.client import Client
from tests.support.cluster import ADMIN, ADMIN_PASSWORD
from tests.support.refusals import refused
from tests.support.waiting import wait_for


def basic(username: str, password: str) -> tuple[tuple[str, str], ...]:
    encoded = base64.b64encode(f"{username}:{password}".encode()).decode()
    return (("authorization", f"Basic {encoded}"),)


async def status_as(api: Api, metadata: tuple[tuple[str, str], ...]) -> pb.MemberStatusResponse:
    async with Client(api.address) as nobody:
        stub = admin_pb2_grpc.AdminStub(nobody.channel)
        found: pb.MemberStatusResponse = await stub.MemberStatus(
            REQUESTS["MemberStatus"], metadata=metadata, timeout=60
        )
    return found


async def test_configured_admin_password_gets_the_status_without_a_leader(api: Api) -> None:
    api.log.error = NoLeader("nobody leads")
    found = await status_as(api, basic(ADMIN, ADMIN_PASSWORD))
    assert [each.id for each in found.configured] == [1, 2, 3]
    assert found.member.id == 1


@pytest.mark.parametrize("shown", [(ADMIN, "wrong"), ("ann", ADMIN_PASSWORD), ("", ""), (ADMIN + ":x", ADMIN_PASSWORD)])
async def test_wrong_password_reveals_no_status(api: Api, shown: tuple[str, str]) -> None:
    with refused("UNAUTHENTICATED", "invalid login details"):
        await status_as(api, basic(*shown))
    assert api.metrics.failed_logins == 1


@pytest.mark.parametrize("value", ["Basic", "Basic %%%", "Basic YWJj", "Basic /w==", "Digest YTpi"])
async def test_malformed_basic_auth_is_rejected(api: Api, value: str) -> None:
    with refused("UNAUTHENTICATED", NO_AUTH):
        await status_as(api, (("authorization", value),))


async def test_basic_auth_guesses_are_throttled_like_logins(api: Api) -> None:
    for number in range(limits.FAILED_LOGINS_PER_MINUTE):
        with refused("UNAUTHENTICATED"):
            await status_as(api, basic(ADMIN, f"wrong {number}"))
    with refused("RESOURCE_EXHAUSTED", "too many failed logins"):
        await status_as(api, basic(ADMIN, ADMIN_PASSWORD))


async def test_concurrent_wrong_passwords_cannot_exceed_the_failed_login_limit(api: Api) -> None:
    api.may_read.clear()
    async with Client(api.address) as nobody:
        stub = admin_pb2_grpc.AdminStub(nobody.channel)
        calls = [
            stub.MemberStatus(REQUESTS["MemberStatus"], metadata=basic(ADMIN, f"wrong {number}"), timeout=60)
            for number in range(40)
        ]
        await wait_for(lambda: api.metrics.started.total() == 40, what="the calls")
        api.may_read.set()
        codes = [await call.code() for call in calls]
    assert codes.count(grpc.StatusCode.UNAUTHENTICATED) == limits.FAILED_LOGINS_PER_MINUTE


async def test_basic_auth_with_the_configured_admin_password_does_not_reset_the_failed_login_count(api: Api) -> None:
    """The password may have been changed since, and an attacker may know the configured one."""
    async with Client(api.address) as somebody:
        for number in range(limits.FAILED_LOGINS_PER_MINUTE):
            await status_as(api, basic(ADMIN, ADMIN_PASSWORD))
            with refused("UNAUTHENTICATED"):
                await somebody.login(ADMIN, f"wrong {number}")
        with refused("RESOURCE_EXHAUSTED", "too many failed logins"):
            await somebody.login(ADMIN, "one more")


async def test_session_is_accepted_despite_an_authorization_header_from_a_proxy(api: Api, client: Client) -> None:
    client.metadata = (*client.metadata, *basic("proxy", "of its own"))
    assert (await call_admin(client, "ListMembers", REQUESTS["ListMembers"])).membership.members


async def test_without_a_leader_basic_auth_can_list_members_and_the_safe_to_stop_check_returns_false(api: Api) -> None:
    api.log.error, api.log.leading = NoLeader("nobody leads"), None
    async with Client(api.address) as nobody:
        nobody.metadata = basic(ADMIN, ADMIN_PASSWORD)
        listed = await call_admin(nobody, "ListMembers", pb.ListMembersRequest(own_view=True))
        verdict = await call_admin(nobody, "MayStop", REQUESTS["MayStop"])
        nobody.metadata = basic(ADMIN, "wrong")
        with refused("UNAUTHENTICATED", "invalid login details"):
            await call_admin(nobody, "ListMembers", pb.ListMembersRequest(own_view=True))
        with refused("UNAUTHENTICATED", "invalid login details"):
            await call_admin(nobody, "MayStop", REQUESTS["MayStop"])
    assert [each.member.id for each in listed.membership.members] == [1, 2, 3]
    assert (verdict.allowed, verdict.reason) == (False, pb.STOP_REASON_VIEW_UNCONFIRMED)


async def test_admin_rpcs_that_need_a_leader_reject_basic_auth(api: Api) -> None:
    """This includes the leader's view, because a cluster with a leader can create sessions."""
    async with Client(api.address) as nobody:
        stub = admin_pb2_grpc.AdminStub(nobody.channel)
        for method in REQUESTS.keys() - {"MemberStatus", "MayStop"}:
            with refused("UNAUTHENTICATED", NO_AUTH):
                await getattr(stub, method)(REQUESTS[method], metadata=basic(ADMIN, ADMIN_PASSWORD), timeout=60)
    assert api.log.changes == api.log.transfers == []
