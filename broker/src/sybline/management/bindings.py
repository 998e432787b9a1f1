"""The binding routes. For a given source and destination, a properties key identifies a binding."""

from collections.abc import Iterable
from functools import cache, partial
from typing import NamedTuple
from urllib.parse import quote, unquote_plus

import msgspec
from starlette.responses import Response

from sybline.amqp_codec import methods
from sybline.conventions.exchange_kinds import ROUTING_KEYS_ALIAS
from sybline.management.bodies import Table, read_body, read_table
from sybline.management.context import Json, ManagementRequest, RequestActor, collect_from_vhosts
from sybline.management.errors import not_found
from sybline.management.exchanges import DEFAULTS, exchange_name_in_path, list_all_exchange_names
from sybline.management.properties_keys import hash_arguments, properties_key
from sybline.management.queues import is_listed
from sybline.management.responses import respond, respond_to_change, respond_with_list
from sybline.service.amqp_model.exchanges import bind_exchange, unbind_exchange
from sybline.service.amqp_model.queues import QueueMethods
from sybline.service.validation import check_queue_name
from sybline.state_machine.declared.binding_arguments import read_arguments, write_arguments
from sybline.state_machine.permissions.privileges import SeeInListing
from sybline.state_machine.queues.routing.exchanges import Binding


class BindingBody(msgspec.Struct, kw_only=True):
    """The JSON body of a request that creates a binding."""

    routing_key: str = ""
    arguments: Table = None


class BindingWithArguments(NamedTuple):
    """A binding together with one of its argument tables."""

    binding: Binding
    arguments: bytes

    def has_key(self, key: str) -> bool:
        """Return whether a properties key identifies this binding."""
        routing_key, _, digest = key.partition("~")
        return unquote_plus(routing_key) == self.binding.routing_key and digest == hash_arguments(self.arguments)


# --- reading ---
async def list_bindings(request: ManagementRequest) -> Response:
    """List the bindings that the user may see, including those of the default exchange."""
    found = await collect_from_vhosts(
        await request.list_vhost_scopes(), lambda scope: find_bindings_from(scope, list_all_exchange_names(scope))
    )
    return await respond_with_list(request, found, lambda each: binding_to_json(*each))


async def list_bindings_from(request: ManagementRequest) -> Response:
    """List the bindings whose source is one exchange."""
    found = await find_bindings_from(request, [exchange_name_in_path(request)])
    return await respond_with_list(request, found, partial(binding_to_json, request))


async def list_bindings_to(request: ManagementRequest) -> Response:
    """List the bindings whose destination is a queue or an exchange, optionally from one source only."""
    return await respond_with_list(request, await _find_bindings_to(request), partial(binding_to_json, request))


async def get_binding(request: ManagementRequest) -> Response:
    """Return the binding with this source, destination and properties key."""
    return respond(request, binding_to_json(request, await _find_by_key(request)))


async def _find_by_key(request: ManagementRequest) -> BindingWithArguments:
    between = await _find_bindings_to(request)
    if found := await request.filter_in_batches(between, lambda each: each.has_key(request.path["key"])):
        return found[0]
    raise not_found("binding with the properties key", request.path["key"])


async def find_bindings_from(request: ManagementRequest, sources: Iterable[str]) -> list[BindingWithArguments]:
    """Return the bindings of some exchanges that the user may see."""
    found: list[BindingWithArguments] = []
    async for batch in request.context.batches(sources):
        found += await _filter_visible_bindings(
            request, (each for source in batch for each in _find_by_source(request, source))
        )
        if ROUTING_KEYS_ALIAS in batch:
            async for queues in request.context.batches(request.names.queue_names()):
                found += await _filter_visible_bindings(
                    request, (each for name in queues for each in _find_routing_key_bindings(request, name))
                )
    return found


def _find_by_source(request: ManagementRequest, source: str) -> Iterable[Binding]:
    if source:
        return request.names.bindings_from(source)
    return (Binding("", name, name, to_exchange=False) for name in request.names.queue_names())


