"""Makes a member's caches so small that a backlog of some hundred messages behaves like one of millions."""

from typing import Any

from sybline import limits
from sybline.util.memory_budget import MemoryBudget

CACHE_BYTES = 64 * limits.KIB


def shrink_caches() -> None:
    """Call this in the member's process, before it starts."""
    budget: Any = MemoryBudget
    budget.body_cache_bytes = budget.recent_entries_bytes = CACHE_BYTES
