"""Read-only queries of one virtual host's queues, exchanges, policies and permissions."""

from bisect import bisect_right
from collections.abc import Iterator, Mapping
from itertools import islice

from msgspec import Struct

from sybline.conventions.exchange_kinds import ExchangeKind
from sybline.state_machine.accounts import listing
from sybline.state_machine.commands import AddBinding, Caller, Enqueue, Owner, Permission, Policy, VhostSettings
from sybline.state_machine.declared.policy_keys import EXCHANGE
from sybline.state_machine.permissions import access
from sybline.state_machine.permissions.subject import GuardedOperation, Verdict
from sybline.state_machine.permissions.topology import ChangeBinding
from sybline.state_machine.queues.enqueue import publishing
from sybline.state_machine.queues.routing import tracing
from sybline.state_machine.queues.routing.destinations import Destinations, find_destinations
from sybline.state_machine.queues.routing.exchanges import Binding, ExchangeTraits
from sybline.state_machine.queues.routing.route_cache import RouteCaches
from sybline.state_machine.queues.structures.schedule_table import ScheduleTable
from sybline.state_machine.state import State
from sybline.state_machine.vhosts import shares
from sybline.state_machine.vhosts.names import QueueKey, queue_key
from sybline.state_machine.vhosts.policies import PolicyMatch
from sybline.state_machine.vhosts.vhost import Vhost


class ListedExchange(Struct, frozen=True):
    name: str
    kind: ExchangeKind
    alternate: str
    bindings: int  # The number of bindings whose source it is.
    auto_delete: bool = False
    is_internal: bool = False
    hashed: Mapping[str, str] = {}  # See `arguments.hash_source_argument`.


class DeclaredExchange(Struct, frozen=True):
    kind: ExchangeKind
    alternate: str
    bindings: int
    traits: ExchangeTraits


class VhostUsage(Struct, frozen=True):
    connections: int
    queues: int
    body_bytes: int  # With the counted headers.
    share: int  # See `shares.highest_limit_usage_percent`.


