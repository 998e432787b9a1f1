"""Lists the queues of one virtual host, or of all that a user may see."""

import asyncio
from collections.abc import Sequence
from dataclasses import replace
from typing import Final, NamedTuple

import grpc

from sybline.client.errors import read_reason
from sybline.client.listing import list_all
from sybline.console.gateway import UserSession
from sybline.v1 import queues_pb2 as pb
from sybline.v1 import vhosts_pb2

_LISTED_AT_ONCE: Final = 16


class VhostQueues(NamedTuple):
    """The queues of one virtual host."""

    selector: str  # What selects it in a call or an address; "" is the default one.
    vhost: vhosts_pb2.Vhost
    queues: Sequence[pb.Queue]


async def list_vhosts(session: UserSession) -> Sequence[vhosts_pb2.Vhost]:
    """Return the virtual hosts that the user may access."""
    found = await session.for_cluster().call("Vhosts.ListVhosts", vhosts_pb2.ListVhostsRequest())
    return list(found.vhosts)


async def list_queues_in_selected_vhost(session: UserSession) -> VhostQueues:
    """Return the queues that the user may see in the session's virtual host."""
    queues, vhosts = await _list_queues(session), await list_vhosts(session)
    selected = (each for each in vhosts if (each.name == session.vhost if session.vhost else each.is_default))
    return VhostQueues(session.vhost, next(selected, vhosts_pb2.Vhost()), queues)


async def list_queues_in_all_vhosts(session: UserSession) -> list[VhostQueues]:
    """Return the queues that the user may see in each virtual host."""
    vhosts, listings = await list_vhosts(session), []
    for at in range(0, len(vhosts), _LISTED_AT_ONCE):
        listings += await asyncio.gather(
            *(_list_queues_in_vhost(session, each) for each in vhosts[at : at + _LISTED_AT_ONCE])
        )
    return listings


async def _list_queues_in_vhost(session: UserSession, vhost: vhosts_pb2.Vhost) -> VhostQueues:
    selector = "" if vhost.is_default else vhost.name
    try:
        queues = await _list_queues(replace(session, vhost=selector)) if vhost.queues else ()
    except grpc.aio.AioRpcError as error:
        if read_reason(error) != "VHOST_NOT_FOUND":  # Otherwise it has just been deleted.
            raise
        queues = ()
    return VhostQueues(selector, vhost, queues)


async def _list_queues(session: UserSession) -> Sequence[pb.Queue]:
    request = pb.ListQueuesRequest(with_waits=True)
    found = await list_all(session.call, "Queues.ListQueues", request, pb.ListQueuesResponse())
    return found.queues
