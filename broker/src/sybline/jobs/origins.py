"""Reads the origin of a delivery, which tells its job from an earlier or a later one with the same id (ADR-0081)."""

from collections.abc import Mapping
from typing import Any

from sybline.amqp_codec.extensions import RECEIPT_HEADER
from sybline.jobs.cancelling import LINEAGE_HEADER, ORIGIN_DIGITS_MAX


def origin_of(headers: Mapping[str, Any] | None, message_id: int = 0) -> int:
    """Return the origin that the continuations of a delivery inherit, or 0 if it is not known.

    A consumer over gRPC passes the id of the message. Over AMQP, the receipt has it.
    """
    inherited = str((headers or {}).get(LINEAGE_HEADER, ""))
    if inherited.isdecimal() and len(inherited) <= ORIGIN_DIGITS_MAX:
        return int(inherited)
    parts = str((headers or {}).get(RECEIPT_HEADER, "")).split("-")
    return message_id or (int(parts[1], 16) if parts[1:] else 0)
