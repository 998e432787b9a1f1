"""Loads settings: collects, parses and validates them, and reports all problems at once.

The precedence is command line, environment, file, optional file, container image default, built-in default. This module
reads the configuration files and the secret files.
"""

import hashlib
import math
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Final, NamedTuple

from pydantic import SecretStr, ValidationError
from pydantic_core import ErrorDetails

from sybline import limits
from sybline.addresses import split_address
from sybline.config.compat.original_names import (
    NAMES,
    check_member_id_is_set,
    implied_bootstrap_setting,
    read_legacy_variables,
)
from sybline.config.compat.stored_paths import DATA_KEY, resolve_legacy_paths
from sybline.config.keys import KEYS, value_of, with_values
from sybline.config.problems import UNKNOWN_KEY, ConfigError, format_invalid_value
from sybline.config.settings import Settings
from sybline.config.sources import (
    ALTERNATIVES,
    CONFIG_VARIABLE,
    RawSetting,
    SourceValues,
    merge_sources,
    read_config_file,
    read_defaults,
    read_environment,
    read_overrides,
    read_tree,
    read_yaml,
)
from sybline.config.validation import find_conflicts, format_missing_key
from sybline.config.values import SECRET_FILE_BYTES_MAX, read_secret_text
from sybline.util.text import trim, trim_path

# Placeholders for invalid values, so that the other keys can be validated. Rules about invalid keys are skipped.
_PLACEHOLDERS: Final[Mapping[str, str | Mapping[str, str]]] = {
    "member.id": "1",
    "member.peers": {str(limits.MEMBER_ID_MAX): "stand.in"},
}
_STORE: Final = "sessions.store"
_FOR_TLS: Final = ("tls.", "metrics.", "member.cluster_id")
PLAIN_TEXT_WARNING = "TLS is off: clients and members communicate in plaintext"


def optional_config_path(file: Path) -> Path:
    """Return the path of `FILE.optional`, which supplements the configuration file `FILE`.

    Its unknown keys are warnings. So a tool such as the operator can provide new settings without knowing which
    release a member runs.
    """
    return Path(f"{file}.optional")


class ConfigContents(NamedTuple):
    """The contents of the configuration file and of its optional file."""

    main: bytes = b""
    optional: bytes = b""


@dataclass(frozen=True, slots=True)
class Source:
    """The sources of a member's settings. The file may be reloaded while the member runs."""

    file: Path | None
    environment: Mapping[str, str] = field(repr=False)  # It may contain secrets.
    overrides: Mapping[str, str]
    is_partial: bool = False  # See `load_settings`.

    def read(self) -> ConfigContents:
        """Return the current contents of the files.

        Raises:
            ConfigError: no file was given, or it cannot be read.
        """
        if self.file is None:
            raise ConfigError(("no configuration file was given",))
        optional = optional_config_path(self.file)
        return ConfigContents(read_config_file(self.file), read_config_file(optional) if optional.exists() else b"")

    def load(self, content: ConfigContents) -> "LoadedSettings":
        """Return the settings for these file contents.

        Raises:
            ConfigError: the settings are invalid. It lists every problem.
        """
        try:
            reading = SourceValues() if self.file is None else _read_files(self.file, content)
        except ConfigError as error:
            reading = _source_values_from_read_error(error)
        return _merge_and_validate(self, content, reading)


@dataclass(frozen=True, slots=True)
class LoadedSettings:
    """Validated settings, with their source and warnings."""

    settings: Settings
    warnings: tuple[str, ...]
    names: Mapping[str, str]  # The name under which each explicit key was set.
    source: Source
    content: ConfigContents = field(repr=False)
    # For each secret with surrounding whitespace, the values that release 0.1.0 may have read: first from this source,
    # then from the other kind (variable or file). Stored hashes still use them.
    earlier_secrets: Mapping[str, tuple[str, ...]] = field(default_factory=dict, repr=False)

    @property
    def sha256(self) -> str:
        """Return the hex digest of the file, or "" if there is no file."""
        return "" if self.source.file is None else hashlib.sha256(self.content.main).hexdigest()


def load_settings(
    path: Path | None,
    environment: Mapping[str, str],
    overrides: Mapping[str, str] | None = None,
    *,
    is_partial: bool = False,
) -> LoadedSettings:
    """Return the settings of a member. Without `path`, SYBLINE_CONFIG names the file.

    With `is_partial`, they need not suffice to start a member: no secret file is read, and each key is validated alone.

    Raises:
        ConfigError: the settings are invalid. It lists every problem.
    """
    written = str(path or environment.get(CONFIG_VARIABLE, ""))
    path = trim_path(written) if trim(written) else None
    source = Source(path, environment, overrides or {}, is_partial)
    if path is None:
        return source.load(ConfigContents())
    try:
        content = source.read()
    except ConfigError as error:
        return _merge_and_validate(source, ConfigContents(), _source_values_from_read_error(error))
    return source.load(content)


