"""Converts the policies, queues, exchanges and bindings of a RabbitMQ virtual host, for CLI and HTTP imports.

It only adds to a cluster.
"""

from collections.abc import Iterator, Mapping
from typing import Any, Final

from sybline.conventions.exchange_kinds import BY_QUEUE_NAME, PREDECLARED, ROUTING_KEYS_ALIAS
from sybline.definitions.exchanges import diff_declaration_fields
from sybline.definitions.model import (
    CONSUMERS,
    DECLARER,
    HASH_KEYS,
    Definition,
    Definitions,
    InvalidDefinitions,
)
from sybline.definitions.rabbitmq.export import RabbitBinding, RabbitExchange, RabbitQueue, RabbitVhost
from sybline.definitions.rabbitmq.omissions import Omission
from sybline.definitions.rabbitmq.policies import RabbitPolicies
from sybline.definitions.rabbitmq.queues import ConvertedQueue, explain_ignored_argument
from sybline.definitions.rules import check_rules
from sybline.service.exchange_records import ExchangeRecord
from sybline.state_machine.declared.binding_arguments import write_arguments
from sybline.state_machine.declared.policy_keys import ALTERNATE, EXCHANGE
from sybline.state_machine.queues.routing import matching, topics

_DURABLE: Final = "it is transient in RabbitMQ and durable here; delete it when you no longer need it"


class _SkippedError(ValueError):
    """An entry is skipped, either on purpose or because the cluster already has an object with its name."""


class _MissingEndpointError(ValueError):
    """The source or the destination of a binding does not exist."""


