"""Describes the fields of the Kubernetes resources from their schemas."""

import re
from collections.abc import Iterable, Iterator
from typing import Any, Final

import yaml

from docs.generate.markdown import format_table
from sybline.queue_options import FIELDS
from sybline_operator.names import KIND
from sybline_operator.resource.definitions import build_crds

type _Schema = dict[str, Any]
_PARTS: Final = ("spec", "status")
_HEAD: Final = ("field", "type", "default", "meaning")
_COMMON_USES: Final = 4  # A field that so many kinds have with the same schema is described once.
_SHARED_FIELDS: Final = 3  # An object that has so many fields of an earlier one only names them.
# Kubernetes defines the fields of these objects, so they are not listed.
_STANDARD: Final = re.compile(
    r"conditions|imagePullSecrets|networkPolicy\.(clients|metrics)|podTemplate\.containers\[\]\.volumeMounts|\w+Template\.(env|volumes)"
)
# The names of the fields of these objects say what they mean.
_SELF_EXPLANATORY: Final = re.compile(
    r"(?!.*encryptionKey).*SecretRef|passwordFrom|commonMetadata|externalService\.nodePorts|backup\.last(Failure|Verification)|recovery\.survivors|lastDrift"
)
# The queue options have a page of their own. Only these have further rules in a resource.
_OPTIONS_WITH_RULES: Final = frozenset({"paused", "expires", "groupRateLimit"})
_OPTIONS: Final = (
    frozenset(re.sub(r"_(.)", lambda match: match[1].upper(), each.name.removesuffix("_ms")) for each in FIELDS)
    - _OPTIONS_WITH_RULES
)


def describe_cluster() -> Iterator[str]:
    """Yield the fields of a SyblineCluster."""
    for part in _PARTS:
        yield f"## {part}"
        yield _format_fields(_list_fields(_read_fields(build_crds()[KIND], part), "", {}))


def describe_resources() -> Iterator[str]:
    """Yield the fields of the other kinds. Those that most of them have stand once, at the end."""
    kinds = {kind: crd for kind, crd in build_crds().items() if kind != KIND}
    common = {part: _find_common([_read_fields(crd, part) for crd in kinds.values()]) for part in _PARTS}
    for kind, crd in kinds.items():
        for part in _PARTS:
            fields = _read_fields(crd, part)
            own = {name: field for name, field in fields.items() if common[part].get(name) != field}
            if not own:
                continue
            options = [name for name in own if name in _OPTIONS and (kind, part) == ("SyblineQueue", "spec")]
            yield f"## {kind} {part}"
            yield _format_fields(
                _list_fields({name: own[name] for name in own if name not in options}, "", {part: own})
            )
            if options:
                yield f"These fields set the [queue options](queue-options.md) of like names: {_quote(options)}."
    for part in _PARTS:
        yield f"## Common fields of {part}"
        yield _say_which_kinds_have(common[part], {kind: _read_fields(crd, part) for kind, crd in kinds.items()})
        yield _format_fields(_list_fields(common[part], "", {}))


def _say_which_kinds_have(common: dict[str, _Schema], kinds: dict[str, dict[str, _Schema]]) -> str:
    lacking = {kind: [name for name in common if name not in fields] for kind, fields in kinds.items()}
    exceptions = (f" A {kind} lacks {_quote(names)}." for kind, names in lacking.items() if names)
    return "Each kind has these fields, unless its own table describes them." + "".join(exceptions)


def _format_fields(rows: Iterable[tuple[str, ...]]) -> str:
    """Return a table, without the column of defaults if no field has one."""
    head, *body = zip(*(column for column in zip(_HEAD, *rows, strict=True) if any(column[1:])), strict=True)
    return format_table(head, body)


def _quote(names: Iterable[str]) -> str:
    return ", ".join(f"`{name}`" for name in names)


def _read_fields(crd: _Schema, part: str) -> dict[str, _Schema]:
    [version] = crd["spec"]["versions"]
    return dict(version["schema"]["openAPIV3Schema"]["properties"][part]["properties"])


def _find_common(kinds: list[dict[str, _Schema]]) -> dict[str, _Schema]:
    fields = [field for each in kinds for field in each.items()]
    return dict(field for field in fields if fields.count(field) >= _COMMON_USES)


def _list_fields(fields: dict[str, _Schema], prefix: str, seen: dict[str, _Schema]) -> Iterator[tuple[str, ...]]:
    """Yield a row for each field. An object with several fields that an earlier one has too refers to that one."""
    for name, field in fields.items():
        kind, default, meaning = _describe_field(field)
        path, inner = prefix + name + "[]" * ("items" in field), _read_inner_fields(field)
        if inner and _STANDARD.fullmatch(prefix + name):
            yield f"`{prefix}{name}`", kind, default, meaning
            continue
        if inner and _SELF_EXPLANATORY.fullmatch(prefix + name):
            defaults = {key: _describe_field(each)[1] for key, each in inner.items()}
            names = ", ".join(f"`{key}`" + (value and f" (default: {value})") for key, value in defaults.items())
            yield f"`{prefix}{name}`", kind, default, f"{meaning} It has {names}."
            continue
        if twin := next((other for other, known in seen.items() if known == inner and len(inner) > 1), None):
            yield f"`{prefix}{name}`", kind, default, f"{meaning} Its fields are those of `{twin}`."
            continue
        source, shared = _find_shared(inner, seen)
        if shared:
            meaning += f" It also has these fields of `{source}`: {_quote(shared)}."
        yield f"`{prefix}{name}`", kind, default, meaning
        seen[path] = inner
        yield from _list_fields({key: each for key, each in inner.items() if key not in shared}, f"{path}.", seen)


def _find_shared(fields: dict[str, _Schema], seen: dict[str, _Schema]) -> tuple[str, list[str]]:
    """Return the first earlier object that has enough of these fields with the same description, and their names."""
    plain = {name: _describe_field(field) for name, field in fields.items() if not _read_inner_fields(field)}
    for path, known in seen.items():
        shared = [name for name, cells in plain.items() if name in known and _describe_field(known[name]) == cells]
        if len(shared) >= _SHARED_FIELDS:
            return path, shared
    return "", []


def _describe_field(field: _Schema) -> tuple[str, str, str]:
    """Return the type, the default and the meaning of a field."""
    kind = ", ".join(f"`{value}`" for value in field.get("enum", ())) or field.get("type", "integer or string")
    default = yaml.safe_dump(field["default"]).removesuffix("...\n").strip() if "default" in field else "{}"
    return kind, "" if default == "{}" or "properties" in field else f"`{default}`", field.get("description", "")


def _read_inner_fields(field: _Schema) -> dict[str, _Schema]:
    return dict(field.get("items", field).get("properties", {}))
