"""The options `tenant`, `unique` and `debounce` of a job's function, and their headers, for any framework."""

import dataclasses
import hashlib
import inspect
import json
import logging
import math
from collections.abc import Callable, Mapping, Sequence, Set
from contextlib import suppress
from datetime import date, time, timedelta
from decimal import Decimal
from enum import Enum
from pathlib import PurePath
from typing import Any, Final
from uuid import UUID

from sybline import limits
from sybline.amqp_codec.properties import (
    UNIQUE_EXPIRES_HEADER,
    UNIQUE_FOR_HEADER,
    UNIQUE_KEY_HEADER,
    UNIQUE_REPLACE_HEADER,
    UNIQUE_UNTIL_HEADER,
)
from sybline.util.decorators import may_shift_arguments
from sybline.util.durations import to_seconds
from sybline.util.signatures import read_signature

OPTION_NAMES: Final = (
    "tenant",
    "unique",
    "unique_until",
    "unique_for",
    "inherit_tenant",
    "debounce",
    "unique_per_tenant",  # It is no option. Celery would ignore the name, although False asks for other keys.
)
KEY_HEADERS: Final = (UNIQUE_KEY_HEADER, UNIQUE_UNTIL_HEADER, UNIQUE_FOR_HEADER)  # A retry keeps them.
log = logging.getLogger(__name__)


