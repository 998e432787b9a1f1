"""Translates an access check, as from `sybline users may`, into the operations that a client would attempt."""

from collections.abc import Iterator, Mapping
from operator import methodcaller
from typing import Final

from msgspec import Struct, structs

from sybline.conventions.exchange_kinds import BY_QUEUE_NAME, ROUTING_KEYS_ALIAS
from sybline.state_machine.accounts.expressions import permissions_to_bind, required_permissions
from sybline.state_machine.commands import Caller, DeclareQueue
from sybline.state_machine.permissions import privileges
from sybline.state_machine.permissions.actions import KEY_ACTIONS, Action
from sybline.state_machine.permissions.messages import AddToQueue, Consume, PerformAction, Publish
from sybline.state_machine.permissions.subject import GuardedOperation, Subject, Verdict
from sybline.state_machine.permissions.topology import ChangeBinding, DefineQueue, SendAmqpMethod, policy_change_check
from sybline.state_machine.queues.routing.exchanges import Binding
from sybline.state_machine.vhosts.vhost import Vhost

BINDING_ACTIONS: Final = (Action.ADD_ROUTING_KEY, Action.DELETE_ROUTING_KEY)
# What can be asked without a name.
GENERAL_QUESTIONS: Final[Mapping[str, GuardedOperation]] = {
    **{each.value: privileges.Privilege(each.value, methodcaller("may", each)) for each in Action},
    Action.CHANGE_PASSWORD.value: PerformAction(Action.CHANGE_PASSWORD),  # It needs no role.
    "ListEverything": privileges.LIST_EVERYTHING,
    "SeeCluster": privileges.SEE_CLUSTER,
    "SeeClients": privileges.SEE_CLIENTS,
    "UseManagement": privileges.USE_MANAGEMENT,
    "ChangePolicies": policy_change_check(is_operator=False),
}


class AccessQuery(Struct):
    """A query whether a user may perform an action, with the fields of CheckAccessRequest."""

    action: str
    name: str = ""
    target: str = ""
    amqp: bool = False

    def check(self, who: Subject) -> Verdict:
        who = structs.replace(who, names_lists=True)
        return next(filter(None, (each.check(who) for each in self._list_operations(who.vhost))), None)

    def _list_operations(self, vhost: Vhost) -> Iterator[GuardedOperation]:
        if self.amqp:
            yield privileges.Connect(vhost.number)
        if not (name := self.name):
            yield GENERAL_QUESTIONS[self.action]
        elif (action := Action(self.action)) in KEY_ACTIONS:
            is_queue = self.amqp or (name in vhost.queues and name not in vhost.routing.keys)
            exchange, key = self._split_exchange_and_key(vhost) or (BY_QUEUE_NAME if is_queue else "", name)
            yield Publish(action, exchange, key, b"", vhost.route(exchange, key))
        elif action in BINDING_ACTIONS and (self.target or self._split_exchange_and_key(vhost)):
            yield from self._binding_operations(vhost, action, *self._split_exchange_and_key(vhost) or ("", name))
        elif action is Action.GET_MESSAGES:
            yield Consume(name)
            if self.amqp:
                yield PerformAction(Action.BATCH_ACK, (name,))
        elif action is Action.CREATE_QUEUE:
            if self.amqp:
                yield from (
                    _passive_declare_check(vhost, name),
                    SendAmqpMethod(action, required_permissions(action, name)),
                )
            if name not in vhost.queues and vhost.exchanges.find(name) is None:
                yield DefineQueue(DeclareQueue(Caller("", b""), name, name, 0, 0, dead_letter=False))
            elif not self.amqp:
                yield PerformAction(action, (name,))
        else:
            yield PerformAction(action, (name, self.target) if self.target else (name,))
            if self.target in vhost.queues and name in vhost.queues and vhost.queues[name].history is not None:
                yield from (Consume(name, action), AddToQueue(self.target, action))  # A replay.

    def _binding_operations(self, vhost: Vhost, action: Action, exchange: str, key: str) -> Iterator[GuardedOperation]:
        target, queue = self.target, vhost.queues.get(self.target)
        if self.amqp and target and action is Action.ADD_ROUTING_KEY:
            yield _passive_declare_check(vhost, target)
            yield SendAmqpMethod(action, permissions_to_bind(exchange or key, target), (exchange, key))
            has_key = not exchange and queue is not None and key in queue.keys
            if has_key or Binding(exchange, key, target, queue is None) in vhost.exchanges.bindings:
                return
        yield GENERAL_QUESTIONS[action]
        yield ChangeBinding(action, exchange, key, target or None) if exchange else PerformAction(action, (target, key))

    def _split_exchange_and_key(self, vhost: Vhost) -> tuple[str, str] | None:
        """Split `exchange/key` into its parts, unless the slash is part of a queue's name or routing key."""
        splits = [(self.name[:at], self.name[at + 1 :]) for at, each in enumerate(self.name) if each == "/" and at]
        for exchange, key in reversed(splits):
            if exchange in (BY_QUEUE_NAME, ROUTING_KEYS_ALIAS) or vhost.exchanges.find(exchange) is not None:
                return "" if exchange == ROUTING_KEYS_ALIAS else exchange, key
        return None if not splits or self.name in vhost.queues or self.name in vhost.routing.keys else splits[0]


def _passive_declare_check(vhost: Vhost, name: str) -> GuardedOperation:
    is_queue = name in vhost.queues or vhost.exchanges.find(name) is None
    return privileges.DeclarePassively("queue" if is_queue else "exchange", name)
