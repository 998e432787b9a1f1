"""`sybline exchanges …`: exchanges, their bindings, and the route of a message."""

import json
from argparse import ArgumentTypeError, Namespace
from collections.abc import Sequence
from typing import Any, Final

from sybline.cli.arguments import UsageError, choice_kwargs, require_utf8
from sybline.cli.command_groups import PREFIX, AddArguments, CommandGroup, argument, mutually_exclusive, repeatable
from sybline.cli.commands.removals import delete_if_exists, describe_current_vhost
from sybline.cli.member_client import MemberClient
from sybline.cli.output import CommandResult, as_dict, format_table, without_empty_columns
from sybline.client.listing import list_all
from sybline.conventions.exchange_kinds import HASH_PROPERTIES, KINDS, PREDECLARED, kind_from_proto, kind_to_proto
from sybline.documents.document import DocumentError
from sybline.documents.json_reader import parse_json
from sybline.v1 import exchanges_pb2 as pb

EXCHANGES: Final = CommandGroup("""\
examples:
  sybline exchanges create events --kind topic
  sybline exchanges bind events 'orders.*.eu' --queue eu-orders
  sybline exchanges bind events '#' --to-exchange archive
  sybline exchanges bindings --queue eu-orders
  sybline exchanges trace events orders.created.eu
  sybline exchanges bind reports --queue pdfs --argument format=pdf --argument x-match=any
  sybline exchanges trace reports --header format=pdf

In a topic pattern, `*` matches one word and `#` any number of words. More: docs/routing.md
""")
_EMPTY_KEY: Final = "''"
_NAME: Final = argument("name", metavar="EXCHANGE")
_ALTERNATE: Final = argument("--alternate", metavar="EXCHANGE", help="the exchange for messages that match no binding")
_BINDING: Final = (
    _NAME,
    argument(
        "routing_key",
        nargs="?",
        default="",
        metavar="KEY",
        help="routing key, pattern or weight; fanout and headers need none",
    ),
    mutually_exclusive(
        argument("--queue", help="the queue that gets the messages"),
        argument("--to-exchange", metavar="EXCHANGE", help="the exchange that gets the messages"),
        required=True,
    ),
)


def _parse_field(text: str) -> tuple[str, object]:
    """Parse NAME=TEXT or NAME:=JSON. The type matters, because the header 5 does not match the header "5"."""
    name, sign, value = require_utf8(text).partition("=")
    if not sign or name in ("", ":"):
        raise ArgumentTypeError(f"{text!r} is not NAME=TEXT or NAME:=JSON")
    try:
        return (name[:-1], parse_json(value.encode())) if name.endswith(":") else (name, value)
    except DocumentError as error:
        raise ArgumentTypeError(f"{text!r}: the value after := is not JSON: {error}") from error


def _field_option(flag: str, text: str) -> AddArguments:
    more = "NAME:=JSON for a number, a boolean or null; repeatable"
    return repeatable(flag, dest="fields", type=_parse_field, metavar="NAME=TEXT", help=f"{text}; {more}")


def _fields_as_json(arguments: Namespace) -> str:
    """Return the --header or --argument values as a JSON object, or "" if there are none."""
    return json.dumps(dict(arguments.fields)) if arguments.fields else ""


async def _list_all_pages(client: MemberClient, method: str, request: Any, found: Any) -> Any:
    return await list_all(client.call_with_retries, f"Exchanges.{method}", request, found)


@EXCHANGES.command("list", "list the exchanges that you may see", PREFIX)
async def _list_exchanges(client: MemberClient, arguments: Namespace) -> CommandResult:
    request = pb.ListExchangesRequest(prefix=arguments.prefix)
    found = await _list_all_pages(client, "ListExchanges", request, pb.ListExchangesResponse())
    return CommandResult(found, _describe_exchanges(found.exchanges))


