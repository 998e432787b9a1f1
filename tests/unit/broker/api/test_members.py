"""The service sybline.v1.Admin: permissions, errors and responses."""

import math
from collections.abc import Callable
from dataclasses import replace
from typing import Any

import grpc
import pytest

from sybline import limits
from sybline.errors import DeadlinePassed, NoLeader, NotProposed, OutcomeUnknown
from sybline.membership.configuration import (
    AddLearner,
    ChangeReason,
    ChangeRejected,
    Promote,
    Remove,
    UpdateAddress,
    without_member,
)
from sybline.replication.calls.stop_verdict import StopReason
from sybline.replication.interface import MemberIdentity
from sybline.replication.pressure import Resource, ResourceAlarm
from sybline.service.context import CertificateInUse
from sybline.state_machine import versions
from sybline.state_machine.commands import UnassignRole
from sybline.v1 import admin_pb2 as pb
from tests.support.admin_calls import NEW, NO_AUTH, REQUESTS, call_admin
from tests.support.api_server import Api
from tests.support.client import Client
from tests.support.memory_membership import JOINER, LAST_INDEX
from tests.support.refusals import refused
from tests.unit.broker.api.error_details import details_of

NO_LEADER = "cannot communicate with non-leader nodes"
CHANGES = ("AddMember", "PromoteMember", "RemoveMember", "UpdateMember", "TakeMessages")
Call = Callable[[str, Any], Any]


@pytest.fixture
def call(client: Client) -> Call:
    """Call a method as the administrator."""
    return lambda method, request: call_admin(client, method, request)


def reason_of(error: grpc.aio.AioRpcError) -> str:
    return str(details_of(error)["ErrorInfo"].reason)


# --- who may ---
def test_request_fixtures_cover_every_cluster_management_rpc() -> None:
    [service] = pb.DESCRIPTOR.services_by_name.values()
    # The first has rights of its own, see test_accounts.py, and any session may see the settings.
    others = {"SetPassword", "ListSettings"}
    assert REQUESTS.keys() | others == {method.name for method in service.methods}


@pytest.mark.parametrize("method", REQUESTS)
async def test_a_call_without_a_session_is_rejected(api: Api, method: str) -> None:
    async with Client(api.address) as unauthenticated:
        with refused("UNAUTHENTICATED", NO_AUTH):
            await call_admin(unauthenticated, method, REQUESTS[method])
    assert api.log.changes == api.log.transfers == []


@pytest.mark.parametrize("roles", [(), ("PRODUCER", "CONSUMER")])
async def test_a_user_who_may_not_manage_the_cluster_is_denied_every_call(api: Api, roles: tuple[str, ...]) -> None:
    await api.add_user("ann", *roles)
    async with api.client("ann") as ann:
        for method, request in REQUESTS.items():
            with refused("PERMISSION_DENIED", "ManageCluster") as info:
                await call_admin(ann, method, request)
            assert reason_of(info.value) == "FORBIDDEN"
    assert api.log.changes == api.log.transfers == []


async def test_any_administrator_may_manage_the_cluster(api: Api) -> None:
    await api.add_user("ann", "ADMIN")
    async with api.client("ann") as ann:
        assert (await call_admin(ann, "MayStop", REQUESTS["MayStop"])).allowed


async def test_permission_revoked_at_another_member_blocks_membership_changes(api: Api) -> None:
    await api.add_user("ann", "ADMIN")
    async with api.client("ann") as ann:
        api.log.commit_elsewhere(UnassignRole(api.admin, "ann", "ADMIN"))
        for method in (*CHANGES, "DrainMember", "TransferLeadership"):
            with refused("PERMISSION_DENIED"):
                await call_admin(ann, method, REQUESTS[method])
    assert api.log.changes == api.log.transfers == []