class VhostReads:
    """A read-only view of one virtual host. Do not keep it across an await, as a snapshot may replace the state."""

    __slots__ = ("_state", "_vhost", "number")

    def __init__(self, state: State, number: int) -> None:
        self._state, self.number = state, number
        found = state.vhosts.get(number)
        self._vhost = Vhost(number, "", RouteCaches(), state.version) if found is None or found.is_deleted else found

    # --- the virtual host ---
    @property
    def name(self) -> str:
        """Return the virtual host's stored name, which is empty for the default one."""
        return self._vhost.name

    @property
    def settings(self) -> VhostSettings:
        return self._vhost.settings

    @property
    def max_share(self) -> int | None:
        return self._vhost.max_share

    def limits(self) -> dict[str, int]:
        """Return the limits that are set."""
        found = {name: getattr(self.settings, name) for name in ("max_connections", "max_queues", "max_bytes")}
        return {name: value for name, value in (found | {"max_share": self.max_share}).items() if value is not None}

    def usage(self) -> VhostUsage:
        """Return the usage that counts toward the limits."""
        connections = self._state.sessions.connection_counts[self.number]
        return VhostUsage(
            connections,
            len(self._vhost.queues),
            self._vhost.stored.bytes,
            shares.highest_limit_usage_percent(self._state, self._vhost),
        )

    def owners(self) -> dict[str, Owner]:
        """Map the name of each managed object to its controller, such as the operator."""
        return dict(self._vhost.owners.items())

    # --- policies ---
    def policies(self) -> list[Policy]:
        """Return the policies by name, and then the operator policies."""
        rows = self._vhost.policies.rows
        return [rows[key].stored for key in sorted(rows)]

    def policy(self, name: str, *, is_operator: bool) -> Policy | None:
        """Return one policy, or None if it is unknown."""
        found = self._vhost.policies.rows.get((is_operator, name))
        return None if found is None else found.stored

    def exchange_policy(self, exchange: str) -> PolicyMatch:
        """Return the policies that match an exchange."""
        return self._vhost.policies.match(exchange, EXCHANGE)

    def exchange_policy_steps(self, exchange: str) -> int:
        """Estimate the worst-case CPU cost of `exchange_policy`, in the same units as routing costs."""
        return self._vhost.policies.match_cost(exchange, EXCHANGE)

    @property
    def has_pending_policy_changes(self) -> bool:
        """Return whether a policy change has yet to be applied to some queues."""
        return bool(self._vhost.stale_queues)

    # --- users ---
    def decide(self, user: str, operation: GuardedOperation) -> Verdict:
        """Return a rejection unless the user may perform the operation in this virtual host. No session is needed."""
        return access.decide(self._state, (self._state.accounts.stored_or_token_user(user), self._vhost), operation)

    def may(self, user: str, operation: GuardedOperation) -> bool:
        return self.decide(user, operation) is None

    def user(self, name: str) -> listing.ListedUser | None:
        """Return a user with its roles here, or None if it is unknown."""
        found = self._state.accounts.stored_or_token_user(name)
        return None if found is None else listing.describe_user(self._state, found, self.number)

    def users(self) -> Iterator[listing.ListedUser]:
        """Yield all users in the order of their creation, with their roles here."""
        return (listing.describe_user(self._state, user, self.number) for user in self._state.accounts)

    def permissions_of(self, user: str) -> tuple[Permission, ...]:
        """Return the merged permissions of an existing user's roles, one per action."""
        return listing.merged_permissions(self._state, user, self.number)

    # --- queues and routes ---
    def queue_key(self, queue: str) -> QueueKey:
        """Return a queue's name qualified by this virtual host, as the queries of `StateMachine` expect it."""
        return queue_key(self.number, queue)

    def queue_names(self, prefix: str = "") -> list[str]:
        """Return the names of the queues that begin with the prefix, sorted."""
        return sorted(name for name in self._vhost.queues if name.startswith(prefix))

    def queues_of(self, routing_key: str, exchange: str = "", headers: bytes = b"") -> tuple[QueueKey, ...] | None:
        """Return a message's target queues, or None if the exchange, or the key in the default exchange, is unknown."""
        queues = self._vhost.route(exchange, routing_key, headers)
        return None if queues is None else tuple([queue.key for queue in queues])

    def enqueue_cost_per_run(self, routing_key: str, exchange: str, headers: bytes = b"", *, is_marked: bool) -> int:
        """Estimate the work of storing one run of consecutive messages on this route; see `limits.PUBLISH_COST_MAX`."""
        return publishing.enqueue_cost_per_run(
            self._vhost.route(exchange, routing_key, headers) or (), is_marked=is_marked
        )

    def routing_cost(self, routing_key: str, exchange: str, headers: bytes = b"") -> int:
        """Estimate the CPU cost of routing a key, which is 0 for the default exchange (R-7)."""
        return self._vhost.routing_cost(exchange, routing_key, headers)

    def permission_match_cost(self, caller: Caller, routing_key: str, exchange: str, headers: bytes) -> int:
        """Estimate the CPU cost of matching the exchange and routing key against the caller's permission regexes."""
        is_known = self._state.accounts.stored_or_token_user(caller.user) is not None
        return publishing.permission_match_cost(self._state, caller, exchange, routing_key, headers) if is_known else 0

    @property
    def has_header_routes(self) -> bool:
        """Return whether any exchange routes by message headers."""
        return self._vhost.exchanges.header_readers > 0

    @property
    def has_delayed_exchanges(self) -> bool:
        return self._vhost.exchanges.delayed > 0

    def is_holding_queue(self, name: str) -> bool:
        """Return whether a queue has the waiting messages of a delayed exchange."""
        return (found := self._vhost.queues.get(name)) is not None and bool(found.delays_for)

    def held_messages(self, exchange: str) -> tuple[str, int]:
        """Return the name of a delayed exchange's holding queue, or "", and the number of its messages."""
        queue = self._vhost.holding_queue(exchange)
        return ("", 0) if queue is None else (queue.name, queue.total)

    def routing_headers(self, routing_key: str, exchange: str, stored: bytes) -> bytes:
        """Return the encoded headers `stored` if routing depends on them, or else b""."""
        return self._vhost.routing_headers(exchange, routing_key, stored)

    def destinations(self, command: Enqueue) -> Destinations:
        """Return the destinations of a well-formed publish."""
        return find_destinations(self._vhost, command, self._state.version)

    def trace(self, exchange: str, routing_key: str, headers: bytes = b"") -> tuple[list[tracing.Hop], bool]:
        """Return the hops that a message would take, depth first, and whether the list is complete."""
        return tracing.trace(self._vhost, exchange, routing_key, headers)

    # --- periodic jobs ---
    def schedules(self) -> dict[str, ScheduleTable]:
        """Return the schedules of each queue that has any. Do not change them."""
        if not self._vhost.schedules:
            return {}
        return {name: queue.schedules for name, queue in self._vhost.queues.items() if queue.schedules}

    def wall_ms_at(self, log_ms: int) -> int:
        """Convert a log time to the clock of schedules."""
        return self._state.calendar.wall_ms_at(log_ms)

    # --- exchanges and bindings ---
    def exchange(self, name: str) -> ListedExchange | None:
        """Return an exchange, or None if it is unknown."""
        found = self._vhost.exchanges.named.get(name)
        if found is None:
            return None
        traits = found.traits
        return ListedExchange(
            name, found.kind, found.alternate, found.bindings, traits.auto_delete, traits.is_internal, found.hashed
        )

    def declared_exchange(self, name: str) -> DeclaredExchange | None:
        """Return an exchange with its declared attributes, or None if it neither exists nor is built in."""
        found = self._vhost.exchanges.find(name)
        return None if found is None else DeclaredExchange(found.kind, found.alternate, found.bindings, found.traits)

    def may_auto_delete(self, name: str, at_ms: int) -> bool:
        """Return whether an exchange would be auto-deleted if its queues were deleted at log time `at_ms` (R-9)."""
        found = self._vhost.exchanges.named.get(name)
        return found is not None and found.traits.auto_delete and found.bindings > 0 and found.kept_until_ms <= at_ms

    def is_bound(self, command: AddBinding) -> bool:
        """Return whether the binding that a command would add already exists.

        For a user who may not bind, the arguments are ignored. Such a user can thus redeclare a binding that an
        administrator created with other arguments.
        """
        binding = Binding(command.exchange, command.routing_key, command.destination, command.to_exchange)
        if self._vhost.exchanges.has_binding_with_arguments(binding, command.arguments):
            return True
        is_denied = access.decide(self._state, command.caller, ChangeBinding.of(command)) is not None
        return is_denied and binding in self._vhost.exchanges.bindings

    def exchange_names(self, prefix: str = "") -> list[str]:
        """Return the names of the exchanges that begin with the prefix, sorted."""
        return sorted(name for name in self._vhost.exchanges.named if name.startswith(prefix))

    def bindings(self, after: Binding, *, exchange: str = "", queue: str = "") -> Iterator[Binding]:
        """Yield the bindings to named exchanges that sort after `after`. Finish iterating before the next await.

        `exchange` selects those with this source, and `queue` those with this destination.
        """
        exchanges = self._vhost.exchanges
        if queue:
            found = exchanges.bindings_to(queue, to_exchange=False)
            yield from (each for each in found if each > after and exchange in ("", each.exchange))
            return
        for name in self.exchange_names(exchange):
            if name >= after.exchange and exchange in ("", name):
                own = exchanges.named[name].outgoing_bindings()
                yield from islice(own, bisect_right(own, after), None)

    def bindings_from(self, exchange: str) -> tuple[Binding, ...]:
        """Return the bindings whose source is a named exchange, sorted."""
        found = self._vhost.exchanges.named.get(exchange)
        return () if found is None else found.outgoing_bindings()

    def bindings_to(self, destination: str, *, to_exchange: bool) -> list[Binding]:
        """Return the bindings of a queue or an exchange to named exchanges, sorted."""
        return self._vhost.exchanges.bindings_to(destination, to_exchange=to_exchange)

    def routing_keys_of(self, queue: str) -> list[str]:
        """Return the routing keys of a queue, sorted; none if it is unknown."""
        found = self._vhost.queues.get(queue)
        return [] if found is None else sorted(found.keys)

    def binding_arguments(self, binding: Binding) -> list[bytes]:
        """Return the argument tables with which a binding was declared, sorted (R-10)."""
        return sorted({each or b"" for each in self._vhost.exchanges.bindings.get(binding) or ()})
