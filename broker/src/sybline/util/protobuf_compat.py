"""Helpers that work with every version of protobuf that the client allows."""

from typing import Any


def is_repeated(field: Any) -> bool:
    """Return whether a field descriptor is that of a list or a map. protobuf 5 has only `label`, and 7 lacks it."""
    return bool(field.is_repeated if hasattr(field, "is_repeated") else field.label == field.LABEL_REPEATED)


def message_to_json(message: Any) -> dict[str, Any]:
    """Return a message in protobuf's JSON mapping, with the contract's field names and with default values."""
    from google.protobuf.json_format import MessageToDict  # The command line starts without protobuf.

    return MessageToDict(message, always_print_fields_with_no_presence=True, preserving_proto_field_name=True)
