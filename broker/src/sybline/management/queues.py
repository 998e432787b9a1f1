"""The queue routes, and aggregated queue statistics."""

from collections import Counter
from collections.abc import Callable
from functools import lru_cache
from operator import itemgetter
from typing import Final

from starlette.responses import Response

from sybline import limits
from sybline.amqp_codec import methods
from sybline.management.bodies import DeclarationBody, read_body, read_flag
from sybline.management.context import Json, ManagementRequest, RequestActor, Scoped, collect_from_vhosts
from sybline.management.errors import not_found
from sybline.management.nodes import own_node
from sybline.management.rates import MessageRates, message_stats_to_json
from sybline.management.responses import respond, respond_to_change, respond_with_list
from sybline.queue_options import QueueOptions
from sybline.service.amqp_model.names import check_not_reserved
from sybline.service.amqp_model.queues import QueueMethods
from sybline.service.validation import check_queue_name
from sybline.state_machine.declared import arguments
from sybline.state_machine.declared.queue_definition import TYPES, QueueDefinition, derive_options_without_policy
from sybline.state_machine.declared.stored_options import StoredOptions
from sybline.state_machine.permissions.actions import Action
from sybline.state_machine.permissions.messages import PerformAction
from sybline.state_machine.permissions.privileges import SeeInListing
from sybline.state_machine.reads.statistics import QueueStats
from sybline.state_machine.vhosts.names import QueueKey
from sybline.state_machine.vhosts.policies import PolicyMatch
from sybline.state_machine.vhosts.totals import totals_of

_HIDDEN_PREFIX: Final = (
    limits.DIRECT_REPLY_TO + "."
)  # RabbitMQ has no queues for direct reply-to, or for delayed exchanges.


def is_listed(request: ManagementRequest, queue: str) -> bool:
    """Return whether a queue appears in a user's listings."""
    is_hidden = queue.startswith(_HIDDEN_PREFIX) or request.names.is_holding_queue(queue)
    return not is_hidden and request.may(SeeInListing("queue", queue))


async def list_queue_names(request: ManagementRequest) -> list[str]:
    """Return the names of the queues that the user may see, sorted."""
    return await request.filter_in_batches(request.names.queue_names(), lambda name: is_listed(request, name))


class QueueRoutes:
    """The handlers for reading queues."""

    def __init__(self, rates: MessageRates) -> None:
        self._rates = rates.queues

    async def list_queues(self, request: ManagementRequest) -> Response:
        queues, node = await collect_from_vhosts(await request.list_vhost_scopes(), list_queue_names), own_node(request)
        consumers = await request.context.services.directory.count_all_push_consumers(request.call)
        return await respond_with_list(
            request, queues, lambda each: self._queue_to_json(*each, node, consumers), itemgetter(1)
        )

    async def get_queue(self, request: ManagementRequest) -> Response:
        name = request.path["queue"]
        await request.catch_up()
        request.gate.check_permission(request.call, SeeInListing("queue", name))
        if not request.machine.queue_number(request.names.queue_key(name)):
            raise not_found("queue", name)
        consumers = await request.context.services.directory.count_push_consumers(
            request.call, request.names.queue_key(name)
        )
        if (shown := self._queue_to_json(request, name, own_node(request), lambda _: consumers)) is None:
            raise not_found("queue", name)
        return respond(request, shown)

    def _queue_to_json(
        self, request: ManagementRequest, name: str, node: str, consumers: Callable[[QueueKey], int]
    ) -> Json | None:
        machine = request.machine
        if (queue := machine.queue(request.names.queue_key(name))) is None:
            return None
        return {
            "name": name,
            "vhost": request.vhost,
            "node": node,  # Every member has every queue.
            "state": "running",
            **declaration_to_json(queue),
            "delivery_limit": _delivery_limit_to_json(queue.effective_options),
            **policy_names_to_json(queue.policies),
            "effective_policy_definition": queue.policies.definition(),
            "consumers": consumers(queue.key),
            **_count_messages(queue),
            "messages_delayed": queue.delayed + queue.scheduled,
            "messages_dlx": queue.parked,
            "message_bytes": queue.bytes,
            "message_stats": message_stats_to_json(totals_of(queue.counters), self._rates.rates_of(queue.number)),
        }


