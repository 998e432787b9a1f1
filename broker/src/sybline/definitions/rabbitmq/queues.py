"""Converts one queue of an export. It gets the type and the arguments that a declaration over AMQP would give it."""

from collections.abc import Iterator, Mapping
from typing import Any, Final

from sybline.definitions.file import read_queue_entry
from sybline.definitions.model import Definition, InvalidDefinitions, queue_request_from_entry
from sybline.definitions.rabbitmq.export import RabbitQueue, RabbitVhost
from sybline.queue_options import QueueOptions
from sybline.queue_options.flow_keys import (
    FLOW_ARGUMENTS,
    normalize_deduplication,
)
from sybline.state_machine.declared.arguments import EFFECTIVE_ARGUMENTS, MAX_AGE, QUEUE_TYPE, STREAM, queue_options
from sybline.state_machine.declared.policy_keys import INERT_KEYS
from sybline.state_machine.declared.queue_definition import derive_options

_QUORUM_DEFAULTS: Final = {"max_attempts": 21}  # RabbitMQ 4 redelivers a message 20 times, unless a limit is set.
_DELIVERY_LIMIT: Final = "x-delivery-limit"


def _effective_options(queue: Definition) -> dict[str, Any]:
    return derive_options(queue_request_from_entry(queue).to_definition(QueueOptions()), {})


def _find_type(queue: RabbitQueue, vhost: RabbitVhost) -> str:
    named = (queue.arguments.get(QUEUE_TYPE), queue.type, vhost.default_queue_type, "classic")
    kind = str(next(each for each in named if each and each != "undefined"))
    return kind.removeprefix("rabbit_").removesuffix("_queue")  # Some versions export the name of the module.


class ConvertedQueue:
    """A converted RabbitMQ queue: its definitions entry, its options before policies, and notes for the report."""

    def __init__(self, queue: RabbitQueue, vhost: RabbitVhost) -> None:
        """Convert a queue. Raise ValueError if an argument is invalid or not supported."""
        self._queue = queue
        self.kind = _find_type(queue, vhost)
        self.notes = [*_explain_ignored_arguments(queue.arguments, self.kind)]
        self.entry = self._build_entry(vhost)
        if queue.sybline is not None:
            self._add_sybline_options(dict(queue.sybline))
        if queue.auto_delete:
            self.entry["auto_delete"] = True
            self.notes.append("it is auto-delete, but collects messages until its first consumer has come and gone")
        self.options = _effective_options(self.entry)

    def _build_entry(self, vhost: RabbitVhost) -> Definition:
        arguments = dict(normalize_deduplication(self._queue.arguments))
        if QUEUE_TYPE in arguments:
            arguments[QUEUE_TYPE] = self.kind
        if type(limit := arguments.get(_DELIVERY_LIMIT)) is int:
            arguments[_DELIVERY_LIMIT] = max(limit, -1)  # Every negative number means no limit.
        queue_options({QUEUE_TYPE: self.kind})  # It rejects an unknown type.
        entry: Definition = {"type": self.kind, "durable": self._queue.durable, "arguments": arguments}
        if self.kind == "quorum" and vhost.has_delivery_limit and limit is None:
            entry["defaults"] = _QUORUM_DEFAULTS
        return entry

    def _add_sybline_options(self, own: Definition) -> None:
        """Add the Sybline-specific queue options, which only Sybline's own exports contain."""
        stand_ins = own.pop("exported_arguments", None)  # Those that stand in for options.
        if stand_ins not in (None, self._queue.arguments):
            self.notes.append("its arguments were edited after the export, so its key `sybline` is not used")
            return
        if self.kind == STREAM:  # Its retention is valid only together with its type.
            own["type"] = STREAM
        try:
            self.entry = (self.entry if stand_ins is None else {}) | read_queue_entry("sybline", own)
        except InvalidDefinitions as error:
            raise ValueError(str(error)) from error

    def describe_differences(self, has: Definition) -> str:
        """Return how an existing queue differs from this one, or "" if it does not."""
        return _format_differences(_comparable_fields(has), _comparable_fields(self.entry))


def _list_arguments(queue: Definition) -> dict[str, Any]:
    return {name: value for name, value in queue.get("arguments", {}).items() if name != QUEUE_TYPE}


def _comparable_fields(queue: Definition) -> dict[str, Any]:
    """Return a queue's type, options and arguments for comparison.

    RabbitMQ's default delivery limit, which the import adds to quorum queues, is ignored.
    """
    options = _effective_options(queue) | ({"max_attempts": 0} if queue.get("defaults") == _QUORUM_DEFAULTS else {})
    return {"type": queue.get("type"), **options, **_list_arguments(queue)}


def _format_differences(has: Mapping[str, Any], wanted: Mapping[str, Any]) -> str:
    values = ((name, has.get(name), wanted.get(name)) for name in {**has, **wanted})
    return "; ".join(f"{name} is {old or 'none'}, not {new or 'none'}" for name, old, new in values if old != new)


def _explain_ignored_arguments(arguments: Mapping[str, Any], kind: str) -> Iterator[str]:
    """Explain arguments that have no effect.

    Storage tuning arguments get no note, because Sybline stores every queue on disk.
    """
    for key in arguments:
        if (
            key not in (*EFFECTIVE_ARGUMENTS, *FLOW_ARGUMENTS)
            and key.removeprefix("x-") not in INERT_KEYS
            and (key, kind) != (MAX_AGE, STREAM)
            and not key.startswith("x-quorum-")
        ):
            yield explain_ignored_argument(key)


def explain_ignored_argument(argument: str) -> str:
    """Return the note on an argument that Sybline does not know."""
    return f"{argument} is stored, but has no effect in Sybline; check whether your programs rely on it"
