"""Backward-compatible aliases for the names of earlier releases. Using them raises no warning."""

from collections.abc import Callable, Iterable, Mapping
from functools import wraps
from inspect import iscoroutinefunction
from typing import Any, Final, TypeVar, cast

from sybline.queue_options import FIELDS, LIMITS

F = TypeVar("F", bound=Callable[..., Any])

CLASSES: Final = {
    "Closed": "ClosedError",
    "LoginRefused": "AccessError",
    "NotAllStored": "BatchPublishError",
    "NotStored": "PublishError",
    "QueueFacts": "QueueInfo",
    "Unavailable": "UnavailableError",
}
ARGUMENTS: Final = {
    "may_retry": "retryable",
    "patience_s": "timeout",
    **{each.python_alias: each.name for each in LIMITS if each.python_alias},
}


def _alias(name: str) -> Any:
    return property(lambda self: getattr(self, name), lambda self, value: setattr(self, name, value))


class BrokerAliases:
    """Deprecated method names shared by the sync and async broker classes."""

    def look_up(self: Any, queue: str) -> Any:
        """Alias of `queue_info`."""
        return self.queue_info(queue)

    def group_exceptions(self: Any, queue: str, *, timeout: float | None = None) -> Any:
        """Alias of `group_overrides`."""
        return self.group_overrides(queue, timeout=timeout)


class MessageAliases:
    """Deprecated method names shared by the sync and async message classes."""

    __slots__ = ()
    facts = _alias("_info")

    def leave_block(self: Any, kind: type[BaseException] | None) -> None:
        """Ack or nack as at the end of `async with message`. Kept for backward compatibility."""
        self._ack_or_nack_on_exit(kind)

    def give_back(self: Any, *, after_s: float = 0.0) -> None:
        """Alias of `nack`."""
        self.nack(delay=after_s)


class ErrorAliases:
    """Deprecated attribute names of the client's exceptions."""

    may_retry = _alias("retryable")


class QueueInfoAliases:
    """Deprecated attribute names of `QueueInfo`."""

    __slots__ = ()
    retry_limit = _alias("max_attempts")


def find_old_class(name: str, module: Mapping[str, Any]) -> Any:
    """Look up a class by its deprecated name, for a module-level `__getattr__`."""
    if CLASSES.get(name) not in module:
        raise AttributeError(f"module {module['__name__']!r} has no attribute {name!r}")
    return module[CLASSES[name]]


def _rename_legacy_kwargs(options: dict[str, Any], old_names: Iterable[str]) -> dict[str, Any]:
    for old in options.keys() & old_names:
        if ARGUMENTS[old] in options:
            raise TypeError(f"{old} is the old name of {ARGUMENTS[old]}: pass only one of them")
        options[ARGUMENTS[old]] = options.pop(old)
    return options


def rename_queue_options(options: Mapping[str, Any], *, dead_letters: bool) -> dict[str, Any]:
    """Return the options of `create_queue`, with deprecated keyword names replaced by the current ones.

    With dead letters, `retry_limit=0` means one attempt, whereas `max_attempts=0` means no limit.
    """
    renamed = _rename_legacy_kwargs({**options}, (each.python_alias for each in LIMITS))
    if dead_letters and options.get("retry_limit") == 0:
        renamed["max_attempts"] = 1
    if unknown := renamed.keys() - {each.name for each in FIELDS}:
        raise TypeError(f"create_queue() got an unexpected keyword argument {min(unknown)!r}")
    return renamed


def accepts_legacy_kwargs(*old_names: str) -> Callable[[F], F]:
    """Return a decorator that lets a function accept these old keyword arguments too."""

    def decorate(function: F) -> F:
        def call(*values: Any, **options: Any) -> Any:
            return function(*values, **_rename_legacy_kwargs(options, old_names))

        async def call_async(*values: Any, **options: Any) -> Any:
            return await function(*values, **_rename_legacy_kwargs(options, old_names))

        return cast("F", wraps(function)(call_async if iscoroutinefunction(function) else call))

    return decorate
