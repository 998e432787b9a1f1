"""Parses the metadata of a KEDA trigger."""

import re
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Final

import grpc

from sybline.documents.document import quote_key
from sybline_operator.scaler.errors import ScalerError

DEFAULT_TARGET: Final = 10
_NUMBER_MAX: Final = 1_000_000_000
_KEYS: Final = ("queue", "target", "activationTarget", "reader")
_KEYS_OF_KEDA: Final = ("scalerAddress", "enableTLS", "unsafeSsl")  # KEDA reads these, and passes them on too
_NAME: Final = re.compile(r"[a-z0-9]([-a-z0-9.]{0,251}[a-z0-9])?")  # Names become part of a URL of the API server.


@dataclass(frozen=True, slots=True)
class Trigger:
    """The parsed trigger of a ScaledObject."""

    namespace: str
    queue: str  # the name of a SyblineQueue in that namespace
    target: int  # messages of backlog per replica
    activation_target: int  # with a backlog of at most this, the workload may scale to zero
    reader: str = ""  # of a stream; its lag is the backlog


def parse_trigger(namespace: str, metadata: Mapping[str, str]) -> Trigger:
    """Return the trigger of a ScaledObject in `namespace`, or raise ScalerError."""
    if unknown := sorted(set(metadata) - {*_KEYS, *_KEYS_OF_KEDA}):
        raise _invalid(f"the trigger's metadata has the unknown key {quote_key(unknown[0])}; known: {', '.join(_KEYS)}")
    if not _NAME.fullmatch(namespace):
        raise _invalid(f"{quote_key(namespace)} is not a valid namespace name")
    queue = metadata.get("queue", "")
    if not _NAME.fullmatch(queue):
        raise _invalid(f"metadata.queue is {quote_key(queue)}, but must be the name of a SyblineQueue in {namespace}")
    return Trigger(
        namespace,
        queue,
        target=_read_number(metadata, "target", default=DEFAULT_TARGET, minimum=1),
        activation_target=_read_number(metadata, "activationTarget", default=0, minimum=0),
        reader=metadata.get("reader", ""),
    )


def _read_number(metadata: Mapping[str, str], key: str, *, default: int, minimum: int) -> int:
    text = metadata.get(key, str(default))
    if not (re.fullmatch("[0-9]{1,10}", text) and minimum <= int(text) <= _NUMBER_MAX):
        raise _invalid(
            f"metadata.{key} is {quote_key(text)}, but must be a whole number from {minimum} to {_NUMBER_MAX}"
        )
    return int(text)


def _invalid(text: str) -> ScalerError:
    return ScalerError(grpc.StatusCode.INVALID_ARGUMENT, text)
