"""CreateQueue, DeleteQueue, AddRoutingKey and DeleteRoutingKey of the original API. Each proposes one command."""

from msgspec.structs import replace

from sybline.api.dispatch import OK_STATUS
from sybline.queue_options import QueueOptions
from sybline.service.call import Call
from sybline.service.context import ApiContext
from sybline.service.declarations import match_existing
from sybline.service.gate import Gate
from sybline.service.validation import check_binding, check_new_queue, check_queue_name
from sybline.state_machine.actions import Action
from sybline.state_machine.commands import Bind, DeclareQueue, DeleteQueue, Unbind
from sybline.v1 import mq_pb2


class Queues:
    """The handlers for queues and their bindings."""

    def __init__(self, parts: ApiContext, gate: Gate) -> None:
        self._machine = parts.machine
        self._gate = gate

    async def create_queue(self, call: Call, request: mq_pb2.QueueInfo) -> bytes:
        """Create a queue with its binding, and its dead-letter queue if asked (Q-1)."""
        check_new_queue(request)
        await self._gate.admit(call, Action.CREATE_QUEUE, (request.name,))
        command = DeclareQueue(
            call.caller,
            name=request.name,
            routing_key=request.routingKey,
            size=request.size,
            retry_limit=request.retryLimit,
            dead_letter=request.hasDLQueue,
        )
        requested = QueueOptions.from_stored(command, dead_letters=request.hasDLQueue)
        existing = self._machine().queue(call.caller.key(request.name))
        if matching := match_existing(requested, existing and existing.without_policies()):
            command = replace(command, **matching)
        await self._gate.execute(call, command)
        return OK_STATUS

    async def delete_queue(self, call: Call, request: mq_pb2.DeleteQueueInfo) -> bytes:
        """Delete a queue and everything in it (Q-4)."""
        check_queue_name(request.queueName)
        await self._gate.admit(call, Action.DELETE_QUEUE, (request.queueName,))
        await self._gate.execute(call, DeleteQueue(call.caller, request.queueName))
        return OK_STATUS

    async def add_routing_key(self, call: Call, request: mq_pb2.AddRoute) -> bytes:
        """Bind a queue to a key (R-3)."""
        check_binding(request)
        await self._gate.admit(call, Action.ADD_ROUTING_KEY, (request.queueName, request.routeName))
        await self._gate.execute(call, Bind(call.caller, request.queueName, request.routeName))
        return OK_STATUS

    async def delete_routing_key(self, call: Call, request: mq_pb2.DeleteRoute) -> bytes:
        """Unbind a queue from a key (R-4)."""
        check_binding(request)
        await self._gate.admit(call, Action.DELETE_ROUTING_KEY, (request.queueName, request.routeName))
        await self._gate.execute(call, Unbind(call.caller, request.queueName, request.routeName))
        return OK_STATUS
