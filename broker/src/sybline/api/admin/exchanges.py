"""The methods of sybline.v1.Exchanges: exchanges and their bindings (R-7)."""

import asyncio
from collections.abc import Iterable
from functools import cache
from itertools import islice
from typing import Final

from sybline import limits
from sybline.amqp_codec.fields import encode_table
from sybline.amqp_codec.properties import join_properties
from sybline.api.admin.paging import fit_page, paginate_names, read_page_size
from sybline.api.admin.removals import encode_delete_response
from sybline.api.admin.tracing import DEFAULT_EXCHANGES, explain_route
from sybline.conventions.exchange_kinds import ExchangeKind, kind_from_proto, kind_to_proto
from sybline.service.activity import ActivityDirectory
from sybline.service.call import Call
from sybline.service.context import ApiContext
from sybline.service.error_mapping import rejection_error
from sybline.service.errors import TrustedText, escape
from sybline.service.exchange_records import ExchangeRecord
from sybline.service.gate import Gate
from sybline.service.header_sets import amqp_header_set
from sybline.service.validation import (
    check_binding_key,
    check_exchange_name,
    check_new_exchange_name,
    check_queue_name,
    invalid,
    read_json_object,
)
from sybline.state_machine.commands import AddBinding, ConfigureExchange, DeleteExchange, RemoveBinding
from sybline.state_machine.declared.arguments import HASH_HEADER, HASH_PROPERTY, hash_source_argument
from sybline.state_machine.declared.binding_arguments import write_arguments
from sybline.state_machine.declared.policy_keys import ALTERNATE
from sybline.state_machine.metadata.header_values import list_cc_keys, read_cc_keys
from sybline.state_machine.permissions.actions import Action
from sybline.state_machine.permissions.privileges import SeeInListing
from sybline.state_machine.permissions.topology import ChangeBinding
from sybline.state_machine.queues.routing.exchanges import Binding
from sybline.state_machine.reads.vhost import VhostReads
from sybline.state_machine.replies import Done, Reason, Rejected
from sybline.v1 import exchanges_pb2 as pb

_BEFORE_ALL: Final = Binding("", "", "", to_exchange=False)