# --- shape ---
@pytest.mark.slow
@pytest.mark.parametrize(
    ("method", "request_", "field", "text"),
    [
        ("AddMember", pb.AddMemberRequest(expected_version=4), "address", "host:port"),
        ("AddMember", pb.AddMemberRequest(address="host-9", expected_version=4), "address", "host:port"),
        ("AddMember", pb.AddMemberRequest(address="a b:1", expected_version=4), "address", "'a b:1'"),
        ("AddMember", pb.AddMemberRequest(address="h:70000", expected_version=4), "address", "'h:70000'"),
        ("AddMember", pb.AddMemberRequest(address="[::1:1", expected_version=4), "address", "'[::1:1'"),
        ("AddMember", pb.AddMemberRequest(address=NEW), "expected_version", "is required"),
        ("AddMember", pb.AddMemberRequest(address=NEW, name="a\nb", expected_version=4), "name", "printable"),
        ("AddMember", pb.AddMemberRequest(address=NEW, name="n" * 254, expected_version=4), "name", "up to 253"),
        ("PromoteMember", pb.PromoteMemberRequest(expected_version=4), "id", "greater than 0"),
        ("PromoteMember", pb.PromoteMemberRequest(id=3), "expected_version", "is required"),
        ("PromoteMember", pb.PromoteMemberRequest(id=1 << 48, expected_version=4), "id", "exceeds"),
        ("RemoveMember", pb.RemoveMemberRequest(expected_version=4), "id", "greater than 0"),
        ("RemoveMember", pb.RemoveMemberRequest(id=3), "expected_version", "is required"),
        ("UpdateMember", pb.UpdateMemberRequest(address=NEW, expected_version=4), "id", "greater than 0"),
        ("UpdateMember", pb.UpdateMemberRequest(id=3, expected_version=4), "address", "host:port"),
        ("UpdateMember", pb.UpdateMemberRequest(id=3, address=NEW), "expected_version", "is required"),
        ("IdentifyMember", pb.IdentifyMemberRequest(address="host-9"), "address", "host:port"),
        ("TransferLeadership", pb.TransferLeadershipRequest(target=1 << 48), "target", "exceeds"),
        ("MayStop", pb.MayStopRequest(), "id", "greater than 0"),
    ],
)
async def test_error_names_the_invalid_field(
    api: Api, call: Call, method: str, request_: Any, field: str, text: str
) -> None:
    with refused("INVALID_ARGUMENT", text) as info:
        await call(method, request_)
    [violation] = details_of(info.value)["BadRequest"].field_violations
    assert violation.field == field
    assert api.log.changes == api.log.transfers == []


async def test_member_removal_with_expected_version_0_is_aborted_instead_of_skipping_the_version_check(
    api: Api, call: Call
) -> None:
    with refused("ABORTED"):
        await call("RemoveMember", pb.RemoveMemberRequest(id=3, expected_version=0))


# --- looking ---
async def test_list_members_on_the_leader_reports_the_health_and_replication_lag_of_every_member(
    api: Api, call: Call
) -> None:
    api.log.lags = {2: 7, 3: limits.CAUGHT_UP_LAG_ENTRIES_MAX + 1}
    api.log.heard_ages_s = {2: 0.25, 3: math.inf}
    view = (await call("ListMembers", pb.ListMembersRequest())).membership
    assert (view.confirmed, view.committed, view.leader, view.observer, view.term) == (True, True, 1, 1, 5)
    assert (view.configuration.version, view.configuration.cluster_uid) == (4, 77)
    first, second, third = view.members
    assert (first.member.id, first.leads, first.healthy, first.caught_up) == (1, True, True, True)
    assert (second.member.name, second.member.address) == ("m2", "host-2:1111")
    assert second.member.role == pb.MEMBER_ROLE_VOTER
    assert (second.lag_entries, second.match_index, second.heard_age_ms) == (7, LAST_INDEX - 7, 250)
    assert (second.healthy, second.caught_up) == (True, True)
    assert (third.healthy, third.caught_up, third.connected) == (False, False, False)
    assert not third.HasField("heard_age_ms")


async def test_followers_local_view_omits_leader_only_fields(api: Api, call: Call) -> None:
    api.log.leading = 2
    view = (await call("ListMembers", pb.ListMembersRequest(own_view=True))).membership
    assert (view.confirmed, view.observer, view.leader, view.age_ms) == (False, 1, 2, 200)
    assert not any(
        each.HasField(field) for each in view.members for field in ("match_index", "lag_entries", "heard_age_ms")
    )
    assert not any(each.healthy or each.caught_up for each in view.members)


async def test_without_a_leader_list_members_succeeds_only_for_the_local_view_of_the_member(
    api: Api, call: Call
) -> None:
    api.log.leading = None
    with refused("UNAVAILABLE", NO_LEADER):
        await call("ListMembers", pb.ListMembersRequest())
    view = (await call("ListMembers", pb.ListMembersRequest(own_view=True))).membership
    assert (view.leader, len(view.members)) == (0, 3)