class JobOptions:
    """The validated options of one task or actor.

    `declared` is the function as the application has decorated it. A tracer may wrap it in only some processes.

    Raises:
        ValueError: an option is invalid.
    """

    def __init__(
        self, name: str, function: Callable[..., Any], options: Mapping[str, Any], *, declared: object = None
    ) -> None:
        self._name = name
        self._signature = read_signature(function)
        self._tenant = options.get("tenant")
        if inspect.isfunction(self._tenant) or inspect.ismethod(self._tenant):
            self._check_tenant_function(read_signature(self._tenant))
        elif not (self._tenant is None or callable(self._tenant)):
            self._check_argument("tenant", self._tenant)
        self.debounce_s = self._read_debounce(options)
        unique = options.get("unique")
        self._unique = self._read_unique(True if self.debounce_s and unique is None else unique)
        self._rule = self._read_rule(options.get("unique_until"), options.get("unique_for"))
        self.inherits_tenant = self._read_flag(options, "inherit_tenant", default=True)
        if options.get("unique_per_tenant") not in (None, True):
            advice = "give a job that all tenants share no tenant, and inherit_tenant=False"
            raise ValueError(f"{name}: a unique key always includes the tenant, so remove unique_per_tenant; {advice}")
        self.has_headers = self._tenant is not None or self._unique is not None
        reads_arguments = bool(self._unique) or isinstance(self._tenant, str)
        self._may_shift = reads_arguments and may_shift_arguments(declared or function)
        if self._may_shift:
            self._warn_of_decorator()

    def _warn_of_decorator(self) -> None:
        named = {*(self._unique or ()), *([self._tenant] if isinstance(self._tenant, str) else ())}
        effects = ["the tenant may be wrong"] if isinstance(self._tenant, str) else []
        if self._unique and self._signature.parameters.keys() - self._unique:
            effects.append("all of them are part of the unique key")
        if effects:
            text = "%s: a decorator may shift its positional arguments, so %s; pass %s by keyword"
            log.warning(text, self._name, " and ".join(effects), ", ".join(sorted(named)))

    def _read_flag(self, options: Mapping[str, Any], option: str, *, default: bool) -> bool:
        if (value := options.get(option)) not in (None, True, False):
            raise ValueError(f"{self._name}: {option} must be True or False, not {value!r}")
        return default if value is None else bool(value)

    def _check_argument(self, option: str, value: object) -> None:
        if not (isinstance(value, str) and value in self._signature.parameters):
            names = ", ".join(self._signature.parameters) or "it has none"
            raise ValueError(f"{self._name}: {option} names {value!r}, which is not one of its arguments ({names})")

    def _check_tenant_function(self, tenant: inspect.Signature) -> None:
        """Reject a function that fits no call of the job. Callers may pass arguments by position or by name."""
        own = self._signature.parameters.values()
        if any(each.kind not in (each.POSITIONAL_OR_KEYWORD, each.KEYWORD_ONLY) for each in own):
            return
        names = [each.name for each in own if each.default is each.empty or each.name in tenant.parameters]
        for positional in range(len(own) + 1):
            with suppress(TypeError):
                tenant.bind(*range(positional), **dict.fromkeys(names[positional:]))
                return
        raise ValueError(f"{self._name}: the tenant function takes {tenant}, but gets the arguments {self._signature}")

    def _read_seconds(self, option: str, duration: object, most_ms: int) -> float:
        seconds: Any = to_seconds(duration)
        if type(seconds) not in (int, float) or not 0 < seconds * 1000 <= most_ms:
            wanted = f"a duration above 0 and up to {most_ms // 1000} seconds, such as 90 or '5min'"
            raise ValueError(f"{self._name}: {option} must be {wanted}, not {duration!r}")
        return float(seconds)

    def _read_debounce(self, options: Mapping[str, Any]) -> float:
        if options.get("debounce") is None:
            return 0.0
        if options.get("unique") is False or (options.get("unique_until"), options.get("unique_for")) != (None, None):
            raise ValueError(f"{self._name}: debounce cannot be used with unique=False, unique_until or unique_for")
        return self._read_seconds("debounce", options["debounce"], limits.DELAY_MS_MAX)

    def _read_unique(self, value: object) -> tuple[str, ...] | None:
        """Return the arguments that make up the key, or None if the job is not unique."""
        if value is None or isinstance(value, bool):
            return tuple(self._signature.parameters) if value else None
        names = tuple(value) if isinstance(value, list | tuple | Set) else (value,)
        for name in names:
            self._check_argument("unique", name)
        return tuple(map(str, names))

    def _read_rule(self, until: object, duration: object) -> dict[str, Any]:
        if self._unique is None and (until, duration) != (None, None):
            raise ValueError(f"{self._name}: unique_until and unique_for need the option unique")
        if until not in (None, "ack", "delivery", "none"):
            raise ValueError(f"{self._name}: unique_until must be 'ack', 'delivery' or 'none', not {until!r}")
        if duration is None:
            if until == "none":
                raise ValueError(f"{self._name}: unique_until='none' needs unique_for")
            return {UNIQUE_UNTIL_HEADER: until or "ack"}
        seconds = self._read_seconds("unique_for", duration, limits.UNIQUE_FOR_MS_MAX)
        return {UNIQUE_UNTIL_HEADER: until or "ack", UNIQUE_FOR_HEADER: math.ceil(seconds * 1000)}

    def tenant_of(self, args: Sequence[Any], kwargs: Mapping[str, Any]) -> str:
        """Return the tenant of a call, or "" if it has none."""
        if self._tenant is None:
            return ""
        if callable(self._tenant):
            return read_tenant(self._name, self._tenant(*args, **kwargs))
        if self._may_shift and self._tenant in kwargs:
            return read_tenant(self._name, kwargs[self._tenant])
        try:
            bound = self._signature.bind(*args, **kwargs)
        except TypeError as error:
            hint = f"; pass {self._tenant} by keyword, because of its decorator" if self._may_shift else ""
            raise TypeError(f"{self._name}: {error}{hint}") from None
        bound.apply_defaults()
        return read_tenant(self._name, bound.arguments[self._tenant])

    def unique_headers(self, args: Sequence[Any], kwargs: Mapping[str, Any], tenant: str = "") -> dict[str, Any]:
        """Return the headers with the unique key of a call and its rule, or none if the job is not unique."""
        if self._unique is None or self.debounce_s:
            return {}
        return {UNIQUE_KEY_HEADER: self._key_of(args, kwargs, tenant), **self._rule}

    def missing_headers(self, args: Sequence[Any], kwargs: Mapping[str, Any], tenant: str) -> dict[str, Any]:
        """Return the unique headers that a running job lacks, because a worker without Sybline's package has sent it.

        The run before it may still hold the key, and must not make the run after it a duplicate.
        """
        try:
            return self.unique_headers(args, kwargs, tenant)
        except TypeError:  # No run with these arguments can have had a key.
            return {}

    def debounce_headers(self, args: Sequence[Any], kwargs: Mapping[str, Any], tenant: str = "") -> dict[str, Any]:
        """Return the headers of a debounced call. A call that other jobs wait for must not get them."""
        key = self._key_of(args, kwargs, tenant)
        return {UNIQUE_KEY_HEADER: key, UNIQUE_UNTIL_HEADER: "delivery", UNIQUE_REPLACE_HEADER: True}

    def _key_of(self, args: Sequence[Any], kwargs: Mapping[str, Any], tenant: str) -> str:
        """Arguments at their defaults are left out of the key, so it survives the addition of a parameter."""
        assert self._unique is not None
        bind = self._signature.bind_partial if self._may_shift else self._signature.bind
        given, parameters = bind(*args, **kwargs).arguments, self._signature.parameters
        try:
            values = {
                name: _to_canonical(given[name])
                for name in self._unique
                if name in given and not _is_default(given[name], parameters[name].default)
            }
        except TypeError as error:
            raise TypeError(f"{self._name}: {error}; name only the other arguments in the option unique") from None
        if self._may_shift and not all(name in kwargs for name in self._unique):
            values |= self._read_other_positions(args)
        is_among_values = isinstance(self._tenant, str) and str(values.get(self._tenant, "")) == tenant
        hashed = [tenant, values] if tenant and not is_among_values else values
        digest = hashlib.sha256(json.dumps(hashed, sort_keys=True).encode()).hexdigest()[:32]
        return f"{self._name}:{digest}"

    def _read_other_positions(self, args: Sequence[Any]) -> dict[str, Any]:
        """Return the positional arguments that seem to be no part of the key. Behind a decorator, each may be one."""
        values = {}
        for name, value in self._signature.bind_partial(*args).arguments.items():
            if name not in (self._unique or ()):
                with suppress(TypeError):  # Such a value cannot have been meant.
                    values[name] = _to_canonical(value)
        return values