def _describe_exchanges(exchanges: Sequence[pb.Exchange]) -> str:
    rows = [
        {
            "EXCHANGE": each.name,
            "KIND": kind_from_proto(each.kind),
            "BINDINGS": f"{each.bindings:,}",
            "ALTERNATE": each.alternate or (each.effective_alternate and f"{each.effective_alternate} (policy)") or "-",
            "FLAGS": _describe_flags(each),
            "POLICY": each.policy,
            "DELAYED": f"{each.messages_delayed:,}" if each.delayed else "",
        }
        for each in exchanges
    ]
    return "\n".join(format_table(without_empty_columns(rows))) if rows else "no exchanges"


def _describe_flags(exchange: pb.Exchange) -> str:
    flags = {
        "auto-delete": exchange.auto_delete,
        "internal": exchange.internal,
        f"hash-header {exchange.hash_header}": exchange.hash_header,
        f"hash-property {exchange.hash_property}": exchange.hash_property,
    }
    return ", ".join(name for name, is_set in flags.items() if is_set)


@EXCHANGES.command("show", "show an exchange and its bindings", _NAME)
async def _show(client: MemberClient, arguments: Namespace) -> CommandResult:
    exchange = (
        await client.call_with_retries("Exchanges.GetExchange", pb.GetExchangeRequest(name=arguments.name))
    ).exchange
    found = await _list_bindings(client, arguments.name, "")
    data = {"exchange": as_dict(exchange), "bindings": [as_dict(each) for each in found.bindings]}
    return CommandResult(data, f"{_describe_exchanges([exchange])}\n\n{_describe_bindings(found.bindings)}")


@EXCHANGES.command(
    "create",
    "create an exchange; succeeds if it exists with the same options",
    _NAME,
    argument("--kind", required=True, **choice_kwargs(KINDS), help="how messages are matched with bindings"),
    _ALTERNATE,
    mutually_exclusive(
        argument("--hash-header", metavar="NAME", help="with consistent_hash: hash this header, not the routing key"),
        argument("--hash-property", **choice_kwargs(HASH_PROPERTIES), help="or hash this AMQP property"),
    ),
)
async def _create(client: MemberClient, arguments: Namespace) -> CommandResult:
    request = pb.CreateExchangeRequest(
        name=arguments.name,
        kind=kind_to_proto(arguments.kind),
        alternate=_read_alternate(arguments),
        hash_header=arguments.hash_header,
        hash_property=arguments.hash_property,
    )
    response = await client.call_with_retries("Exchanges.CreateExchange", request)
    if not response.unchanged:
        outcome = "is declared" if arguments.name in PREDECLARED else "is created"
    elif client.has_lost_response:
        outcome = "exists; an attempt whose response was lost may have created it"
    else:
        outcome = "exists already; nothing was changed"
    return CommandResult(response, f"exchange {arguments.name} {outcome}")


@EXCHANGES.command(
    "update",
    "change or remove the alternate of an exchange",
    _NAME,
    mutually_exclusive(
        _ALTERNATE, argument("--no-alternate", action="store_true", help="remove the alternate exchange"), required=True
    ),
)
async def _update(client: MemberClient, arguments: Namespace) -> CommandResult:
    alternate = _read_alternate(arguments)
    response = await client.call_with_retries(
        "Exchanges.UpdateExchange", pb.UpdateExchangeRequest(name=arguments.name, alternate=alternate)
    )
    has = f"the alternate {alternate}" if alternate else "no alternate"
    return CommandResult(response, f"exchange {arguments.name} has {has}")


def _read_alternate(arguments: Namespace) -> str:
    if arguments.alternate == "":  # as an unset shell variable leaves it
        raise UsageError("--alternate needs the name of an exchange")
    return str(arguments.alternate or "")


@EXCHANGES.command(
    "delete",
    "delete an exchange with its bindings; queues and messages stay",
    _NAME,
    confirm="Delete exchange {name} with its bindings?",
)
async def _delete(client: MemberClient, arguments: Namespace) -> CommandResult:
    request = pb.DeleteExchangeRequest(name=arguments.name)
    missing = f"exchange {request.name} does not exist in {describe_current_vhost(client)}"
    return await delete_if_exists(
        client, "Exchanges.DeleteExchange", request, done=f"exchange {request.name} is deleted", missing=missing
    )


