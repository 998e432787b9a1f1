"""CreateQueue, DeleteQueue, AddRoutingKey and DeleteRoutingKey of the original API. Each proposes one command."""

from functools import partial

from sybline.api.dispatch import OK_STATUS
from sybline.queue_options import QueueOptions
from sybline.service.call import Call
from sybline.service.context import ApiContext
from sybline.service.declarations import QueueDeclarations
from sybline.service.error_mapping import rejection_error
from sybline.service.gate import Gate
from sybline.service.validation import check_binding, check_new_queue, check_queue_name
from sybline.state_machine.commands import Bind, DeleteQueue, Unbind
from sybline.state_machine.declared.queue_requests import QueueRequest
from sybline.state_machine.permissions.actions import Action
from sybline.state_machine.replies import Rejected
from sybline.v1 import mq_pb2


class Queues:
    """The handlers for queues and their bindings."""

    def __init__(self, api_context: ApiContext, gate: Gate) -> None:
        self._api_context = api_context
        self._gate = gate

    async def create_queue(self, call: Call, request: mq_pb2.QueueInfo) -> bytes:
        """Create a queue with its binding, and its dead-letter queue if asked (Q-1)."""
        check_new_queue(request)
        await self._gate.authorize(call, Action.CREATE_QUEUE, (request.name,))
        if self._api_context.machine().queue_number(call.caller.queue_key(request.name)):
            await self._gate.catch_up(call)
        attempts = request.retryLimit or int(request.hasDLQueue)  # With dead letters, 0 means one attempt (N-4).
        requested = QueueRequest(
            dead_letters=request.hasDLQueue,
            options=QueueOptions(max_messages=request.size, max_bytes=0, max_attempts=attempts),
            defaults=QueueOptions(max_attempts=None if request.retryLimit else attempts),
        )
        declarations = QueueDeclarations(self._api_context, call.caller, partial(self._gate.propose, call))
        reply = await declarations.declare(request.name, request.routingKey, requested, retry_limit=request.retryLimit)
        if isinstance(reply, Rejected):
            raise rejection_error(reply)
        return OK_STATUS

    async def delete_queue(self, call: Call, request: mq_pb2.DeleteQueueInfo) -> bytes:
        """Delete a queue and everything in it (Q-4)."""
        check_queue_name(request.queueName)
        await self._gate.authorize(call, Action.DELETE_QUEUE, (request.queueName,))
        await self._gate.execute(call, DeleteQueue(call.caller, request.queueName))
        return OK_STATUS

    async def add_routing_key(self, call: Call, request: mq_pb2.AddRoute) -> bytes:
        """Bind a queue to a key (R-3)."""
        check_binding(request)
        await self._gate.authorize(call, Action.ADD_ROUTING_KEY, (request.queueName, request.routeName))
        await self._gate.execute(call, Bind(call.caller, request.queueName, request.routeName))
        return OK_STATUS

    async def delete_routing_key(self, call: Call, request: mq_pb2.DeleteRoute) -> bytes:
        """Unbind a queue from a key (R-4)."""
        check_binding(request)
        await self._gate.authorize(call, Action.DELETE_ROUTING_KEY, (request.queueName, request.routeName))
        await self._gate.execute(call, Unbind(call.caller, request.queueName, request.routeName))
        return OK_STATUS
