"""Permissions by name (A-7), inherited denies (A-13) and reply queues (F-12), for a user with one role."""

from dataclasses import dataclass

from sybline import limits
from sybline.state_machine import commands as c
from sybline.state_machine.permissions.actions import Action
from tests.simulation.conservation.routing import Topology, matches
from tests.simulation.queue_model.message import HELD, LATER
from tests.simulation.queue_model.messages import Messages


def entity(exchange: str, key: str) -> str:
    return f"{exchange}/{key}" if exchange else key


def is_reply_queue(name: str) -> bool:
    return name.startswith(limits.REPLY_QUEUE_PREFIX)


def _includes(entities: tuple[str, ...], name: str) -> bool:
    return any(name.startswith(each[:-1]) if each.endswith("*") else name == each for each in entities)


def _sources(name: str, state: Messages) -> list[str]:
    """Return whose messages a queue keeps. Sequences bind only queues to the delayed exchange."""
    if name not in state.queues:
        return []
    if name == HELD:
        return [LATER, *(each.destination for each in state.routing.bindings if each.exchange == LATER)]
    return [name.removesuffix(limits.DEAD_LETTER_SUFFIX)] if state.queues[name].is_dlq else []


@dataclass
class Role:
    """It may always publish and consume something, so it may use reply queues."""

    permissions: tuple[c.Permission, ...]
    keys: tuple[str, ...]  # All routing keys that are ever published.

    def allows(self, action: Action, *names: str) -> bool:
        [own] = [each for each in self.permissions if each.action == action]
        return all(_includes(own.allow, name) and not _includes(own.deny, name) for name in names)

    def denies(self, action: Action, name: str) -> bool:
        return any(each.action == action and _includes(each.deny, name) for each in self.permissions)

    def allows_queue(self, action: Action, name: str, state: Messages) -> bool:
        """A deny of its source covers a queue too, unless a rule has the queue's exact name."""
        is_named = any(each.action == action and name in each.allow for each in self.permissions)
        is_private = any(self.denies(action, each) for each in _sources(name, state))
        return self.allows(action, name) and (is_named or not is_private)

    def may_publish(self, exchange: str, key: str) -> bool:
        is_reply = not exchange and is_reply_queue(key)
        return is_reply or self.allows(Action.SUBMIT_BATCHED_MESSAGES, entity(exchange, key))

    def verdict(self, command: object, state: Messages) -> bool | None:
        """Return whether the command must be allowed or denied, or None if a cautious denial is acceptable."""
        match command:
            case c.DeclareQueue(name=name) if is_reply_queue(name) and command.features and command.features.exclusive:
                is_plain = command.routing_key == name and not command.features.routes_dead_letters
                return True if is_plain and not command.dead_letter else self._may_declare(command)
            case c.DeclareQueue():
                return self._may_declare(command)
            case c.ConfigureQueue(queue=name):
                forwards = command.features is not None and command.features.routes_dead_letters
                return self.allows_queue(Action.CREATE_QUEUE, name, state) and (None if forwards else True)
            case c.DeclareExchange(name=name) | c.ConfigureExchange(name=name):
                return self.allows(Action.CREATE_QUEUE, name) and self._may_forward(command.alternate)
            case c.DeleteQueue(queue=name) | c.DeleteExchange(name=name):
                return self.allows_queue(Action.DELETE_QUEUE, name, state)
            case c.Bind():
                return self.allows(Action.ADD_ROUTING_KEY, command.queue, command.routing_key)
            case c.AddBinding() | c.RemoveBinding():
                return self._may_bind(command, state.routing)
            case c.LeaseMessages(queue=name) | c.Subscribe(queue=name):
                is_own = name not in state.queues or state.queues[name].user == command.caller.user
                return self.allows_queue(Action.GET_MESSAGES, name, state) or (is_reply_queue(name) and is_own)
        return True

    def _may_declare(self, command: c.DeclareQueue) -> bool | None:
        key = command.routing_key
        may_bind = self.allows(Action.ADD_ROUTING_KEY, key) or self.allows(Action.CREATE_QUEUE, key)
        if not self.allows(Action.CREATE_QUEUE, command.name) or not may_bind:
            return False
        if self.denies(Action.ADD_ROUTING_KEY, key):
            return False
        return None if command.features is not None and command.features.routes_dead_letters else True

    def _may_forward(self, exchange: str) -> bool | None:
        if not exchange or self.allows(Action.CREATE_QUEUE, exchange):
            return True
        return None if all(self.may_publish(exchange, each) for each in self.keys) else False

    def _may_bind(self, command: c.AddBinding | c.RemoveBinding, routing: Topology) -> bool | None:
        """A binding must not let its destination read a key on which the user lacks the permission."""
        action = Action.ADD_ROUTING_KEY if isinstance(command, c.AddBinding) else Action.DELETE_ROUTING_KEY
        exchange, pattern = command.exchange, command.routing_key
        if not self.allows(action, command.destination, entity(exchange, pattern)):
            return False
        if exchange not in routing.exchanges:
            return True
        kind = routing.exchanges[exchange].kind
        read = [key for key in self.keys if matches(kind, pattern, key)]
        for key in read:
            # Whoever may bind `a.*` may bind `a.#`, which also matches `a`, unless that is denied.
            is_stem = pattern.startswith(key + ".") and not self.denies(action, entity(exchange, key))
            if not is_stem and not self.allows(action, entity(exchange, key)):
                return False
        return True if kind == "direct" or c.Permission(action, ("*",), ()) in self.permissions else None
