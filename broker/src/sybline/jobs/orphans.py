"""What the workers of all frameworks share about orphans: jobs whose worker died at their last attempt (ADR-0070)."""

from typing import Final

POLL_S: Final = 5.0
ERROR_TEXT: Final = "its worker died, lost its connection or timed out at its last attempt"
