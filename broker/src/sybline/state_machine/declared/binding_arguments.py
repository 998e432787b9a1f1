"""The arguments of a binding as the state stores them: canonical JSON, so that equal arguments have equal bytes."""

import hashlib
import json
from collections.abc import Mapping
from typing import Any, Final

from sybline import limits
from sybline.amqp_codec.fields import to_json

MATCH: Final = "x-match"
MATCH_MODES: Final = ("all", "any", "all-with-x", "any-with-x")
DIGEST: Final = "x-sybline-digest"  # It stands for arguments that are too large to store.


def write_json(arguments: Mapping[str, Any]) -> bytes:
    """Return arguments as canonical JSON, or b"" if there are none."""
    return json.dumps(to_json(dict(arguments)), sort_keys=True, separators=(",", ":")).encode() if arguments else b""


def write_arguments(arguments: Mapping[str, Any]) -> bytes:
    """Return the stored form of a binding's arguments."""
    encoded = write_json(arguments)
    if len(encoded) <= limits.BINDING_ARGUMENTS_BYTES_MAX:
        return encoded
    return write_arguments({DIGEST: hashlib.sha256(encoded).hexdigest()})


def read_arguments(stored: bytes | None) -> dict[str, Any]:
    """Decode stored binding arguments. None, as for bindings from before state version 4, gives an empty dict."""
    arguments: dict[str, Any] = json.loads(stored) if stored else {}
    return arguments
