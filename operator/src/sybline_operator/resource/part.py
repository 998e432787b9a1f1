"""The base of all parts of the spec, and the types that they share. Pure."""

from datetime import timedelta
from typing import Annotated, Any
from zoneinfo import ZoneInfo, ZoneInfoNotFoundError

from pydantic import AfterValidator, BaseModel, BeforeValidator, ConfigDict
from pydantic.alias_generators import to_camel

from sybline.util.durations import parse_duration_ms


def parse_duration(text: Any) -> Any:
    """Convert a text such as "2160h" to a time. Pydantic rejects everything else."""
    milliseconds = parse_duration_ms(text) if isinstance(text, str) else None
    return text if milliseconds is None else timedelta(milliseconds=milliseconds)


Duration = Annotated[timedelta, BeforeValidator(parse_duration)]


def _check_zone(name: str) -> str:
    try:
        ZoneInfo(name)
    except (ZoneInfoNotFoundError, ValueError, OSError) as error:  # OSError: a directory of zones
        raise ValueError(f"{name!a} is not a time zone, such as Europe/Berlin") from error
    return name


TimeZone = Annotated[str, AfterValidator(_check_zone)]


class Part(BaseModel):
    """A section of the spec, whose keys are in camel case."""

    model_config = ConfigDict(frozen=True, extra="ignore", alias_generator=to_camel, populate_by_name=True)


class SecretKeyRef(Part):
    """A value in a Secret of the namespace. Each use has its own default for the key."""

    name: str
    key: str
