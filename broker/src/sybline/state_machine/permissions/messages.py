"""Permission checks for role actions, publishing and consuming.

An exclusive RPC reply queue needs no permission for its name, but only its declarer may consume that way (F-12).
"""

import re
from collections.abc import Iterator, Sequence
from typing import Final

from msgspec import Struct

from sybline import limits
from sybline.conventions.exchange_kinds import BY_QUEUE_NAME
from sybline.conventions.user_grants import REPLACE_MARK, RPC_QUEUE_NAME
from sybline.jobs import revocations
from sybline.state_machine import versions
from sybline.state_machine.accounts.expressions import matches, permissions_to_publish, required_permissions
from sybline.state_machine.metadata.header_values import read_cc_keys
from sybline.state_machine.permissions.actions import ANY, KEY_ACTIONS, Action, mailbox_pattern
from sybline.state_machine.permissions.subject import Subject, Verdict, destination_resource_name, forbidden
from sybline.state_machine.queues.queue import Queue
from sybline.state_machine.replies import Reason, Rejected
from sybline.state_machine.vhosts.names import account_of

_READING_ACTIONS: Final = (Action.PEEK_QUEUE, Action.REDRIVE_QUEUE)
_MESSAGE_ACTIONS: Final = (*KEY_ACTIONS, Action.GET_MESSAGES, Action.ACK, Action.BATCH_ACK)
# RabbitMQ wants permissions for server-named queues, but none for direct reply-to.
_OPEN_TO_EXPRESSIONS: Final = (limits.REPLY_QUEUE_PREFIX, limits.DIRECT_REPLY_TO + ".")
_REPLY_PREFIXES: Final = (*_OPEN_TO_EXPRESSIONS, limits.SERVER_NAMED_PREFIX)
_SHARED_NAME: Final = re.compile("|".join(map(re.escape, (*_REPLY_PREFIXES, "celeryev.", "temporary/"))))


class PerformAction(Struct, gc=False):
    """The permission check for an action on all given names. Most administrative actions take no names."""

    action: Action
    names: Sequence[str] = ()

    def check(self, who: Subject) -> Verdict:
        if (rejected := self._check_names(who)) or self.action not in _READING_ACTIONS or not self.names:
            return rejected
        # Whoever may change the access lists gains nothing by being left out, and needs to see and retry all jobs.
        queue = who.vhost.queues.get(self.names[0])
        if queue is None or not who.inherits_lists or who.may(Action.MANAGE_QUEUE_ACCESS):
            return None
        return who.check_consumers(self.action, queue)

    def _check_names(self, who: Subject) -> Verdict:
        action, names, grant = self.action, self.names, who.grants.get(self.action)
        if grant is not None and (grant.is_unlimited or not names):
            return None
        if action in who.grants.consuming and len(names) == 1 and matches(who.grants.consuming[action], names[0]):
            return None
        for number, name in enumerate(names):
            rejected = who.check(action, name, required_permissions(action, name, is_first=False) if number else None)
            if rejected and not _may_use_reply_queue(who, action, name):
                return rejected
        return None if names or _may_change_own_password(who, action) else forbidden(action, "")


def _may_change_own_password(who: Subject, action: Action) -> bool:
    """That needs no role, but the old password. The user of a token has none, and an owner would undo the change."""
    if action != Action.CHANGE_PASSWORD or who.state.version < versions.OWN_PASSWORDS:
        return False
    has_own = who.state.accounts.user(who.user.name) is not None and who.user.name not in who.state.ownership.users
    return has_own and who.grants.grant_unless_denied(action) is not None


class Consume(Struct, gc=False):
    """The permission check for consuming from a queue, including its access list."""

    queue: str
    action: Action = Action.GET_MESSAGES

    def check(self, who: Subject) -> Verdict:
        rejected, queue = PerformAction(self.action, (self.queue,)).check(who), who.vhost.queues.get(self.queue)
        return rejected if rejected or queue is None else who.check_consumers(self.action, queue)


class UseJobs(Struct, gc=False):
    """The permission check for the results of a queue's jobs: the user may run those jobs, or send them.

    The queue need not exist. Names that are open to every worker, such as those of replies, have no jobs.
    """

    queue: str

    def check(self, who: Subject) -> Verdict:
        name, queue = self.queue, who.vhost.queues.get(self.queue)
        if _SHARED_NAME.match(name) or mailbox_pattern(name) or RPC_QUEUE_NAME.fullmatch(name):
            return forbidden(Action.GET_MESSAGES, name)
        if (rejected := Consume(name).check(who)) is None:
            return None
        route = () if queue is None else (queue,)
        for exchange, key in _list_routes(who, name):
            if any(Publish(action, exchange, key, route=route).check(who) is None for action in KEY_ACTIONS):
                return None
        return rejected


class UseAnyJobs(Struct, gc=False):
    """The check that `UseJobs` can pass for some queue."""

    def check(self, who: Subject) -> Verdict:
        return None if who.may(Action.GET_MESSAGES, *KEY_ACTIONS) else forbidden(Action.GET_MESSAGES, "")


def _list_routes(who: Subject, queue: str) -> Iterator[tuple[str, str]]:
    yield BY_QUEUE_NAME, queue
    for each in who.vhost.exchanges.bindings_to(queue, to_exchange=False):
        yield each.exchange, each.routing_key


