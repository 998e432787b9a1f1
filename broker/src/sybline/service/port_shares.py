"""Enforces each virtual host's quota (`max_share`) of this member's calls and gRPC and HTTP connections (V-8)."""

from collections.abc import Callable

from sybline import limits
from sybline.delivery.vhost_counts import VhostResourceCounts
from sybline.service.call import Call
from sybline.service.error_mapping import rejection_error
from sybline.state_machine.commands import Caller
from sybline.state_machine.machine import StateMachine
from sybline.state_machine.permissions.actions import Action
from sybline.state_machine.permissions.messages import PerformAction
from sybline.state_machine.permissions.privileges import Connect
from sybline.state_machine.vhosts import shares
from sybline.state_machine.vhosts.names import DEFAULT_VHOST
from sybline.util.port_slots import PortSlot


class VhostCallLimiter:
    """Counts authenticated calls and their connections per virtual host, and rejects those beyond its share."""

    def __init__(self, machine: Callable[[], StateMachine]) -> None:
        self._machine = machine
        self._calls = VhostResourceCounts("concurrent calls", machine)

    def admit(self, call: Call) -> None:
        """Count a call and its connection toward the caller's virtual host.

        Raises:
            CallError: the virtual host has too many calls or connections. An excess new connection is closed.
        """
        vhost = call.caller.vhost
        slot: PortSlot | None = getattr(call.context, "port_slot", None)  # The engine grpcio has none.
        if vhost == DEFAULT_VHOST and slot is not None and slot.vhost != vhost:
            vhost = self._find_vhost_to_charge(call.caller)
        max_share = self._machine().vhost(vhost).max_share
        if slot is not None and slot.vhost != vhost:
            usage = slot.usage
            rejected = shares.check_share(usage.what, usage.capacity, max_share, usage.counts[vhost] + 1)
            # On a small port a share rounds down to zero, so the first connection is always admitted.
            if rejected is not None and usage.counts[vhost] and not self._is_exempt(call):
                if slot.vhost is None:  # Otherwise a proxy or the console shares it among tenants.
                    slot.evict()
                raise rejection_error(rejected)
            slot.assign(vhost)
        if max_share is not None:
            rejected = self._calls.check_share(vhost, limits.CALLS_AT_ONCE_MAX)
            if rejected is not None and not self._is_exempt(call):
                raise rejection_error(rejected)
            self._calls.add(vhost, 1)
            call.on_done(lambda: self._calls.add(vhost, -1))

    def _find_vhost_to_charge(self, caller: Caller) -> int:
        """Return the virtual host to charge for a call that names none: the first that the caller may access."""
        machine, caller = self._machine(), caller.in_vhost(DEFAULT_VHOST)
        if not machine.decide(caller, Connect(DEFAULT_VHOST, is_call=True)):
            return DEFAULT_VHOST
        own = (each for each in machine.vhost_names() if not machine.decide(caller, Connect(each)))
        return next(own, DEFAULT_VHOST)

    def _is_exempt(self, call: Call) -> bool:
        """Return whether the caller may manage the cluster, and so is exempt from its virtual host's `max_share`.

        Administrators must still be able to connect, to find a connection leak or to raise the quota.
        """
        return self._machine().decide(call.caller, PerformAction(Action.MANAGE_CLUSTER)) is None
