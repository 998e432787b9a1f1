"""Adds and removes bindings. As in RabbitMQ, bindings with different arguments are distinct (R-10)."""

from typing import Final

from sybline.amqp_codec.fields import FieldTable
from sybline.service.amqp_model.actor import Actor
from sybline.state_machine.commands import AddBinding, RemoveBinding, Unbind
from sybline.state_machine.declared.binding_arguments import write_arguments
from sybline.state_machine.queues.routing.exchanges import Binding
from sybline.state_machine.replies import Reason, Rejected

_MISSING: Final = (Reason.QUEUE_NOT_FOUND, Reason.BIND_QUEUE_NOT_FOUND, Reason.EXCHANGE_NOT_FOUND)


async def add_binding(client: Actor, binding: Binding, arguments: FieldTable) -> None:
    """Add a binding to a named exchange. Nothing is written to the log if it already exists locally."""
    command = AddBinding(client.login, *binding, write_arguments(arguments))
    if not client.vhost().is_bound(command):
        await client.execute(command)


async def remove_binding(client: Actor, binding: Binding, arguments: FieldTable) -> None:
    """Remove a binding to a named exchange, if it exists with these arguments."""
    await propose_removal(client, RemoveBinding(client.login, *binding, write_arguments(arguments)))


async def propose_removal(client: Actor, command: Unbind | RemoveBinding) -> None:
    """Remove a binding. As in RabbitMQ, a missing source or destination is not an error."""
    reply = await client.propose(command)
    if isinstance(reply, Rejected) and reply.reason not in _MISSING:
        raise client.error(reply)
