"""The base class through which AMQP connections and management requests run commands as their user."""

from abc import ABC, abstractmethod

from sybline.service.amqp_model.errors import AmqpError, Failure, to_amqp_error
from sybline.service.call import Call
from sybline.service.consumers import ConsumerDirectory
from sybline.service.context import ApiContext
from sybline.service.declarations import QueueDeclarations
from sybline.service.errors import quote
from sybline.service.gate import Gate
from sybline.state_machine.commands import AnyCommand, Caller
from sybline.state_machine.permissions.subject import GuardedOperation
from sybline.state_machine.reads.vhost import VhostReads
from sybline.state_machine.replies import AnyReply, Reason, Rejected
from sybline.state_machine.vhosts.names import QueueKey


class Actor(ABC):
    """A user in a virtual host: an AMQP connection, or a request to the management API."""

    def __init__(self, api_context: ApiContext, gate: Gate, directory: ConsumerDirectory) -> None:
        self.machine = api_context.machine
        self.directory = directory
        self._api_context = api_context
        self._gate = gate
        self.login = Caller("", b"")
        self.vhost_name = ""

    def vhost(self) -> VhostReads:
        """Return the client's virtual host in the local state. Do not keep it across an await."""
        return self.machine().vhost(self.login.vhost)

    def queue_declarations(self) -> QueueDeclarations:
        """Return the service that declares queues on the user's behalf."""
        return QueueDeclarations(self._api_context, self.login, self.propose)

    @abstractmethod
    def new_call(self) -> Call:
        """Return a `Call` with the default deadline, as the protocol-independent services expect."""

    @abstractmethod
    async def wait_for_stale_exclusive_lock(self, queue: QueueKey) -> None:
        """Wait while a queue is exclusive to a possibly dead connection, such as this client's previous one."""

    async def catch_up(self) -> None:
        """Wait until this member has applied everything that is committed (G-6)."""
        await self._gate.catch_up(self.new_call())

    async def propose(self, command: AnyCommand) -> AnyReply:
        """Replicate and audit a command, and return its reply, which may be a rejection."""
        return await self._gate.propose(self.new_call(), command)

    async def execute(self, command: AnyCommand) -> AnyReply:
        """Like `propose`, but raise a rejection as an error."""
        reply = await self.propose(command)
        if isinstance(reply, Rejected):
            raise self.error(reply)
        return reply

    def error(self, failure: Failure) -> AmqpError:
        return to_amqp_error(failure, self.vhost_name)

    def describe(self, kind: str, name: str) -> str:
        """Name a queue or an exchange in an error, as RabbitMQ does."""
        return f"{kind} {quote(name)} in vhost {quote(self.vhost_name)}"

    def check_permission(self, operation: GuardedOperation) -> None:
        """Check a permission in the local state."""
        if (rejected := self.machine().decide(self.login, operation)) is not None:
            raise self.error(rejected)

    def check_exclusive_owner(self, queue: str) -> None:
        """Check in the local state that a queue is not exclusive to another client."""
        if self.machine().is_exclusive_to_another(self.login.queue_key(queue), self.login):
            raise self.error(Rejected(Reason.QUEUE_LOCKED, queue))