def validate_settings_tree(tree: Mapping[str, Any], *, under: str) -> Settings:
    """Return the settings that a file with this tree would yield, without reading secret files.

    `under` is the path of the tree in its document, which error messages use as a prefix.

    Raises:
        ConfigError: the settings are invalid. It lists every problem.
    """
    given, problems = merge_sources([read_tree(tree, under)])
    settings, wrong, found = _parse_settings(given, unusable=frozenset())
    problems += [*found, *_find_conflicts(settings, given, wrong)]
    if problems:
        raise ConfigError(tuple(problems))
    return settings


def _read_files(file: Path, content: ConfigContents) -> SourceValues:
    """Return the keys of the configuration file, and those of the optional file that it does not set."""
    reading, optional = read_yaml(file, content.main), read_yaml(optional_config_path(file), content.optional)
    reading.warnings += [f"{each} (ignored)" for each in optional.problems if UNKNOWN_KEY in each]
    reading.given = {**optional.given, **reading.given}
    reading.problems += [each for each in optional.problems if UNKNOWN_KEY not in each]
    reading.unusable |= optional.unusable
    return reading


def _source_values_from_read_error(error: ConfigError) -> SourceValues:
    return SourceValues(problems=list(error.problems), is_unread=True)


def _merge_and_validate(source: Source, content: ConfigContents, file: SourceValues) -> LoadedSettings:
    own = read_environment(source.environment, also_known=NAMES)
    defaults = read_defaults(source.environment)
    overrides = read_overrides(source.overrides)
    store = next((each.given[_STORE] for each in (overrides, own, file, defaults) if _STORE in each.given), None)
    original = read_legacy_variables(source.environment, with_redis=store is not None and store.value == "redis")
    given, problems = merge_sources([defaults, implied_bootstrap_setting(original), file, original, own, overrides])
    problems += [] if file.is_unread else check_member_id_is_set(given)
    choice = resolve_legacy_paths(given, overriding=_find_legacy_image_data_dir(given, defaults, file))
    given = choice.given
    problems += choice.problems
    settings, wrong, found = _parse_settings(
        given, unusable=frozenset((file.unusable | original.unusable) - given.keys())
    )
    settings, lowered = _clamp_heartbeat(settings, given, wrong)
    problems += found
    earlier_secrets: dict[str, tuple[str, ...]] = {
        key: (each.untrimmed, _without_line_break(each.untrimmed))
        for key, each in given.items()
        if KEYS[key].is_secret and each.untrimmed
    }
    if not source.is_partial:
        settings, unreadable, found = _read_secret_files(settings, given, earlier_secrets)
        problems += [*found, *([] if file.is_unread else _find_conflicts(settings, given, wrong | unreadable))]
    warnings = (
        *file.warnings,
        *original.warnings,
        *_overridden_variable_warnings(original.given, own.given),
        *choice.warnings,
        *lowered,
        *(() if settings.development or settings.tls.enabled or file.is_unread else (PLAIN_TEXT_WARNING,)),
    )
    if problems:
        has_valid_tls = not (file.is_unread or any(key.startswith(_FOR_TLS) for key in wrong))
        raise ConfigError(tuple(problems), warnings=warnings, settings=settings if has_valid_tls else None)
    return LoadedSettings(
        settings=_with_peer_ports(settings),
        warnings=warnings,
        names={key: each.name for key, each in given.items()},
        source=source,
        content=content,
        earlier_secrets=earlier_secrets,
    )


def _find_conflicts(settings: Settings, given: Mapping[str, RawSetting], wrong: frozenset[str]) -> list[str]:
    """Return the conflicts between keys, skipping keys that are invalid by themselves."""
    return [
        problem.text
        for problem in find_conflicts(settings, lambda key: _name_as_written(key, given))
        if not problem.keys & wrong
    ]


def _overridden_variable_warnings(original: Mapping[str, RawSetting], own: Mapping[str, RawSetting]) -> list[str]:
    """Return a warning for each variable of an earlier version that a newer name overrides."""
    return [
        f"{original[key].name}: has no effect: {own[key].name} is set, too"
        for key in original
        if key in own and original[key].value != own[key].value
    ]


def _find_legacy_image_data_dir(
    given: Mapping[str, RawSetting], defaults: SourceValues, file: SourceValues
) -> RawSetting | None:
    """Return the image's default data directory if release 0.1.0 would have preferred it to the user's setting."""
    chosen = given.get(DATA_KEY)
    was_weaker = chosen is not None and (chosen is file.given.get(DATA_KEY) or chosen.name == "RAFT_VOL_DIR")
    return defaults.given.get(DATA_KEY) if was_weaker else None