def read_tenant(job: str, value: object) -> str:
    """Return the name of the group for a tenant's value. None means no tenant."""
    if isinstance(value, Enum):
        value = value.value
    if not isinstance(value, str | int | UUID | None):
        raise TypeError(f"{job}: a tenant must be a string, an integer or a UUID, not {type(value).__name__}")
    if len((tenant := "" if value is None else str(value)).encode()) > limits.GROUP_BYTES_MAX:
        raise ValueError(f"{job}: a tenant can have at most {limits.GROUP_BYTES_MAX} bytes: {tenant!r:.60}")
    return tenant


def holds_key(headers: Mapping[str, Any]) -> bool:
    """Return whether a message keeps a unique key as long as it waits. Once expired, it must leave its queue."""
    has_key = headers.get(UNIQUE_KEY_HEADER) not in (None, "")
    return has_key and headers.get(UNIQUE_UNTIL_HEADER) != "none" and UNIQUE_EXPIRES_HEADER not in headers


def without_key(headers: Mapping[str, Any]) -> dict[str, Any]:
    """Return headers without the unique key and its rule."""
    return {name: value for name, value in headers.items() if name not in KEY_HEADERS}


def is_next_run(key: object, running: Mapping[str, Any]) -> bool:
    """Return whether the running job, which has these headers, sends itself again while its key is still taken."""
    return bool(running.get(UNIQUE_UNTIL_HEADER) == "ack" and key == running.get(UNIQUE_KEY_HEADER))


def to_delay_ms(job: str, seconds: float) -> int:
    """Return the value of the header `x-delay`, or raise ValueError if the broker would reject it."""
    if seconds * 1000 > limits.DELAY_MS_MAX:
        raise ValueError(f"{job}: a delay can be at most {limits.DELAY_MS_MAX // 1000} seconds, not {seconds:.0f}")
    return max(0, math.ceil(seconds * 1000))


def _is_default(value: object, default: object) -> bool:
    try:
        return value is default or _to_canonical(value) == _to_canonical(default)
    except TypeError:  # The default is a sentinel, or there is none.
        return False


def _to_canonical(value: Any) -> Any:
    """Return a JSON value that is equal for equal arguments in all processes, which a `repr` or a pickle is not."""
    if isinstance(value, Enum):
        is_plain = isinstance(value, str | int)  # It equals its value.
        return _to_canonical(value.value if is_plain else [type(value).__qualname__, value.value])
    if isinstance(value, str | int | float | None):
        return int(value) if isinstance(value, float) and value.is_integer() else value
    if isinstance(value, UUID | Decimal | date | time | timedelta | PurePath | bytes):
        return str(value)
    if isinstance(value, Mapping):
        return {str(_to_canonical(key)): _to_canonical(each) for key, each in value.items()}
    if isinstance(value, list | tuple):
        return [_to_canonical(each) for each in value]
    if isinstance(value, Set):
        return sorted(map(_to_canonical, value), key=json.dumps)
    if dataclasses.is_dataclass(type(value)):
        fields = {field.name: getattr(value, field.name) for field in dataclasses.fields(value)}
        return [type(value).__qualname__, _to_canonical(fields)]
    if hasattr(type(value), "model_dump"):  # A model of pydantic.
        return [type(value).__qualname__, _to_canonical(dict(value))]
    raise TypeError(f"a unique key cannot be built from a value of the type {type(value).__name__}")
