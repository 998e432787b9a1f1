"""Handlers for AMQP's queue.declare, queue.bind, queue.unbind, queue.purge and queue.delete.

A declaration or binding that changes nothing is not written to the log, and any permission on the queue suffices.
"""

from sybline import limits
from sybline.amqp_codec import methods
from sybline.amqp_codec.extensions import (
    COUNT_DELAYED_ARGUMENT,
    FREE_KEY_ARGUMENT,
    JOB_DEFAULTS_ARGUMENT,
    JOB_HISTORY_ARGUMENT,
    JOB_LIMITS_ARGUMENT,
    KEEP_LIMITS_ARGUMENT,
)
from sybline.conventions.exchange_kinds import ROUTING_KEYS_ALIAS
from sybline.jobs.frameworks import DRAMATIQ_FAILED
from sybline.queue_options import QueueOptions
from sybline.service.amqp_model.actor import Actor
from sybline.service.amqp_model.bindings import add_binding, propose_removal, remove_binding
from sybline.service.amqp_model.declarations import inequivalent_arg_error
from sybline.service.amqp_model.errors import AmqpError, ReplyCode, precondition_failed, translate_argument_errors
from sybline.service.amqp_model.misspellings import warn_of_misspelled_arguments
from sybline.service.amqp_model.names import (
    check_not_reserved,
    check_utf8,
    random_name,
    reject_default_exchange,
    to_stored_exchange_name,
)
from sybline.service.declarations import compare_arguments
from sybline.service.validation import check_binding_key, check_queue_name, check_routing_key
from sybline.state_machine import commands, versions
from sybline.state_machine.accounts.expressions import permissions_to_bind, permissions_to_forward, required_permissions
from sybline.state_machine.declared import arguments
from sybline.state_machine.declared.queue_requests import QueueRequest
from sybline.state_machine.metadata.header_values import digest_of_key
from sybline.state_machine.permissions.actions import Action
from sybline.state_machine.permissions.messages import PerformAction
from sybline.state_machine.permissions.privileges import DeclarePassively
from sybline.state_machine.permissions.topology import SendAmqpMethod
from sybline.state_machine.queues.routing.exchanges import Binding
from sybline.state_machine.reads.statistics import QueueStats
from sybline.state_machine.replies import Done, Moved, Reason, Rejected