async def sum_message_counts(request: ManagementRequest, queues: list[Scoped[str]]) -> Json:
    """Return the message counts of some queues together."""
    counts = Counter(messages=0, messages_ready=0, messages_unacknowledged=0)
    async for batch in request.context.batches(queues):
        for queue in filter(None, (scope.machine.queue(scope.call.caller.queue_key(name)) for scope, name in batch)):
            counts.update(_count_messages(queue))
    return dict(counts)


def _count_messages(queue: QueueStats) -> dict[str, int]:
    """Return a queue's message counts. As in RabbitMQ, they include pending dead letters and stream messages.

    Delayed ones are excluded, so that autoscalers do not scale up for them.
    """
    return {
        "messages": queue.ready + queue.leased + queue.parked + queue.retained,
        "messages_ready": queue.ready + queue.retained,
        "messages_unacknowledged": queue.leased,
    }


def policy_names_to_json(matched: PolicyMatch) -> Json:
    """Return the names of the policies of a queue or an exchange."""
    return {field: policy.name for field, policy in zip(matched._fields, matched, strict=True) if policy}


def declaration_to_json(queue: QueueStats) -> Json:
    """Return a queue's type, flags and arguments as declared. Terraform recreates the queue if they differ."""
    return _definition_to_json(queue.declared.definition, queue.effective_options)


@lru_cache(maxsize=1_000)
def _delivery_limit_to_json(effective: StoredOptions) -> int | str:
    attempts: int = effective.by_name()["max_attempts"]
    return attempts - 1 if attempts else "unlimited"


@lru_cache(maxsize=1_000)  # Most queues are alike.
def _definition_to_json(definition: QueueDefinition, effective: StoredOptions) -> Json:
    kind, table = TYPES[definition.type].kind, definition.decoded_arguments
    if not definition.type:  # Its options stand in for arguments, except for defaults that a policy has replaced.
        own, applied, explicit = (
            derive_options_without_policy(definition).by_name(),
            effective.by_name(),
            dict(definition.options),
        )
        own |= {name: None for name, value in definition.defaults if value != applied[name]}
        own |= {} if "overflow" in explicit else {"overflow": applied["overflow"]}
        table = {arguments.QUEUE_TYPE: kind, **arguments.from_queue_options(QueueOptions(**own))}
    return {
        "type": kind,
        "durable": definition.durable,
        "auto_delete": effective.features.auto_delete,
        "exclusive": effective.features.exclusive,
        "arguments": table,
    }


# --- changes ---
def _queue_exists(request: ManagementRequest, queue: str) -> bool:
    return bool(request.machine.queue_number(request.call.caller.queue_key(queue)))


async def declare_queue(request: ManagementRequest, name: str, declared: DeclarationBody) -> None:
    """Create a queue, or compare it with the existing one, as `queue.declare` does."""
    check_not_reserved("queue", name)
    check_queue_name(name, field="name")
    method = methods.QueueDeclare(0, name, False, declared.durable, False, declared.auto_delete, False, declared.table)
    await QueueMethods(RequestActor(request)).declare(method)


async def put_queue(request: ManagementRequest) -> Response:
    """Declare a queue."""
    name, declared = request.path["queue"], await read_body(request, DeclarationBody)
    await request.catch_up()
    is_created = not _queue_exists(request, name)
    await declare_queue(request, name, declared)
    return respond_to_change(is_created=is_created)


async def _find_queue(request: ManagementRequest, action: Action) -> str:
    name = request.path["queue"]
    await request.catch_up()
    request.gate.check_permission(request.call, PerformAction(action, (name,)), (name,))
    if not _queue_exists(request, name):
        raise not_found("queue", name)
    return name


async def delete_queue(request: ManagementRequest) -> Response:
    """Delete a queue, subject to `if-unused` and `if-empty`."""
    name = await _find_queue(request, Action.DELETE_QUEUE)
    method = methods.QueueDelete(0, name, read_flag(request, "if-unused"), read_flag(request, "if-empty"), False)
    await QueueMethods(RequestActor(request)).delete(method)
    return respond_to_change()


async def purge_queue(request: ManagementRequest) -> Response:
    """Remove the messages that are not leased."""
    name = await _find_queue(request, Action.PURGE_QUEUE)
    await QueueMethods(RequestActor(request)).purge(methods.QueuePurge(0, name, False))
    return respond_to_change()
