"""A virtual host, with its queues, exchanges and policies indexed by name (V-1).

Every lookup of a queue by name goes through these indexes.
"""

from typing import Final

from msgspec import msgpack

from sybline import limits
from sybline.conventions.exchange_kinds import BY_QUEUE_NAME
from sybline.state_machine.checkpoints.pages import Capture, PageReader, Table
from sybline.state_machine.checkpoints.rows import Expand, expand_rows
from sybline.state_machine.commands import Owner, VhostSettings
from sybline.state_machine.metadata import header_values
from sybline.state_machine.queues.queue import Queue
from sybline.state_machine.queues.routing.direct import Routing
from sybline.state_machine.queues.routing.exchanges import Exchanges
from sybline.state_machine.queues.routing.route_cache import RouteCaches
from sybline.state_machine.queues.structures.messages import SharedByteCounter
from sybline.state_machine.versions import Stored
from sybline.state_machine.vhosts.names import holding_queue_name
from sybline.state_machine.vhosts.policies import Policies

_OWNERS_PER_PAGE: Final = 64
_owners_decoder = msgpack.Decoder(list[tuple[str, Owner]])


def _encode_owners(rows: dict[str, Owner]) -> bytes:
    return msgpack.encode(list(rows.items()))


class VhostPages(Stored, frozen=True):
    """A virtual host's checkpoint record, without queues. The default one's bindings are in the checkpoint root."""

    number: int
    name: str
    settings: VhostSettings
    is_deleted: bool
    stale_queues: list[int]
    policies: bytes
    claims: bytes  # `Vhost.owners`
    routing: bytes = b""
    exchanges: bytes = b""


class Vhost:
    """A virtual host's queues, exchanges and policies. The command handlers are in `admin` and `policy_admin`."""

    __slots__ = (
        "exchanges",
        "is_deleted",
        "max_share",
        "name",
        "number",
        "owners",
        "policies",
        "queues",
        "routing",
        "schedules",
        "settings",
        "stale_queues",
        "stored",
    )

    def __init__(self, number: int, name: str, caches: RouteCaches, version: int) -> None:
        self.number = number  # It is never reused.
        self.name = name  # It is empty for the default one.
        self.settings = VhostSettings()
        self.max_share: int | None = None  # See `shares`.
        self.is_deleted = False  # No caller reaches it any more, and ticks delete its queues.
        self.queues: dict[str, Queue] = {}
        self.stored = SharedByteCounter()  # Of the bodies and the counted headers in its queues.
        self.schedules = 0  # The number of those in its queues.
        self.routing = Routing()
        self.policies = Policies()
        self.stale_queues: list[int] = []  # The numbers of those that ticks have yet to match with the policies.
        self.exchanges = Exchanges(self.queues, self.policies, caches, version)
        self.owners: Table[str, Owner] = Table(_OWNERS_PER_PAGE, _encode_owners)

    # --- routing ---
    def route(self, exchange: str, routing_key: str, headers: bytes = b"") -> tuple[Queue, ...] | None:
        """Return a message's target queues, or None if the exchange, or the key in the default exchange, is unknown.

        `headers` is the result of `routing_headers`.
        """
        if headers and header_values.has_cc_keys(headers):
            return self._route_with_cc(exchange, routing_key, headers)
        return self._route_key(exchange, routing_key, headers)

    def holding_queue(self, exchange: str) -> Queue | None:
        """Return the queue in which the messages of a delayed exchange wait, if it has one yet."""
        queue = self.queues.get(holding_queue_name(exchange))
        return queue if queue is not None and queue.delays_for == exchange else None

    def _route_key(self, exchange: str, routing_key: str, headers: bytes) -> tuple[Queue, ...] | None:
        if exchange == BY_QUEUE_NAME:
            queue = self.queues.get(routing_key)
            return () if queue is None or queue.delays_for else (queue,)
        return self.exchanges.route(exchange, routing_key, headers) if exchange else self.routing.keys.get(routing_key)

    def _route_with_cc(self, exchange: str, routing_key: str, headers: bytes) -> tuple[Queue, ...] | None:
        if self.routing_cost(exchange, routing_key, headers) > limits.ROUTE_STEPS_MAX:
            return ()
        routes = [
            self._route_key(exchange, key, headers)
            for key in (routing_key, *self.separately_routed_cc_keys(exchange, headers))
        ]
        queues = {queue.number: queue for route in routes for queue in route or ()}
        return tuple(queues[number] for number in sorted(queues)) or routes[0]

    def separately_routed_cc_keys(self, exchange: str, headers: bytes) -> list[str]:
        """Return the CC and BCC keys that need separate route lookups.

        The list is empty if a named exchange matches them together with the main routing key (R-13).
        """
        is_named = exchange not in ("", BY_QUEUE_NAME)
        return [] if is_named and self.exchanges.matches_copies else header_values.read_cc_keys(headers)

    def routing_cost(self, exchange: str, routing_key: str, headers: bytes = b"") -> int:
        """Estimate the CPU cost of routing a message. It is 0 for the default exchange without CC or BCC keys (R-7)."""
        steps = self.exchanges.routing_cost(exchange, routing_key, headers)
        if headers:
            steps += header_values.header_decode_steps(headers)
            for key in self.separately_routed_cc_keys(exchange, headers):
                if steps > limits.ROUTE_STEPS_MAX:
                    break
                steps += 1 + self.exchanges.routing_cost(exchange, key, headers)
                steps += 0 if exchange else len(self.routing.keys.get(key) or ())
        return steps

    def routing_headers(self, exchange: str, routing_key: str, stored: bytes) -> bytes:
        """Return the encoded headers `stored` if routing depends on them, or else b""."""
        is_needed = header_values.has_cc_keys(stored) or self.exchanges.reads_headers(exchange, routing_key)
        return stored if is_needed else b""

    # --- checkpoints ---
    def add_to_checkpoint(self, capture: Capture) -> VhostPages:
        """Add the tables to a checkpoint, and return their page references."""
        bindings = (
            (self.routing.add_to_checkpoint(capture), self.exchanges.add_to_checkpoint(capture)) if self.number else ()
        )
        tables = self.policies.add_to_checkpoint(capture), self.owners.add_to_checkpoint(capture), *bindings
        return VhostPages(self.number, self.name, self.settings, self.is_deleted, self.stale_queues, *tables)

    def load(self, saved: VhostPages, reader: PageReader) -> None:
        """Restore settings, policies, owners and (except in the default virtual host) bindings from a checkpoint.

        Load the queues first.
        """
        self.settings, self.is_deleted, self.stale_queues = saved.settings, saved.is_deleted, saved.stale_queues
        self.policies.load(saved.policies, reader)
        self.owners.load(saved.claims, reader, _owners_decoder.decode)
        if self.number:
            self.load_bindings(saved.routing, saved.exchanges, reader)

    def load_bindings(self, routing: bytes, exchanges: bytes, reader: PageReader) -> None:
        """Restore routing keys, exchanges and their bindings from a checkpoint. Load the queues first."""
        self.routing = Routing.load_pages(routing, reader, self.queues)
        self.exchanges.load(exchanges, reader)

    def dump(self, expand: Expand = expand_rows) -> tuple[object, ...]:
        """Return everything but the queues in a canonical form, for comparing states."""
        tables = [
            expand(self.policies.rows),
            expand(self.owners),
            self.routing.dump(expand),
            self.exchanges.dump(expand),
        ]
        return self.number, self.name, self.settings, self.is_deleted, self.stale_queues, tables
