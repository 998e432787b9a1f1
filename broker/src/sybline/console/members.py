"""Collects the members' status for the pages: which are ready, and which are safe to stop."""

import asyncio
from collections.abc import Iterable, Sequence
from typing import Any, Final

import grpc

from sybline.addresses import CLIENT_PORT, split_address
from sybline.console.gateway import POLL_TIMEOUT_S, UserSession
from sybline.v1 import admin_pb2 as admin

Shown = dict[str, Any]
_TRANSFER_FIRST: Final = "Transfer leadership before stopping it"


async def fetch_members_overview(session: UserSession) -> Shown:
    """Return the members, the last backup, what recoveries have lost, and whether there is a leader.

    Without a leader, the membership comes from one member's local view. The calls run concurrently, so that their
    timeouts do not add up.

    Raises:
        AioRpcError: The user may not list members, or no member responded.
    """
    by_leader = asyncio.create_task(_list_members(session, own_view=False))
    # Retrieve the exception, or asyncio logs it.
    by_leader.add_done_callback(lambda task: task.cancelled() or task.exception())
    own = await _list_members(session, own_view=True)
    states, verdicts, recovery, _ = await asyncio.gather(
        _fetch_all_statuses(session, own),
        asyncio.gather(*(_may_stop(session, one.member.id) for one in own.members)),
        _describe_recoveries(session),
        asyncio.wait({by_leader}),
    )
    has_leader = by_leader.exception() is None
    view = by_leader.result() if has_leader else own
    stoppable = {one.member.id: verdict for one, verdict in zip(own.members, verdicts, strict=True)}
    members = [
        _member_to_json(one, states.get(one.member.id), stoppable.get(one.member.id, admin.MayStopResponse()))
        for one in view.members
    ]
    backup = _describe_newest_backup(states.values())
    return {"members": members, "has_leader": has_leader, "backup": backup, "recovery": recovery}


async def _describe_recoveries(session: UserSession) -> Shown | None:
    """Return the log entries that recoveries have lost and the messages that they have kept, or None if unknown."""
    try:
        lost: admin.ListLostMessagesResponse = await session.call("ListLostMessages", admin.ListLostMessagesRequest())
    except grpc.aio.AioRpcError:  # It needs a leader, and more rights than the rest of the page.
        return None
    return {"lost_entries": lost.lost_entries, "kept_messages": sum(each.messages for each in lost.kept)}


def _describe_newest_backup(states: Iterable[admin.MemberStatusResponse]) -> Shown | None:
    """Return the newest backup that any member reports. A member that has just started may report none."""
    known = [each.last_backup for each in states if each.HasField("last_backup")]
    newest = min(known, key=lambda each: each.age_ms, default=None)
    return None if newest is None else {"id": newest.id, "age_s": newest.age_ms / 1000}


async def _list_members(session: UserSession, *, own_view: bool) -> admin.Membership:
    request = admin.ListMembersRequest(own_view=own_view)
    response: admin.ListMembersResponse = await session.call("ListMembers", request)
    return response.membership


async def _fetch_all_statuses(
    session: UserSession, membership: admin.Membership
) -> dict[int, admin.MemberStatusResponse]:
    """Return the status of every member that can be reached, by its id."""
    states = await _fetch_statuses(session, session.gateway.addresses)
    # One address may stand for all members, as that of a Service does. Then members are called by their own names.
    missing = [one.member.address for one in membership.members if one.member.id not in states and one.member.address]
    own = [f"{host}:{CLIENT_PORT}" for host, _ in map(split_address, missing)]
    return {**states, **await _fetch_statuses(session, own)} if len(session.gateway.addresses) == 1 else states


async def _fetch_statuses(session: UserSession, addresses: Sequence[str]) -> dict[int, admin.MemberStatusResponse]:
    async def fetch(address: str) -> admin.MemberStatusResponse | None:
        try:
            response: admin.MemberStatusResponse = await session.call(
                "MemberStatus", admin.MemberStatusRequest(), at=address, within_s=POLL_TIMEOUT_S / 2
            )
        except grpc.aio.AioRpcError:
            return None
        return response

    responses = await asyncio.gather(*map(fetch, addresses))
    return {response.member.id: response for response in responses if response is not None}


async def _may_stop(session: UserSession, member: int) -> admin.MayStopResponse:
    try:
        response: admin.MayStopResponse = await session.call("MayStop", admin.MayStopRequest(id=member))
    except grpc.aio.AioRpcError:
        return admin.MayStopResponse(text="Unknown whether it is safe to stop")
    return response


def _integrity_to_json(integrity: admin.MemberIntegrity) -> Shown:
    return {
        "damaged_files": integrity.damaged_files,
        "lost_messages": integrity.lost_messages,
        "state_disputed": integrity.state_disputed,
        "repairs": integrity.repairs,
        "state_divergences": integrity.state_divergences,
        "scrub_age_s": integrity.scrub_age_ms / 1000,
    }


def _member_to_json(
    view: admin.MemberView, state: admin.MemberStatusResponse | None, verdict: admin.MayStopResponse
) -> Shown:
    """Return the JSON data that the console shows for a member. `state` is None if the member did not respond."""
    status = state or admin.MemberStatusResponse()
    because = status.session_store_unreachable_because
    ready = state.ready if state else view.healthy and view.caught_up
    return {
        "id": str(view.member.id),
        "name": view.member.name or str(view.member.id),
        "leads": view.leads,
        "ready": ready,
        "state": "Leader" if view.leads else "Follower" if ready else "Not ready" if state else "Unreachable",
        "why_not": status.not_ready_because,
        "lag": view.lag_entries if ready or state else None,
        "may_stop": verdict.allowed,
        "why": _TRANSFER_FIRST if verdict.reason == admin.STOP_REASON_LEADS else verdict.text,
        "disk_free": state.disk_free_bytes if state else None,
        "log": state.log_bytes if state else None,
        "version": status.version,
        "grpc_engine": status.grpc_engine,
        "certificates": [
            {"usage": each.usage, "left_s": each.ends_in_ms / 1000, "ends_soon": each.ends_soon}
            for each in status.certificates
        ],
        "integrity": _integrity_to_json(view.integrity) if view.HasField("integrity") else None,
        "alarms": [
            *(each[0].upper() + each[1:] for each in view.integrity.warnings),
            *(
                ["Publishes are rejected: " + status.publishes_refused_because]
                if status.publishes_refused_because
                else []
            ),
            *(["Unhealthy: " + view.unhealthy_because] if view.unhealthy_because else []),
            *(f"Resource alarm: {resource.replace('_', ' ')}" for resource in status.short_of),
            *(["Logins fail because Redis is unavailable: " + because] if because else []),
            *(["Invalid configuration: " + status.settings_refused_because] if status.settings_refused_because else []),
        ],
    }