class RabbitTopology:
    """The queues, exchanges and policies to add to a virtual host.

    Existing exchanges keep their settings, and imported bindings are appended.
    """

    def __init__(self, export: RabbitVhost, current: Definitions, *, is_in_member: bool = False) -> None:
        """Convert `export`. With `is_in_member` (POST /api/definitions), transient auto-delete queues are included."""
        self.queues: dict[str, Definition] = {}
        self.exchanges: dict[str, Definition] = {}
        self.omissions: list[Omission] = []
        self.queue_names: set[str] = set()  # those of the export that the cluster has afterwards
        self._export = export
        self._current = current
        self._is_in_member = is_in_member
        self._bindings = 0
        self._dead_letter_exchanges: dict[str, str] = {}  # by queue
        self._has_routing_keys = True  # The export does not use the name of their exchange for another type.
        self._exported_queues = {each.name for each in export.queues}
        self.policies = RabbitPolicies(export, current)
        self._exported_exchanges = {each.name for each in export.exchanges}
        for exchange in export.exchanges:
            try:
                self._add_exchange(exchange)
            except ValueError as error:
                self._record_omission(f"exchange {exchange.name}", error, exists=exchange.name in current.exchanges)
        for queue in export.queues:
            try:
                self._add_queue(queue)
            except ValueError as error:
                self._record_omission(f"queue {queue.name}", error, exists=queue.name in current.queues)
        for binding in export.bindings:
            try:
                self._add_binding(binding)
            except ValueError as error:
                key = f" with the key {binding.routing_key}" if binding.routing_key else ""
                item = f"binding of {binding.destination_type} {binding.destination} to {binding.source}{key}"
                self._record_omission(item, error)
        exchanges = self._exported_exchanges.intersection(self.exchanges)
        self.counts = {"exchanges": len(exchanges), "bindings": self._bindings, "policies": self.policies.count}
        self.omissions += self.policies.omissions

    @property
    def wanted(self) -> Definitions:
        """Return the desired contents of the virtual host."""
        policies = self.policies.wanted
        return Definitions(self.queues, {}, {}, {}, self.exchanges, policies["policies"], policies["operator_policies"])

    def _record_omission(self, item: str, error: ValueError, *, exists: bool = False) -> None:
        omission = Omission(item, str(error))
        if not (exists or isinstance(error, _SkippedError)):
            omission = omission._replace(fault="missing" if isinstance(error, _MissingEndpointError) else "invalid")
        self.omissions.append(omission)

    def _note_partial_import(self, item: str, reason: str) -> None:
        self.omissions.append(Omission(item, reason, is_partial=True))

    # --- queues ---
    def _add_queue(self, queue: RabbitQueue) -> None:
        name = queue.name
        may_auto_delete = self._is_in_member or queue.durable
        if (queue.auto_delete and not may_auto_delete) or name.startswith("amq.gen-"):
            raise _SkippedError("the queue is temporary; its consumer must declare and bind it")
        manager = self._current.managers.get(("queues", name))
        if manager and not (manager == CONSUMERS and name in self._current.queues):
            raise _SkippedError(f"the queue already exists and is managed by {manager}")
        converted = ConvertedQueue(queue, self._export)
        self.policies.check_queue(name, converted.kind)
        options, has = converted.options, self._current.queues.get(name)
        _check_names(Definitions({name: converted.entry | options}, {}, {}, {}))
        self.queue_names.add(name)
        if has is None:
            self.queues[name] = converted.entry
            of_policy = self.policies.effective_keys_after_import(name, converted.kind).get("dead-letter-exchange", "")
            self._dead_letter_exchanges[name] = options["dead_letter_exchange"] or of_policy
        elif differences := converted.describe_differences(has):
            remedy = "change it with `sybline definitions apply`, which keeps its messages"
            raise ValueError(
                f"the queue already exists with different options, and was not changed ({differences}); {remedy}"
            )
        for reason in converted.notes if queue.durable else (*converted.notes, _DURABLE):
            self._note_partial_import(f"queue {name}", reason)

    # --- exchanges ---
    def _add_exchange(self, exchange: RabbitExchange) -> None:
        name, item = exchange.name, f"exchange {exchange.name}"
        if not name or name in PREDECLARED:  # AMQP clients always find it, and it is created with its first binding.
            return
        if name.startswith("amq."):
            raise _SkippedError(
                f"the prefix amq. is reserved; the supported built-in exchanges are {', '.join(PREDECLARED)}"
            )
        if name == ROUTING_KEYS_ALIAS:
            if exchange.type == "direct":
                return
            self._has_routing_keys = False
            raise _SkippedError(
                "this name is reserved for Sybline's built-in routing-key exchange; rename the exchange"
            )
        record = ExchangeRecord.from_amqp(exchange.type, exchange.arguments, durable=exchange.durable)
        fields: Definition = {key.replace("-", "_"): value for key, value in record.hashed.items()}
        fields |= {"alternate": record.alternate != name and record.alternate, "internal": exchange.internal}
        recorded = {"auto_delete": exchange.auto_delete, "delayed": record.is_delayed, "arguments": record.others}
        defined = {key: value for key, value in (fields | recorded).items() if value}
        self._define_exchange(name, record.kind, defined | {"durable": record.durable})
        if not (exchange.durable or exchange.auto_delete):
            self._note_partial_import(item, _DURABLE)
        for key in record.others:
            self._note_partial_import(item, explain_ignored_argument(key))

    def _define_exchange(self, name: str, kind: str, fields: Mapping[str, Any]) -> None:
        manager = self._current.managers.get(("exchanges", name))
        if manager and not (manager == DECLARER and name in self._current.exchanges):
            raise ValueError(f"the exchange already exists and is managed by {manager}")
        defined: Definition = {"kind": kind, **fields, "bindings": []}
        _check_names(Definitions({}, {}, {}, {}, {name: defined}))
        has = self._current.exchanges.get(name, defined)
        if has["kind"] != kind:
            raise ValueError(f"the exchange already exists with type {has['kind']}, not {kind}; delete it first")
        for reason in _compare_exchanges(has, defined) if name in self._exported_exchanges else ():
            self._note_partial_import(f"exchange {name}", reason)
        self.exchanges[name] = {**has, "bindings": [*has["bindings"]]}

    def find_missing_targets(self) -> Iterator[Omission]:
        """Yield an omission for each referenced dead-letter or alternate exchange that is missing after the import."""
        targets = [(f"queue {name}", "dead-letter", each) for name, each in self._dead_letter_exchanges.items()]
        for name, each in self.exchanges.items():
            alternate = each.get("alternate") or self.policies.effective_keys_after_import(name, EXCHANGE).get(
                ALTERNATE, ""
            )
            targets.append((f"exchange {name}", "alternate", alternate))
        known = {"", BY_QUEUE_NAME, *PREDECLARED, *self.exchanges, *self._current.exchanges}
        for item, role, target in targets:
            if target not in known:
                yield Omission(item, f"its {role} {self._explain_missing_exchange(target)}", is_partial=True)

    def _explain_missing_exchange(self, exchange: str) -> str:
        if exchange in self._exported_exchanges or exchange.startswith("amq."):
            return f"exchange {exchange} is not imported; route these messages through another one"
        return (
            f"exchange {exchange} is not in the export, perhaps because rabbitmqctl leaves out internal exchanges; "
            "import the management UI's export, which has them"
        )

    # --- bindings ---
    def _add_binding(self, binding: RabbitBinding) -> None:
        source, destination, key = binding.source, binding.destination, binding.routing_key
        if not source and destination == key and binding.destination_type == "queue":
            return  # Every queue has this binding.
        if binding.destination_type == "queue" and not self._has_queue(destination):
            error = _SkippedError if destination.startswith("amq.gen-") else _MissingEndpointError
            raise error("the destination queue is not imported; bind the queue that replaces it")
        if source == ROUTING_KEYS_ALIAS and binding.destination_type == "queue" and self._has_routing_keys:
            self._add_routing_key(destination, key)
            return
        ends = (source, destination) if binding.destination_type == "exchange" else (source,)
        if "" in ends:
            raise ValueError("the default exchange cannot have bindings; remove this one from the export")
        kinds = {name: self._find_kind(name) for name in ends}
        defined: Definition = {"routing_key": key} if key else {}
        defined[binding.destination_type] = destination
        if binding.arguments:
            defined["arguments"] = binding.arguments
        _check_names(Definitions({}, {}, {}, {}, {source: {"kind": kinds[source], "bindings": [defined]}}))
        if kinds[source] == "topic" and (exceeded := topics.exceeded_limit(key)):
            raise ValueError(
                f"a topic binding pattern may have at most {exceeded.most} {exceeded.what}; use a simpler one"
            )
        if why := _explain_invalid_binding(kinds[source], binding):
            raise ValueError(f"{why}; change it in the export")
        for name in (name for name in kinds if name not in self.exchanges):
            self._define_exchange(name, kinds[name], {})
        self.exchanges[source]["bindings"].append(defined)
        self._bindings += 1

    def _has_queue(self, name: str) -> bool:
        return name in (self.queue_names if name in self._exported_queues else self._current.queues)

    def _add_routing_key(self, name: str, key: str) -> None:
        _check_names(Definitions({name: {"routing_keys": [key]}}, {}, {}, {}))
        queue = self.queues[name] if name in self.queues else self._current.queues[name]
        if key not in (keys := queue.get("routing_keys", [name])):
            self.queues[name] = queue | {"routing_keys": [*keys, key]}
        self._bindings += 1

    def _find_kind(self, exchange: str) -> str:
        """Return the kind of a predeclared, imported or existing exchange, or raise _MissingEndpointError."""
        if exchange in PREDECLARED:
            return PREDECLARED[exchange]
        has = None if exchange in self._exported_exchanges else self._current.exchanges.get(exchange)
        found = self.exchanges.get(exchange, has)
        if found is None:
            raise _MissingEndpointError(self._explain_missing_exchange(exchange))
        return str(found["kind"])


