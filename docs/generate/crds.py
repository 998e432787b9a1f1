"""Describes the fields of the Kubernetes resources from their schemas."""

from collections.abc import Iterator
from typing import Any, Final, TypeAlias

import yaml

from docs.generate.markdown import format_table
from sybline_operator.names import KIND
from sybline_operator.resource.definitions import build_crds

_Schema: TypeAlias = dict[str, Any]
_PARTS: Final = ("spec", "status")
_HEAD: Final = ("field", "type", "default", "meaning")
_COMMON_USES: Final = 4  # A field that so many kinds have with the same schema is described once.
_SHARED_FIELDS: Final = 3  # An object that has so many fields of an earlier one only names them.


def describe_cluster() -> Iterator[str]:
    """Yield the fields of a SyblineCluster."""
    for part in _PARTS:
        yield f"## {part}"
        yield format_table(_HEAD, _list_fields(_read_fields(build_crds()[KIND], part), "", {}))


def describe_resources() -> Iterator[str]:
    """Yield the fields of the other kinds. Those that most of them have stand once, at the end."""
    kinds = {kind: crd for kind, crd in build_crds().items() if kind != KIND}
    common = {part: _find_common([_read_fields(crd, part) for crd in kinds.values()]) for part in _PARTS}
    for kind, crd in kinds.items():
        for part in _PARTS:
            fields = _read_fields(crd, part)
            own = {name: field for name, field in fields.items() if common[part].get(name) != field}
            yield f"## {kind} {part}"
            if own:
                yield format_table(_HEAD, _list_fields(own, "", {part: own}))
            if shared := [f"`{name}`" for name in fields if name not in own]:
                yield f"It has these [common fields](#common-fields-of-{part}): {', '.join(shared)}."
    for part in _PARTS:
        yield f"## Common fields of {part}"
        yield format_table(_HEAD, _list_fields(common[part], "", {}))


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
        if twin := next((other for other, known in seen.items() if known == inner and len(inner) > 1), None):
            yield f"`{prefix}{name}`", kind, default, f"{meaning} Its fields are those of `{twin}`."
            continue
        source, shared = _find_shared(inner, seen)
        if shared:
            meaning += f" It also has these fields of `{source}`: {', '.join(f'`{each}`' for each in shared)}."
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
    return kind, "" if default == "{}" else f"`{default}`", field.get("description", "")


def _read_inner_fields(field: _Schema) -> dict[str, _Schema]:
    return dict(field.get("items", field).get("properties", {}))
