"""Cluster-wide settings: precedence, and warnings when a member's local value is overridden."""

import asyncio
import contextlib
from typing import Any

import pytest
from structlog.testing import capture_logs

from sybline.config import common, validate_settings_tree
from sybline.config.common import COMMON_KEYS, EffectiveSettings, check_value
from sybline.queue_options.setting_names import documented_setting_name
from sybline.service.context import InvalidSetting
from sybline.state_machine.commands import AdoptSettings, ChooseSettings
from sybline.state_machine.permissions.actions import Action
from sybline.state_machine.replies import Done, Reason, Rejected
from tests.support.replicas import Replicas


class Member:
    """A member with a local configuration and the shared replicated state."""

    def __init__(self, replicas: Replicas, **queues: Any) -> None:
        self.configure(**queues)
        self.settings = EffectiveSettings(lambda: replicas.machine, lambda: self._own)

    def configure(self, **queues: Any) -> None:
        """Change the member's configuration file."""
        self._own = validate_settings_tree({"development": True, "queues": queues}, under="file")


def test_leaders_config_values_apply_cluster_wide_unless_an_administrator_overrides_them() -> None:
    replicas = Replicas()
    leader, follower = Member(replicas, lease_s=60), Member(replicas, lease_s=7)
    assert (leader.settings.lease_ms(), follower.settings.lease_ms()) == (60_000, 7_000), "nothing is adopted yet"

    def lead(member: Member) -> None:
        replicas.apply(AdoptSettings(member.settings.local_values_to_replicate()))
        assert member.settings.local_values_to_replicate() == ()

    def leases() -> set[int]:
        return {leader.settings.lease_ms(), follower.settings.lease_ms()}

    lead(leader)
    assert leases() == {60_000}
    leader.configure(lease_s=90)
    lead(leader)
    assert leases() == {90_000}

    replicas.apply(ChooseSettings(replicas.root, (("queues.lease_s", "5"),), ()))
    lead(follower)
    assert leases() == {5_000}, "whatever the configurations say"
    replicas.apply(ChooseSettings(replicas.root, (), ("queues.lease_s",)))
    assert leases() == {7_000}, "that of the new leader"


def test_member_reports_local_settings_overridden_by_the_cluster_and_suggests_a_command() -> None:
    replicas = Replicas()
    leader, follower = Member(replicas, lease_s=60), Member(replicas, lease_s=7)
    assert follower.settings.differences(leads=False) == ()
    replicas.apply(AdoptSettings(leader.settings.local_values_to_replicate()))
    (text,) = follower.settings.differences(leads=False)
    assert text.startswith("queues.lease_s: 7 here, 60 in the cluster")
    assert "`sybline settings set queues.lease_s=7`" in text
    leader.configure(lease_s=61)
    assert leader.settings.differences(leads=True) == (), "the cluster adopts it in a moment"
    replicas.apply(ChooseSettings(replicas.root, (("queues.lease_s", "5"),), ()))
    (text,) = leader.settings.differences(leads=True)
    assert "`sybline settings reset queues.lease_s`" in text


async def test_local_settings_overridden_by_the_cluster_are_logged_at_startup_and_after_each_lasting_change(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    looks = [("a",), ("a",), (), ("b",), ("b",), (), ()]
    monkeypatch.setattr(common, "_CHECK_S", 0)

    def find() -> tuple[str, ...]:
        if not looks:
            raise asyncio.CancelledError
        return looks.pop(0)

    with capture_logs() as lines, contextlib.suppress(asyncio.CancelledError):
        await common.log_overridden_settings(find)
    assert [(line["event"], line.get("differences")) for line in lines] == [
        ("settings_outweighed", ["a"]),
        ("settings_outweighed", ["b"]),
        ("settings_agree_with_cluster", None),
    ]


def test_invalid_value_stored_by_another_release_is_ignored() -> None:
    replicas = Replicas()
    member = Member(replicas, lease_s=7)
    replicas.apply(AdoptSettings((("queues.lease_s", "1000000"), ("queues.colour", "blue"))))
    assert member.settings.lease_ms() == 7_000


def test_only_a_user_that_may_manage_the_cluster_sets_settings() -> None:
    replicas = Replicas()
    ann = replicas.user("ann", "PRODUCER")
    values = (("queues.lease_s", "5"),)
    refused = Rejected(Reason.FORBIDDEN, "", (Action.MANAGE_CLUSTER.value,))
    assert replicas.apply(ChooseSettings(ann, values, ())) == refused
    assert replicas.apply(ChooseSettings(replicas.root, values, ())) == Done()
    assert replicas.apply(ChooseSettings(replicas.root, values, ())) == Done(changed=False)


@pytest.mark.parametrize(
    ("name", "text", "stored"),
    [
        ("queues.lease_s", "60.0", "60"),
        ("queues.bytes", "1GiB", "1073741824"),
        ("queues.bytes", "", ""),
        ("queues.lease_s", "", None),
        ("queues.lease_s", "1e9", None),
        ("queues.messages", "many", None),
    ],
)
def test_value_is_normalized_or_rejected_with_the_allowed_values(name: str, text: str, stored: str | None) -> None:
    assert name in COMMON_KEYS
    if stored is None:
        with pytest.raises(InvalidSetting, match=f"{documented_setting_name(name)}: .* is not allowed; allowed: "):
            check_value(name, text)
    else:
        assert check_value(name, text) == stored