def _clamp_heartbeat(
    settings: Settings, given: Mapping[str, RawSetting], wrong: frozenset[str]
) -> tuple[Settings, tuple[str, ...]]:
    """Shorten a heartbeat interval that is too long for the election timeout. Return the settings and warnings.

    Only the default and a value from the legacy variable HEARTBEAT_TIMEOUT are adjusted.
    """
    key, election = "raft.heartbeat_s", settings.raft.election_timeout_s
    beats = limits.HEARTBEATS_PER_ELECTION_MIN
    most = math.floor(1000 * election / beats) / 1000
    if beats * most > election:  # Floating-point rounding can cause this.
        most -= 0.001
    is_earlier = key in given and given[key].name == "HEARTBEAT_TIMEOUT"
    is_chosen = key in given and not is_earlier
    if settings.raft.heartbeat_s <= most or is_chosen or wrong & {key, "raft.election_timeout_s"}:
        return settings, ()
    warning = (
        f"HEARTBEAT_TIMEOUT: {settings.raft.heartbeat_s:g} is more than 1/{beats} of "
        f"{_name_as_written('raft.election_timeout_s', given)}, {election:g}; {most:g} is used"
    )
    return with_values(settings, {key: most}), (warning,) if is_earlier else ()


def _name_as_written(key: str, given: Mapping[str, RawSetting]) -> str:
    return given[key].name if key in given else key


# --- parsing ---
def _parse_settings(
    given: Mapping[str, RawSetting], *, unusable: frozenset[str]
) -> tuple[Settings, frozenset[str], list[str]]:
    """Return settings, the keys that could not be parsed (they keep their defaults), and the problems.

    `unusable` holds the keys that were already reported as invalid.
    """
    problems: list[str] = []
    wrong = set(unusable)
    try:
        settings = Settings.model_validate(_build_tree(given))
        if not unusable:
            return settings, frozenset(), []
    except ValidationError as error:
        for details in error.errors(include_url=False, include_context=False):
            key = ".".join(str(part) for part in details["loc"][:2])
            wrong.add(key)
            problems.append(_describe_validation_error(key, details, given))
    usable = {key: each for key, each in given.items() if key not in wrong}
    usable |= {key: RawSetting(key, value) for key, value in _PLACEHOLDERS.items() if key in wrong}
    return Settings.model_validate(_build_tree(usable)), frozenset(wrong), problems


def _build_tree(given: Mapping[str, RawSetting]) -> dict[str, Any]:
    tree: dict[str, Any] = {"member": {}}
    for key, each in given.items():
        section, _, name = key.rpartition(".")
        (tree.setdefault(section, {}) if section else tree)[name] = each.value
    return tree


def _describe_validation_error(key: str, details: ErrorDetails, given: Mapping[str, RawSetting]) -> str:
    allowed = KEYS[key].allowed
    if details["type"] == "missing":
        return format_missing_key(key, f"allowed: {allowed}")
    return format_invalid_value(given[key].name, details["input"], allowed, is_secret=KEYS[key].is_secret)


# --- secret files ---
def _read_secret_files(
    settings: Settings, given: Mapping[str, RawSetting], earlier_secrets: dict[str, tuple[str, ...]]
) -> tuple[Settings, frozenset[str], list[str]]:
    """Return the settings with their secret files read, the keys whose file is unusable, and the problems.

    For a secret with surrounding whitespace, add the values that release 0.1.0 may have read to `earlier_secrets`.
    """
    problems, wrong = [], set()
    for key, file_key in ALTERNATIVES.items():
        path = value_of(settings, file_key)
        if path is None or (key == "admin.password" and settings.admin.generate_password):
            continue
        try:
            text = _read_secret(Path(str(path)))
        except OSError as error:
            reason = error.strerror
        except ValueError as error:
            reason = str(error)
        else:
            secret = trim(text)
            settings = with_values(settings, {key: SecretStr(secret)})
            if text != secret:
                earlier_secrets[key] = (_without_line_break(text), text)
            continue
        problems.append(f"{_name_as_written(file_key, given)}: {str(path)!a} cannot be used: {reason}")
        wrong |= {key, file_key}
    return settings, frozenset(wrong), problems


def _read_secret(path: Path) -> str:
    """Return the text of a file that holds a secret.

    Raises:
        OSError: it cannot be read.
        ValueError: it does not hold a secret.
    """
    with path.open("rb") as file:
        return read_secret_text(file.read(SECRET_FILE_BYTES_MAX + 1))


def _without_line_break(text: str) -> str:
    return text.removesuffix("\n").removesuffix("\r")


def _with_peer_ports(settings: Settings) -> Settings:
    """Return settings in which every peer address has a port, by default this member's peer port."""
    peers = {}
    for member, address in settings.member.peers.items():
        host, port = split_address(address)
        peers[member] = f"{host}:{port or settings.listen.peer_port}"
    return with_values(settings, {"member.peers": peers})
