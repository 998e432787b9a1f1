"""Permission checks for creating and binding queues and exchanges, and for changing policies (A-7, A-8).

Bindings, alternate exchanges and dead-letter targets all forward messages, so they need permissions on both the source
and the destination.
"""

from collections.abc import Sequence
from typing import Final

from msgspec import Struct

from sybline import limits
from sybline.conventions.exchange_kinds import BY_QUEUE_NAME
from sybline.state_machine import versions
from sybline.state_machine.accounts.expressions import (
    Need,
    permissions_to_bind,
    permissions_to_forward,
    required_permissions,
)
from sybline.state_machine.accounts.grants import Grant
from sybline.state_machine.accounts.users import TokenUser
from sybline.state_machine.commands import AddBinding, ConfigureQueue, DeclareQueue, RemoveBinding
from sybline.state_machine.declared.queue_definition import TYPES
from sybline.state_machine.permissions.actions import ADMINISTRATOR, ANY, KEY_ACTIONS, POLICYMAKER, Action
from sybline.state_machine.permissions.messages import DeclareReplyQueue, PerformAction, Publish
from sybline.state_machine.permissions.privileges import may_connect
from sybline.state_machine.permissions.subject import Subject, Verdict, destination_resource_name, forbidden
from sybline.state_machine.queues.dead_lettering.dead_letter_routes import target_by_queue_name
from sybline.state_machine.queues.routing import topics
from sybline.state_machine.replies import Reason, Rejected

_CREATE: Final = Action.CREATE_QUEUE
_BIND: Final = Action.ADD_ROUTING_KEY


class CreateDeadLetterQueue(Struct):
    """The permission check for creating the dead-letter queue of a queue. A role for that queue covers it."""

    queue: str

    def check(self, who: Subject) -> Verdict:
        if who.role_allows(_CREATE, self.queue):
            return None
        return who.check(_CREATE, self.queue + limits.DEAD_LETTER_SUFFIX)


class DefineQueue(Struct):
    """The permission check for creating or changing a queue. An unchanged dead-letter target is not checked again."""

    command: DeclareQueue | ConfigureQueue

    def check(self, who: Subject) -> Verdict:
        command, features = self.command, self.command.features
        if isinstance(command, ConfigureQueue):
            return self._check_options(who, command.queue)
        name, key = command.name, command.routing_key
        rejected = self._check_options(who, name)
        if command.dead_letter:
            rejected = rejected or CreateDeadLetterQueue(name).check(who)
        # CreateQueue implies the first binding, but must not get around a deny that names the key.
        may_bind = who.role_allows(_BIND, key) or (who.role_allows(_CREATE, key) and not who.role_denies(_BIND, key))
        needs = required_permissions(_CREATE, name) if key == name else permissions_to_bind(key, name)
        rejected = rejected or who.check(_BIND, key, needs, None if may_bind else forbidden(_BIND, key))
        is_plain = (
            features is not None and features.exclusive and not (features.routes_dead_letters or command.dead_letter)
        )
        if rejected is None or not is_plain or key != name or DeclareReplyQueue(name).check(who):
            return rejected
        # Reply queues stop at half of the maximum, so that others can still be created (F-12).
        has_shares, most = who.state.version >= versions.SHARES, limits.QUEUES_MAX // 2
        if name in who.vhost.queues or len(who.vhost.queues if has_shares else who.state.queues) < most:
            return None
        limit = Rejected(Reason.LIMIT, "queues up to which reply queues need no permission", (most,))
        return limit if has_shares else rejected

    def _check_options(self, who: Subject, name: str) -> Verdict:
        command, features, existing = self.command, self.command.features, who.vhost.queues.get(name)
        if (rejected := who.check(_CREATE, name)) or features is None or not features.routes_dead_letters:
            return rejected
        exchange, key = features.dead_letter_exchange, features.dead_letter_routing_key
        if command.definition is not None:
            kind = TYPES[command.definition.type]
        elif existing is not None:
            kind = existing.declared.type
        else:
            kind = command.declared.type if isinstance(command, DeclareQueue) else TYPES[""]
        if existing is not None and kind == existing.declared.type:
            before = existing.declared.own.features
            if (before.dead_letter_exchange, before.dead_letter_routing_key) == (exchange, key):
                return None
        by_roles = _check_forwarding_target(who, exchange, key)
        may_be_name = not exchange and who.state.version >= versions.DEAD_LETTERS_BY_NAME
        if may_be_name and target_by_queue_name(who.vhost, key, kind) is not None:
            may_publish = any(Publish(each, BY_QUEUE_NAME, key).check(who) is None for each in KEY_ACTIONS)
            if not who.role_allows(_CREATE, "" if may_publish else key):  # Expressions alone need `read` too.
                by_roles = forbidden(Action.SUBMIT_MESSAGE, key)
            elif key not in who.vhost.routing.keys:
                by_roles = None
        return _check_forwarding(who, name, exchange, by_roles)


class DefineExchange(Struct):
    """The permission check for creating or changing an exchange."""

    name: str
    alternate: str

    def check(self, who: Subject) -> Verdict:
        if (rejected := who.check(_CREATE, self.name)) or not self.alternate:
            return rejected
        return _check_forwarding(who, self.name, self.alternate, _check_forwarding_target(who, self.alternate, ""))


