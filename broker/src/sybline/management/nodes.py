"""The node and health check routes. Each member appears as a RabbitMQ node, and reports only its own resource use.

These routes need no leader, because they matter most when there is none.
"""

import os
from contextlib import suppress
from typing import Final

from starlette.responses import Response

from sybline import limits
from sybline.management.context import Json, ManagementRequest
from sybline.management.errors import no_permissions_error, not_found
from sybline.management.responses import respond, respond_with_list
from sybline.replication.calls.stop_verdict import StopReason, may_stop
from sybline.replication.interface import MemberView
from sybline.replication.pressure import Resource
from sybline.service.consumers import member_names
from sybline.state_machine.permissions.privileges import CHECK_ALIVENESS, SEE_CLUSTER
from sybline.util.process import count_open_files, open_files_max

_PREFIX: Final = "rabbit@"  # Tools put this before the host name that they are given.
_PROTOCOL_ALIASES: Final = {"amqp091": "amqp", "amqps": "amqp/ssl"}
_OK: Final = {"status": "ok"}


def list_node_names(request: ManagementRequest) -> dict[int, str]:
    """Return the node name of each member, by id."""
    return {member: _PREFIX + (name or str(member)) for member, name in member_names(request.log).items()}


def node_name_of(names: dict[int, str], member: int) -> str:
    """Return a member's node name, or a name built from its id if it has been removed."""
    return names.get(member) or f"{_PREFIX}{member}"


def own_node(request: ManagementRequest) -> str:
    """Return the node name of this member."""
    return node_name_of(list_node_names(request), request.log.status().member)


def cluster_state_to_json(request: ManagementRequest) -> dict[str, str]:
    """Return a virtual host's `cluster_state`: whether each node is up, since all nodes serve all virtual hosts."""
    names, own = list_node_names(request), request.log.status().member
    members = request.log.membership().members
    return {names[each.info.id]: "running" if each.connected or each.info.id == own else "nodedown" for each in members}


async def _find_nodes(request: ManagementRequest) -> dict[str, MemberView]:
    await request.gate.authorize_operation(request.call, SEE_CLUSTER)
    names = list_node_names(request)
    return {names[each.info.id]: each for each in request.log.membership().members}


async def list_nodes(request: ManagementRequest) -> Response:
    """List the members."""
    nodes = await _find_nodes(request)
    return await respond_with_list(request, sorted(nodes), lambda name: _node_to_json(request, name, nodes[name]))


async def get_node(request: ManagementRequest) -> Response:
    """Return one member."""
    return respond(request, await _describe_node_in_path(request))


async def get_memory(request: ManagementRequest) -> Response:
    """Return this member's memory use, or {} for another member: Telegraf cannot parse "not_available"."""
    used = (await _describe_node_in_path(request)).get("mem_used")
    return respond(request, {} if used is None else {"memory": {"total": {"rss": used}}})


async def _describe_node_in_path(request: ManagementRequest) -> Json:
    name, nodes = request.path["node"], await _find_nodes(request)
    if name not in nodes:
        raise not_found("node", name)
    return _node_to_json(request, name, nodes[name])


def _node_to_json(request: ManagementRequest, name: str, member: MemberView) -> Json:
    """Return a member as a node in RabbitMQ's JSON format.

    Another member counts as running while this one is connected to it. `partitions` is always empty, because Raft
    prevents split brain.
    """
    shown: Json = {"name": name, "type": "disc", "running": member.connected, "partitions": [], "being_drained": False}
    if member.info.id != request.log.status().member:
        return shown
    context = request.context
    use = context.resources()
    with suppress(OSError):  # Counting needs a free descriptor.
        shown["fd_used"] = count_open_files()
    return shown | {
        "running": True,
        "os_pid": str(os.getpid()),
        "uptime": round((context.services.api_context.clock.monotonic_s() - context.started_s) * 1000),
        "mem_used": use.memory_used_bytes,
        **({"mem_limit": use.memory_high_mark_bytes} if use.memory_high_mark_bytes else {}),
        "mem_alarm": Resource.MEMORY.value in use.alarms,
        "disk_free": use.disk_free_bytes,
        "disk_free_limit": use.disk_low_mark_bytes,
        "disk_free_alarm": Resource.DISK.value in use.alarms,
        "fd_total": open_files_max(),
    }


# --- health checks ---
async def check_aliveness(request: ManagementRequest) -> Response:
    """Like `check_service`, but as in RabbitMQ, even an `administrator` needs permissions in the virtual host."""
    if not request.may(CHECK_ALIVENESS):
        raise no_permissions_error(request.account, request.vhost)
    return await check_service(request)


async def check_service(request: ManagementRequest) -> Response:
    """Succeed if a leader confirms that this member is up to date."""
    await request.catch_up()
    return respond(request, _OK)


async def check_node(request: ManagementRequest) -> Response:
    """Report whether a member is running. As in RabbitMQ, the HTTP status is 200 even if the check fails."""
    is_running = (await _describe_node_in_path(request))["running"]
    return respond(request, _OK if is_running else {"status": "failed", "reason": "nodedown"})


async def check_quorum(request: ManagementRequest) -> Response:
    """Fail unless this member can stop safely. All queues share one quorum, so the response lists no queues.

    As in RabbitMQ, a single-voter cluster passes, because it could never stop safely. A leader also passes if it can
    transfer leadership to another voter at shutdown.
    """
    view, own = await request.log.ask_leader_membership(deadline_s=limits.LEADER_WAIT_S), request.log.status().member
    verdict = may_stop(own, view, is_confirmed=True, heard_s=request.api_context.election_s)
    if verdict.allowed or verdict.evidence.hand_over_to is not None or verdict.reason is StopReason.ONLY_VOTER:
        return respond(request, _OK)
    return respond(request, {"status": "failed", "reason": verdict.text, "queues": []}, 503)


async def check_listener(request: ManagementRequest) -> Response:
    """Succeed if this member listens on a port, or for a protocol."""
    ((field, wanted),) = request.path.items()
    values = [getattr(each, field) for each in request.context.listeners]
    if found := [each for each in values if str(each) == _PROTOCOL_ALIASES.get(wanted.lower(), wanted.lower())]:
        return respond(request, _OK | {field: found[0]})
    missing = int(wanted) if field == "port" and wanted.isascii() and wanted.isdecimal() and len(wanted) < 6 else wanted
    shown = {"status": "failed", "reason": "No active listener", "missing": missing, f"{field}s": values}
    return respond(request, shown, 503)


async def check_local_alarms(request: ManagementRequest) -> Response:
    """Respond with 503 if this member has a resource alarm."""
    return _alarm_check_response(request, _find_local_alarms(request))


async def check_alarms(request: ManagementRequest) -> Response:
    """Respond with 503 if this member has a resource alarm, or if another member's alarm blocks publishes."""
    alarms = _find_local_alarms(request)
    if (alarm := request.log.resource_alarm()) is not None:
        alarms.add((node_name_of(list_node_names(request), alarm.member), alarm.resource.value))
    return _alarm_check_response(request, alarms)


def _find_local_alarms(request: ManagementRequest) -> set[tuple[str, str]]:
    alarms = request.context.resources().alarms
    return {(own_node(request), each.value) for each in Resource if each.value in alarms}


def _alarm_check_response(request: ManagementRequest, alarms: set[tuple[str, str]]) -> Response:
    if not alarms:
        return respond(request, _OK)
    shown = [{"node": node, "resource": resource} for node, resource in sorted(alarms)]
    return respond(request, {"status": "failed", "reason": "resource alarm(s) in effect", "alarms": shown}, 503)
