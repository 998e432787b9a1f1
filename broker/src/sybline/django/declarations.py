"""The further arguments of `@task`, and how a process finds the tasks that a project has declared."""

import re
import sys
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field
from datetime import timedelta
from importlib.machinery import PathFinder
from importlib.util import find_spec
from types import MethodType
from typing import Any, Final

from django.tasks import Task
from django.tasks.exceptions import InvalidTask
from django.utils.module_loading import import_string

from sybline import limits
from sybline.jobs.options import OPTION_NAMES, JobOptions
from sybline.util.durations import read_seconds

_SECONDS_MAX: Final = limits.DELAY_MS_MAX / 1000


@dataclass(frozen=True, slots=True, kw_only=True)
class SyblineTask(Task):  # type: ignore[misc]  # django is not checked
    """What `@task` returns. Django passes further arguments from 6.1 on."""

    tenant: str | Callable[..., object] | None = None
    inherit_tenant: bool | None = None
    unique: bool | str | Sequence[str] | None = field(default=None, hash=False)
    unique_until: str | None = None
    unique_for: float | str | timedelta | None = None
    debounce: float | str | timedelta | None = None
    retries: int = 0
    retry_backoff: float | str | timedelta = 1
    time_limit: float | str | timedelta | None = None

    def __post_init__(self) -> None:
        Task.__post_init__(self)
        try:
            options = read_options(self)
            if any(options[name] is not None for name in OPTION_NAMES):
                JobOptions(self.module_path, function_of(self), options)
        except ValueError as error:
            raise InvalidTask(str(error)) from None


def read_options(task: Any) -> dict[str, Any]:
    """Return a task's options as the attributes of a Celery task. It may have been declared for another backend."""
    name, retries, limit = task.module_path, getattr(task, "retries", 0), getattr(task, "time_limit", None)
    if type(retries) is not int or retries < 0:
        raise ValueError(f"{name}: retries must be a whole number from 0 on, not {retries!r}")
    return {each: getattr(task, each, None) for each in OPTION_NAMES} | {
        "max_retries": retries,
        "retry_backoff": read_seconds(f"{name}: retry_backoff", getattr(task, "retry_backoff", 1), 0, _SECONDS_MAX),
        "time_limit": None if limit is None else read_seconds(f"{name}: time_limit", limit, 0.001, _SECONDS_MAX),
    }


def function_of(task: Any) -> Callable[..., Any]:
    """Return a callable with the parameters that `enqueue` takes, so without the context."""
    return MethodType(task.func, task) if task.takes_context else task.func


def list_tasks() -> Iterator[Any]:
    """Yield the tasks of all imported modules. Django keeps no registry."""
    for module in list(sys.modules.values()):
        # `isinstance` would wake lazy objects.
        yield from (each for each in list(getattr(module, "__dict__", {}).values()) if issubclass(type(each), Task))


def is_in_source(path: str) -> bool:
    """Return whether a module's source names `django.tasks` and defines the function with this dotted path.

    This imports nothing. A message may name any module, and some run a program when they are imported.
    """
    *packages, function = parts = path.split(".")
    if not (packages and all(map(str.isidentifier, parts))) or "__main__" in packages:
        return False
    try:
        spec: Any = find_spec(packages[0])
        for name in packages[1:]:
            spec = PathFinder.find_spec(name, list(spec.submodule_search_locations or ()))
        source = spec.loader.get_source(spec.name) or ""
    except AttributeError, ImportError, SyntaxError, ValueError:  # There is no such module, or it has no source.
        return False
    return bool(
        re.search(r"django(\.| import )tasks", source) and re.search(rf"(?m)^(async )?def {function}\b", source)
    )


def find_task(path: str) -> Any:
    """Return the task of the function with this dotted path, or raise InvalidTask."""
    try:
        found = import_string(path)
    except ImportError as error:
        raise InvalidTask(f"the task {path} cannot be imported: {error}") from error
    for task in [found] if isinstance(found, Task) else list_tasks():  # `name = task(function)` gives it another name.
        if task is found or task.func is found:
            return task
    raise InvalidTask(f"{path} is not a task; decorate it with django.tasks.task")
