"""The settings that are the same on all members: which values are in force, and where this member's own differ.

An administrator's choice outweighs the values that the leader took over from its configuration (ADR-0012). Until the
members of a cluster know such settings, each goes by its own.
"""

import asyncio
from collections.abc import Callable
from typing import Final

import structlog
from pydantic import ValidationError

from sybline.api.context import CommonSetting, SettingSource, WrongSetting
from sybline.config.problems import not_allowed
from sybline.config.settings import KEYS, Settings, show_setting, value_of, with_values
from sybline.queue_options import FIELDS, QueueOptions
from sybline.state_machine.common_settings import CommonSettings
from sybline.state_machine.machine import StateMachine

log = structlog.get_logger(__name__)

COMMON_KEYS: Final = tuple(path for path, key in KEYS.items() if key.is_common)
_TELL_S: Final = 60.0  # how often a member looks whether its configuration differs from the cluster


class SettingsInForce:
    """The common settings as this member has to use them."""

    def __init__(self, machine: Callable[[], StateMachine], own: Callable[[], Settings]) -> None:
        """`own` returns the member's own settings, which may change while it runs."""
        self._machine = machine
        self._own = own
        self._made_from: tuple[CommonSettings, Settings] | None = None
        self._made = own()

    def _settings(self) -> Settings:
        """Return this member's settings with the values of the cluster. This is asked for each fetch."""
        common, own = self._machine().settings, self._own()
        if self._made_from is None or self._made_from[0] is not common or self._made_from[1] is not own:
            self._made = _with_common(own, common)
            self._made_from = common, own
        return self._made

    # --- for the API ---
    def token_ms(self) -> int:
        """Return how long a token is valid."""
        return int(self._settings().sessions.token_duration_s * 1000)

    def lease_ms(self) -> int:
        """Return how long a fetched message is leased."""
        return int(self._settings().queues.lease_s * 1000)

    def queue_defaults(self) -> QueueOptions:
        """Return the options of a queue that is created without any."""
        settings = self._settings()
        return QueueOptions.from_settings({each.setting: value_of(settings, each.setting) for each in FIELDS})

    def listed(self) -> list[CommonSetting]:
        """Return all common settings, by name."""
        common, in_force, own = self._machine().settings, self._settings(), self._own()
        return [
            CommonSetting(name, _text(in_force, name), _text(own, name), _find_source(common, name))
            for name in sorted(COMMON_KEYS)
        ]

    def checked(self, name: str, text: str) -> str:
        """See `check_value`."""
        return check_value(name, text)

    # --- for the member ---
    def to_adopt(self) -> tuple[tuple[str, str], ...]:
        """Return the values that the cluster has to take over if this member leads it."""
        adopted, own = self._machine().settings.adopted, self._own()
        values = {name: _text(own, name) for name in COMMON_KEYS}
        return tuple((name, value) for name, value in values.items() if adopted.get(name) != value)

    def differences(self, *, leads: bool) -> tuple[str, ...]:
        """Return a sentence for each of this member's own values that is not in force, with the command to change that.

        `leads`: this member leads, so only an administrator's choice can outweigh its values for longer than a moment.
        """
        return tuple(
            _describe(each)
            for each in self.listed()
            if each.value != each.own and not (leads and each.source is SettingSource.LEADER)
        )


async def tell_differences(find: Callable[[], tuple[str, ...]]) -> None:
    """Log for ever which values of this configuration are not in force: at the start, and when that changes.

    A changed file reaches the members at different times. So a later difference is logged only if it lasts for two
    looks.
    """
    told: tuple[str, ...] = ()
    before = find()
    while True:
        now = find()
        if now == before != told:
            told = now
            if now:
                log.warning("settings_outweighed", differences=list(now))
            else:
                log.info("settings_agree_with_cluster")
        before = now
        await asyncio.sleep(_TELL_S)


def check_value(name: str, text: str) -> str:
    """Return a value for a common setting in the form in which it is stored.

    Raises:
        WrongSetting: the value is not allowed.
    """
    return show_setting(_parse(name, text))


def _find_source(common: CommonSettings, name: str) -> SettingSource:
    if name in common.chosen:
        return SettingSource.ADMINISTRATOR
    return SettingSource.LEADER if name in common.adopted else SettingSource.MEMBER


def _with_common(own: Settings, common: CommonSettings) -> Settings:
    """Return a member's settings with the values of the cluster."""
    values = {}
    for name, text in {**common.adopted, **common.chosen}.items():
        if name in COMMON_KEYS:
            try:
                values[name] = _parse(name, text)
            except WrongSetting as error:  # a member of another release stored it, so this one goes by its own value
                log.warning("cluster_setting_not_usable", problem=str(error))
    return with_values(own, values)


def _parse(name: str, text: str) -> object:
    key, (section, _, field) = KEYS[name], name.partition(".")
    if not text and not key.default:
        return None
    model = Settings.model_fields[section].annotation
    assert model is not None
    try:
        return getattr(model.model_validate({field: text}), field)
    except ValidationError as error:
        raise WrongSetting(not_allowed(name, text, key.allowed)) from error


def _text(settings: Settings, name: str) -> str:
    return show_setting(value_of(settings, name))


def _describe(setting: CommonSetting) -> str:
    name, here, there = setting.name, setting.own or "none", setting.value or "none"
    if setting.source is SettingSource.ADMINISTRATOR:
        return (
            f"{name}: {here} here, {there} in the cluster, set by an administrator; `sybline settings reset {name}` "
            "lets the leader's configuration count"
        )
    return (
        f"{name}: {here} here, {there} in the cluster, as its leader has it; `sybline settings set "
        f"{name}={setting.own}` sets it for all members"
    )
