"""Hypothesis strategies for AMQP's values, in the form in which pamqp takes and returns them."""

from datetime import UTC, datetime
from decimal import Decimal
from typing import Any

from hypothesis import strategies as st

from sybline.amqp_codec.fields import Timestamp

SHORT_STRINGS = st.text(max_size=12) | st.sampled_from(["x" * 255, "é" * 127])
NAMES = st.text(max_size=12) | st.just("n" * 128)  # pamqp cuts longer ones.
TIMES = st.integers(0, 2**32 - 1).map(lambda seconds: datetime.fromtimestamp(seconds, UTC))
_SENT = (
    st.booleans()
    | st.sampled_from([7, 8, 15, 16, 31, 32, 63]).flatmap(lambda bits: st.integers(-(2**bits), 2**bits - 1))
    | st.text(max_size=12)
    | st.binary(max_size=12)
    | TIMES
)
_DECIMALS = st.builds(
    lambda digits, scale: Decimal(digits).scaleb(-scale), st.integers(0, 2**31 - 1), st.integers(0, 255)
)


def _tables(scalars: st.SearchStrategy[Any]) -> st.SearchStrategy[dict[str, Any]]:
    values = st.recursive(
        scalars, lambda inner: st.lists(inner, max_size=3) | st.dictionaries(NAMES, inner, max_size=3), max_leaves=5
    )
    return st.dictionaries(NAMES, values, max_size=4)


SENT_TABLES = _tables(_SENT)  # With the types that a member sends.
TABLES = _tables(_SENT | st.none() | st.floats(width=32, allow_nan=False) | _DECIMALS)
_TEXTS = (
    *("content_type", "content_encoding", "correlation_id", "reply_to", "expiration"),
    *("message_id", "message_type", "user_id", "app_id"),
)
PROPERTIES = st.fixed_dictionaries(
    {},
    optional={
        **dict.fromkeys(_TEXTS, SHORT_STRINGS.filter(bool)),  # pamqp leaves empty ones out.
        "headers": TABLES,
        "delivery_mode": st.integers(1, 2),
        "priority": st.integers(0, 255),
        "timestamp": TIMES,
    },
)


def as_decoded(value: Any) -> Any:
    """Return a value of pamqp as Sybline's codec has it."""
    if isinstance(value, dict):
        return {name: as_decoded(each) for name, each in value.items()}
    if isinstance(value, list):
        return list(map(as_decoded, value))
    if isinstance(value, datetime):
        return Timestamp(value.timestamp())
    return value


def typed(value: Any) -> Any:
    """Return a value with its types, so that 1, 1.0 and True differ."""
    if isinstance(value, dict):
        return {name: typed(each) for name, each in value.items()}
    return list(map(typed, value)) if isinstance(value, list) else (type(value), value)
