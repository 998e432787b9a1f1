"""The base of all parts of the spec, and the types that they share. Pure."""

from datetime import timedelta
from typing import Annotated, Any, Final
from zoneinfo import ZoneInfo, ZoneInfoNotFoundError

from pydantic import AfterValidator, BaseModel, BeforeValidator, ConfigDict
from pydantic.alias_generators import to_camel

_SECONDS: Final = {"h": 3600, "m": 60, "s": 1}


def parse_duration(text: Any) -> Any:
    """Convert "2160h", "30m" or "10s" to a time. Pydantic rejects everything else."""
    if isinstance(text, str) and text[:-1].isdecimal() and text[-1:] in _SECONDS:
        return timedelta(seconds=int(text[:-1]) * _SECONDS[text[-1]])
    return text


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
