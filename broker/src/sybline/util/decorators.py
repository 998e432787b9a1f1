"""Finds out whether a decorated function gets its positional arguments where its signature says.

A sender cannot call the function to see. So a wrapper must be a known one, or its source must show it.
"""

import ast
import inspect
import re
import textwrap
import types
from collections.abc import Mapping, Sequence
from functools import partial
from typing import Any, Final

# These keep the positions, through code that is compiled or too indirect to read. Each is a package, and a class or a
# function that is the wrapper or defines it. Other code of the same package may add arguments. `partial` is the
# class, as a wrapper calls it with its own arguments. An instance that is itself the wrapper is examined first.
_KNOWN_WRAPPERS: Final = re.compile(
    r"""asgiref:(AsyncToSync|SyncToAsync) | asyncio:to_thread | concurrent:\w*Executor\.submit | celery:pydantic_wrapper
    | contextlib:(Async)?ContextDecorator | functools:(_lru_cache_wrapper|partial|singledispatch)
    | backoff:retry_(exception|predicate) | retry:retry | tenacity:(Base|Async)?Retrying
    | stamina:(retry|Bound(Async)?RetryingCaller) | pybreaker:CircuitBreaker
    | cachetools:(_\w*(Wrapper|Descriptor)|cached(method)?|_cache|_(condition|locked|unlocked|uncached)(_info)?)
    | pydantic:(update_wrapper_attributes|validate_arguments|validate_call|ValidateCallWrapper)
    | ddtrace:Tracer\.wrap | elasticapm:(async_)?capture_span | newrelic:\w+(Task|Trace|Transaction)Wrapper
    | opentelemetry:_AgnosticContextManager | prometheus_client:(Timer|ExceptionCounter|InprogressTracker)
    | sentry_sdk:(create_span_decorator|monitor|start_child_span_decorator)""",
    re.VERBOSE,
)
_DEPTH_MAX: Final = 4  # Of functions that hand the decorated one to each other.
_LAZY_IMPORT: Final[Any] = getattr(types, "LazyImportType", None)  # Python 3.14 has none.
_UNREADABLE: Final = (AttributeError, OSError, SyntaxError, TypeError, ValueError)


def may_shift_arguments(function: Any) -> bool:
    """Return whether a decorator may add, remove or reorder positional arguments. If that is unclear, it may."""
    wrappers: list[Any] = []
    inspect.unwrap(function, stop=wrappers.append)
    return not all(map(_keeps_positions, wrappers))


def _keeps_positions(wrapper: Any) -> bool:
    target = wrapper.__wrapped__
    if (handler := getattr(wrapper, "_self_wrapper", None)) is not None:  # wrapt: (wrapped, instance, args, kwargs)
        return _passes_on(handler, target, (target, None), is_packed=True)
    if _package_of(wrapper) == "decorator":  # That package calls `caller(function, *extras, *args)`.
        closure = inspect.getclosurevars(wrapper).nonlocals
        return _passes_on(closure.get("caller"), target, (target, *closure.get("extras", ())))
    if inspect.isfunction(wrapper) and "_call_" in wrapper.__code__.co_names:  # Its version 4, as in Prometheus.
        return _passes_on(wrapper.__globals__.get("_call_"), target, (target,))
    return _passes_on(wrapper, target, ())


def _package_of(function: Any) -> str:
    """`functools.wraps` overwrites the `__module__` of a function or an instance."""
    owner = function if isinstance(function, type) else type(function)
    module: str = getattr(function, "__globals__", {}).get("__name__", owner.__module__)
    return module.partition(".")[0]


def _is_known(function: Any) -> bool:
    owner = function if isinstance(function, type) else type(function)
    name = getattr(getattr(function, "__code__", None), "co_qualname", owner.__qualname__).split(".")
    package = _package_of(function)
    return any(_KNOWN_WRAPPERS.fullmatch(f"{package}:{'.'.join(name[:parts])}") for parts in (1, 2))


def _passes_on(function: Any, target: Any, leading: Sequence[Any], *, is_packed: bool = False, depth: int = 0) -> bool:
    """Return whether `function(*leading, *args)` calls `target(*args)`. With `is_packed`, it gets `args` as a tuple."""
    if isinstance(function, partial):
        is_direct = function.func is target
        leading = (*function.args, *leading)
        return (
            not leading if is_direct else _passes_on(function.func, target, leading, is_packed=is_packed, depth=depth)
        )
    if _is_known(function):
        return True
    try:
        function = function if inspect.isroutine(function) else function.__call__
        if inspect.ismethod(function):
            function, leading = function.__func__, (function.__self__, *leading)
        source: Any = ast.parse(textwrap.dedent(inspect.getsource(function.__code__))).body[0]
        names = [each.arg for each in (*source.args.posonlyargs, *source.args.args)]
        scope = {**function.__globals__, **inspect.getclosurevars(function).nonlocals}
    except _UNREADABLE:
        return False
    own, rest = names[len(leading) :], source.args.vararg and source.args.vararg.arg
    if is_packed:
        own, rest = [], next(iter(own), None)
    nodes = list(ast.walk(source))
    assigned = {each.id for each in nodes if isinstance(each, ast.Name) and isinstance(each.ctx, ast.Store)}
    if rest in assigned or depth > _DEPTH_MAX:
        return False
    scope |= dict(zip(names, leading, strict=False)) | dict.fromkeys(assigned)
    calls = [each for each in nodes if isinstance(each, ast.Call)]
    return _are_plain_calls(calls, scope, target, [*own, f"*{rest}"] if rest else own, depth)


def _are_plain_calls(calls: list[ast.Call], scope: Mapping[str, Any], target: Any, own: list[str], depth: int) -> bool:
    """Return whether the target gets just the arguments `own`, directly or as in `run(target, *own)`."""
    if direct := [each for each in calls if _resolve(each.func, scope) is target]:
        return all(list(map(ast.unparse, each.args)) == own for each in direct)
    handed = [each for each in calls if each.args and _resolve(each.args[0], scope) is target]
    return bool(handed) and all(
        list(map(ast.unparse, each.args[1:])) == own
        and _passes_on(_resolve_callee(each.func, scope), target, (target,), depth=depth + 1)
        for each in handed
    )


def _resolve_callee(node: ast.expr, scope: Mapping[str, Any]) -> Any:
    """Also run a `lazy import`, because a unique key must not depend on whether the process has used that name yet."""
    try:
        return _resolve(node, scope, imports=True)
    except ImportError:  # The package may be installed only where the function runs.
        return None


def _resolve(node: ast.expr, scope: Mapping[str, Any], *, imports: bool = False) -> Any:
    """Return the value of a dotted name, or None. This runs no property, and wakes no lazy object."""
    if isinstance(node, ast.Name):
        value: Any = scope.get(node.id)
        return value.resolve() if imports and type(value) is _LAZY_IMPORT else value
    if isinstance(node, ast.Attribute):
        owner = _resolve(node.value, scope, imports=imports)
        if imports and type(owner) is types.ModuleType and "__getattr__" not in vars(owner):
            return getattr(owner, node.attr, None)  # Only this runs the import of a lazy submodule.
        value = inspect.getattr_static(owner, node.attr, None)
        is_method = type(value) is types.FunctionType and inspect.getattr_static(type(owner), node.attr, None) is value
        return value.__get__(owner) if is_method else value
    if isinstance(node, ast.Call) and len(node.args) == 1 and ast.unparse(node.func).endswith("async_to_sync"):
        return _resolve(node.args[0], scope)
    return None
