"""Exchanges and bindings, with the names that AMQP clients use (R-9)."""

from collections.abc import Iterable, Iterator
from functools import cache, partial
from typing import Final
from urllib.parse import quote_plus, unquote_plus

from starlette.responses import Response

from sybline.amqp_codec.declarations import read_declaration
from sybline.exchange_kinds import AMQP_TYPES, BY_QUEUE_NAME, PREDECLARED, ROUTING_KEYS_ALIAS
from sybline.management.context import Json, ManagementRequest
from sybline.management.errors import not_found
from sybline.management.queues import check_visible, is_listed
from sybline.management.responses import respond, respond_with_list
from sybline.service.error_mapping import forbidden
from sybline.service.visibility import manages, sees_exchange
from sybline.state_machine.actions import Action
from sybline.state_machine.queues.exchanges import Binding, ExchangeTraits
from sybline.state_machine.read_vhost import DeclaredExchange

_DEFAULTS: Final = ("", ROUTING_KEYS_ALIAS)  # Their bindings are the names and the routing keys of queues.
_BUILT_IN: Final = frozenset({*_DEFAULTS, *PREDECLARED})
_DEFAULT: Final = DeclaredExchange("direct", "", 0, ExchangeTraits())


def _read_name(request: ManagementRequest, parameter: str) -> str:
    """Return an exchange in the path, where the default exchange has a name."""
    name = request.path[parameter]
    return "" if name == BY_QUEUE_NAME else name


def _sees(request: ManagementRequest, name: str) -> bool:
    return name in _BUILT_IN or sees_exchange(request.names, request.user, name)


def _list_all(request: ManagementRequest) -> list[str]:
    names = request.names.exchange_names()
    return sorted([*names, *_BUILT_IN.difference(names)])


async def list_exchange_names(request: ManagementRequest) -> list[str]:
    """Return the names of the exchanges that the user may see, sorted."""
    return await request.select(_list_all(request), partial(_sees, request))


# --- exchanges ---
async def list_exchanges(request: ManagementRequest) -> Response:
    """List the exchanges that the user may see."""
    await request.catch_up()
    return await respond_with_list(request, await list_exchange_names(request), partial(_show, request), str)


async def get_exchange(request: ManagementRequest) -> Response:
    """Return one exchange. A user who may not see it does not learn whether it exists (A-2)."""
    name = _read_name(request, "exchange")
    await request.catch_up()
    if not _sees(request, name):
        raise forbidden(Action.CREATE_QUEUE, name)
    if (shown := _show(request, name)) is None:
        raise not_found("exchange", name)
    return respond(request, shown)


def _show(request: ManagementRequest, name: str) -> Json | None:
    found = _DEFAULT if name in _DEFAULTS else request.names.declared_exchange(name)
    if found is None:
        return None
    return {
        "name": name,
        "vhost": request.vhost,
        "type": AMQP_TYPES[found.kind],
        "durable": read_declaration(found.traits.declaration).get("durable", True),
        "auto_delete": found.traits.auto_delete,
        "internal": found.traits.is_internal,
        "arguments": {"alternate-exchange": found.alternate} if found.alternate else {},
    }


# --- bindings ---
async def list_bindings(request: ManagementRequest) -> Response:
    """List the bindings that the user may see, including those of the default exchange."""
    await request.catch_up()
    return await _respond_with_bindings(request, _list_all(request))


async def list_bindings_from(request: ManagementRequest) -> Response:
    """List the bindings whose source is one exchange."""
    await request.catch_up()
    return await _respond_with_bindings(request, [_read_name(request, "exchange")])


async def _respond_with_bindings(request: ManagementRequest, sources: Iterable[str]) -> Response:
    bindings = (binding for source in sources for binding in _find_bindings_from(request, source))
    return await respond_with_list(request, await _select(request, bindings), partial(_show_binding, request))


async def list_bindings_to(request: ManagementRequest) -> Response:
    """List the bindings of a queue or an exchange, or only those that lead there from one source."""
    bindings = await _find_bindings_to(request)
    return await respond_with_list(request, bindings, partial(_show_binding, request))


async def get_binding(request: ManagementRequest) -> Response:
    """Return the binding between two ends that has a properties key."""
    key = request.path["key"]
    routing_key = "" if key == "~" else unquote_plus(key)
    found = await request.select(await _find_bindings_to(request), lambda each: each.routing_key == routing_key)
    if not found:
        raise not_found("binding with the properties key", key)
    return respond(request, _show_binding(request, found[0]))


def _find_bindings_from(request: ManagementRequest, source: str) -> Iterator[Binding]:
    """Yield the bindings of a source. The state may change in between."""
    if source == "":
        yield from (Binding("", name, name, to_exchange=False) for name in request.names.queue_names())
    elif source == ROUTING_KEYS_ALIAS:
        for name in request.names.queue_names():
            yield from _find_key_bindings(request, name)
    else:
        yield from request.names.bindings_from(source)


def _find_key_bindings(request: ManagementRequest, queue: str) -> list[Binding]:
    """Return the routing keys of a queue. Its own name is left out, because the default exchange has that."""
    keys = request.names.routing_keys_of(queue)
    return [Binding(ROUTING_KEYS_ALIAS, key, queue, to_exchange=False) for key in keys if key != queue]


async def _find_bindings_to(request: ManagementRequest) -> list[Binding]:
    await request.catch_up()
    machine = request.machine
    if (queue := request.path.get("queue")) is None:
        bindings = request.names.bindings_to(_read_name(request, "exchange"), to_exchange=True)
    else:
        check_visible(request, queue)
        implicit = (
            [Binding("", queue, queue, to_exchange=False)] if machine.queue_number(request.names.key(queue)) else []
        )
        bindings = [
            *implicit,
            *request.names.bindings_to(queue, to_exchange=False),
            *_find_key_bindings(request, queue),
        ]
    if "source" in request.path:
        source = _read_name(request, "source")
        bindings = [each for each in bindings if each.exchange == source]
    return await _select(request, bindings)


async def _select(request: ManagementRequest, bindings: Iterable[Binding]) -> list[Binding]:
    """Return the bindings of the exchanges that the user manages, and of the queues that it sees."""
    is_managed = cache(lambda name: name not in _DEFAULTS and manages(request.names, request.user, name))
    is_seen = cache(partial(is_listed, request))
    return await request.select(
        bindings,
        lambda each: is_managed(each.exchange) or (is_managed if each.to_exchange else is_seen)(each.destination),
    )


def _show_binding(request: ManagementRequest, binding: Binding) -> Json:
    """The state has only a digest of a binding's arguments, so they are left out if there are any."""
    return {
        "source": binding.exchange,
        "vhost": request.vhost,
        "destination": binding.destination,
        "destination_type": "exchange" if binding.to_exchange else "queue",
        "routing_key": binding.routing_key,
        **({} if any(request.names.binding_arguments(binding)) else {"arguments": {}}),
        "properties_key": quote_plus(binding.routing_key).replace("~", "%7E") or "~",
    }