class ExchangeAdministration:
    """The handlers for exchanges and bindings."""

    def __init__(self, api_context: ApiContext, gate: Gate, activity: ActivityDirectory) -> None:
        self._machine = api_context.machine
        self._gate = gate
        self._activity = activity

    # --- reads ---
    async def list_exchanges(self, call: Call, request: pb.ListExchangesRequest) -> bytes:
        """Return a page of the exchanges that the caller may see."""
        vhost = await self._gate.read_vhost(call)
        names = [
            name
            for name in vhost.exchange_names(request.prefix)
            if vhost.may(call.caller.user, SeeInListing("exchange", name))
        ]
        page, following = paginate_names(names, request.page_size, request.page_token)
        shown, following = fit_page(((each.name, each) for each in await self._describe_page(call, page)), following)
        if request.with_rates:
            await self._add_rates(call, shown)
        return pb.ListExchangesResponse(
            exchanges=shown, next_page_token=following, total=len(names)
        ).SerializeToString()

    async def _describe_page(self, call: Call, names: Iterable[str]) -> list[pb.Exchange]:
        """Describe the exchanges that still exist.

        Yield to the event loop meanwhile, because matching policies may be slow.
        """
        shown, steps = [], 0
        for name in names:
            vhost = self._machine().vhost(call.caller.vhost)
            if vhost.exchange(name) is not None:
                shown.append(describe_exchange(vhost, name))
            if (steps := steps + vhost.exchange_policy_steps(name)) > limits.ROUTE_STEPS_MAX:
                steps = 0
                await asyncio.sleep(0)
        return shown

    async def get_exchange(self, call: Call, request: pb.GetExchangeRequest) -> bytes:
        """Return one exchange. A caller that may not see it does not learn whether it exists (A-2)."""
        check_exchange_name(request.name, field="name")
        vhost = await self._gate.catch_up_and_authorize(call, SeeInListing("exchange", request.name))
        shown = describe_exchange(vhost, request.name)
        if request.with_rates:
            await self._add_rates(call, [shown])
        return pb.GetExchangeResponse(exchange=shown).SerializeToString()

    async def _add_rates(self, call: Call, exchanges: list[pb.Exchange]) -> None:
        found = await self._activity.find_rates(call, [each.name for each in exchanges])
        for each in exchanges:
            if (rates := found.get(each.name)) is not None:
                each.rates.CopyFrom(pb.ExchangeRates(routed=rates.routed, unroutable=rates.unroutable))

    async def list_bindings(self, call: Call, request: pb.ListBindingsRequest) -> bytes:
        """Return a page of the bindings that the caller may see."""
        if request.exchange:
            check_exchange_name(request.exchange, field="exchange")
        if request.queue:
            check_queue_name(request.queue, field="queue")
        size, after = read_page_size(request.page_size), _decode_page_token(request.page_token)
        vhost = await self._gate.read_vhost(call)
        user = call.caller.user
        is_managed = cache(lambda name: vhost.may(user, SeeInListing("bindings", name)))
        is_seen = cache(lambda name: vhost.may(user, SeeInListing("queue", name)))
        visible = (
            each
            for each in vhost.bindings(after, exchange=request.exchange, queue=request.queue)
            if is_managed(each.exchange) or (is_managed if each.to_exchange else is_seen)(each.destination)
        )
        page = list(islice(visible, size + 1))
        following = _encode_page_token(page[size - 1]) if len(page) > size else ""
        variants = ((each, arguments) for each in page[:size] for arguments in vhost.binding_arguments(each))
        shown, following = fit_page(
            ((_encode_page_token(each[0]), _binding_to_proto(*each)) for each in variants), following
        )
        return pb.ListBindingsResponse(bindings=shown, next_page_token=following).SerializeToString()

    async def trace_route(self, call: Call, request: pb.TraceRouteRequest) -> bytes:
        """Return where a message would be routed, without revealing queues or exchanges that the caller may not see."""
        exchange, key = request.exchange, request.routing_key
        if exchange:
            check_exchange_name(exchange, field="exchange")
        check_binding_key(key, field="routing_key")
        headers = _read_headers(request.headers)
        await self._gate.catch_up(call)
        queues = [SeeInListing("queue", each) for each in (key, *read_cc_keys(headers))]
        for each in queues if exchange in DEFAULT_EXCHANGES else [SeeInListing("exchange", exchange)]:
            self._gate.check_permission(call, each)
        return explain_route(self._machine(), call.caller, exchange, key, headers).SerializeToString()

    # --- changes ---
    async def create_exchange(self, call: Call, request: pb.CreateExchangeRequest) -> bytes:
        """Create an exchange."""
        _check_names(request)
        command = _parse_exchange_record(request).build_declaration(
            call.caller, request.name, auto_delete=request.auto_delete, internal=request.internal
        )
        await self._gate.authorize(call, Action.CREATE_QUEUE, (request.name,))
        reply = await self._gate.execute(call, command)
        return pb.CreateExchangeResponse(unchanged=reply == Done(changed=False)).SerializeToString()

    async def update_exchange(self, call: Call, request: pb.UpdateExchangeRequest) -> bytes:
        """Change or remove an exchange's alternate exchange, which receives its unroutable messages."""
        _check_names(request)
        if not request.HasField("alternate"):
            raise invalid("alternate", "alternate is required; send an empty string to remove the alternate exchange")
        await self._gate.authorize(call, Action.CREATE_QUEUE, (request.name,))
        await self._gate.execute(call, ConfigureExchange(call.caller, request.name, request.alternate))
        return b""

    async def delete_exchange(self, call: Call, request: pb.DeleteExchangeRequest) -> bytes:
        """Delete an exchange and its bindings."""
        check_exchange_name(request.name, field="name")
        await self._gate.authorize(call, Action.DELETE_QUEUE, (request.name,))
        reply = await self._gate.execute(call, DeleteExchange(call.caller, request.name))
        return encode_delete_response(pb.DeleteExchangeResponse, reply)

    async def bind(self, call: Call, request: pb.BindRequest) -> bytes:
        """Bind a queue or an exchange to an exchange."""
        command = AddBinding(call.caller, *_read_binding(request), _read_arguments(request.arguments))
        await self._gate.authorize_operation(call, ChangeBinding.of(command), (command.destination,))
        await self._gate.execute(call, command)
        return b""

    async def unbind(self, call: Call, request: pb.UnbindRequest) -> bytes:
        """Remove a binding."""
        arguments = _read_arguments(request.arguments) if request.HasField("arguments") else None
        command = RemoveBinding(call.caller, *_read_binding(request), arguments)
        await self._gate.authorize_operation(call, ChangeBinding.of(command), (command.destination,))
        reply = await self._gate.execute(call, command)
        return encode_delete_response(pb.UnbindResponse, reply)


