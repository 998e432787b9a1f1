"""What the workers of all frameworks share about orphans: dead letters that still lack a result (ADR-0070)."""

from typing import Final

POLL_S: Final = 5.0
# A claimed orphan has this header. The value is empty if its worker has died, and otherwise the error of the dead
# letter whose result that worker could not store.
CAUSE_HEADER: Final = "x-sybline-unstored"
ERROR_TEXT: Final = "its worker died, lost its connection or timed out at its last attempt"
