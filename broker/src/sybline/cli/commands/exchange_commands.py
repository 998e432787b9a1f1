"""The implementation of `sybline exchanges …`, one function per command."""

from argparse import Namespace
from collections.abc import Sequence
from typing import Any, Final

import grpc

from sybline.cli.connection import UsageError
from sybline.cli.member_client import CallFailed, CommandFailed, MemberClient
from sybline.cli.output import CommandResult, as_dict, format_table
from sybline.client.errors import MEMBER_TOO_OLD_TEXT
from sybline.client.listing import list_all
from sybline.exchange_kinds import kind_from_proto, kind_to_proto
from sybline.v1 import exchanges_pb2 as pb

_EMPTY_KEY: Final = "''"


async def _call(client: MemberClient, method: str, request: Any) -> Any:
    try:
        return await client.call_with_retries(f"Exchanges.{method}", request)
    except CallFailed as error:
        if error.code is not grpc.StatusCode.UNIMPLEMENTED:
            raise
        raise CommandFailed(f"{MEMBER_TOO_OLD_TEXT} (MEMBERS_TOO_OLD)") from error


async def _list(client: MemberClient, method: str, request: Any, found: Any) -> Any:
    return await list_all(lambda _, page: _call(client, method, page), method, request, found)


async def list_exchanges(client: MemberClient, arguments: Namespace) -> CommandResult:
    """Return all exchanges."""
    request = pb.ListExchangesRequest(prefix=arguments.prefix)
    found = await _list(client, "ListExchanges", request, pb.ListExchangesResponse())
    return CommandResult(found, _describe_exchanges(found.exchanges))


def _describe_exchanges(exchanges: Sequence[pb.Exchange]) -> str:
    rows: list[tuple[str, ...]] = [("EXCHANGE", "KIND", "BINDINGS", "ALTERNATE")]
    rows += [(each.name, kind_from_proto(each.kind), f"{each.bindings:,}", each.alternate or "-") for each in exchanges]
    if any(flags := [_describe_flags(each) for each in exchanges]):
        rows = [(*row, cell or "-") for row, cell in zip(rows, ("FLAGS", *flags), strict=True)]
    return "\n".join(format_table(rows)) if exchanges else "no exchanges"


def _describe_flags(exchange: pb.Exchange) -> str:
    flags = {"auto-delete": exchange.auto_delete, "internal": exchange.internal}
    return ", ".join(name for name, is_set in flags.items() if is_set)


async def show(client: MemberClient, arguments: Namespace) -> CommandResult:
    """Return one exchange with its bindings."""
    exchange = (await _call(client, "GetExchange", pb.GetExchangeRequest(name=arguments.name))).exchange
    found = await _list_bindings(client, arguments.name, "")
    data = {"exchange": as_dict(exchange), "bindings": [as_dict(each) for each in found.bindings]}
    return CommandResult(data, f"{_describe_exchanges([exchange])}\n\n{_describe_bindings(found.bindings)}")


async def create(client: MemberClient, arguments: Namespace) -> CommandResult:
    """Create an exchange."""
    kind = kind_to_proto(arguments.kind)
    request = pb.CreateExchangeRequest(name=arguments.name, kind=kind, alternate=_read_alternate(arguments))
    return CommandResult(await _call(client, "CreateExchange", request), f"exchange {arguments.name} exists")


async def update(client: MemberClient, arguments: Namespace) -> CommandResult:
    """Change or remove the alternate of an exchange."""
    alternate = _read_alternate(arguments)
    response = await _call(client, "UpdateExchange", pb.UpdateExchangeRequest(name=arguments.name, alternate=alternate))
    has = f"the alternate {alternate}" if alternate else "no alternate"
    return CommandResult(response, f"exchange {arguments.name} has {has}")


def _read_alternate(arguments: Namespace) -> str:
    if arguments.alternate == "":  # as an unset shell variable leaves it
        raise UsageError("--alternate needs the name of an exchange")
    return str(arguments.alternate or "")


async def delete(client: MemberClient, arguments: Namespace) -> CommandResult:
    """Delete an exchange."""
    response = await _call(client, "DeleteExchange", pb.DeleteExchangeRequest(name=arguments.name))
    return CommandResult(response, f"exchange {arguments.name} is deleted")


# --- bindings ---
async def list_bindings(client: MemberClient, arguments: Namespace) -> CommandResult:
    """Return the bindings."""
    found = await _list_bindings(client, arguments.name, arguments.queue)
    return CommandResult(found, _describe_bindings(found.bindings))


async def _list_bindings(client: MemberClient, exchange: str, queue: str) -> Any:
    request = pb.ListBindingsRequest(exchange=exchange, queue=queue)
    return await _list(client, "ListBindings", request, pb.ListBindingsResponse())


def _describe_bindings(bindings: Sequence[pb.Binding]) -> str:
    rows = [(each.exchange, each.routing_key or _EMPTY_KEY, _name_destination(each)) for each in bindings]
    return "\n".join(format_table([("EXCHANGE", "KEY", "DESTINATION"), *rows])) if rows else "no bindings"


def _name_destination(binding: pb.Binding | pb.BindRequest | pb.UnbindRequest) -> str:
    return f"queue {binding.queue}" if binding.queue else f"exchange {binding.destination_exchange}"


async def bind(client: MemberClient, arguments: Namespace) -> CommandResult:
    """Bind a queue or an exchange."""
    request = pb.BindRequest(**_read_binding(arguments))
    return CommandResult(await _call(client, "Bind", request), _describe_change(request, "is bound to"))


async def unbind(client: MemberClient, arguments: Namespace) -> CommandResult:
    """Remove a binding."""
    request = pb.UnbindRequest(**_read_binding(arguments))
    return CommandResult(await _call(client, "Unbind", request), _describe_change(request, "is not bound to"))


def _read_binding(arguments: Namespace) -> dict[str, str]:
    return {
        "exchange": arguments.name,
        "routing_key": arguments.routing_key,
        "queue": arguments.queue or "",
        "destination_exchange": arguments.to_exchange or "",
    }


def _describe_change(request: pb.BindRequest | pb.UnbindRequest, relation: str) -> str:
    key = request.routing_key or _EMPTY_KEY
    return f"{_name_destination(request)} {relation} exchange {request.exchange} with the key {key}"


# --- routes ---
async def trace(client: MemberClient, arguments: Namespace) -> CommandResult:
    """Return where a message would go."""
    request = pb.TraceRouteRequest(exchange=arguments.name, routing_key=arguments.routing_key)
    route = await _call(client, "TraceRoute", request)
    lines = [_describe_hop(each) for each in route.hops]
    if route.partial:
        lines.append("parts of the route are left out, for lack of permission or of space")
    reached = f"it would reach {len(route.queues):,} queue{'s' * (len(route.queues) != 1)}"
    return CommandResult(route, "\n".join([*lines, f"unroutable: {route.problem}" if route.problem else reached]))


def _describe_hop(hop: pb.RouteHop) -> str:
    name = f"queue {hop.name}" if hop.is_queue else f"exchange {hop.name}" if hop.name else "default exchange"
    return f"{'  ' * hop.depth}{hop.via} -> {name}{f': {hop.remark}' if hop.remark else ''}"


COMMANDS: Final = {
    "list": list_exchanges,
    "show": show,
    "create": create,
    "update": update,
    "delete": delete,
    "bindings": list_bindings,
    "bind": bind,
    "unbind": unbind,
    "trace": trace,
}
