"""Finds out whether a decorated function gets its positional arguments where its signature says."""

import ast
import inspect
import textwrap
from typing import Any, Final

_FRAMEWORKS: Final = ("celery", "dramatiq")  # Their wrappers keep the positions.


def may_shift_arguments(function: Any) -> bool:
    """Return whether a decorator may add or remove positional arguments. If its source is unclear, it may."""
    wrappers: list[Any] = []
    inspect.unwrap(function, stop=wrappers.append)
    return not all(map(_passes_arguments_on, wrappers))


def _passes_arguments_on(wrapper: Any) -> bool:
    """Return whether a wrapper only calls its function with its own positional parameters, in their order."""
    if getattr(wrapper, "__globals__", {}).get("__name__", "").partition(".")[0] in _FRAMEWORKS:
        return True
    try:
        source: Any = ast.parse(textwrap.dedent(inspect.getsource(wrapper.__code__))).body[0]
        own = [each.arg for each in (*source.args.posonlyargs, *source.args.args)]
        closure = inspect.getclosurevars(wrapper).nonlocals
    except (AttributeError, OSError, SyntaxError, TypeError, ValueError):
        return False
    rest = source.args.vararg and source.args.vararg.arg
    nodes = list(ast.walk(source))
    if any(isinstance(each, ast.Name) and each.id == rest and isinstance(each.ctx, ast.Store) for each in nodes):
        return False
    calls = {
        tuple(map(ast.unparse, each.args))
        for each in nodes
        if isinstance(each, ast.Call) and closure.get(ast.unparse(each.func)) is wrapper.__wrapped__
    }
    return calls == {(*own, f"*{rest}") if rest else tuple(own)}
