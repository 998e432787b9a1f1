"""Reads the options that `setup` adds to Celery's tasks."""

import inspect
from difflib import get_close_matches
from typing import Any, Final
from weakref import WeakKeyDictionary

from sybline.job_options import OPTION_NAMES, JobOptions

_MISSPELLING_RATIO: Final = 0.9  # `uniqe` is a misspelling, and another library's `unique_on` is not.
_by_task: WeakKeyDictionary[Any, JobOptions] = WeakKeyDictionary()


def options_of(task: Any) -> JobOptions:
    """Return the options of a task, or raise ValueError if one is wrong."""
    if task not in _by_task:
        for name in vars(type(task)).keys() - OPTION_NAMES:  # Celery accepts any option.
            if meant := get_close_matches(name, OPTION_NAMES, 1, _MISSPELLING_RATIO):
                raise ValueError(f"{task.name}: there is no option {name}; did you mean {meant[0]}?")
        # A plain getattr would turn every function into a method.
        given = {name: inspect.getattr_static(task, name, None) for name in OPTION_NAMES}
        if inspect.isfunction(given["tenant"]) and "self" in inspect.signature(given["tenant"]).parameters:
            given["tenant"] = task.tenant
        _by_task[task] = JobOptions(task.name, task.run, given)
    return _by_task[task]
