"""Reads raw settings from the file, the environment and the command line, each with the name used there.

Only the structure is checked here: valid YAML and known keys. Values stay text until `settings` parses them, so `0123`
or `no` mean the same in every source. Surrounding whitespace is trimmed, and an empty value counts as unset.
"""

import re
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Final

from sybline import limits
from sybline.config.keys import KEYS, PREFIX, SECTIONS, environment_variable_of
from sybline.config.problems import ConfigError, format_unknown_key, quote_value
from sybline.documents.document import DocumentError, KeyPath, redact_value_in_key
from sybline.documents.yaml_reader import read_json_or_yaml
from sybline.queue_options.setting_names import STORED_SETTINGS, stored_setting_name
from sybline.util.text import trim

CONFIG_VARIABLE: Final = "SYBLINE_CONFIG"
_CLIENT_VARIABLE: Final = "SYBLINE_URL"  # Clients read this variable; it is not a member setting.
# The prefix for defaults that a container image or package provides. Anything that the user sets overrides them.
DEFAULT_PREFIX: Final = f"{PREFIX}DEFAULT__"
# These pairs are mutually exclusive. The source with the highest precedence decides.
ALTERNATIVES: Final[Mapping[str, str]] = {
    "peer.secret": "peer.secret_file",
    "admin.password": "admin.password_file",
    "passwords.pepper": "passwords.pepper_file",
    "redis.password": "redis.password_file",
    "redis.sentinel_password": "redis.sentinel_password_file",
}
_IN_POD: Final = "KUBERNETES_SERVICE_HOST"  # Kubernetes sets it in every pod, where clients use a Service.
_SHOWN_KEY_CHARACTERS_MAX: Final = 80
_NAMES: Final = tuple(key.name for key in KEYS.values())
_BY_VARIABLE: Final = {environment_variable_of(name): path for path, key in KEYS.items() for name in (key.name, path)}
# Variables that Kubernetes adds to every pod for each Service of its namespace, and Docker for each linked container.
_LINKED_ADDRESS: Final = re.compile(r"(?:tcp|udp|sctp)://.*")
_SERVICE_LINK: Final = re.compile(
    r"SYBLINE_(?:\w+_)?(?:SERVICE_HOST|SERVICE_PORT(?:_\w+)?|PORT_\d+_(?:TCP|UDP|SCTP)(?:_\w+)?)"
)


@dataclass(frozen=True, slots=True)
class RawSetting:
    """A raw value, the name under which it was set, and the untrimmed text if that differs."""

    name: str
    value: str | Mapping[str, str] = field(repr=False)  # It may be a secret.
    untrimmed: str = field(default="", repr=False)

    @classmethod
    def read(cls, name: str, text: str) -> "RawSetting":
        """Build a `RawSetting` by trimming the text of the setting `name`. The value may be empty."""
        value = trim(text)
        return cls(name, value, "" if text == value else text)


@dataclass(slots=True)
class SourceValues:
    """The raw settings, errors and warnings from one source, such as the file or the environment."""

    given: dict[str, RawSetting] = field(default_factory=dict)
    problems: list[str] = field(default_factory=list)
    warnings: list[str] = field(default_factory=list)
    unusable: set[str] = field(default_factory=set)  # The keys whose value has the wrong structure.
    is_unread: bool = False  # The source could not be read, so it might set any key.

    def record_value(self, key: str, name: str, text: str) -> None:
        """Record the value of a key, unless it is empty."""
        given = RawSetting.read(name, text)
        if not given.value:
            return
        earlier = self.given.get(key)
        if earlier is not None and key in STORED_SETTINGS.values():
            self.problems.append(f"{earlier.name}, {name}: these are two names of one setting; give only one")
        self.given[key] = given


def merge_sources(readings: Sequence[SourceValues]) -> tuple[dict[str, RawSetting], list[str]]:
    """Merge the values and problems of several sources. Later sources override earlier ones."""
    merged: dict[str, RawSetting] = {}
    problems = []
    for reading in readings:
        problems += reading.problems
        for plain, file in ALTERNATIVES.items():
            if plain in reading.given and file in reading.given:
                names = f"{reading.given[plain].name}, {reading.given[file].name}"
                problems.append(f"{names}: give only one of the two")
            if plain in reading.given or file in reading.given:
                merged.pop(plain, None)
                merged.pop(file, None)
        merged.update(reading.given)
    return merged, problems


# --- environment and command line ---
def read_environment(environment: Mapping[str, str], also_known: frozenset[str]) -> SourceValues:
    """Return the keys set as SYBLINE_<SECTION>__<KEY>; `also_known` names are read elsewhere."""
    reading = SourceValues()
    for name, value in environment.items():
        is_read_elsewhere = (
            name in also_known or name in (CONFIG_VARIABLE, _CLIENT_VARIABLE) or name.startswith(DEFAULT_PREFIX)
        )
        if not name.startswith(PREFIX) or is_read_elsewhere or is_kubernetes_service_link(name, value):
            continue
        if name in _BY_VARIABLE:
            reading.record_value(_BY_VARIABLE[name], name, value)
        else:
            known = (*_BY_VARIABLE, *also_known, CONFIG_VARIABLE)
            reading.problems.append(format_unknown_key(name, name, known))
    return reading


