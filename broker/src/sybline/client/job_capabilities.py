"""Lets a sender that has connected during an upgrade learn what the cluster has gained since (ADR-0064)."""

import math
from collections.abc import Callable
from time import monotonic
from typing import Any, Final

from sybline.amqp_codec.extensions import CAPABILITY_QUEUE, KEY_EXPIRY_CAPABILITY, UPGRADES_CAPABILITY
from sybline.amqp_codec.sequences import SEQUENCE_HEADER

_AWAITED: Final = (SEQUENCE_HEADER, KEY_EXPIRY_CAPABILITY)
_ASK_EVERY_S: Final = 1.0


class Capabilities:
    """Updates the capabilities of one connection in place. Asking costs no commit, and ends with the upgrade."""

    def __init__(self, known: dict[str, bool]) -> None:
        self.known, self._asked_at_s = known, -math.inf

    def refresh(self, count_messages: Callable[..., Any]) -> None:
        """Call this before a publish, with a function that takes the arguments of a queue's declaration."""
        missing = [name for name in _AWAITED if not self.known.get(name)]
        if missing and self.known.get(UPGRADES_CAPABILITY) and monotonic() - self._asked_at_s >= _ASK_EVERY_S:
            for name in missing:
                self.known[name] = bool(count_messages(CAPABILITY_QUEUE, passive=True, arguments={"capability": name}))
            self._asked_at_s = monotonic()
