"""Administrative commands on exchanges and their bindings (R-7, R-8).

Each `decide_*` function validates a command, and returns a reply or a function that applies the change. The checks run
in this order: session and permission, existence, limits.
"""

from collections.abc import Callable
from functools import partial

from sybline import limits
from sybline.state_machine import versions
from sybline.state_machine.commands import (
    AddBinding,
    Caller,
    ConfigureExchange,
    DeclareExchange,
    DeleteExchange,
    KeepExchange,
    RemoveBinding,
)
from sybline.state_machine.meta import Decision, Meta
from sybline.state_machine.permissions.access import authenticate, authorise, decide
from sybline.state_machine.permissions.actions import Action
from sybline.state_machine.permissions.topology import ChangeBinding, DefineExchange
from sybline.state_machine.queues.routing import holding_queues, matching, topics
from sybline.state_machine.queues.routing.exchanges import UNKNOWN_ARGUMENTS, Binding, Exchange, ExchangeTraits
from sybline.state_machine.replies import AnyReply, Done, Reason, Rejected
from sybline.state_machine.state import State
from sybline.state_machine.vhosts import shares

_ALREADY = Done(changed=False)
_COUNT_BEFORE_V4 = 1_000  # EXCHANGES_MAX and BINDINGS_PER_KEY_MAX in state version 3.


def _as_effect(mutation: Callable[[], None]) -> Decision:
    def change() -> AnyReply:
        mutation()
        return Done()

    return change


def _limit_for_version(state: State, most: int) -> int:
    return most if state.version >= versions.LARGE_TOPOLOGIES else min(most, _COUNT_BEFORE_V4)


# --- exchanges ---
def decide_declare_exchange(state: State, _meta: Meta, command: DeclareExchange) -> Decision:
    """Handle CreateExchange. A redeclaration that names no alternate exchange accepts whichever one is set."""
    rejected = decide(state, command.caller, DefineExchange(command.name, command.alternate))
    if rejected is not None:
        return rejected
    exchanges = state.vhost_of(command.caller).exchanges
    existing = exchanges.find(command.name)
    if existing is not None and existing.kind != command.kind:
        return Rejected(Reason.EXCHANGE_EXISTS, command.name, ("kind", existing.kind, command.kind))
    if existing is not None and command.is_internal and not existing.traits.is_internal:
        return Rejected(Reason.EXCHANGE_EXISTS, command.name, ("internal", "false", "true"))
    traits = ExchangeTraits(command.auto_delete, command.is_internal, command.declaration)
    exchange = Exchange(command.name, command.kind, command.alternate, traits)
    if existing is not None and existing.hashed != exchange.hashed:
        shown = ("".join(each.hashed.values()) or "the routing key" for each in (existing, exchange))
        return Rejected(Reason.EXCHANGE_EXISTS, command.name, ("hashed value", *shown))
    if existing is None or command.name not in exchanges.named:
        counted = shares.EXCHANGES._replace(most=lambda: _limit_for_version(state, limits.EXCHANGES_MAX))
        if (rejected := counted.check(state, command.caller)) is not None:
            return rejected
        return _as_effect(partial(exchanges.add, exchange))
    if command.alternate not in ("", existing.alternate):
        return Rejected(Reason.EXCHANGE_EXISTS, command.name, ("alternate", existing.alternate, command.alternate))
    return _ALREADY


def decide_configure_exchange(state: State, _meta: Meta, command: ConfigureExchange) -> Decision:
    """Handle ConfigureExchange, which sets or removes the alternate exchange."""
    rejected = decide(state, command.caller, DefineExchange(command.name, command.alternate))
    if rejected is not None:
        return rejected
    exchanges = state.vhost_of(command.caller).exchanges
    exchange = exchanges.named.get(command.name)
    if exchange is None:
        return Rejected(Reason.EXCHANGE_NOT_FOUND, command.name)
    if exchange.alternate == command.alternate:
        return _ALREADY
    return _as_effect(partial(exchanges.set_alternate, command.name, command.alternate))


def decide_keep_exchange(state: State, _meta: Meta, command: KeepExchange) -> Decision:
    """Handle KeepExchange, which postpones an auto-delete. Like a redeclaration, it needs only a valid session."""
    if (rejected := authenticate(state, command.caller)) is not None:
        return rejected
    exchanges = state.vhost_of(command.caller).exchanges
    if command.name not in exchanges.named:
        return Rejected(Reason.EXCHANGE_NOT_FOUND, command.name)
    return _as_effect(partial(exchanges.postpone_auto_delete, command.name, state.now_ms + limits.EXCHANGE_KEPT_MS))


def decide_delete_exchange(state: State, _meta: Meta, command: DeleteExchange) -> Decision:
    """Handle the deletion of an exchange with its bindings. Queues and their messages stay."""
    rejected = authorise(state, command.caller, Action.DELETE_QUEUE, (command.name,))
    if rejected is not None:
        return rejected
    exchanges = state.vhost_of(command.caller).exchanges
    if command.name not in exchanges.named:
        return _ALREADY

    def remove() -> None:
        exchanges.remove(command.name)
        if (vhost := state.vhost_of(command.caller)).holding_queue(command.name) is not None:
            holding_queues.delete_unused(state, vhost)

    return _as_effect(remove)


