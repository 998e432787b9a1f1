"""The exchange routes. Exchanges appear under the names that AMQP clients use (R-9)."""

from functools import partial
from operator import itemgetter
from typing import Final

from starlette.responses import Response

from sybline.amqp_codec import methods
from sybline.conventions.exchange_kinds import BY_QUEUE_NAME, DELAYED_TYPE, PREDECLARED, ROUTING_KEYS_ALIAS
from sybline.management.bodies import DeclarationBody, read_body, read_flag
from sybline.management.context import Json, ManagementRequest, RequestActor, collect_from_vhosts
from sybline.management.errors import not_found
from sybline.management.queues import policy_names_to_json
from sybline.management.responses import respond, respond_to_change, respond_with_list
from sybline.service.amqp_model import exchanges
from sybline.service.error_mapping import forbidden
from sybline.service.exchange_records import ExchangeRecord
from sybline.state_machine.permissions.actions import Action
from sybline.state_machine.permissions.messages import PerformAction
from sybline.state_machine.permissions.privileges import SeeInListing
from sybline.state_machine.queues.routing.exchanges import ExchangeTraits
from sybline.state_machine.reads.vhost import DeclaredExchange

DEFAULTS: Final = ("", ROUTING_KEYS_ALIAS)  # Their bindings are the names and the routing keys of queues.
BUILT_IN: Final = frozenset({*DEFAULTS, *PREDECLARED})
_DEFAULT: Final = DeclaredExchange("direct", "", 0, ExchangeTraits())


class ExchangeDeclaration(DeclarationBody, kw_only=True):
    """The JSON body of a request that declares an exchange."""

    type: str = "direct"
    internal: bool = False


def exchange_name_in_path(request: ManagementRequest, parameter: str = "exchange") -> str:
    """Return the exchange name in the URL path. The default exchange may be named explicitly or omitted."""
    name = request.path.get(parameter, "")
    return "" if name == BY_QUEUE_NAME else name


def _may_see(request: ManagementRequest, name: str) -> bool:
    return name in BUILT_IN or request.may(SeeInListing("exchange", name))


def list_all_exchange_names(request: ManagementRequest) -> list[str]:
    """Return the names of all exchanges, sorted."""
    names = request.names.exchange_names()
    return sorted([*names, *BUILT_IN.difference(names)])


async def list_exchange_names(request: ManagementRequest) -> list[str]:
    """Return the names of the exchanges that the user may see, sorted."""
    return await request.filter_in_batches(list_all_exchange_names(request), partial(_may_see, request))


async def list_exchanges(request: ManagementRequest) -> Response:
    """List the exchanges that the user may see."""
    found = await collect_from_vhosts(await request.list_vhost_scopes(), list_exchange_names)
    return await respond_with_list(request, found, lambda each: _exchange_with_policy_to_json(*each), itemgetter(1))


async def get_exchange(request: ManagementRequest) -> Response:
    """Return one exchange. A user who may not see it does not learn whether it exists (A-2)."""
    name = exchange_name_in_path(request)
    if not _may_see(request, name):
        raise forbidden(Action.CREATE_QUEUE, name)
    if (shown := _exchange_with_policy_to_json(request, name)) is None:
        raise not_found("exchange", name)
    return respond(request, shown)


def _exchange_with_policy_to_json(request: ManagementRequest, name: str) -> Json | None:
    shown = exchange_to_json(request, name)
    if shown is not None and shown["type"] == DELAYED_TYPE:
        _, shown["messages_delayed"] = request.names.held_messages(name)
    return (
        shown
        if shown is None or name in DEFAULTS
        else shown | policy_names_to_json(request.names.exchange_policy(name))
    )


def exchange_to_json(request: ManagementRequest, name: str) -> Json | None:
    """Return an exchange as it was declared, or None if it does not exist."""
    found = _DEFAULT if name in DEFAULTS else request.names.declared_exchange(name)
    if found is None:
        return None
    record = ExchangeRecord.from_stored(found)
    return {
        "name": name,
        "vhost": request.vhost,
        "type": record.amqp_type,
        "durable": record.durable,
        "auto_delete": found.traits.auto_delete,
        "internal": found.traits.is_internal,
        "arguments": record.amqp_arguments,
    }


# --- changes ---
async def declare_exchange(request: ManagementRequest, name: str, declared: ExchangeDeclaration) -> None:
    """Create an exchange, or compare it with the existing one, as `exchange.declare` does."""
    flags = declared.durable, declared.auto_delete, declared.internal
    method = methods.ExchangeDeclare(0, name, declared.type, False, *flags, False, declared.table)
    await exchanges.declare_exchange(RequestActor(request), method)


async def put_exchange(request: ManagementRequest) -> Response:
    """Declare an exchange."""
    name, declared = exchange_name_in_path(request), await read_body(request, ExchangeDeclaration)
    is_created = exchange_to_json(request, name) is None
    await declare_exchange(request, name, declared)
    return respond_to_change(is_created=is_created)


async def delete_exchange(request: ManagementRequest) -> Response:
    """Delete an exchange, subject to `if-unused`."""
    name = exchange_name_in_path(request)
    request.gate.check_permission(request.call, PerformAction(Action.DELETE_QUEUE, (name,)), (name,))
    if exchange_to_json(request, name) is None:
        raise not_found("exchange", name)
    method = methods.ExchangeDelete(0, name, read_flag(request, "if-unused"), False)
    await exchanges.delete_exchange(RequestActor(request), method)
    return respond_to_change()