def describe_exchange(vhost: VhostReads, name: str) -> pb.Exchange:
    """Return an exchange as protobuf. Raise a CallError if it does not exist."""
    found, declared = vhost.exchange(name), vhost.declared_exchange(name)
    if found is None or declared is None:
        raise rejection_error(Rejected(Reason.EXCHANGE_NOT_FOUND, name))
    matched, record = vhost.exchange_policy(name), ExchangeRecord.from_stored(declared)
    holding_queue, messages_delayed = vhost.held_messages(name)
    return pb.Exchange(
        name=name,
        kind=kind_to_proto(found.kind),
        alternate=found.alternate,
        bindings=found.bindings,
        auto_delete=found.auto_delete,
        internal=found.is_internal,
        hash_header=found.hashed.get(HASH_HEADER),
        hash_property=found.hashed.get(HASH_PROPERTY),
        durable=record.durable if declared.traits.declaration else None,
        delayed=record.is_delayed,
        holding_queue=holding_queue,
        messages_delayed=messages_delayed,
        arguments=write_arguments(record.others).decode(),
        policy=matched.policy.name if matched.policy else None,
        effective_alternate=found.alternate or matched.definition().get(ALTERNATE),
    )


def _parse_exchange_record(request: pb.CreateExchangeRequest) -> ExchangeRecord:
    try:
        kind = kind_from_proto(request.kind)
    except ValueError as error:
        raise invalid("kind", str(error)) from error
    hashed, others = _read_hash_source(request, kind), read_json_object(request.arguments, field="arguments")
    durable = request.durable if request.HasField("durable") else None
    record = ExchangeRecord(kind, request.alternate, hashed, durable, request.delayed, others)
    if record.has_only_type_and_alternate and not request.auto_delete:
        return record
    try:
        declared = ExchangeRecord.from_amqp(record.amqp_type, record.amqp_arguments, durable=True)
    except ValueError as error:
        raise invalid("arguments", "{}", TrustedText(escape(str(error)))) from error
    for name in (name for name in others if others[name] and name not in declared.others):
        raise invalid("arguments", "{} must be set in its own request field, not in arguments", name)
    return record


def _read_hash_source(request: pb.CreateExchangeRequest, kind: ExchangeKind) -> dict[str, str]:
    """Return the header or property that an exchange hashes instead of the routing key."""
    given = {HASH_HEADER: request.hash_header, HASH_PROPERTY: request.hash_property}
    if not any(given.values()):
        return {}
    if kind != "consistent_hash":
        raise invalid("kind", "only a consistent-hash exchange has hash_header or hash_property")
    check_binding_key(request.hash_header, field="hash_header")
    try:
        return hash_source_argument(kind, given)
    except ValueError as error:
        raise invalid("hash_property", "{}", TrustedText(escape(str(error)))) from error


def _read_arguments(text: str) -> bytes:
    return write_arguments(read_json_object(text, field="arguments"))


def _read_headers(text: str) -> bytes:
    headers = read_json_object(text, field="headers")
    if len(copies := list_cc_keys(headers)) > limits.COPY_KEYS_MAX:
        raise invalid("headers", "CC and BCC may have at most {} routing keys", limits.COPY_KEYS_MAX)
    return amqp_header_set(join_properties({"headers": encode_table(headers)}), has_copies=bool(copies))


def _check_names(request: pb.CreateExchangeRequest | pb.UpdateExchangeRequest) -> None:
    check_new_exchange_name(request.name, field="name")
    if request.alternate:
        check_exchange_name(request.alternate, field="alternate")
    if request.alternate == request.name:
        raise invalid("alternate", "exchange {} cannot be its own alternate", request.name)


def _read_binding(request: pb.BindRequest | pb.UnbindRequest) -> Binding:
    check_exchange_name(request.exchange, field="exchange")
    check_binding_key(request.routing_key, field="routing_key")
    if bool(request.queue) == bool(request.destination_exchange):
        raise invalid("queue", "a binding needs exactly one of queue and destination_exchange")
    if request.queue:
        check_queue_name(request.queue, field="queue")
    else:
        check_exchange_name(request.destination_exchange, field="destination_exchange")
    destination = request.queue or request.destination_exchange
    return Binding(request.exchange, request.routing_key, destination, to_exchange=not request.queue)


def _binding_to_proto(binding: Binding, arguments: bytes) -> pb.Binding:
    queue, exchange = ("", binding.destination) if binding.to_exchange else (binding.destination, "")
    return pb.Binding(
        exchange=binding.exchange,
        routing_key=binding.routing_key,
        queue=queue,
        destination_exchange=exchange,
        arguments=arguments.decode(),
    )


def _encode_page_token(last: Binding) -> str:
    """Encode the last binding of a page as a page token.

    Fields are separated by commas, or by line feeds if a field contains a comma.
    """
    fields = last.exchange, last.routing_key, last.destination, str(int(last.to_exchange))
    return ("\n" if any("," in each for each in fields) else ",").join(fields)


def _decode_page_token(token: str) -> Binding:
    match token.split("\n" if "\n" in token else ","):
        case [""]:
            return _BEFORE_ALL
        case [exchange, routing_key, destination, "0" | "1" as to_exchange]:
            return Binding(exchange, routing_key, destination, to_exchange == "1")
    raise invalid("page_token", "page_token must be the next_page_token of an earlier response: {}", token)
