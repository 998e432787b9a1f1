"""Parses human-readable byte sizes: `10GiB`, `1.5 GB`, `500Mi`."""

import math
import re
from fractions import Fraction
from typing import Final

_PREFIXES: Final = "KMGT"
# A bare `M` or `G` is no unit, because tools disagree about its base.
_SIZE: Final = re.compile(r"([0-9]{1,20}(?:\.[0-9]{1,15})?) *(?:([kKMGT])(iB|i|B)|B)")


def to_bytes(value: object) -> object:
    """Convert a size such as `10GiB` to bytes, rounded up. Other values are returned unchanged."""
    if not isinstance(value, str) or (found := _SIZE.fullmatch(value.strip())) is None:
        return value
    number, prefix, suffix = found.groups()
    power = _PREFIXES.index(prefix.upper()) + 1 if prefix else 0
    return math.ceil(Fraction(number) * (1000 if suffix == "B" else 1024) ** power)
