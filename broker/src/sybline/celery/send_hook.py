"""What the scheduler shares with `setup` while it sends a task."""

from collections.abc import Callable
from contextvars import ContextVar
from typing import Any, Final

# With this, the scheduler marks the tasks that an application's own code sends for an occurrence.
# It gets a task's name, the keywords of `send_task`, and the function that sends the task with such keywords.
type SendHook = Callable[[str, dict[str, Any], Callable[[dict[str, Any]], Any]], Any]
send_hook: Final[ContextVar[SendHook | None]] = ContextVar("send_hook", default=None)