class ReplaceJob(Struct, gc=False):
    """The permission check for deleting the job that a publish replaces."""

    queue: Queue

    def check(self, who: Subject) -> Verdict:
        # In a holding queue it reaches only its own route, so the denies for other targets do not concern it.
        check = who.check_name if self.queue.delays_for else who.check
        rejected = check(Action.PURGE_QUEUE, self.queue.name)
        return None if rejected is None or self._is_worker(who) else rejected

    def _is_worker(self, who: Subject) -> bool:
        """Return whether a role allows only replacements, and the user runs the queue's jobs and sets its options."""
        name, ceiling = self.queue.name, who.grants.grant_unless_denied(Action.PURGE_QUEUE)
        if who.state.version < versions.WORKERS_REPLACE_JOBS or self.queue.delays_for or self.queue.dead_letter_of:
            return False
        if ceiling is None or ceiling.denies(name) or who.check_sources(Action.PURGE_QUEUE, name):
            return False
        if not who.role_allows(Action.PURGE_QUEUE, REPLACE_MARK + name):
            return False
        may_consume = not any(Consume(name, each).check(who) for each in (Action.GET_MESSAGES, Action.BATCH_ACK))
        return may_consume and who.may(Action.CREATE_QUEUE, on=name)


class AddToQueue(Struct, gc=False):
    """Checks only that the queue's access list allows the user as a producer. Roles are checked separately."""

    queue: str
    action: Action

    def check(self, who: Subject) -> Verdict:
        return who.check_producers(self.action, who.vhost.queues[self.queue])


class Publish(Struct, gc=False):
    """The permission check for a publish: its routing key, its CC and BCC keys, and all target queues."""

    action: Action
    exchange: str
    key: str
    headers: bytes = b""
    route: Sequence[Queue] | None = None  # It may depend on headers that have not arrived yet.

    def check(self, who: Subject) -> Verdict:
        for key in (self.key, *read_cc_keys(self.headers)) if self.headers else (self.key,):
            if rejected := self._check_key(who, key):
                return rejected
            if key.endswith(revocations.ROUTING_KEY) and (rejected := self._check_revocation(who, key)):
                return rejected
        for queue in self.route or ():
            if rejected := who.check_producers(self.action, queue):
                return rejected
        return None

    def _check_revocation(self, who: Subject, key: str) -> Verdict:
        """Every worker may reply, but a record on that exchange stands for a command (A-16)."""
        route = destination_resource_name(self.exchange, key)
        if not (commands := revocations.commands_of_route(route)) or who.state.version < versions.GUARDED_REVOCATIONS:
            return None
        command = Publish(self.action, "", f"{commands}/") if route == key else Publish(self.action, commands, "")
        return command._check_key(who, command.key)

    def _check_key(self, who: Subject, key: str) -> Verdict:
        action, exchange, entity = self.action, self.exchange, destination_resource_name(self.exchange, key)
        # A queue's name needs the permission on one of its keys, so it gets around no deny. A dead-letter queue
        # without keys is guarded like its owner, to which a redrive would move the message.
        guard = who.vhost.queues.get(key) if exchange == BY_QUEUE_NAME else None
        if guard is not None and not guard.keys and guard.source is not None:
            guard = guard.source
        if guard is not None and guard.keys and key not in guard.keys:
            if not any(who.may(action, on=each) for each in guard.keys):
                return forbidden(action, key)
        elif action not in who.grants or not who.grants[action].is_unlimited:
            rejected = who.check(action, entity, permissions_to_publish(exchange))
            if rejected and not _may_use_reply_queue(who, action, entity):
                return rejected
        if guard is not None:
            return who.check_access_list(action, key, guard.producers)
        if who.grants.topics and (rejected := who.check_topic(action, exchange, key)):
            return rejected
        found = who.vhost.exchanges.named.get(exchange)
        return Rejected(Reason.EXCHANGE_INTERNAL, exchange) if found is not None and found.traits.is_internal else None


class DeclareReplyQueue(Struct):
    """The permission check for declaring a reply queue. A user who may publish needs no permission for its name."""

    name: str

    def check(self, who: Subject) -> Verdict:
        is_allowed = _is_permitted_reply_name(who, Action.CREATE_QUEUE, self.name) and _may_send_rpc_requests(
            who, self.name
        )
        return None if is_allowed else forbidden(Action.CREATE_QUEUE, self.name)


def _may_use_reply_queue(who: Subject, action: Action, name: str) -> bool:
    """Return whether the user may publish to or consume from a reply queue.

    A missing reply queue passes too, so that the user gets "not found" instead of "denied".
    """
    if action not in _MESSAGE_ACTIONS or not _is_permitted_reply_name(who, action, name):
        return False
    queue, bound = who.vhost.queues.get(name), who.vhost.routing.keys.get(name)
    may_reply = not who.grants.keys().isdisjoint(_MESSAGE_ACTIONS)
    if queue is None or queue.subscribers is None or not queue.options.exclusive:
        is_requester = action not in KEY_ACTIONS and _may_send_rpc_requests(who, name)
        return queue is None and bound is None and (is_requester or may_reply)
    if action in KEY_ACTIONS:
        return bound == (queue,) and may_reply
    return queue.subscribers.declared_by == account_of(who.user.name) and _may_send_rpc_requests(who, name)


def _is_permitted_reply_name(who: Subject, action: Action, name: str) -> bool:
    # With a slash, the name could stand for a routing key of an exchange.
    if who.state.version < versions.OPEN_REPLY_QUEUES or not name.startswith(_REPLY_PREFIXES) or "/" in name:
        return False
    return not who.role_denies(action, name) and not who.role_denies(action, ANY)


def _may_send_rpc_requests(who: Subject, reply_queue: str) -> bool:
    by_expressions = who.grants.expressions is not None and reply_queue.startswith(_OPEN_TO_EXPRESSIONS)
    return by_expressions or not who.grants.keys().isdisjoint(KEY_ACTIONS)
