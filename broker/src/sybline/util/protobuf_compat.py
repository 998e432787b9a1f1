"""What protobuf has renamed between the lowest version that the client allows and the newest."""

from typing import Any


def is_repeated(field: Any) -> bool:
    """Return whether a field descriptor is that of a list or a map. protobuf 7 has no `label`."""
    return bool(field.is_repeated if hasattr(field, "is_repeated") else field.label == field.LABEL_REPEATED)


def message_to_json(message: Any) -> dict[str, Any]:
    """Return a message in protobuf's JSON mapping, with the contract's field names and with default values."""
    from google.protobuf.json_format import MessageToDict  # The command line starts without protobuf.

    with_defaults = True  # protobuf 5 has renamed this parameter, but kept its position.
    return MessageToDict(message, with_defaults, preserving_proto_field_name=True)
