"""Cluster-wide settings: their effective values, and where this member's own configuration differs.

The leader replicates the values in its configuration to all members; the cluster "adopts" them. A value that an
administrator sets at runtime overrides the adopted value (ADR-0012). Until all members support cluster-wide settings,
each uses its own configuration.
"""

import asyncio
from collections.abc import Callable
from typing import Final

import structlog
from pydantic import ValidationError

from sybline.config.keys import KEYS, format_setting_value, value_of, with_values
from sybline.config.problems import format_invalid_value
from sybline.config.settings import Settings
from sybline.queue_options import LIMITS, QueueOptions
from sybline.queue_options.setting_names import documented_setting_name
from sybline.service.context import ClusterWideSetting, InvalidSetting, SettingSource
from sybline.state_machine.machine import StateMachine
from sybline.state_machine.settings.common_settings import CommonSettings
from sybline.util.shell import format_command

log = structlog.get_logger(__name__)

COMMON_KEYS: Final = tuple(path for path, key in KEYS.items() if key.is_common)
_CHECK_S: Final = 60.0  # how often a member checks whether its configuration differs from the cluster


class EffectiveSettings:
    """The effective cluster-wide settings on this member."""

    def __init__(self, machine: Callable[[], StateMachine], own: Callable[[], Settings]) -> None:
        """`own` returns the member's own settings, which may change while it runs."""
        self._machine = machine
        self._own = own
        self._cache_key: tuple[CommonSettings, Settings] | None = None
        self._cached = own()

    def _merged_settings(self) -> Settings:
        """Return this member's settings, overridden by the cluster-wide values. Cached, as every fetch reads them."""
        common, own = self._machine().settings, self._own()
        if self._cache_key is None or self._cache_key[0] is not common or self._cache_key[1] is not own:
            self._cached = _with_cluster_values(own, common)
            self._cache_key = common, own
        return self._cached

    # --- for the API ---
    def token_ms(self) -> int:
        """Return how long a token is valid."""
        return int(self._merged_settings().sessions.token_duration_s * 1000)

    def lease_ms(self) -> int:
        """Return how long a fetched message is leased."""
        return int(self._merged_settings().queues.lease_s * 1000)

    def retention_grace_ms(self) -> int:
        """Return the delay before a reduced stream retention takes effect. Only the leader's value is used."""
        return int(self._own().queues.retention_grace_s * 1000)

    def queue_defaults(self) -> QueueOptions:
        """Return the options of a queue that is created without any."""
        settings = self._merged_settings()
        return QueueOptions.from_settings({each.setting: value_of(settings, each.setting) for each in LIMITS})

    def list_settings(self) -> list[ClusterWideSetting]:
        """Return all cluster-wide settings, sorted by name."""
        common, effective, own = self._machine().settings, self._merged_settings(), self._own()
        return [
            ClusterWideSetting(
                name, _setting_text(effective, name), _setting_text(own, name), _find_source(common, name)
            )
            for name in sorted(COMMON_KEYS)
        ]

    def normalize_value(self, name: str, text: str) -> str:
        """Validate a setting's value and return its stored form; see `check_value`."""
        return check_value(name, text)

    # --- for the member ---
    def local_values_to_replicate(self) -> tuple[tuple[str, str], ...]:
        """Return the (name, value) pairs in this member's configuration that differ from the replicated values.

        If this member is the leader, they are proposed as the new cluster-wide values.
        """
        adopted, own = self._machine().settings.adopted, self._own()
        values = {name: _setting_text(own, name) for name in COMMON_KEYS}
        return tuple((name, value) for name, value in values.items() if adopted.get(name) != value)

    def differences(self, *, leads: bool) -> tuple[str, ...]:
        """Describe each local setting that a cluster-wide value overrides, with the CLI command that resolves it.

        On the leader (`leads`), report only values set by an administrator. Other differences are transient, because
        the leader is about to replicate its own configuration.
        """
        return tuple(
            _describe_override(each)
            for each in self.list_settings()
            if each.value != each.own and not (leads and each.source is SettingSource.LEADER)
        )


async def log_overridden_settings(find: Callable[[], tuple[str, ...]]) -> None:
    """Log the overridden values of this member's configuration at startup and whenever they change. Never returns.

    A changed file reaches the members at different times, so a later difference is logged only if two consecutive
    checks find it.
    """
    logged: tuple[str, ...] = ()
    before = find()
    while True:
        now = find()
        if now == before != logged:
            logged = now
            if now:
                log.warning("settings_outweighed", differences=list(now))
            else:
                log.info("settings_agree_with_cluster")
        before = now
        await asyncio.sleep(_CHECK_S)


def check_value(name: str, text: str) -> str:
    """Validate the value of a cluster-wide setting, and return its stored form.

    Raises:
        InvalidSetting: the value is not allowed.
    """
    return format_setting_value(_parse_setting(name, text))


def _find_source(common: CommonSettings, name: str) -> SettingSource:
    if name in common.chosen:
        return SettingSource.ADMINISTRATOR
    return SettingSource.LEADER if name in common.adopted else SettingSource.MEMBER


def _with_cluster_values(own: Settings, common: CommonSettings) -> Settings:
    """Return the member's `own` settings, overridden by the cluster-wide values."""
    values = {}
    for name, text in {**common.adopted, **common.chosen}.items():
        if name in COMMON_KEYS:
            try:
                values[name] = _parse_setting(name, text)
            except InvalidSetting as error:  # a member of another release stored it, so this one uses its own value
                log.warning("cluster_setting_not_usable", problem=str(error))
    return with_values(own, values)


def _parse_setting(name: str, text: str) -> object:
    key, (section, _, field) = KEYS[name], name.partition(".")
    if not text and not key.default:
        return None
    model = Settings.model_fields[section].annotation
    assert model is not None
    try:
        return getattr(model.model_validate({field: text}), field)
    except ValidationError as error:
        raise InvalidSetting(format_invalid_value(key.name, text, key.allowed)) from error


def _setting_text(settings: Settings, name: str) -> str:
    return format_setting_value(value_of(settings, name))


def _describe_override(setting: ClusterWideSetting) -> str:
    name, here, there = documented_setting_name(setting.name), setting.own or "none", setting.value or "none"
    if setting.source is SettingSource.ADMINISTRATOR:
        command = format_command("sybline", "settings", "reset", name)
        remedy = f"set by an administrator; `{command}` applies the leader's configuration"
    else:
        command = format_command("sybline", "settings", "set", f"{name}={setting.own}")
        remedy = f"as its leader has it; `{command}` sets it for all members"
    return f"{name}: {here} here, {there} in the cluster, {remedy}"
