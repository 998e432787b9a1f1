"""Handlers for AMQP's exchange.declare, exchange.delete, exchange.bind and exchange.unbind."""

from typing import Final

from sybline.amqp_codec import methods
from sybline.conventions.exchange_kinds import AMQP_TYPES, BY_QUEUE_NAME, ROUTING_KEYS_ALIAS
from sybline.service.amqp_model.actor import Actor
from sybline.service.amqp_model.bindings import add_binding, remove_binding
from sybline.service.amqp_model.declarations import check_equivalent
from sybline.service.amqp_model.errors import AmqpError, ReplyCode, precondition_failed, translate_argument_errors
from sybline.service.amqp_model.names import (
    check_not_reserved,
    check_utf8,
    reject_default_exchange,
    to_stored_exchange_name,
)
from sybline.service.exchange_records import ExchangeRecord
from sybline.service.validation import check_binding_key, check_exchange_name
from sybline.state_machine import commands
from sybline.state_machine.accounts.expressions import permissions_to_bind, permissions_to_forward, required_permissions
from sybline.state_machine.declared import arguments
from sybline.state_machine.declared.declarations import read_declaration
from sybline.state_machine.permissions.actions import Action
from sybline.state_machine.permissions.messages import PerformAction, Publish
from sybline.state_machine.permissions.privileges import DeclarePassively
from sybline.state_machine.permissions.topology import SendAmqpMethod
from sybline.state_machine.queues.routing.exchanges import Binding, ExchangeTraits
from sybline.state_machine.reads.vhost import DeclaredExchange
from sybline.state_machine.replies import Done, Reason, Rejected

_DEFAULTS: Final = ("", BY_QUEUE_NAME, ROUTING_KEYS_ALIAS)
_ROUTING_KEYS: Final = DeclaredExchange("direct", "", 0, ExchangeTraits())


async def declare_exchange(client: Actor, method: methods.ExchangeDeclare) -> methods.ExchangeDeclareOk:
    """Create an exchange, or check an existing one without writing to the log."""
    name = method.exchange
    check_utf8(name)
    reject_default_exchange(name)
    while True:  # It repeats only if another client has created the exchange in between.
        await client.catch_up()
        client.check_permission(DeclarePassively("exchange", name))
        if not method.passive:
            client.check_permission(
                SendAmqpMethod(Action.CREATE_QUEUE, required_permissions(Action.CREATE_QUEUE, name))
            )
        found = _ROUTING_KEYS if name == ROUTING_KEYS_ALIAS else client.vhost().declared_exchange(name)
        if found is not None or method.passive:
            if found is None:
                raise client.error(Rejected(Reason.EXCHANGE_NOT_FOUND, name))
            if not method.passive:
                _check_redeclaration(client, found, method)
            return methods.ExchangeDeclareOk()
        check_not_reserved("exchange", name)
        if isinstance(alternate := method.arguments.get("alternate-exchange"), str):
            client.check_permission(SendAmqpMethod(Action.CREATE_QUEUE, permissions_to_forward(name, alternate)))
        reply = await client.propose(_build_declaration(client, method))
        if reply == Done():
            return methods.ExchangeDeclareOk()
        if isinstance(reply, Rejected) and reply.reason is not Reason.EXCHANGE_EXISTS:
            raise client.error(reply)


def accepts_publishes(client: Actor, name: str) -> bool:
    """Return whether an exchange exists in the local state and is not internal."""
    if name in _DEFAULTS:
        return True
    found = client.vhost().declared_exchange(name)
    return found is not None and not found.traits.is_internal


async def check_destination(client: Actor, method: methods.BasicPublish) -> None:
    """Fail a publish to a missing or internal exchange at once, so that the channel stores no later publish."""
    await client.catch_up()
    client.check_permission(
        Publish(Action.SUBMIT_BATCHED_MESSAGES, to_stored_exchange_name(method.exchange), method.routing_key)
    )
    if not accepts_publishes(client, method.exchange):
        raise client.error(Rejected(Reason.EXCHANGE_NOT_FOUND, method.exchange))