# --- bindings ---
@EXCHANGES.command(
    "bindings",
    "list the bindings that you may see",
    argument("name", nargs="?", default="", metavar="EXCHANGE", help="list only those of this exchange"),
    argument("--queue", default="", help="list only those of this queue"),
    may_watch=True,
)
async def _show_bindings(client: MemberClient, arguments: Namespace) -> CommandResult:
    found = await _list_bindings(client, arguments.name, arguments.queue)
    return CommandResult(found, _describe_bindings(found.bindings))


async def _list_bindings(client: MemberClient, exchange: str, queue: str) -> Any:
    request = pb.ListBindingsRequest(exchange=exchange, queue=queue)
    return await _list_all_pages(client, "ListBindings", request, pb.ListBindingsResponse())


def _describe_bindings(bindings: Sequence[pb.Binding]) -> str:
    rows = [
        {
            "EXCHANGE": each.exchange,
            "KEY": each.routing_key or _EMPTY_KEY,
            "DESTINATION": _describe_destination(each),
            "ARGUMENTS": each.arguments,
        }
        for each in bindings
    ]
    return "\n".join(format_table(without_empty_columns(rows))) if rows else "no bindings"


def _describe_destination(binding: pb.Binding | pb.BindRequest | pb.UnbindRequest) -> str:
    return f"queue {binding.queue}" if binding.queue else f"exchange {binding.destination_exchange}"


@EXCHANGES.command(
    "bind",
    "bind a queue or an exchange to an exchange",
    *_BINDING,
    _field_option("--argument", "a header that a headers exchange matches, or x-match=any"),
)
async def _bind(client: MemberClient, arguments: Namespace) -> CommandResult:
    request = pb.BindRequest(**_read_binding(arguments))
    return CommandResult(
        await client.call_with_retries("Exchanges.Bind", request), _describe_change(request, "is bound to")
    )


@EXCHANGES.command(
    "unbind",
    "remove a binding",
    *_BINDING,
    _field_option("--argument", "only the binding with exactly these arguments"),
)
async def _unbind(client: MemberClient, arguments: Namespace) -> CommandResult:
    request = pb.UnbindRequest(**_read_binding(arguments))
    missing = f"this binding does not exist in {describe_current_vhost(client)}"
    return await delete_if_exists(
        client, "Exchanges.Unbind", request, done=_describe_change(request, "is not bound to"), missing=missing
    )


def _read_binding(arguments: Namespace) -> dict[str, Any]:
    return {
        "exchange": arguments.name,
        "routing_key": arguments.routing_key,
        "queue": arguments.queue or "",
        "destination_exchange": arguments.to_exchange or "",
        "arguments": _fields_as_json(arguments) or None,
    }


def _describe_change(request: pb.BindRequest | pb.UnbindRequest, relation: str) -> str:
    key = request.routing_key or _EMPTY_KEY
    more = f" and the arguments {request.arguments}" if request.arguments else ""
    return f"{_describe_destination(request)} {relation} exchange {request.exchange} with the key {key}{more}"


# --- routes ---
@EXCHANGES.command(
    "trace",
    "show where a message would go, without publishing it",
    argument("name", metavar="EXCHANGE", help="'' is the default exchange, and amq.default that of AMQP"),
    argument("routing_key", nargs="?", default="", metavar="KEY", help="the routing key of the message"),
    _field_option("--header", "a header of the message"),
)
async def _trace_route(client: MemberClient, arguments: Namespace) -> CommandResult:
    request = pb.TraceRouteRequest(
        exchange=arguments.name, routing_key=arguments.routing_key, headers=_fields_as_json(arguments)
    )
    route = await client.call_with_retries("Exchanges.TraceRoute", request)
    return CommandResult(route, "\n".join([*map(_describe_hop, route.hops), route.summary]))


def _describe_hop(hop: pb.RouteHop) -> str:
    name = f"queue {hop.name}" if hop.is_queue else f"exchange {hop.name}" if hop.name else "default exchange"
    return f"{'  ' * hop.depth}{hop.via} -> {name}{f': {hop.remark}' if hop.remark else ''}"