# --- bindings ---
def _find_binding(state: State, command: AddBinding | RemoveBinding) -> Binding | Rejected:
    """Return the binding that a command names, if the caller may change it and its source and destination exist."""
    rejected = decide(state, command.caller, ChangeBinding.of(command))
    if rejected is not None:
        return rejected
    vhost = state.vhost_of(command.caller)
    if vhost.exchanges.find(command.exchange) is None:
        return Rejected(Reason.EXCHANGE_NOT_FOUND, command.exchange)
    if command.to_exchange and vhost.exchanges.find(command.destination) is None:
        return Rejected(Reason.EXCHANGE_NOT_FOUND, command.destination)
    if not command.to_exchange and command.destination not in vhost.queues:
        return Rejected(Reason.QUEUE_NOT_FOUND, command.destination)
    if not command.to_exchange and (exchange := vhost.queues[command.destination].delays_for):
        return Rejected(Reason.HOLDING_QUEUE, command.destination, (exchange,))
    return Binding(command.exchange, command.routing_key, command.destination, command.to_exchange)


def decide_add_binding(state: State, _meta: Meta, command: AddBinding) -> Decision:
    """Handle AddBinding. Cycles between exchanges are allowed, because a message visits each exchange once."""
    binding = _find_binding(state, command)
    if isinstance(binding, Rejected):
        return binding
    exchanges = state.vhost_of(command.caller).exchanges
    if exchanges.has_binding_with_arguments(binding, command.arguments):
        return _ALREADY
    exchange = exchanges.find(binding.exchange)
    assert exchange is not None
    if why := _explain_invalid_binding(exchange, command):
        return Rejected(Reason.INVALID_BINDING, exchange.name, (why,))
    if (known := exchanges.bindings.get(binding)) is not None:
        if len(known) >= limits.BINDING_VARIANTS_MAX:
            return Rejected(Reason.LIMIT, "bindings that differ only in arguments", (limits.BINDING_VARIANTS_MAX,))
        variants = (*known, command.arguments)
        return shares.BINDINGS.check(state, command.caller) or _as_effect(
            partial(exchanges.set_binding_arguments, binding, variants)
        )
    rejected = _check_limits(state, command.caller, exchange, binding.routing_key)
    variants = (command.arguments,) if state.version >= versions.BINDING_ARGUMENTS else UNKNOWN_ARGUMENTS
    return rejected or _as_effect(partial(exchanges.bind, binding, variants))


def _explain_invalid_binding(exchange: Exchange, command: AddBinding) -> str:
    if exchange.kind == "consistent_hash":
        return matching.explain_invalid_weight(command.routing_key)
    return matching.explain_invalid_header_binding(command.arguments) if exchange.kind == "headers" else ""


def _check_limits(state: State, caller: Caller, exchange: Exchange, routing_key: str) -> Rejected | None:
    others = exchange.keys.get(exchange.index_key(routing_key), ())
    if exchange.is_pattern(routing_key):
        if (exceeded := topics.exceeded_limit(routing_key)) is not None:
            return Rejected(Reason.INVALID_PATTERN, routing_key, (exceeded.what, exceeded.most))
        if not others and len(exchange.patterns) >= limits.TOPIC_PATTERNS_MAX:
            return Rejected(Reason.LIMIT, "wildcard patterns of an exchange", (limits.TOPIC_PATTERNS_MAX,))
        if not others and (rejected := shares.PATTERNS.check(state, caller)) is not None:
            return rejected
    if (rejected := shares.BINDINGS.check(state, caller)) is not None:
        return rejected
    if len(others) >= (most := _limit_for_version(state, limits.BINDINGS_PER_KEY_MAX)):
        what = "bindings of a routing key" if exchange.matches_keys else f"bindings of a {exchange.kind} exchange"
        return Rejected(Reason.LIMIT, what, (most,))
    return None


def decide_remove_binding(state: State, _meta: Meta, command: RemoveBinding) -> Decision:
    """Handle RemoveBinding. With `arguments`, only the binding with those arguments is removed (R-10)."""
    binding = _find_binding(state, command)
    if isinstance(binding, Rejected):
        return binding
    exchanges = state.vhost_of(command.caller).exchanges
    known = exchanges.bindings.get(binding)
    if known is None:
        return _ALREADY
    if command.arguments is not None:
        removed = command.arguments if command.arguments in known else None  # Unknown arguments match any.
        if removed not in known:
            return _ALREADY
        if left := tuple(each for each in known if each != removed):
            return _as_effect(partial(exchanges.set_binding_arguments, binding, left))
    return _as_effect(partial(exchanges.unbind, binding))
