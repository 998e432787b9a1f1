"""Validates a request to declare a queue, and converts it to a QueueDefinition. All APIs use this module."""

import hashlib
from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from typing import Any

from sybline import limits
from sybline.queue_options import BY_NAME, InvalidOption, QueueOptions, check_combination, check_stream
from sybline.queue_options.flow_keys import (
    FLOW_ARGUMENTS,
    normalize_deduplication,
    read_flow_keys,
)
from sybline.state_machine.declared.arguments import (
    EFFECTIVE_ARGUMENTS,
    MAX_AGE,
    QUEUE_TYPE,
    QUEUE_TYPES,
    STREAM,
    parse_age_ms,
    queue_options,
    with_queue_type,
)
from sybline.state_machine.declared.binding_arguments import DIGEST, write_json
from sybline.state_machine.declared.queue_definition import TYPES, QueueDefinition, derive_options
from sybline.state_machine.versions import FLOW_CONTROL


@dataclass(frozen=True, slots=True, kw_only=True)
class QueueRequest:
    """A request to declare a queue. An option that equals its value in `defaults` does not count as explicit."""

    type: str = ""
    durable: bool = True
    arguments: Mapping[str, Any] = field(default_factory=dict)
    dead_letters: bool = False
    options: QueueOptions = field(default_factory=QueueOptions)
    defaults: QueueOptions = field(default_factory=QueueOptions)

    def __post_init__(self) -> None:
        object.__setattr__(self, "arguments", normalize_deduplication(self.arguments))

    @property
    def queue_type(self) -> str:
        """Return the queue type, from the `type` field or the `x-queue-type` argument."""
        return self.type or self.arguments.get(QUEUE_TYPE) or ""

    def read_arguments(self) -> QueueOptions:
        """Translate the arguments to options.

        Raises:
            InvalidOption: the type or an argument is invalid.
        """
        try:
            translated = queue_options(with_queue_type(self.arguments, self.type))
            flow = read_flow_keys(self.arguments, "x-", is_stream=self.queue_type == STREAM)
        except ValueError as error:
            raise InvalidOption("arguments", str(error)) from error
        types = f"{', '.join(QUEUE_TYPES[:-1])} or {QUEUE_TYPES[-1]}"
        if self.queue_type not in TYPES:
            raise InvalidOption("type", f"type must be {types}, not {self.type!a:.60}")
        if (named := self.arguments.get(QUEUE_TYPE)) not in (None, self.queue_type):
            raise InvalidOption("type", f"type is {self.type}, but the argument {QUEUE_TYPE} is {named}")
        if not self.queue_type and (self.arguments or not self.durable):
            raise InvalidOption("type", f"a queue that has arguments or is not durable needs a type: {types}")
        if self.queue_type == STREAM and (self.dead_letters or not self.durable):
            raise InvalidOption(
                "type", "a stream cannot have dead_letters" if self.durable else "a stream must be durable"
            )
        return replace(translated, **flow) if flow else translated

    @property
    def specifies_paused(self) -> bool:
        """Return whether the request specifies `paused`. If not, an existing queue keeps its value (F-14)."""
        return self.options.paused is not None or self.arguments.get("x-paused") is not None

    def to_definition(self, cluster_defaults: QueueOptions) -> QueueDefinition:
        """Return the definition of a new queue.

        Raises:
            InvalidOption: the type, an argument or an option is invalid, or options conflict.
        """
        self.read_arguments()
        check_stream(self.options.with_defaults(self.defaults), is_stream=self.queue_type == STREAM)
        defaults = self.defaults.limits()
        fitted = replace(self.options, retry_delay_max_ms=self.options.completed().retry_delay_max_ms)
        explicit = {name: value for name, value in fitted.specified().items() if value != defaults.get(name)}
        if TYPES[self.queue_type].has_cluster_limits:
            defaults = cluster_defaults.limits() | defaults
        flow = read_flow_keys(self.arguments, "x-")
        definition = QueueDefinition(
            type=self.queue_type,
            durable=self.durable,
            arguments=_write_arguments(self.arguments),
            dead_letters=self.dead_letters,
            has_flow_arguments=bool(flow),
            has_later_flow_arguments=any(BY_NAME[name].since > FLOW_CONTROL for name in flow),
        )
        definition = definition.with_defaults(defaults).with_options(explicit)
        check_combination(QueueOptions(**derive_options(definition, {}) | explicit), dead_letters=self.dead_letters)
        return definition


def _write_arguments(arguments: Mapping[str, Any]) -> bytes:
    """Encode the arguments.

    If they exceed the size limit, only those with an effect are kept, plus a digest of all. They are not rejected,
    because existing programs may send arbitrary unknown arguments.
    """
    encoded = write_json(arguments)
    if len(encoded) <= limits.QUEUE_ARGUMENTS_BYTES_MAX:
        return encoded
    effective = {name: arguments[name] for name in (*EFFECTIVE_ARGUMENTS, *FLOW_ARGUMENTS) if name in arguments}
    if parse_age_ms(arguments.get(MAX_AGE)):
        effective[MAX_AGE] = arguments[MAX_AGE]
    return write_json(effective | {DIGEST: hashlib.sha256(encoded).hexdigest()})


def definition_to_proto_fields(definition: QueueDefinition) -> dict[str, Any]:
    """Return the fields of the proto message QueueDefinition."""
    return {
        "type": definition.type,
        "durable": definition.durable,
        "arguments": definition.arguments.decode(),
        "options": dict(definition.options),
        "defaults": dict(definition.defaults),
    }
