"""Converts the queues, exchanges and bindings of an export. It only adds to a cluster, and changes nothing in it.

Arguments are mapped by the functions of the AMQP listener, so that a client's declaration matches the imported object.
"""

from collections.abc import Mapping
from typing import Any, Final

from sybline import limits
from sybline.amqp_codec.arguments import (
    COMPARED_ARGUMENTS,
    QUEUE_TYPE,
    alternate_exchange,
    exchange_kind,
    queue_options,
)
from sybline.definitions.model import Definition, Definitions, InvalidDefinitions
from sybline.definitions.rabbitmq.export import RabbitBinding, RabbitExchange, RabbitExport, RabbitQueue
from sybline.definitions.rabbitmq.omissions import Omission
from sybline.definitions.rabbitmq.policies import (
    ALTERNATE,
    EXCHANGE,
    LIMIT_KEYS,
    QUEUE_KEYS,
    RabbitPolicies,
    explain_unused,
    stricter,
)
from sybline.definitions.rules import check_rules
from sybline.exchange_kinds import BY_QUEUE_NAME, PREDECLARED, ROUTING_KEYS_ALIAS
from sybline.queue_options import FIELDS, QueueOptions, check_combination
from sybline.state_machine.queues import topics

_NO_LIMITS: Final = QueueOptions(max_messages=limits.QUEUE_NUMBER_MAX, max_bytes=0, max_attempts=0)
_QUORUM_DELIVERY_LIMIT: Final = 20  # the default from RabbitMQ 4.0 on
_QUEUE_ARGUMENTS: Final = frozenset(COMPARED_ARGUMENTS)  # those that become options
_DURABLE: Final = "it is transient in RabbitMQ and durable here; delete it when you no longer need it"


