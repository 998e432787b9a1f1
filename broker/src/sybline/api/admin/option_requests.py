"""Reads and validates the queue options in requests."""

from collections.abc import Iterator
from contextlib import contextmanager

from google.protobuf.unknown_fields import UnknownFieldSet

from sybline.queue_options import LIMITS, InvalidOption, QueueOptions
from sybline.service.errors import Word
from sybline.service.validation import check_dead_letter_target, invalid
from sybline.v1 import queues_pb2 as pb


@contextmanager
def naming_invalid_options() -> Iterator[None]:
    """Turn an InvalidOption into the API's error for its field."""
    try:
        yield
    except InvalidOption as error:
        raise invalid(f"options.{error.option}", "{}", Word(error)) from error


def read_requested(message: pb.QueueOptions | pb.PartialLimits) -> QueueOptions:
    """Validate and return the options that a request specifies."""
    unknown = UnknownFieldSet(message)
    if len(unknown):  # an option of a later release must not be ignored
        raise invalid("options", "this member does not know the option with field number {}", unknown[0].field_number)
    with naming_invalid_options():
        options = QueueOptions.read(QueueOptions.from_proto(message).specified())
    check_dead_letter_target(options.dead_letter_exchange, options.dead_letter_routing_key)
    return options


def read_creation(request: pb.CreateQueueRequest) -> QueueOptions:
    """Validate and return the limits that a CreateQueueRequest specifies."""
    if request.HasField("options"):
        return read_requested(request.options)
    return read_limits(request.limits) if request.HasField("limits") else QueueOptions()


def read_limits(limits: pb.QueueLimits) -> QueueOptions:
    """Validate the message QueueLimits and return its options."""
    present = {field.name: value for field, value in limits.ListFields()}
    for each in LIMITS:
        key, value = each.key, present.get(each.key)
        if value == 0 and each.is_optional_in_proto:
            raise invalid(f"limits.{key}", f"{key} must be more than zero; left out, there is no limit")
        if value and value > each.maximum and each.unit != "bytes":  # released members accept any number of bytes
            raise invalid(f"limits.{key}", f"{key} {{}} exceeds the limit of {{}}", value, each.maximum)
    return QueueOptions.from_limits(limits)
