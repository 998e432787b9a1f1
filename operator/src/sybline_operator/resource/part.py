"""The base class and shared field types of the custom resources' pydantic models. Pure."""

from datetime import timedelta
from typing import Annotated, Any, ClassVar
from zoneinfo import ZoneInfo, ZoneInfoNotFoundError

from pydantic import AfterValidator, BaseModel, BeforeValidator, ConfigDict, Field
from pydantic.alias_generators import to_camel

from sybline.util.durations import parse_duration_ms
from sybline_operator.resource.schema import Rule, Schema, field


def parse_duration(text: Any) -> Any:
    """Convert a string such as "2160h" to a timedelta. Other values are passed through for pydantic to validate."""
    milliseconds = parse_duration_ms(text) if isinstance(text, str) else None
    return text if milliseconds is None else timedelta(milliseconds=milliseconds)


Duration = Annotated[timedelta, BeforeValidator(parse_duration)]


def _check_time_zone(name: str) -> str:
    try:
        ZoneInfo(name)
    except (ZoneInfoNotFoundError, ValueError, OSError) as error:  # OSError: a directory of zones
        raise ValueError(f"{name!a} is not an IANA time zone name, such as Europe/Berlin") from error
    return name


TimeZone = Annotated[str, AfterValidator(_check_time_zone)]


Int64 = Annotated[int, Schema(format="int64")]
Positive = Annotated[int, Field(ge=1), Schema(minimum=1)]
Time = Annotated[str, Schema(format="date-time")]
ObjectName = Annotated[str, Schema(min_length=1, max_length=253)]
Name = Annotated[str, Schema(max_length=255, pattern=r"^[^\x00-\x1f]+$")]  # Of an object in the broker.
DnsLabel = Annotated[str, Schema(max_length=63, pattern="^[a-z0-9]([-a-z0-9]*[a-z0-9])?$")]


class SchemaModel(BaseModel):
    """The base model for a section of a spec or status. Keys are camelCase, and the CRD schema is derived from it."""

    # Some parts only describe a schema, so validators are built when they are first used.
    model_config = ConfigDict(
        frozen=True, extra="ignore", alias_generator=to_camel, populate_by_name=True, defer_build=True
    )
    rules: ClassVar[tuple[Rule, ...]] = ()


class SchemaModelWithExtraFields(SchemaModel):
    """A spec section that allows extra Kubernetes fields, which the API server preserves without validation."""

    model_config = ConfigDict(extra="allow")


class SecretKeyRef(SchemaModel):
    """A reference to a key of a Secret in the same namespace. Subclasses define the default key."""

    name: ObjectName = field("Name of the Secret.")
    key: str
