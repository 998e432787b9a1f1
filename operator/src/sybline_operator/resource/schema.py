"""Derives the OpenAPI schema of a CRD from the pydantic models of its spec and status. Pure.

The API server enforces the keywords and rules. Pydantic checks only the types, so that the operator can still read a
resource that another version of the CRD has accepted.
"""

from collections.abc import Sequence
from datetime import timedelta
from types import NoneType, UnionType
from typing import Annotated, Any, Final, Literal, NamedTuple, TypedDict, Union, Unpack, get_args, get_origin

from pydantic import BaseModel, Field
from pydantic.alias_generators import to_camel
from pydantic.fields import FieldInfo

from sybline_operator.json_object import Json

_SCALARS: Final = {str: "string", timedelta: "string", int: "integer", float: "number", bool: "boolean"}
_ANY_FIELDS: Final = {"x-kubernetes-preserve-unknown-fields": True}
_EXTENSIONS: Final = ("list_type", "list_map_keys")


class Rule(NamedTuple):
    """A validation rule in CEL, and the error for a value that breaks it."""

    rule: str
    message: str


class Keywords(TypedDict, total=False):
    """OpenAPI schema keywords, in snake case."""

    format: str
    enum: list[str]
    pattern: str
    min_length: int
    max_length: int
    minimum: int
    maximum: int
    min_items: int
    max_items: int
    max_properties: int
    list_type: str
    list_map_keys: list[str]
    rules: Sequence[Rule]
    shape: Any  # The type whose schema a field has, if the operator passes its value on as JSON.
    # What the API server stores for an absent field; None is nothing. Default: the model's default, if that is a
    # number, a boolean or a text that is not empty.
    stored_default: Any


class Schema:
    """Attaches OpenAPI schema keywords to a type, as in `Annotated[str, Schema(max_length=63)]`."""

    def __init__(self, **keywords: Unpack[Keywords]) -> None:
        self.keywords = keywords


def field(description: str, default: Any = ..., *, alias: str | None = None, **keywords: Unpack[Keywords]) -> Any:
    """Declare a field of a model. Without a default, it is required."""
    extra: Json = {"schema": Schema(**keywords)}
    return Field(default, description=description, alias=alias, json_schema_extra=extra)


def schema_of(kind: Any, keywords: Keywords | None = None) -> Json:
    """Return the structural schema of a type. `keywords` override those that the type has."""
    given: Json = dict(keywords or {})
    kind = given.pop("shape", kind)
    origin, arguments = get_origin(kind), [each for each in get_args(kind) if each is not NoneType]
    if origin is Annotated:
        schema = schema_of(arguments[0], _merge_keywords(arguments[1:]))
    elif origin in (Union, UnionType) and len(arguments) == 1:
        schema = schema_of(arguments[0])
    elif origin in (Union, UnionType) and arguments == [int, str]:
        schema = {"x-kubernetes-int-or-string": True, "anyOf": [schema_of(each) for each in arguments]}
    elif origin is Literal:
        schema = {"type": "string", "enum": [each for each in arguments if each]}  # "" stands for an absent field.
    elif origin is list:
        schema = {"type": "array", "items": schema_of(arguments[0])}
    elif origin is dict:
        values = _ANY_FIELDS if arguments[1] is Any else {"additionalProperties": schema_of(arguments[1])}
        schema = {"type": "object", **values}
    elif kind in _SCALARS:
        schema = {"type": _SCALARS[kind]}
    else:
        schema = _model_schema(kind)
    if rules := given.pop("rules", ()):
        schema["x-kubernetes-validations"] = [each._asdict() for each in rules]
    if (default := given.pop("stored_default", None)) is not None:
        schema["default"] = default
    for key, value in given.items():
        schema[f"x-kubernetes-{key.replace('_', '-')}" if key in _EXTENSIONS else to_camel(key)] = value
    return schema


def _merge_keywords(annotations: Sequence[object]) -> Keywords:
    keywords: Keywords = {}
    for each in annotations:
        if isinstance(each, Schema):
            keywords |= each.keywords
    return keywords


def _model_schema(model: type[BaseModel]) -> Json:
    fields = {info.alias or name: info for name, info in model.model_fields.items()}
    required = [name for name, info in fields.items() if info.is_required()]
    rules = [each._asdict() for each in getattr(model, "rules", ())]
    return {
        "type": "object",
        **({"required": required} if required else {}),
        **(_ANY_FIELDS if model.model_config.get("extra") == "allow" else {}),
        **({"x-kubernetes-validations": rules} if rules else {}),
        "properties": {name: _field_schema(info) for name, info in fields.items()},
    }


def _field_schema(info: FieldInfo) -> Json:
    extra = info.json_schema_extra if isinstance(info.json_schema_extra, dict) else {}
    keywords = _merge_keywords([*info.metadata, *extra.values()])
    if isinstance(info.default, timedelta):
        keywords.setdefault("stored_default", f"{info.default / timedelta(hours=1):g}h")
    elif isinstance(info.default, int | str) and info.default != "":
        keywords.setdefault("stored_default", info.default)
    return {"description": info.description, **schema_of(info.annotation, keywords)}
