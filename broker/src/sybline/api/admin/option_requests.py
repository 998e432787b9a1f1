"""Reads and validates the queue options in requests."""

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

import msgspec
from google.protobuf.unknown_fields import UnknownFieldSet

from sybline.amqp_codec.fields import decode_table, encode_table
from sybline.limits import HEADERS_BYTES_MAX
from sybline.queue_options import LIMITS, InvalidOption, QueueOptions
from sybline.service.errors import TrustedText
from sybline.service.validation import check_dead_letter_target, invalid
from sybline.state_machine.declared.queue_requests import QueueRequest
from sybline.v1 import queues_pb2 as pb


@contextmanager
def translate_option_errors() -> Iterator[None]:
    """Convert an InvalidOption to an INVALID_ARGUMENT error that names the request field."""
    try:
        yield
    except InvalidOption as error:
        parent = "definition" if error.option in ("type", "arguments") else "options"
        raise invalid(f"{parent}.{error.option}", "{}", TrustedText(error)) from error


def read_requested_options(message: pb.QueueOptions | pb.PartialLimits) -> QueueOptions:
    """Validate and return the options that a request specifies."""
    unknown = UnknownFieldSet(message)
    if len(unknown):  # an option of a later release must not be ignored
        raise invalid("options", "this member does not know the option with field number {}", unknown[0].field_number)
    with translate_option_errors():
        options = QueueOptions.read(QueueOptions.from_proto(message).specified())
    check_dead_letter_target(options.dead_letter_exchange, options.dead_letter_routing_key)
    return options


def read_definition(request: pb.DefineQueueRequest) -> QueueRequest:
    """Return the queue definition in a DefineQueueRequest."""
    given = request.definition
    if len(unknown := UnknownFieldSet(given)):
        raise invalid(
            "definition", "this member does not know the queue definition's field number {}", unknown[0].field_number
        )
    return QueueRequest(
        type=given.type,
        durable=given.durable or not given.HasField("durable"),
        arguments=_read_arguments(given.arguments),
        dead_letters=request.dead_letters,
        options=read_requested_options(given.options),
        defaults=read_requested_options(given.defaults),
    )


def _read_arguments(text: str) -> dict[str, Any]:
    if len(text) > HEADERS_BYTES_MAX:
        raise invalid("definition.arguments", "arguments exceed the limit of {} bytes", HEADERS_BYTES_MAX)
    try:
        return decode_table(encode_table(msgspec.json.decode(text or "{}", type=dict[str, Any])))
    except (msgspec.DecodeError, ValueError, OverflowError, RecursionError) as error:
        raise invalid(
            "definition.arguments", "arguments must be a JSON object that is valid as an AMQP table"
        ) from error


def read_create_queue_limits(request: pb.CreateQueueRequest) -> QueueOptions:
    """Validate and return the limits that a CreateQueueRequest specifies."""
    if request.HasField("options"):
        return read_requested_options(request.options)
    return read_limits(request.limits) if request.HasField("limits") else QueueOptions()


def read_limits(limits: pb.QueueLimits) -> QueueOptions:
    """Validate a QueueLimits protobuf message, and convert it to queue options."""
    present = {field.name: value for field, value in limits.ListFields()}
    for each in LIMITS:
        key, value = each.key, present.get(each.key)
        if value == 0 and each.is_optional_in_proto:
            raise invalid(f"limits.{key}", f"{key} must be more than zero; omit it for no limit")
        if value and value > each.maximum and each.unit != "bytes":  # released members accept any number of bytes
            raise invalid(f"limits.{key}", f"{key} {{}} exceeds the limit of {{}}", value, each.maximum)
    return QueueOptions.from_limits(limits)
