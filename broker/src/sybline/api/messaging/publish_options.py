"""Validates the destinations and the option columns of a publish frame, and converts them to delivery options (F-1)."""

from collections.abc import Sequence
from typing import Final, NamedTuple

from sybline import limits
from sybline.service.errors import CallError, TrustedText, strip_traceback
from sybline.service.validation import check_binding_key, check_known_fields, invalid
from sybline.state_machine.commands import DeliveryOptions
from sybline.v1 import streams_pb2 as pb

_COLUMNS: Final = (
    "delays_ms",
    "deliver_at_ms",
    "ttls_ms",
    "priorities",
    "groups",
)  # In the order of `DeliveryOptions`.
_UNIX_SECONDS: Final = range(10**9, 10**10)  # The years 2001 to 2286. As milliseconds, they are in early 1970.


class RowOptions(NamedTuple):
    """The options of each row of a frame, and the errors of the rows with an invalid option or destination."""

    delivery_options: list[DeliveryOptions]
    errors: dict[int, CallError]  # Keyed by row.


def has_options(request: pb.PublishRequest) -> bool:
    """Return whether a frame sets any delay, delivery time, TTL, priority or group."""
    return bool(request.delays_ms or request.deliver_at_ms or request.ttls_ms or request.priorities or request.groups)


def read_destinations(request: pb.PublishRequest) -> list[tuple[str, str]]:
    """Return the routing key and the exchange of each destination.

    Raises:
        CallError: the frame has no destinations, or also has `routing_keys`, or a destination has an unknown field.
    """
    if not request.destinations:
        column = next(name for name in _COLUMNS if getattr(request, name))
        raise invalid(
            "destinations", "a frame with {} must have destinations instead of routing_keys", TrustedText(column)
        )
    if request.routing_keys:
        raise invalid("destinations", "a frame must have either destinations or routing_keys, not both")
    for each in request.destinations:
        check_known_fields(each, "destinations")
    return [(each.routing_key, each.exchange) for each in request.destinations]


def read_options(
    request: pb.PublishRequest, destinations: Sequence[tuple[str, str]], key_numbers: Sequence[int]
) -> RowOptions:
    """Return each row's delivery options or error. `key_numbers` has each row's index into `destinations`.

    Raises:
        CallError: the frame has too many rows, or its columns differ in length.
    """
    invalid_keys = {number: error for number, each in enumerate(destinations) if (error := destination_error(*each))}
    errors = {at: invalid_keys[key] for at, key in enumerate(key_numbers) if key in invalid_keys}
    if not has_options(request):
        return RowOptions([], errors)
    delivery_options = _read_delivery_options(request, len(key_numbers))
    invalid_options = {each: error for each in set(delivery_options) if (error := _options_error(each))}
    if invalid_options:
        errors |= {at: invalid_options[each] for at, each in enumerate(delivery_options) if each in invalid_options}
    return RowOptions(delivery_options, errors)


def _read_delivery_options(request: pb.PublishRequest, rows: int) -> list[DeliveryOptions]:
    if rows > limits.MARKED_ROWS_MAX:
        text = "publish frame has {} entries in sizes; with publish options, the limit is {}"
        raise invalid("sizes", text, rows, limits.MARKED_ROWS_MAX)
    columns = []
    for name, default in zip(_COLUMNS, DeliveryOptions.__struct_defaults__, strict=True):
        column = getattr(request, name)
        if column and len(column) != rows:
            raise invalid(
                name, "{} and sizes must have the same length, not {} and {}", TrustedText(name), len(column), rows
            )
        columns.append(column[:] or [default] * rows)
    return list(map(DeliveryOptions, *columns))


def destination_error(routing_key: str, exchange: str) -> CallError | None:
    """Return the error for a malformed routing key to a named exchange, or None.

    A fanout or topic exchange would otherwise route the message despite the key.
    """
    try:
        if exchange:
            check_binding_key(routing_key, field="routing_key")
    except CallError as error:
        return strip_traceback(error)
    return None


def _options_error(delivery_options: DeliveryOptions) -> CallError | None:
    if delivery_options.delay_ms and delivery_options.deliver_at_ms:
        return invalid("deliver_at_ms", "a message may have either delay_ms or deliver_at_ms, not both")
    if delivery_options.deliver_at_ms in _UNIX_SECONDS:
        text = "deliver_at_ms must be a Unix time in milliseconds, but {} looks like seconds"
        return invalid("deliver_at_ms", text, delivery_options.deliver_at_ms)
    for option, value, most in (
        ("delay_ms", delivery_options.delay_ms, limits.DELAY_MS_MAX),
        ("ttl_ms", delivery_options.ttl_ms, limits.TTL_MS_MAX),
        ("priority", delivery_options.priority, limits.PRIORITY_MAX),
    ):
        if value > most:
            return invalid(option, "{} must be from 0 to {}, not {}", TrustedText(option), most, value)
    if (size := len(delivery_options.group.encode())) > limits.GROUP_BYTES_MAX:
        return invalid("group", "group of {} bytes exceeds the limit of {} bytes", size, limits.GROUP_BYTES_MAX)
    return None