def _build_declaration(client: Actor, method: methods.ExchangeDeclare) -> commands.DeclareExchange:
    name = method.exchange
    check_exchange_name(name, field="exchange")
    with translate_argument_errors(client.describe("exchange", name)):
        record = ExchangeRecord.from_amqp(method.exchange_type, method.arguments, durable=method.durable)
    check_binding_key(record.hashed.get(arguments.HASH_HEADER, ""), field=arguments.HASH_HEADER)
    if record.alternate:
        check_exchange_name(record.alternate, field="alternate-exchange", what="alternate-exchange")
    return record.build_declaration(client.login, name, auto_delete=method.auto_delete, internal=method.internal)


def _check_redeclaration(client: Actor, found: DeclaredExchange, method: methods.ExchangeDeclare) -> None:
    """Check that a redeclaration matches the existing exchange.

    If the exchange has no stored AMQP declaration, only its type and the options that the client sets are compared.
    """
    wanted, traits = _build_declaration(client, method), found.traits
    received: dict[str, object] = {"type": AMQP_TYPES[wanted.kind]}
    current: dict[str, object] = {"type": AMQP_TYPES[found.kind]}
    if traits.declaration:
        received |= {"durable": method.durable, "auto_delete": method.auto_delete, "internal": method.internal}
        received["alternate-exchange"] = wanted.alternate or None
        current |= {"auto_delete": traits.auto_delete, "internal": traits.is_internal}
        current |= read_declaration(traits.declaration)
    else:
        if wanted.is_internal:
            received["internal"], current["internal"] = True, traits.is_internal
        if wanted.alternate:
            received["alternate-exchange"], current["alternate-exchange"] = wanted.alternate, found.alternate or None
    check_equivalent(client.describe("exchange", method.exchange), received, current)


def _reject_queue_only_exchanges(*names: str) -> None:
    """Reject the default exchange and the built-in exchange `sybline`, because only queues can be bound to them."""
    check_utf8(*names)
    reject_default_exchange(*names)
    if ROUTING_KEYS_ALIAS in names:
        text = f"exchange '{ROUTING_KEYS_ALIAS}' is built in, and only queues can be bound to it"
        raise AmqpError(ReplyCode.ACCESS_REFUSED, text)


async def delete_exchange(client: Actor, method: methods.ExchangeDelete) -> methods.ExchangeDeleteOk:
    """Delete an exchange, if it exists."""
    name = method.exchange
    _reject_queue_only_exchanges(name)
    check_not_reserved("exchange", name)
    if method.if_unused:
        await client.catch_up()
        client.check_permission(PerformAction(Action.DELETE_QUEUE, (name,)))
        if (found := client.vhost().declared_exchange(name)) is not None and found.bindings:
            raise precondition_failed(f"{client.describe('exchange', name)} in use")
    await client.execute(commands.DeleteExchange(client.login, name))
    return methods.ExchangeDeleteOk()


def _read_binding(method: methods.ExchangeBind | methods.ExchangeUnbind) -> Binding:
    _reject_queue_only_exchanges(method.source, method.destination)
    check_utf8(method.routing_key)
    check_binding_key(method.routing_key, field="routing_key")
    return Binding(method.source, method.routing_key, method.destination, to_exchange=True)


async def bind_exchange(client: Actor, method: methods.ExchangeBind) -> methods.ExchangeBindOk:
    """Bind an exchange to another one. An existing binding writes nothing to the log."""
    binding = _read_binding(method)
    await client.catch_up()
    client.check_permission(DeclarePassively("exchange", binding.destination))
    needs = permissions_to_bind(binding.exchange, binding.destination)
    client.check_permission(SendAmqpMethod(Action.ADD_ROUTING_KEY, needs, (method.source, method.routing_key)))
    await add_binding(client, binding, method.arguments)
    return methods.ExchangeBindOk()


async def unbind_exchange(client: Actor, method: methods.ExchangeUnbind) -> methods.ExchangeUnbindOk:
    """Remove a binding between two exchanges, if it exists."""
    await remove_binding(client, _read_binding(method), method.arguments)
    return methods.ExchangeUnbindOk()
