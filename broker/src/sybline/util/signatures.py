"""Reads the parameters of an application's function without evaluating its annotations.

An annotation may use a name that is imported only under `TYPE_CHECKING`, or lazily. Evaluating the first raises
NameError, and evaluating the second imports a module that the application has put off.
"""

import inspect
from annotationlib import Format
from collections.abc import Callable
from functools import partial
from types import FunctionType, MethodType
from typing import Any


def read_signature(function: Callable[..., Any]) -> inspect.Signature:
    """Return the names, kinds and defaults of a callable's parameters, as `inspect.signature` finds them."""
    # `Format.STRING` alone is not enough: it evaluates the annotations once, and ignores the errors. It covers the
    # callables that cannot be copied, such as classes.
    return inspect.signature(_without_annotations(function), annotation_format=Format.STRING)  # noqa: TID251


def _without_annotations(function: Any) -> Any:
    """Return a callable with the same parameters. It is not meant to be called."""
    function = inspect.unwrap(function, stop=lambda each: hasattr(each, "__signature__") or inspect.ismethod(each))
    if inspect.ismethod(function):
        return MethodType(_without_annotations(function.__func__), function.__self__)
    if hasattr(function, "__signature__"):
        return function
    if isinstance(function, partial):
        return partial(_without_annotations(function.func), *function.args, **function.keywords)
    if not inspect.isfunction(function):
        return function
    copy = FunctionType(
        function.__code__, {}, None, function.__defaults__, function.__closure__, function.__kwdefaults__
    )
    vars(copy).update(vars(function))  # `partialmethod` describes its function there.
    return copy
