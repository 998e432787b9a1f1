"""The methods of sybline.v1.Admin for cluster-wide settings."""

from typing import Final

from sybline.queue_options.setting_names import stored_setting_name
from sybline.service.call import Call
from sybline.service.context import ApiContext, ClusterWideSetting, InvalidSetting, SettingSource
from sybline.service.errors import TrustedText
from sybline.service.gate import Gate
from sybline.service.validation import invalid
from sybline.state_machine.commands import ChooseSettings
from sybline.state_machine.permissions.actions import Action
from sybline.v1 import admin_pb2 as admin

_SOURCES: Final = {source: getattr(admin, f"SETTING_SOURCE_{source.name}") for source in SettingSource}


class SettingsAdministration:
    """The handlers of ListSettings and UpdateSettings."""

    def __init__(self, api_context: ApiContext, gate: Gate) -> None:
        self._machine = api_context.machine
        self._settings = api_context.settings
        self._gate = gate

    async def list_settings(self, call: Call, _: admin.ListSettingsRequest) -> bytes:
        """Return all settings. They are not secret, and clients that create queues may need them."""
        await self._gate.catch_up(call)
        listed = map(_setting_to_proto, self._settings.list_settings())
        return admin.ListSettingsResponse(settings=listed, state_version=self._machine().version).SerializeToString()

    async def update_settings(self, call: Call, request: admin.UpdateSettingsRequest) -> bytes:
        """Set and reset settings atomically."""
        texts = {self._resolve_setting_name(name, field="values"): text for name, text in request.values.items()}
        if len(texts) < len(request.values):
            raise invalid("values", "a setting is given under both its old and its new name")
        reset = tuple(dict.fromkeys(self._resolve_setting_name(name, field="reset") for name in request.reset))
        if twice := {*texts} & {*reset}:
            raise invalid("reset", "setting {} is both set and reset", min(twice))
        values = [(name, self._check_value(name, text)) for name, text in sorted(texts.items())]
        await self._gate.authorize(call, Action.MANAGE_CLUSTER)
        await self._gate.execute(call, ChooseSettings(call.caller, tuple(values), reset))
        return admin.UpdateSettingsResponse(
            settings=map(_setting_to_proto, self._settings.list_settings())
        ).SerializeToString()

    def _resolve_setting_name(self, name: str, *, field: str) -> str:
        """Return the name under which a setting is stored."""
        known = [each.name for each in self._settings.list_settings()]
        if (stored := stored_setting_name(name)) not in known:
            raise invalid(field, "the cluster has no setting {}; it has {}", name, TrustedText(", ".join(known)))
        return stored

    def _check_value(self, name: str, text: str) -> str:
        try:
            return self._settings.normalize_value(name, text)
        except InvalidSetting as error:
            raise invalid("values", "{}", TrustedText(error)) from error


def _setting_to_proto(setting: ClusterWideSetting) -> admin.Setting:
    return admin.Setting(
        name=setting.name,
        value=setting.value,
        source=_SOURCES[setting.source],
        own_value=setting.own,
    )
