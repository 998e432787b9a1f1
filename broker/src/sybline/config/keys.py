"""Access to settings by "section.key", for reading sources, printing settings and generating the reference."""

from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Final, get_args

from pydantic import SecretStr
from pydantic.fields import FieldInfo

from sybline.config import values
from sybline.config.settings import Section, Settings
from sybline.queue_options.setting_names import documented_setting_name

PREFIX: Final = "SYBLINE_"  # The prefix of every environment variable.


@dataclass(frozen=True, slots=True)
class Key:
    """The metadata of one setting."""

    path: str
    allowed: str
    purpose: str
    default: str  # It is empty if there is no default.
    is_required: bool
    is_secret: bool
    is_path: bool
    is_live: bool  # A change applies without a restart.
    is_common: bool  # The setting is cluster-wide.

    @property
    def name(self) -> str:
        """Return the documented name. For queue limits it differs from the stored `path`; users may write either."""
        return documented_setting_name(self.path)

    @property
    def environment_name(self) -> str:
        """Return the name of this setting's environment variable."""
        return environment_variable_of(self.name)


def environment_variable_of(name: str) -> str:
    """Return the environment variable for a name of a setting."""
    return PREFIX + name.upper().replace(".", "__")


def format_setting_value(value: object) -> str:
    """Return a value as users write it, "" for no value. Secrets stay hidden."""
    match value:
        case SecretStr():
            return "(set)" if value.get_secret_value() else ""
        case bool():
            return str(value).lower()
        case float():
            return f"{value:.10g}"
        case Mapping():
            return ",".join(f"{member}={address}" for member, address in sorted(value.items()))
        case None:
            return ""
    return str(value)


def value_of(settings: Settings, path: str) -> object:
    """Return the value of the key "section.key"."""
    found: object = settings
    for part in path.split("."):
        found = getattr(found, part)
    return found


def with_values(settings: Settings, chosen: Mapping[str, object]) -> Settings:
    """Return a copy of `settings` with the `chosen` values, which are keyed by "section.key"."""
    for path, value in chosen.items():
        section, _, name = path.partition(".")
        changed = getattr(settings, section).model_copy(update={name: value})
        settings = settings.model_copy(update={section: changed})
    return settings


def _build_key(path: str, field: FieldInfo) -> Key:
    return Key(
        path=path,
        allowed=next(each.text for each in field.metadata if isinstance(each, values.AllowedValues)),
        purpose=field.description or "",
        default="" if field.is_required() else format_setting_value(field.default),
        is_required=field.is_required(),
        is_secret=isinstance(field.default, SecretStr),
        is_path=Path in (field.annotation, *get_args(field.annotation)),
        is_live=values.LIVE in field.metadata,
        is_common=values.COMMON in field.metadata,
    )


def _list_keys() -> dict[str, Key]:
    keys = []
    for name, field in Settings.model_fields.items():
        section = field.annotation
        if isinstance(section, type) and issubclass(section, Section):
            keys += [_build_key(f"{name}.{n}", f) for n, f in section.model_fields.items()]
        else:
            keys.append(_build_key(name, field))
    return {key.path: key for key in keys}


KEYS: Final[Mapping[str, Key]] = _list_keys()
SECTIONS: Final = frozenset(path.partition(".")[0] for path in KEYS if "." in path)
