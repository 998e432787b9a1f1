"""Reads the options that `setup` adds to Celery's tasks."""

import inspect
import logging
from difflib import get_close_matches
from typing import Any, Final
from weakref import WeakKeyDictionary

from sybline.jobs.options import OPTION_NAMES, JobOptions
from sybline.util.signatures import read_signature

_MISSPELLING_RATIO: Final = 0.9  # `uniqe` is a misspelling, and another library's `unique_on` is not.
_by_task: WeakKeyDictionary[Any, JobOptions] = WeakKeyDictionary()
log = logging.getLogger(__name__)


def options_of(task: Any) -> JobOptions:
    """Return the options of a task, or raise ValueError if one is wrong."""
    if (options := _by_task.get(task)) is None:
        for name in vars(type(task)).keys() - OPTION_NAMES:  # Celery accepts any option.
            if not name.startswith("_") and (meant := get_close_matches(name, OPTION_NAMES, 1, _MISSPELLING_RATIO)):
                log.warning("%s: Sybline has no option %s; did you mean %s?", task.name, name, meant[0])
        given = {name: _read_option(task, name) for name in OPTION_NAMES}
        options = _by_task[task] = JobOptions(task.name, task.run, given, declared=type(task).run)
    return options


def find_options(app: Any, name: str) -> JobOptions | None:
    """Return the options of the task with this name, or None if this process has not imported it."""
    task = app.tasks.get(name) if app.finalized or app.autofinalize else None
    return None if task is None else options_of(task)


def _read_option(task: Any, name: str) -> Any:
    value = inspect.getattr_static(task, name, None)  # A plain getattr would turn every function into a method.
    if isinstance(value, classmethod) or (inspect.isfunction(value) and "self" in read_signature(value).parameters):
        return getattr(task, name)
    if hasattr(value, "__get__") and not callable(value):
        log.warning("%s: %s is a property, so Sybline does not take it for its option of that name", task.name, name)
        return None
    return value