async def test_member_status_reports_role_readiness_versions_and_disk_usage(api: Api, call: Call) -> None:
    status = await call("MemberStatus", pb.MemberStatusRequest())
    assert (status.member.id, status.member.role) == (1, pb.MEMBER_ROLE_VOTER)
    assert (status.ready, status.not_ready_because, status.removed) == (True, "", False)
    assert (status.version, status.configuration_version) == ("0.1.0", 4)
    assert status.raft_role == pb.RAFT_ROLE_LEADER
    assert status.last_index >= status.applied_index > 0
    assert (status.log_bytes, status.log_live_bytes) == (3 << 20, 1 << 20)
    assert status.disk_free_bytes == 5 << 30
    assert status.publishes_refused_because == ""


async def test_member_status_reports_alarms_expiring_certificates_and_removal(api: Api, call: Call) -> None:
    certificates = (
        CertificateInUse("clients", 86_400.0, ends_soon=True),
        CertificateInUse("peers", -1.5, ends_soon=True),
    )
    api.health_info = replace(
        api.health_info, not_ready_because="no leader is known", alarms=("disk",), certificates=certificates
    )
    api.log.short = ResourceAlarm(2, Resource.DISK)
    api.log.configuration = without_member(api.log.configuration, 1)
    api.log.is_removed = True
    status = await call("MemberStatus", pb.MemberStatusRequest())
    assert (status.ready, status.not_ready_because) == (False, "no leader is known")
    assert status.publishes_refused_because == "disk is almost full on member 2"
    assert status.short_of == ["disk"]
    shown = [(each.usage, each.ends_in_ms, each.ends_soon) for each in status.certificates]
    assert shown == [("clients", 86_400_000, True), ("peers", 0, True)]
    assert (status.member.id, status.removed) == (1, True)
    assert status.member.role == pb.MEMBER_ROLE_UNSPECIFIED


# --- the verdict ---
async def test_safe_to_stop_check_allows_a_follower_if_the_leader_sees_a_quorum_without_it(
    api: Api, call: Call
) -> None:
    verdict = await call("MayStop", pb.MayStopRequest(id=2))
    assert (verdict.allowed, verdict.reason) == (True, pb.STOP_REASON_ALLOWED)
    assert list(verdict.evidence.fit_without_it) == [1, 3]
    assert (verdict.evidence.voters, verdict.evidence.quorum) == (3, 2)
    assert verdict.evidence.hand_over_to == 0, "a follower has no leadership to transfer"
    assert verdict.evidence.membership.confirmed
    assert verdict.evidence.heard_age_ms_max == 1000
    assert verdict.evidence.lag_entries_max == limits.CAUGHT_UP_LAG_ENTRIES_MAX


async def test_a_leader_must_transfer_leadership_before_it_stops(api: Api, call: Call) -> None:
    verdict = await call("MayStop", pb.MayStopRequest(id=1))
    assert (verdict.allowed, verdict.reason) == (False, pb.STOP_REASON_LEADS)
    assert verdict.evidence.hand_over_to in (2, 3)


async def test_safe_to_stop_check_returns_false_without_a_leader(api: Api, call: Call) -> None:
    api.log.leading = None
    verdict = await call("MayStop", pb.MayStopRequest(id=2))
    assert (verdict.allowed, verdict.reason) == (False, pb.STOP_REASON_VIEW_UNCONFIRMED)
    assert len(verdict.evidence.membership.members) == 3


def test_every_reason_of_the_safe_to_stop_check_has_a_protobuf_enum_value() -> None:
    names = {f"STOP_REASON_{reason.name}" for reason in StopReason}
    assert names == set(pb.StopReason.keys()) - {"STOP_REASON_UNSPECIFIED"}


# --- changing ---
async def test_add_member_adds_a_learner_with_the_id_reported_by_the_joining_node(api: Api, call: Call) -> None:
    answer = await call("AddMember", pb.AddMemberRequest(address=NEW, expected_version=4))
    assert api.log.changes == [(AddLearner(JOINER, "nine", NEW), False)]
    assert (answer.id, answer.configuration.version) == (JOINER, 5)
    added = answer.configuration.members[-1]
    assert (added.id, added.address, added.role) == (JOINER, NEW, pb.MEMBER_ROLE_LEARNER)


async def test_a_member_is_added_under_the_name_that_it_is_given(api: Api, call: Call) -> None:
    request = pb.AddMemberRequest(address=NEW, name="rack 7", expected_version=4)
    assert (await call("AddMember", request)).configuration.members[-1].name == "rack 7"