def _check_forwarding(who: Subject, source: str, exchange: str, by_roles: Verdict) -> Verdict:
    # Messages may keep any key, and a key of the default exchange may name any queue. So no deny may be in reach.
    if not all(
        each and each.allows_all_with_prefix(destination_resource_name(exchange, ""))
        for each in map(who.grants.grant_unless_denied, KEY_ACTIONS)
    ):
        return by_roles
    return who.check(_CREATE, source, permissions_to_forward(source, exchange), by_roles)


def _check_forwarding_target(who: Subject, exchange: str, key: str) -> Verdict:
    """Return a rejection unless the user's roles allow forwarding messages to this exchange and routing key.

    An empty `key` requires permission for all routing keys.
    """
    if exchange == BY_QUEUE_NAME:  # Any queue may get that name later, whatever its routing keys are.
        key, may_create = "", who.role_allows_prefix(_CREATE, "")
    else:
        may_create = who.role_allows(_CREATE, exchange or key)
    entity, allows = destination_resource_name(exchange, key), who.role_allows if key else who.role_allows_prefix
    if may_create or any(allows(action, entity) for action in KEY_ACTIONS):
        return None
    return forbidden(Action.SUBMIT_MESSAGE, entity if key else entity + ANY)


class ChangeBinding(Struct):
    """The permission check for adding or removing a binding to a named exchange."""

    action: Action
    exchange: str
    key: str
    destination: str | None  # None asks only about the exchange's end.

    @classmethod
    def of(cls, command: AddBinding | RemoveBinding) -> "ChangeBinding":
        action = _BIND if isinstance(command, AddBinding) else Action.DELETE_ROUTING_KEY
        return cls(action, command.exchange, command.routing_key, command.destination)

    def check(self, who: Subject) -> Verdict:
        action, entity = self.action, destination_resource_name(self.exchange, self.key)
        names = (entity,) if self.destination is None else (self.destination, entity)
        needs = permissions_to_bind(self.exchange, names[0])[-len(names) :]
        return (
            who.check(action, names[0], needs, self._check_grant(who, who.grants.get(action), names))
            or self._check_grant(who, who.grants.grant_unless_denied(action), names)
            or who.check_topic(action, self.exchange, self.key)
        )

    def _check_grant(self, who: Subject, grant: Grant | None, names: Sequence[str]) -> Verdict:
        """Check that a grant covers the names, and every routing key that the binding would match."""
        if grant is None:
            return forbidden(self.action, "")
        for name in names:
            if not who.permits(grant, name):
                return forbidden(self.action, name)
        exchange = who.vhost.exchanges.find(self.exchange)
        if exchange is None or (exchange.matches_keys and not exchange.is_pattern(self.key)):
            return None
        prefix = topics.literal_prefix(self.key) if exchange.matches_keys else ""
        if not grant.allows_all_with_prefix(entity := destination_resource_name(exchange.name, prefix)):
            return forbidden(self.action, entity + ANY)
        stem = entity.removesuffix(".")  # `orders.#` also matches the key `orders`, which is shorter than its prefix.
        return forbidden(self.action, stem) if prefix and grant.denies(stem) else None


class SendAmqpMethod(Struct):
    """The permission check for every AMQP declare or bind, even one that changes nothing.

    A user without a role needs matching permission patterns, as in RabbitMQ, even with the administrator tag. A user
    with a role may redeclare objects that they could not create. If the method does change something, the resulting
    command has its own permission check.
    """

    action: Action
    needs: Sequence[Need]
    topic: tuple[str, str] | None = None  # The exchange and the key of a binding.

    def check(self, who: Subject) -> Verdict:
        has_role = who.has_role_in(who.vhost.number) or who.state.version < versions.EVALUATED_PERMISSIONS
        name = self.needs[0][1]
        rejected = who.check(self.action, name, self.needs, None if has_role else forbidden(self.action, name))
        if (
            rejected
            or self.topic is None
            or (has_role and who.has_monotonic_denies and isinstance(who.user, TokenUser))
        ):
            return rejected
        return who.check_topic(self.action, *self.topic, with_tags=False)


class ManageAllQueues(Struct):
    """The permission check for managing all queues and exchanges of a virtual host, or its policies."""

    by_policy: bool = False

    def check(self, who: Subject) -> Verdict:
        actions, tags = (_CREATE, Action.DELETE_QUEUE), who.grants.tags
        is_policymaker = self.by_policy and POLICYMAKER in tags and may_connect(who)
        has_no_deny = all(each and each.is_unlimited for each in map(who.grants.grant_unless_denied, actions))
        if has_no_deny and (is_policymaker or ADMINISTRATOR in tags):
            return None
        advice = (POLICYMAKER,) if self.by_policy and who.grants.expressions is not None else ()
        return next((forbidden(each, ANY, *advice) for each in actions if not who.role_allows_prefix(each, "")), None)


def policy_change_check(*, is_operator: bool) -> PerformAction | ManageAllQueues:
    """Return the permission check for a policy change. Operator policies need the permission to manage the cluster."""
    return PerformAction(Action.MANAGE_CLUSTER) if is_operator else ManageAllQueues(by_policy=True)