def _explain_invalid_binding(kind: str, binding: RabbitBinding) -> str:
    if kind == "consistent_hash":
        return matching.explain_invalid_weight(binding.routing_key)
    return matching.explain_invalid_header_binding(write_arguments(binding.arguments)) if kind == "headers" else ""


def _check_names(definitions: Definitions) -> None:
    try:
        check_rules("it needs another name or key", definitions)
    except InvalidDefinitions as error:
        raise ValueError(str(error)) from error


def _compare_exchanges(has: Definition, wanted: Definition) -> Iterator[str]:
    """Yield how an existing exchange differs, or raise ValueError if its bindings would route differently."""
    if any(has.get(key) != wanted.get(key) for key in HASH_KEYS):
        raise ValueError("the exchange already exists with a different hash-header or hash-property; delete it first")
    if (alternate := wanted.get("alternate")) and has.get("alternate") != alternate:
        yield f"it already exists without the alternate {alternate}; set that with `sybline exchanges update`"
    if has.get("internal") != wanted.get("internal"):
        what = "an internal exchange, which rejects" if has.get("internal") else "an ordinary exchange, which accepts"
        yield f"it already exists as {what} publishes; delete that one and import again"
    if keys := diff_declaration_fields(has, wanted):
        yield f"it already exists with a different {' and '.join(keys)}; it routes alike, but a tool may replace it"