async def test_unreachable_member_is_not_added(api: Api, call: Call) -> None:
    with refused("FAILED_PRECONDITION", "no member responds at 'host-8:1111'") as info:
        await call("AddMember", pb.AddMemberRequest(address="host-8:1111", expected_version=4))
    assert reason_of(info.value) == "UNREACHABLE"
    assert api.log.changes == []


async def test_identify_member_rpc_returns_the_id_and_name_of_a_member_of_another_cluster(api: Api, call: Call) -> None:
    api.log.listeners[NEW] = MemberIdentity(JOINER, "nine", cluster_uid=78)
    found = await call("IdentifyMember", pb.IdentifyMemberRequest(address=NEW))
    assert (found.id, found.name, found.cluster_uid) == (JOINER, "nine", 78)
    with refused("FAILED_PRECONDITION", "no member responds at 'host-8:1111'") as info:
        await call("IdentifyMember", pb.IdentifyMemberRequest(address="host-8:1111"))
    assert reason_of(info.value) == "UNREACHABLE"


async def test_a_member_of_another_cluster_is_not_added(api: Api, call: Call) -> None:
    api.log.listeners[NEW] = MemberIdentity(JOINER, "nine", cluster_uid=78)
    with refused("FAILED_PRECONDITION", "another cluster") as info:
        await call("AddMember", pb.AddMemberRequest(address=NEW, expected_version=4))
    assert reason_of(info.value) == "STRANGER"
    api.log.listeners[NEW] = MemberIdentity(JOINER, "nine", 77, versions.KNOWN)
    await call("AddMember", pb.AddMemberRequest(address=NEW, expected_version=4))


async def test_member_too_old_for_the_state_version_is_not_added(api: Api, call: Call) -> None:
    api.log.listeners[NEW] = MemberIdentity(JOINER, "nine", 0, known_state_version=1)
    with refused("FAILED_PRECONDITION", f"too old for this cluster, whose state version is {versions.KNOWN}") as info:
        await call("AddMember", pb.AddMemberRequest(address=NEW, expected_version=4))
    assert reason_of(info.value) == "MEMBERS_TOO_OLD"
    assert api.log.changes == []


async def test_promote_update_and_remove_rpcs_pass_their_arguments_to_the_raft_leader(api: Api, call: Call) -> None:
    await call("AddMember", pb.AddMemberRequest(address=NEW, expected_version=4))
    await call("PromoteMember", pb.PromoteMemberRequest(id=JOINER, expected_version=5))
    await call("UpdateMember", pb.UpdateMemberRequest(id=3, address="h:3", expected_version=6))
    answer = await call("RemoveMember", pb.RemoveMemberRequest(id=2, expected_version=7, force=True))
    assert api.log.changes[1:] == [(Promote(JOINER), False), (UpdateAddress(3, "h:3"), False), (Remove(2), True)]
    assert [(m.id, m.role) for m in answer.configuration.members] == [
        (1, pb.MEMBER_ROLE_VOTER),
        (3, pb.MEMBER_ROLE_VOTER),
        (JOINER, pb.MEMBER_ROLE_VOTER),
    ]


CODES = {
    ChangeReason.VERSION: "ABORTED",
    ChangeReason.PENDING: "FAILED_PRECONDITION",
    ChangeReason.UNKNOWN_MEMBER: "NOT_FOUND",
    ChangeReason.ALREADY_MEMBER: "ALREADY_EXISTS",
    ChangeReason.NOT_CAUGHT_UP: "FAILED_PRECONDITION",
    ChangeReason.WOULD_BREAK_QUORUM: "FAILED_PRECONDITION",
    ChangeReason.LEADS: "FAILED_PRECONDITION",
    ChangeReason.LAST_VOTER: "FAILED_PRECONDITION",
    ChangeReason.ADDRESS_TAKEN: "ALREADY_EXISTS",
    ChangeReason.LIMIT: "RESOURCE_EXHAUSTED",
}


