"""The cluster as a whole: its overview, its name, its feature flags and the totals of its virtual hosts."""

from dataclasses import asdict
from operator import add
from typing import Final, TypeAlias

from starlette.responses import Response

from sybline.conventions.exchange_kinds import AMQP_TYPES, DELAYED_TYPE
from sybline.management.clients import find_connections
from sybline.management.context import Json, ManagementRequest, Scoped, collect_from_vhosts
from sybline.management.errors import ManagementError
from sybline.management.exchanges import list_exchange_names
from sybline.management.nodes import cluster_state_to_json, own_node
from sybline.management.queues import list_queue_names, sum_message_counts
from sybline.management.rates import MessageRates, message_stats_to_json
from sybline.management.responses import respond, respond_to_change, respond_with_items, respond_with_list
from sybline.management.vhosts import vhost_to_json
from sybline.state_machine.permissions.privileges import LIST_EVERYTHING, SEE_CLUSTER, USE_ADMIN_ROUTES
from sybline.state_machine.vhosts.totals import NO_MESSAGES, WHOLE_CLUSTER, MessageTotals, sum_totals, totals_of

COMPATIBLE_VERSION: Final = "4.2.0"  # Tools choose their requests by RabbitMQ's version.
# NServiceBus does not start without `stream_queue`, from which it infers that quorum queues work.
_FEATURE_FLAGS: Final = {
    "quorum_queue": "Support queues of type `quorum`",
    "stream_queue": "Support queues of type `stream`",
}
_ALWAYS_ENABLED: Final = {"state": "enabled", "stability": "required", "provided_by": "rabbit", "doc_url": ""}
_Totals: TypeAlias = dict[int, MessageTotals]  # Each key is the number of a virtual host or of a queue.


class OverviewRoutes:
    """The handlers that aggregate queue statistics. Totals include only what the user may see."""

    def __init__(self, rates: MessageRates) -> None:
        self._rates = rates

    async def get_overview(self, request: ManagementRequest) -> Response:
        context, node, scopes = request.context, own_node(request), await request.list_vhost_scopes(are_monitored=True)
        connections = await find_connections(request)
        channels = await context.services.activity.find_channels(request.new_call(), connections)
        exchanges = len(await collect_from_vhosts(scopes, list_exchange_names))
        queues = await collect_from_vhosts(scopes, list_queue_names)
        consumers = await context.services.directory.count_all_push_consumers(request.call)
        counts, totals = await sum_message_counts(request, queues), request.machine.vhost_message_totals()
        if request.may(SEE_CLUSTER):
            stats = message_stats_to_json(totals[WHOLE_CLUSTER], self._rates.vhosts.rates_of(WHOLE_CLUSTER))
        else:
            stats = await self._sum_message_stats(request, scopes, queues, totals)
        consumer_sums = [
            sum([consumers(scope.call.caller.queue_key(name)) for scope, name in batch])
            async for batch in context.batches(queues)
        ]
        shown = {
            "product_name": "Sybline",
            "product_version": context.version,
            "rabbitmq_version": COMPATIBLE_VERSION,
            "management_version": COMPATIBLE_VERSION,
            "cluster_name": context.services.api_context.cluster_id,
            "node": node,
            "disable_stats": False,
            "rates_mode": "basic",
            "exchange_types": [{"name": kind, "enabled": True} for kind in (*AMQP_TYPES.values(), DELAYED_TYPE)],
            "listeners": [{"node": node, **asdict(each)} for each in context.listeners],
            "object_totals": {
                "queues": len(queues),
                "exchanges": exchanges,
                "connections": len(connections),
                "channels": sum(each.total for each in channels.values()),
                "consumers": sum(consumer_sums),
            },
            "queue_totals": counts,
            "message_stats": stats,
        }
        return respond(request, shown)

    async def list_vhosts(self, request: ManagementRequest) -> Response:
        scopes, totals = await request.list_vhost_scopes(are_monitored=True), request.machine.vhost_message_totals()
        shown = {
            each.vhost: await self._vhost_with_totals_to_json(each, totals)
            async for batch in request.context.batches(scopes, 20)
            for each in batch
        }
        return await respond_with_list(request, [*shown], shown.get, str)

    async def get_vhost(self, request: ManagementRequest) -> Response:
        await request.catch_up()
        request.check_tag(USE_ADMIN_ROUTES)
        return respond(request, await self._vhost_with_totals_to_json(request, request.machine.vhost_message_totals()))

    async def _vhost_with_totals_to_json(self, request: ManagementRequest, totals: _Totals) -> Json:
        queues = await collect_from_vhosts([request], list_queue_names)
        counts = await sum_message_counts(request, queues)
        stats = await self._sum_message_stats(request, [request], queues, totals)
        state = cluster_state_to_json(request)
        return {**vhost_to_json(request), "tracing": False, "cluster_state": state, **counts, "message_stats": stats}

    async def _sum_message_stats(
        self, request: ManagementRequest, scopes: list[ManagementRequest], queues: list[Scoped[str]], totals: _Totals
    ) -> Json:
        """Return the `message_stats` of virtual hosts. Where the user may not list all, only its `queues` count."""
        whole = {each.call.caller.vhost for each in scopes if each.may(LIST_EVERYTHING)}
        others: _Totals = {}
        async for batch in request.context.batches([each for each in queues if each[0].call.caller.vhost not in whole]):
            found = (scope.machine.queue(scope.call.caller.queue_key(name)) for scope, name in batch)
            others |= {queue.number: totals_of(queue.counters) for queue in found if queue is not None}
        of_vhosts, of_queues = self._rates.vhosts.sum_rates(whole), self._rates.queues.sum_rates(others)
        return message_stats_to_json(
            sum_totals([*(totals.get(number, NO_MESSAGES) for number in whole), *others.values()]),
            None if of_vhosts is None or of_queues is None else tuple(map(add, of_vhosts, of_queues)),
        )


async def get_cluster_name(request: ManagementRequest) -> Response:
    """Return the setting `member.cluster_id` as the cluster name."""
    return respond(request, {"name": request.context.services.api_context.cluster_id})


async def list_feature_flags(request: ManagementRequest) -> Response:
    """List the RabbitMQ feature flags that client tools check for. All are reported as enabled."""
    flags = [{"name": name, "desc": text, **_ALWAYS_ENABLED} for name, text in _FEATURE_FLAGS.items()]
    return await respond_with_items(request, flags)


async def enable_feature_flag(request: ManagementRequest) -> Response:
    """Succeed for any listed feature flag, because all of them are always enabled."""
    if request.path["flag"] not in _FEATURE_FLAGS:
        raise ManagementError(400, "there is no feature flag {}", request.path["flag"])
    return respond_to_change()


async def respond_with_empty_list(request: ManagementRequest) -> Response:
    """Return an empty list for unsupported objects, such as shovels, which monitoring tools request anyway."""
    return await respond_with_list(request, list[Json](), dict)