class RabbitTopology:
    """The queues and exchanges to add to a cluster.

    An exchange that the cluster has is listed as it is, with the new bindings after its own.
    """

    def __init__(self, export: RabbitExport, current: Definitions) -> None:
        self.queues: dict[str, Definition] = {}
        self.exchanges: dict[str, Definition] = {}
        self.omissions: list[Omission] = []
        self.queue_names: set[str] = set()  # those of the export that the cluster has afterwards
        self._export = export
        self._current = current
        self._policies = RabbitPolicies(export)
        self._exported_exchanges = {each.name for each in export.exchanges}
        # An export leaves out the built-in exchanges, but policies match them too.
        built_in = (RabbitExchange(name=name, type=kind) for name, kind in PREDECLARED.items())
        for exchange in (*export.exchanges, *built_in):
            try:
                self._add_exchange(exchange)
            except ValueError as error:
                self.omissions.append(Omission(f"exchange {exchange.name}", str(error)))
        for queue in export.queues:
            try:
                self._add_queue(queue)
            except ValueError as error:
                self.omissions.append(Omission(f"queue {queue.name}", str(error)))
        for binding in export.bindings:
            try:
                self._add_binding(binding)
            except ValueError as error:
                key = f" with the key {binding.routing_key}" if binding.routing_key else ""
                item = f"binding of {binding.destination_type} {binding.destination} to {binding.source}{key}"
                self.omissions.append(Omission(item, str(error)))
        self._check_targets()
        self.omissions += self._policies.list_omissions()

    def _note(self, item: str, reason: str) -> None:
        self.omissions.append(Omission(item, reason, is_partial=True))

    # --- queues ---
    def _add_queue(self, queue: RabbitQueue) -> None:
        name, item = queue.name, f"queue {queue.name}"
        if queue.auto_delete or name.startswith("amq.gen-"):
            raise ValueError("it is temporary; the program that consumes from it declares and binds it")
        if ("queues", name) in self._current.managers:
            raise ValueError(
                f"the cluster has a queue of this name, which belongs to {self._current.managers['queues', name]}"
            )
        kind = self._find_type(queue)
        arguments, notes = self._merge_arguments(queue, kind)
        options = queue_options(arguments).with_defaults(_NO_LIMITS)
        options.check()
        check_combination(options, dead_letters=False)
        defined = options.to_keys()
        _check_names(Definitions({name: defined}, {}, {}, {}))
        self.queue_names.add(name)
        if name not in self._current.queues:
            self.queues[name] = defined
        elif differences := _show_differences(QueueOptions.from_keys(self._current.queues[name]), options):
            raise ValueError(
                f"the cluster has it with other options, and keeps them ({differences}); change or delete it"
            )
        notes += (explain_unused(key) for key in queue.arguments if key not in _QUEUE_ARGUMENTS)
        for reason in notes if queue.durable else (*notes, _DURABLE):
            self._note(item, reason)

    def _find_type(self, queue: RabbitQueue) -> str:
        named = (queue.type, queue.arguments.get(QUEUE_TYPE), self._export.default_queue_type, "classic")
        kind = str(next(each for each in named if each and each != "undefined"))
        return kind.removeprefix("rabbit_").removesuffix("_queue")  # Some versions export the name of the module.

    def _merge_arguments(self, queue: RabbitQueue, kind: str) -> tuple[dict[str, Any], list[str]]:
        """Return the arguments with what policies and defaults add, and notes on what they would have overridden."""
        policy = self._policies.find(queue.name, kind)
        arguments = (
            {f"x-{key}": policy[key] for key in QUEUE_KEYS if key in policy} | queue.arguments | {QUEUE_TYPE: kind}
        )
        if "x-dead-letter-exchange" not in arguments and "x-dead-letter-routing-key" not in queue.arguments:
            arguments.pop("x-dead-letter-routing-key", None)  # In a policy, it has no effect without an exchange.
        if kind == "quorum" and not self._export.is_before_4:
            arguments.setdefault("x-delivery-limit", _QUORUM_DELIVERY_LIMIT)
        if type(limit := arguments.get("x-delivery-limit")) is int:
            arguments["x-delivery-limit"] = max(limit, -1)  # Every negative number means no limit.
        notes = []
        for key in (key for key in QUEUE_KEYS if key in policy and f"x-{key}" in queue.arguments):
            declared = arguments[f"x-{key}"]
            if key in LIMIT_KEYS:
                effective = stricter(declared, policy[key])
            else:
                effective = policy[key] if (key, kind) == ("overflow", "quorum") else declared
            if effective != declared:
                notes.append(
                    f"x-{key} stays {declared}, so that your programs' declarations match, but a policy made it "
                    f"{effective}; to keep that, change the argument in the programs and in the export"
                )
        return arguments, notes

    # --- exchanges ---
    def _add_exchange(self, exchange: RabbitExchange) -> None:
        name, item = exchange.name, f"exchange {exchange.name}"
        if not name or name in PREDECLARED:  # AMQP clients always find it, and it is created with its first binding.
            if name and ALTERNATE in self._policies.find(name, EXCHANGE):
                self._define_exchange(name, PREDECLARED[name], {})
            return
        if name.startswith("amq."):
            raise ValueError(f"it belongs to RabbitMQ; of its own exchanges, Sybline has {', '.join(PREDECLARED)}")
        if name == ROUTING_KEYS_ALIAS:
            raise ValueError("over AMQP, this name stands for the routing keys of queues; rename the exchange")
        kind = exchange_kind(exchange.type, exchange.arguments)
        self._define_exchange(name, kind, exchange.arguments, is_internal=exchange.internal)
        if exchange.auto_delete:
            self._note(item, "it is not auto-delete here; delete it when you no longer need it")
        elif not exchange.durable:
            self._note(item, _DURABLE)
        for key in (key for key in exchange.arguments if key not in (ALTERNATE, "x-delayed-type")):
            self._note(item, explain_unused(key))

    def _define_exchange(
        self, name: str, kind: str, arguments: Mapping[str, Any], *, is_internal: bool = False
    ) -> None:
        if manager := self._current.managers.get(("exchanges", name)):
            raise ValueError(f"the cluster has an exchange of this name, which belongs to {manager}")
        alternate = alternate_exchange({**self._policies.find(name, EXCHANGE), **arguments})
        if alternate == name:  # A policy for all exchanges also matches their alternate, where it has no effect.
            alternate = ""
        options = {"alternate": alternate, "internal": is_internal}
        defined: Definition = {"kind": kind, **{key: value for key, value in options.items() if value}, "bindings": []}
        _check_names(Definitions({}, {}, {}, {}, {name: defined}))
        has = self._current.exchanges.get(name, defined)
        if has["kind"] != kind:
            raise ValueError(f"the cluster has it as a {has['kind']} exchange, not {kind}; delete that one first")
        self.exchanges[name] = {**has, "bindings": [*has["bindings"]]}
        if alternate and has.get("alternate") != alternate:
            reason = f"the cluster has it without the alternate {alternate}; set that with `sybline exchanges update`"
            self._note(f"exchange {name}", reason)
        if name in self._exported_exchanges and has.get("internal", False) != is_internal:
            what = "an ordinary exchange, which accepts" if is_internal else "an internal exchange, which rejects"
            self._note(f"exchange {name}", f"the cluster has it as {what} publishes; delete that one and import again")

    def _check_targets(self) -> None:
        """Report dead-letter and alternate exchanges that the cluster will not have."""
        targets = [("queue", name, each.get("dead_letter_exchange")) for name, each in self.queues.items()]
        targets += (("exchange", name, each.get("alternate")) for name, each in self.exchanges.items())
        known = {BY_QUEUE_NAME, *PREDECLARED, *self.exchanges, *self._current.exchanges}
        for what, name, target in targets:
            if target and target not in known:
                role = "dead-letter" if what == "queue" else "alternate"
                self._note(f"{what} {name}", f"its {role} {self._explain_missing(target)}")

    def _explain_missing(self, exchange: str) -> str:
        if exchange in self._exported_exchanges or exchange.startswith("amq."):
            return (
                f"exchange {exchange} is not imported; route these messages through a direct, fanout or topic exchange"
            )
        return (
            f"exchange {exchange} is not in the export, perhaps because rabbitmqctl leaves out internal exchanges; "
            "import the management UI's export, which has them"
        )

    # --- bindings ---
    def _add_binding(self, binding: RabbitBinding) -> None:
        source, destination, key = binding.source, binding.destination, binding.routing_key
        if not source and destination == key and binding.destination_type == "queue":
            return  # Every queue has this binding.
        if binding.destination_type == "queue" and destination not in self.queue_names:
            raise ValueError("its queue is not imported; bind the queue that replaces it")
        ends = (source, destination) if binding.destination_type == "exchange" else (source,)
        if "" in ends:
            raise ValueError("the default exchange has no bindings; remove this one from the export")
        kinds = {name: self._find_kind(name) for name in ends}
        defined = {"routing_key": key} if key else {}
        defined[binding.destination_type] = destination
        _check_names(Definitions({}, {}, {}, {}, {source: {"bindings": [defined]}}))
        if kinds[source] == "topic" and (exceeded := topics.exceeded_limit(key)):
            raise ValueError(f"a pattern may have at most {exceeded[1]} {exceeded[0]}; use a simpler one")
        for name in (name for name in kinds if name not in self.exchanges):
            self._define_exchange(name, kinds[name], {})
        self.exchanges[source]["bindings"].append(defined)
        if binding.arguments:
            item = f"binding of {binding.destination_type} {destination} to {source}"
            self._note(item, f"its arguments are left out, as a {kinds[source]} exchange routes by the key alone")

    def _find_kind(self, exchange: str) -> str:
        """Return the kind of an exchange that can take imported bindings."""
        if exchange in PREDECLARED:
            return PREDECLARED[exchange]
        has = None if exchange in self._exported_exchanges else self._current.exchanges.get(exchange)
        found = self.exchanges.get(exchange, has)
        if found is None:
            raise ValueError(self._explain_missing(exchange))
        return str(found["kind"])


def _check_names(definitions: Definitions) -> None:
    try:
        check_rules("it needs another name or key", definitions)
    except InvalidDefinitions as error:
        raise ValueError(str(error)) from error


def _show_differences(has: QueueOptions, wanted: QueueOptions) -> str:
    has, wanted = has.completed(), wanted.completed()
    values = ((each.name, getattr(has, each.name), getattr(wanted, each.name)) for each in FIELDS)
    return "; ".join(
        f"{name} is {old or 'none'}, not {new or 'none'}" for name, old, new in values if new not in (None, old)
    )