@pytest.mark.parametrize("reason", ChangeReason)
async def test_rejected_membership_change_reports_its_reason_in_the_status_code_message_and_error_details(
    api: Api, call: Call, reason: ChangeReason
) -> None:
    api.log.change_error = ChangeRejected(reason, "because of the moon")
    with refused(CODES[reason], "because of the moon") as info:
        await call("RemoveMember", pb.RemoveMemberRequest(id=3, expected_version=4))
    details = details_of(info.value)
    assert details["ErrorInfo"].reason == reason.name
    assert details["ErrorInfo"].metadata["member"] == "3"
    passes = reason in (ChangeReason.PENDING, ChangeReason.NOT_CAUGHT_UP)
    assert ("RetryInfo" in details) == passes


@pytest.mark.slow
@pytest.mark.parametrize(
    ("raised", "code", "reason"),
    [
        (NoLeader("none"), "UNAVAILABLE", "NO_LEADER"),
        (OutcomeUnknown("lost"), "UNKNOWN", "OUTCOME_UNKNOWN"),
        (DeadlinePassed("late"), "DEADLINE_EXCEEDED", "OUTCOME_UNKNOWN"),
        (NotProposed("draining"), "UNAVAILABLE", "NOT_APPLIED"),
    ],
)
@pytest.mark.parametrize("method", CHANGES)
async def test_failed_membership_change_reports_whether_it_may_have_been_applied(
    api: Api, call: Call, method: str, raised: Any, code: str, reason: str
) -> None:
    api.log.change_error = raised
    with refused(code) as info:
        await call(method, REQUESTS[method])
    assert reason_of(info.value) == reason


async def test_membership_change_retried_after_a_lost_reply_is_not_applied_twice(api: Api, call: Call) -> None:
    api.log.lost_change = OutcomeUnknown("the leader changed")
    request = pb.RemoveMemberRequest(id=3, expected_version=4)
    with refused("UNKNOWN"):
        await call("RemoveMember", request)
    with refused("ABORTED"):
        await call("RemoveMember", request)
    assert api.log.configuration.version == 5


# --- leadership ---
@pytest.mark.parametrize("target", [0, 3])
async def test_leadership_transfer_passes_on_its_optional_target_and_returns_the_new_leader(
    api: Api, call: Call, target: int
) -> None:
    answer = await call("TransferLeadership", pb.TransferLeadershipRequest(target=target))
    assert answer.leader == (target or 2)
    assert api.log.transfers == [target or None]


async def test_a_learner_and_an_unknown_member_cannot_become_leader(api: Api, call: Call) -> None:
    await call("AddMember", pb.AddMemberRequest(address=NEW, expected_version=4))
    with refused("FAILED_PRECONDITION", "is a learner") as info:
        await call("TransferLeadership", pb.TransferLeadershipRequest(target=JOINER))
    assert reason_of(info.value) == "NOT_A_VOTER"
    with refused("NOT_FOUND", "there is no member 8") as info:
        await call("TransferLeadership", pb.TransferLeadershipRequest(target=8))
    assert reason_of(info.value) == "UNKNOWN_MEMBER"
    assert api.log.transfers == []


async def test_leadership_goes_to_a_member_with_an_alarm_only_if_all_have_one(api: Api, call: Call) -> None:
    api.log.alarms = {2: ("disk",), 3: ("memory",)}
    for target in (0, 2):
        with refused("FAILED_PRECONDITION", "member 2 has a disk alarm") as info:
            await call("TransferLeadership", pb.TransferLeadershipRequest(target=target))
        assert reason_of(info.value) == "HAS_ALARM"
    assert api.log.transfers == []
    api.log.alarms[1] = ("disk",)
    assert (await call("TransferLeadership", pb.TransferLeadershipRequest(target=2))).leader == 2


async def test_a_leadership_transfer_that_no_member_accepts_fails(api: Api, call: Call) -> None:
    api.log.can_transfer = False
    with refused("FAILED_PRECONDITION", "did not move away from member 1") as info:
        await call("TransferLeadership", pb.TransferLeadershipRequest())
    assert reason_of(info.value) == "NOT_TRANSFERRED"


async def test_max_attempts_setting_accepts_its_old_or_new_name_but_not_both(call: Call) -> None:
    for name, value in ("queues.max_attempts", "4"), ("queues.deliveries", "5"):
        updated = await call("UpdateSettings", pb.UpdateSettingsRequest(values={name: value}))
        assert {each.name: each.value for each in updated.settings}["queues.deliveries"] == value
    both = pb.UpdateSettingsRequest(values={"queues.max_attempts": "4", "queues.deliveries": "5"})
    with pytest.raises(grpc.aio.AioRpcError, match="given under both its old and its new name"):
        await call("UpdateSettings", both)