def read_defaults(environment: Mapping[str, str]) -> SourceValues:
    """Return the keys set as SYBLINE_DEFAULT__<SECTION>__<KEY>, and the defaults for a Kubernetes pod."""
    reading = SourceValues()
    if _IN_POD in environment:
        reading.record_value("grpc.shared_address", _IN_POD, "true")
    for name, value in environment.items():
        if name.startswith(DEFAULT_PREFIX):
            key = PREFIX + name.removeprefix(DEFAULT_PREFIX)
            if key in _BY_VARIABLE:
                reading.record_value(_BY_VARIABLE[key], name, value)
            else:
                reading.problems.append(format_unknown_key(name, key, _BY_VARIABLE))
    return reading


def read_overrides(overrides: Mapping[str, str]) -> SourceValues:
    """Return the keys set on the command line. Secrets are rejected, because the process list shows them."""
    reading = SourceValues()
    for written, value in overrides.items():
        name, path = f"--set {written}", stored_setting_name(written)
        if path not in KEYS:
            reading.problems.append(format_unknown_key(name, path, _NAMES))
        elif KEYS[path].is_secret:
            advice = f"use {ALTERNATIVES[path]}"
            reading.problems.append(f"{name}: a secret on the command line shows in the process list; {advice}")
        else:
            reading.record_value(path, name, value)
    return reading


def is_kubernetes_service_link(name: str, value: str) -> bool:
    """Return whether a variable is a service link, such as SERVER_PORT=tcp://10.96.14.3:80 for a Service `server`."""
    is_port_address = name.endswith("_PORT") and _LINKED_ADDRESS.fullmatch(value) is not None
    return is_port_address or ("__" not in name and _SERVICE_LINK.fullmatch(name) is not None)


# --- file ---
def read_config_file(path: Path) -> bytes:
    """Return the content of a configuration file.

    Raises:
        ConfigError: it cannot be read, or is too large.
    """
    try:
        with path.open("rb") as file:
            raw = file.read(limits.CONFIG_FILE_BYTES_MAX + 1)
    except OSError as error:
        raise ConfigError((f"{path}: cannot be read: {error.strerror}",)) from error
    if len(raw) > limits.CONFIG_FILE_BYTES_MAX:
        raise ConfigError((f"{path}: larger than {limits.CONFIG_FILE_BYTES_MAX} bytes",))
    return raw


def read_yaml(path: Path, content: bytes) -> SourceValues:
    """Return the keys in the content of a YAML or JSON file.

    Raises:
        ConfigError: the content cannot be parsed.
    """
    try:
        document = read_json_or_yaml(content, path.name)
    except DocumentError as error:
        raise ConfigError((error.describe(path),)) from error
    reading = SourceValues()
    if document.value is not None:
        _TreeReader(reading, lambda key, at: f"{key} ({path} line {document.find_line(at)})").read(
            document.value, str(path)
        )
    return reading


def read_tree(tree: Mapping[str, Any], under: str) -> SourceValues:
    """Read settings from a mapping embedded in another document. `under` is its path there, for error messages."""
    reading = SourceValues()
    _TreeReader(reading, lambda key, _at: f"{under}.{key}").read(tree, under)
    return reading


def _as_text(value: object) -> str | None:
    """Return a scalar as text, or None for a mapping or a list."""
    if isinstance(value, Mapping | list | tuple):
        return None
    if isinstance(value, bool):
        return str(value).lower()
    return "" if value is None else str(value)


class _TreeReader:
    """Collects the settings of a parsed document into `SourceValues`, and reports unknown keys."""

    def __init__(self, reading: SourceValues, name_of: Callable[[str, KeyPath], str]) -> None:
        """`name_of` converts a key's path in the document to its name in error messages."""
        self._reading = reading
        self._name_of = name_of

    def read(self, root: object, whole: str) -> None:
        for name, value in self._mapping_items(root, whole, "sections"):
            if name not in SECTIONS:
                self._read_setting((name,), value)
            elif value is not None:
                for key, inner in self._mapping_items(value, self._name_of(name, (name,)), "keys"):
                    self._read_setting((name, key), inner)

    def _read_setting(self, path: tuple[str, ...], value: object) -> None:
        written, given = ".".join(path), self._reading.given
        key = stored_setting_name(written)
        if key not in KEYS:
            known = _NAMES if "." in key else (*SECTIONS, *_NAMES)
            shown = redact_value_in_key(key)[:_SHOWN_KEY_CHARACTERS_MAX]
            name = self._name_of(shown if shown.isprintable() and shown.isascii() else ascii(shown), path)
            self._reading.problems.append(format_unknown_key(name, shown, known))
            return
        name, text = self._name_of(written, path), _as_text(value)
        if key in given:
            self._reading.problems.append(f"{name}: given twice")
        elif text is not None:
            self._reading.record_value(key, name, text)
        elif key == "member.peers":
            addresses = dict(self._peer_addresses(value, name))
            if isinstance(value, Mapping):
                given[key] = RawSetting(name, addresses)
            else:
                self._reading.unusable.add(key)
        else:
            self._reading.unusable.add(key)
            self._reading.problems.append(f"{name}: one value is expected; allowed: {KEYS[key].allowed}")

    def _peer_addresses(self, group: object, name: str) -> Iterator[tuple[str, str]]:
        for member, value in self._mapping_items(group, name, "members"):
            if (text := _as_text(value)) is not None:
                yield member, trim(text)
            else:
                self._reading.problems.append(f"{name}: member {quote_value(member)} needs one address")

    def _mapping_items(self, group: object, name: str, kind: str) -> Iterator[tuple[str, object]]:
        if isinstance(group, Mapping):
            yield from ((str(key), value) for key, value in group.items())
        else:
            self._reading.problems.append(f"{name}: a group of {kind} is expected")