def _find_routing_key_bindings(request: ManagementRequest, queue: str) -> list[Binding]:
    """Return a queue's bindings to the built-in exchange `sybline`.

    The binding whose key is the queue's name is omitted, because it is listed under the AMQP default exchange.
    """
    keys = request.names.routing_keys_of(queue)
    return [Binding(ROUTING_KEYS_ALIAS, key, queue, to_exchange=False) for key in keys if key != queue]


async def _find_bindings_to(request: ManagementRequest) -> list[BindingWithArguments]:
    names = request.names
    if (queue := request.path.get("queue")) is None:
        bindings = names.bindings_to(exchange_name_in_path(request), to_exchange=True)
    else:
        request.gate.check_permission(request.call, SeeInListing("queue", queue))
        exists = request.machine.queue_number(names.queue_key(queue))
        implicit = [Binding("", queue, queue, to_exchange=False)] if exists else []
        bindings = [
            *implicit,
            *names.bindings_to(queue, to_exchange=False),
            *_find_routing_key_bindings(request, queue),
        ]
    if "source" in request.path:
        source = exchange_name_in_path(request, "source")
        bindings = [each for each in bindings if each.exchange == source]
    return await _filter_visible_bindings(request, bindings)


async def _filter_visible_bindings(
    request: ManagementRequest, bindings: Iterable[Binding]
) -> list[BindingWithArguments]:
    """Return the bindings visible to the user: it may manage an exchange at either end, or see the bound queue."""
    is_managed = cache(lambda name: name not in DEFAULTS and request.may(SeeInListing("bindings", name)))
    is_seen = cache(partial(is_listed, request))

    def is_wanted(variant: BindingWithArguments) -> bool:
        each = variant.binding
        return is_managed(each.exchange) or (is_managed if each.to_exchange else is_seen)(each.destination)

    variants = (
        BindingWithArguments(each, one) for each in bindings for one in request.names.binding_arguments(each) or (b"",)
    )
    return await request.filter_in_batches(variants, is_wanted)


def binding_to_json(request: ManagementRequest, variant: BindingWithArguments) -> Json:
    """Return a binding in RabbitMQ's JSON format."""
    binding = variant.binding
    return {
        "source": binding.exchange,
        "vhost": request.vhost,
        "destination": binding.destination,
        "destination_type": "exchange" if binding.to_exchange else "queue",
        "routing_key": binding.routing_key,
        "arguments": read_arguments(variant.arguments),
        "properties_key": properties_key(binding.routing_key, variant.arguments),
    }


# --- changes ---
async def bind(request: ManagementRequest, binding: Binding, arguments: Table) -> None:
    """Add a binding, as `queue.bind` and `exchange.bind` do."""
    actor, table = RequestActor(request), read_table(arguments, "arguments")
    fields = 0, binding.destination, binding.exchange, binding.routing_key, False, table
    if binding.to_exchange:
        await bind_exchange(actor, methods.ExchangeBind(*fields))
    else:
        check_queue_name(binding.destination, field="destination")
        await QueueMethods(actor).bind(methods.QueueBind(*fields))


async def post_binding(request: ManagementRequest) -> Response:
    """Add a binding. Clients read its properties key from the header `location`."""
    body, to_exchange = await read_body(request, BindingBody), "exchange" in request.path
    destination = exchange_name_in_path(request) if to_exchange else request.path["queue"]
    binding = Binding(exchange_name_in_path(request, "source"), body.routing_key, destination, to_exchange)
    await bind(request, binding, body.arguments)
    key = properties_key(binding.routing_key, write_arguments(body.arguments or {}))
    return Response(status_code=201, headers={"location": f"{quote(destination, safe='')}/{quote(key, safe='')}"})


async def delete_binding(request: ManagementRequest) -> Response:
    """Remove the binding with this source, destination and properties key."""
    binding, stored = await _find_by_key(request)
    actor, table = RequestActor(request), read_arguments(stored)
    fields = 0, binding.destination, binding.exchange, binding.routing_key
    if binding.to_exchange:
        await unbind_exchange(actor, methods.ExchangeUnbind(*fields, False, table))
    else:
        await QueueMethods(actor).unbind(methods.QueueUnbind(*fields, table))
    return respond_to_change()
