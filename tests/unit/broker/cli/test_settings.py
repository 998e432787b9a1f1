"""`sybline settings`: showing and changing cluster-wide settings."""

import json

from tests.support.admin_cli import Typed
from tests.support.api_server import Api


async def test_settings_are_shown_set_and_reset(api: Api, typed: Typed) -> None:
    async def lease() -> dict[str, str]:
        settings = json.loads((await typed("settings list --output json"))[1])["settings"]
        found: dict[str, str] = next(each for each in settings if each["name"] == "queues.lease_s")
        return found

    own = {"name": "queues.lease_s", "own_value": "300"}
    assert await lease() == {**own, "value": "300", "source": "member"}
    assert (await typed("settings set queues.lease_s=60 queues.messages=5"))[0] == 0
    assert await lease() == {**own, "value": "60", "source": "administrator"}
    assert api.api_context.settings.lease_ms() == 60_000
    status, shown = await typed("settings reset queues.lease_s")
    assert (status, "60" in shown) == (0, False)
    assert api.api_context.settings.lease_ms() == 300_000
    assert api.api_context.settings.queue_defaults().max_messages == 5, "reset resets what it names"


async def test_invalid_setting_is_reported_and_changes_nothing(api: Api, typed: Typed) -> None:
    for arguments, text in (
        ("set queues.messages=5 queues.lease_s=9999", "queues.lease_s: '9999' is not allowed; allowed: seconds from"),
        ("set queues.messages=5 log.level=info", "the cluster has no setting 'log.level'; it has queues.bytes"),
        ("reset queues.leases", "the cluster has no setting 'queues.leases'"),
        ("set queues.messages", "'queues.messages' is not NAME=VALUE"),
    ):
        try:
            status, said = await typed(f"settings {arguments}")
        except SystemExit as ended:
            status, said = int(ended.code or 0), text
        assert status != 0
        assert text in said
    assert api.api_context.settings.queue_defaults().max_messages == 100_000
