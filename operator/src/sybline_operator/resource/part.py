"""The base of all parts of the spec. Pure."""

from pydantic import BaseModel, ConfigDict
from pydantic.alias_generators import to_camel


class Part(BaseModel):
    """A section of the spec, whose keys are in camel case."""

    model_config = ConfigDict(frozen=True, extra="ignore", alias_generator=to_camel, populate_by_name=True)


class SecretKeyRef(Part):
    """A value in a Secret of the namespace. Each use has its own default for the key."""

    name: str
    key: str