class QueueMethods:
    """The queue method handlers for one AMQP channel or management request."""

    def __init__(self, client: Actor) -> None:
        self._client = client
        self._machine = client.machine
        self._last_declared = ""

    def resolve_queue_name(self, queue: str) -> str:
        """Return the queue that a method names. An empty name means the last one that the channel has declared."""
        if not (queue or self._last_declared):
            raise AmqpError(ReplyCode.NOT_FOUND, "no previously declared queue")
        check_utf8(queue)
        return queue or self._last_declared

    def _find_queue(self, name: str) -> QueueStats | None:
        return self._machine().queue(self._client.login.queue_key(name))

    async def _count_consumers(self, queue: str) -> int:
        """Catch up with the leader, and return the queue's consumer count."""
        return await self._client.directory.count_push_consumers(
            self._client.new_call(), self._client.login.queue_key(queue)
        )

    # --- declare ---
    async def declare(self, method: methods.QueueDeclare) -> methods.QueueDeclareOk:
        if method.queue == limits.DIRECT_REPLY_TO:  # This is how clients detect direct reply-to.
            return methods.QueueDeclareOk(method.queue, 0, 1)
        if method.queue or method.passive:
            reply = await self._declare_named(self.resolve_queue_name(method.queue), method)
        elif method.arguments.get(arguments.QUEUE_TYPE) == arguments.STREAM:
            raise precondition_failed("a stream cannot be server-named; give it a name")
        else:
            reply = methods.QueueDeclareOk(random_name(limits.SERVER_NAMED_PREFIX), 0, 0)
            self._check_regex_permissions(reply.queue, method, is_new=True)
            await self._create(reply.queue, method)
        self._last_declared = reply.queue
        return reply

    async def _declare_named(self, name: str, method: methods.QueueDeclare) -> methods.QueueDeclareOk:
        is_reply_queue = name.startswith(limits.DIRECT_REPLY_TO + ".")
        if not (method.passive or is_reply_queue):
            check_not_reserved("queue", name)
        while True:  # It repeats only if another client has created the queue in between.
            consumers = await self._count_consumers(name)
            queue = self._find_queue(name)
            self._client.check_permission(DeclarePassively("queue", name))
            if not (method.passive or is_reply_queue):
                self._check_regex_permissions(name, method, is_new=queue is None)
            if queue is not None and is_reply_queue:  # A responder checks whether its requester still waits.
                return methods.QueueDeclareOk(name, 0, consumers)
            if queue is not None and queue.options.exclusive:
                await self._client.wait_for_stale_exclusive_lock(queue.key)
                queue = self._find_queue(name)
            if queue is not None or method.passive or is_reply_queue:
                await self._redeclare(name, queue, method)
                return methods.QueueDeclareOk(name, 0 if queue is None else _count_messages(queue, method), consumers)
            if await self._create(name, method):
                return methods.QueueDeclareOk(name, 0, 0)

    async def create_reply_queue(self) -> str:
        """Create a queue for direct reply-to, and return its name."""
        name = random_name(limits.DIRECT_REPLY_TO + ".")
        method = methods.QueueDeclare(
            0, name, False, False, exclusive=True, auto_delete=True, no_wait=False, arguments={}
        )
        await self._create(name, method)
        return name

    def _read_request(self, method: methods.QueueDeclare) -> QueueRequest:
        may_be_quorum = method.durable and not (method.exclusive or method.auto_delete)
        default_type = (may_be_quorum and self._client.vhost().settings.default_queue_type) or "classic"
        return QueueRequest(
            type="" if method.arguments.get(arguments.QUEUE_TYPE) else default_type,
            durable=method.durable,
            arguments=method.arguments,
            options=QueueOptions(exclusive=method.exclusive, auto_delete=method.auto_delete),
        )

    async def _create(self, name: str, method: methods.QueueDeclare) -> bool:
        """Create a queue. Return False if another client has done so first."""
        check_queue_name(name, field="queue")
        with translate_argument_errors(self._client.describe("queue", name)):
            reply = await self._client.queue_declarations().declare(name, name, self._read_request(method))
        if isinstance(reply, Rejected) and reply.reason is not Reason.QUEUE_EXISTS:
            raise self._client.error(reply)
        if is_created := reply == Done():
            warn_of_misspelled_arguments(name, method.arguments)
        return is_created

    async def _redeclare(self, name: str, queue: QueueStats | None, method: methods.QueueDeclare) -> None:
        client = self._client
        if queue is None:
            raise client.error(Rejected(Reason.QUEUE_NOT_FOUND, name))
        client.check_exclusive_owner(name)
        if not method.passive:
            self._check_redeclaration(queue, method)
        elif method.arguments.get(JOB_DEFAULTS_ARGUMENT):
            history_ms = method.arguments.get(JOB_HISTORY_ARGUMENT)
            with translate_argument_errors(client.describe("queue", name)):
                reply = await client.queue_declarations().set_job_defaults(
                    name,
                    enabled=True,
                    history_ms=history_ms,
                    job_limits=method.arguments.get(JOB_LIMITS_ARGUMENT),
                    keeps_limits=bool(method.arguments.get(KEEP_LIMITS_ARGUMENT)),
                )
            if isinstance(reply, Rejected):
                raise client.error(reply)
        if method.passive and FREE_KEY_ARGUMENT in method.arguments:
            await self._free_key(name, method.arguments[FREE_KEY_ARGUMENT])
        await client.queue_declarations().reset_idle_expiry(queue)

    async def _free_key(self, name: str, key: object) -> None:
        if not (isinstance(key, str) and key):
            raise precondition_failed(f"{FREE_KEY_ARGUMENT} must be a unique key, as a text")
        check_utf8(key)
        await self._client.execute(commands.FreeLeasedKey(self._client.login, name, digest_of_key(key.encode())))

    def _check_regex_permissions(self, name: str, method: methods.QueueDeclare, *, is_new: bool) -> None:
        needs = required_permissions(Action.CREATE_QUEUE, name)
        if is_new and isinstance(exchange := method.arguments.get("x-dead-letter-exchange"), str):
            needs += permissions_to_forward(name, exchange)
        self._client.check_permission(SendAmqpMethod(Action.CREATE_QUEUE, needs))

    def _check_redeclaration(self, queue: QueueStats, method: methods.QueueDeclare) -> None:
        if method.exclusive != queue.options.exclusive:
            raise self._client.error(Rejected(Reason.QUEUE_LOCKED, queue.name))
        subject = self._client.describe("queue", queue.name)
        with translate_argument_errors(subject):
            difference = compare_arguments(queue, self._read_request(method))
        if difference is not None:
            raise inequivalent_arg_error(subject, *difference)

    # --- bindings ---
    def _read_binding(self, method: methods.QueueBind | methods.QueueUnbind) -> Binding:
        queue = self.resolve_queue_name(method.queue)
        key = method.routing_key or ("" if method.queue else queue)
        check_utf8(method.exchange, key)
        reject_default_exchange(method.exchange)
        if method.exchange == ROUTING_KEYS_ALIAS:
            check_routing_key(key, field="routing_key", what="routing key")
        else:
            check_binding_key(key, field="routing_key")
        return Binding(method.exchange, key, queue, to_exchange=False)

    async def bind(self, method: methods.QueueBind) -> methods.QueueBindOk:
        client, binding = self._client, self._read_binding(method)
        exchange, key, name, _ = binding
        await client.catch_up()
        queue = self._find_queue(name)
        self._client.check_permission(DeclarePassively("queue", name))
        source = key if exchange == ROUTING_KEYS_ALIAS else exchange
        client.check_permission(
            SendAmqpMethod(
                Action.ADD_ROUTING_KEY, permissions_to_bind(source, name), (to_stored_exchange_name(exchange), key)
            )
        )
        client.check_exclusive_owner(name)
        if exchange != ROUTING_KEYS_ALIAS:
            await add_binding(client, binding, method.arguments)
        elif queue is None or key not in queue.keys:
            await client.execute(commands.Bind(client.login, name, key))
        return methods.QueueBindOk()

    async def unbind(self, method: methods.QueueUnbind) -> methods.QueueUnbindOk:
        client, binding = self._client, self._read_binding(method)
        exchange, key, name, _ = binding
        await self._check_may_modify(Action.DELETE_ROUTING_KEY, name)
        if exchange == ROUTING_KEYS_ALIAS:
            await propose_removal(client, commands.Unbind(client.login, name, key))
        else:
            await remove_binding(client, binding, method.arguments)
        return methods.QueueUnbindOk()

    # --- purge and delete ---
    async def _check_may_modify(self, action: Action, name: str) -> int:
        """After a read barrier, check that the client may change the queue, and return its consumer count."""
        consumers = await self._count_consumers(name)
        self._client.check_permission(PerformAction(action, (name,)))
        self._client.check_exclusive_owner(name)
        return consumers

    async def purge(self, method: methods.QueuePurge) -> methods.QueuePurgeOk:
        name = self.resolve_queue_name(method.queue)
        await self._check_may_modify(Action.PURGE_QUEUE, name)
        queue, purged = self._find_queue(name), 0
        backlog = 0 if queue is None else queue.ready  # Publishers must not keep the purge going.
        command = commands.Purge(self._client.login, name, only_backlog=self._spares_waiting_jobs(queue))
        while True:
            reply = await self._client.execute(command)
            assert isinstance(reply, Moved)
            purged += reply.count
            if not command.only_backlog or reply.count != limits.MOVES_PER_COMMAND_MAX or purged >= backlog:
                return methods.QueuePurgeOk(min(purged, limits.QUEUE_NUMBER_MAX))

    def _spares_waiting_jobs(self, queue: QueueStats | None) -> bool:
        """Plain Celery's countdowns and retries wait in its workers, beyond a purge. dramatiq's `flush` drops all."""
        if queue is None or self._machine().version < versions.PURGE_OF_BACKLOG:
            return False
        return queue.has_job_defaults and queue.options.dead_letter_routing_key != queue.name + DRAMATIQ_FAILED

    async def delete(self, method: methods.QueueDelete) -> methods.QueueDeleteOk:
        client, name = self._client, self.resolve_queue_name(method.queue)
        if await self._check_may_modify(Action.DELETE_QUEUE, name) and method.if_unused:
            raise precondition_failed(f"{client.describe('queue', name)} in use")
        if (queue := self._find_queue(name)) is not None:
            await client.execute(commands.DeleteQueue(client.login, name, method.if_empty))
        return methods.QueueDeleteOk(0 if queue is None else queue.ready - queue.blocked + queue.retained)


def _count_messages(queue: QueueStats, method: methods.QueueDeclare) -> int:
    counts_delayed = method.passive and method.arguments.get(COUNT_DELAYED_ARGUMENT)
    return queue.ready + queue.retained + (queue.scheduled + queue.delayed if counts_delayed else 0)
