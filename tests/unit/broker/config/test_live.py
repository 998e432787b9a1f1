"""Configuration reload: reloadable keys apply immediately, and an invalid file is rejected entirely."""

from pathlib import Path
from typing import Any

import pytest
import yaml
from structlog.testing import capture_logs
from structlog.typing import EventDict

from sybline import limits
from sybline.config import ConfigError, load_settings
from sybline.config.keys import KEYS, with_values
from sybline.config.loader import validate_settings_tree
from sybline.config.reload import LiveSettings, split_live_and_pending
from sybline.config.settings import Settings
from tests.support.volumes import MountedVolume

START: dict[str, Any] = {"development": True, "queues": {"lease_s": 300}}


class Running:
    """Settings of a member whose file is a mounted ConfigMap."""

    def __init__(self, directory: Path, **environment: str) -> None:
        self._volume = MountedVolume(directory, {"sybline.yaml": yaml.safe_dump(START).encode()})
        loaded = load_settings(directory / "sybline.yaml", environment)
        self.reported: list[Settings] = []
        self.live = LiveSettings(loaded, on_change=self.reported.append)

    async def write(self, content: dict[str, Any] | str) -> list[EventDict]:
        """Replace and reload the file, and return what was logged."""
        text = content if isinstance(content, str) else yaml.safe_dump({**START, **content})
        self._volume.update({"sybline.yaml": text.encode()})
        with capture_logs() as lines:
            await self.live.check()
        return lines


@pytest.fixture
def running(tmp_path: Path) -> Running:
    return Running(tmp_path / "config")


async def test_reloadable_key_applies_without_a_restart(running: Running) -> None:
    before = running.live.sha256
    (line,) = await running.write({"queues": {"lease_s": 60}, "log": {"level": "debug"}})
    assert line["event"] == "settings_in_force"
    assert line["changes"] == ["queues.lease_s: 300 -> 60", "log.level: info -> debug"]
    assert running.live.effective.queues.lease_s == 60
    assert running.reported == [running.live.effective]
    assert running.live.sha256 not in ("", before)
    assert (running.live.reloads, running.live.refusals) == (1, 0)


async def test_unchanged_file_is_not_reloaded(running: Running) -> None:
    with capture_logs() as lines:
        await running.live.check()
    assert lines == []
    assert running.live.reloads == 0


async def test_key_that_needs_a_restart_is_reported_as_pending(running: Running) -> None:
    taken, waiting = await running.write({"raft": {"heartbeat_s": 0.2}, "queues": {"lease_s": 60}})
    assert taken["changes"] == ["queues.lease_s: 300 -> 60"]
    assert (waiting["event"], waiting["keys"]) == ("settings_need_restart", ["raft.heartbeat_s"])
    assert running.live.pending == ("raft.heartbeat_s",)
    assert running.live.effective.raft.heartbeat_s == 0.15
    await running.write({})
    assert running.live.pending == ()
    assert running.live.effective.queues.lease_s == 300


async def test_invalid_file_is_rejected_entirely_and_logged_once(running: Running) -> None:
    before = running.live.sha256
    (line,) = await running.write({"queues": {"lease_s": 9_999}, "log": {"level": "debug"}})
    assert line["event"] == "settings_refused"
    assert "9999" in running.live.refusal
    assert running.live.effective.log.level == "info"
    assert running.live.sha256 == before
    assert running.reported == []
    with capture_logs() as lines:
        await running.live.check()
    assert lines == []
    assert running.live.refusals == 1


async def test_rejected_reload_succeeds_once_the_missing_secret_file_exists(running: Running, tmp_path: Path) -> None:
    pepper = tmp_path / "pepper"
    wanted = {"passwords": {"pepper_file": str(pepper)}, "queues": {"lease_s": 60}}
    assert [line["event"] for line in await running.write(wanted)] == ["settings_refused"]
    pepper.write_text("hunter2")
    await running.live.check()
    assert running.live.effective.queues.lease_s == 60
    assert (running.live.refusal, running.live.refusals) == ("", 1)


async def test_rejected_reload_is_logged_again_when_its_reason_changes(running: Running, tmp_path: Path) -> None:
    pepper = tmp_path / "pepper"
    await running.write({"passwords": {"pepper_file": str(pepper)}})
    pepper.touch()
    with capture_logs() as lines:
        await running.live.check()
        await running.live.check()
    assert [line["event"] for line in lines] == ["settings_refused"]
    assert "the secret is empty" in running.live.refusal
    assert running.live.refusals == 2


@pytest.mark.parametrize("content", ["queues: [", "quues:\n  lease_s: 5\n", "[]", "\x00", 'a: "\\UFFFFFFFF"'])
async def test_reload_rejects_malformed_yaml_or_unknown_keys_and_accepts_a_later_valid_file(
    running: Running, content: str
) -> None:
    (line,) = await running.write(content)
    assert line["event"] == "settings_refused"
    await running.write({"queues": {"lease_s": 5}})
    assert running.live.refusal == ""
    assert running.live.effective.queues.lease_s == 5


async def test_missing_file_keeps_the_old_settings(tmp_path: Path) -> None:
    path = tmp_path / "sybline.yaml"
    path.write_text(yaml.safe_dump(START))
    live = LiveSettings(load_settings(path, {}), on_change=lambda _: None)
    path.unlink()
    for _ in range(2):
        await live.check()
    assert "cannot be read" in live.refusal
    assert live.refusals == 1
    assert live.effective.queues.lease_s == 300


async def test_environment_overrides_the_file_on_reload(tmp_path: Path) -> None:
    running = Running(tmp_path / "config", SYBLINE_QUEUES__LEASE_S="7")
    (line,) = await running.write({"queues": {"lease_s": 60}})
    assert line["changes"] == []
    assert running.live.effective.queues.lease_s == 7


async def test_nothing_is_watched_without_a_settings_file() -> None:
    live = LiveSettings(load_settings(None, {"SYBLINE_DEVELOPMENT": "true"}), on_change=print)
    await live.check()
    assert (live.sha256, live.refusal, live.reloads) == ("", "", 0)


async def test_reload_error_text_is_truncated_at_the_limit(running: Running) -> None:
    await running.write("".join(f"key{number}: 1\n" for number in range(1_000)))
    assert len(running.live.refusal) == limits.SETTINGS_REFUSAL_CHARACTERS_MAX


def test_reloadable_setting_is_deferred_if_it_depends_on_a_changed_setting_that_needs_a_restart() -> None:
    running = validate_settings_tree(
        {"development": True, "limits": {"body_bytes_max": "32MiB", "memory_high_mark_bytes": "1GiB"}}, under="x"
    )
    wanted = with_values(
        running, {"limits.body_bytes_max": 1 << 20, "limits.memory_high_mark_bytes": 1 << 28, "queues.lease_s": 5.0}
    )
    split = split_live_and_pending(running, wanted)
    assert split.live == {"queues.lease_s": 5.0}
    assert split.pending == ("limits.body_bytes_max", "limits.memory_high_mark_bytes")


def test_errors_in_settings_from_a_custom_resource_name_the_full_field_path() -> None:
    with pytest.raises(ConfigError) as refused:
        validate_settings_tree(
            {"queues": {"lease_s": 0}, "raft": {"heartbeat_s": 9}, "logs": {}, "development": True}, under="spec.config"
        )
    problems = refused.value.problems
    assert [line.partition(":")[0] for line in problems] == [
        "spec.config.logs",
        "spec.config.queues.lease_s",
        "spec.config.raft.heartbeat_s",
    ]


def test_exactly_the_expected_settings_are_reloadable() -> None:
    live = {path for path, key in KEYS.items() if key.is_live}
    assert live == {
        "admin.reset_file",
        "rest.on_http_port",
        "grpc.shared_address",
        "log.level",
        "queues.bytes",
        "queues.deliveries",
        "queues.lease_s",
        "queues.retention_grace_s",
        "member.max_state_version",
        "queues.messages",
        "sessions.token_duration_s",
        "limits.disk_low_mark_bytes",
        "limits.disk_low_mark_ratio",
        "limits.memory_high_mark_bytes",
        "limits.memory_high_mark_ratio",
    }


def test_optional_settings_file_supplies_unset_keys_and_only_warns_of_unknown_keys(tmp_path: Path) -> None:
    file, optional = tmp_path / "sybline.yaml", tmp_path / "sybline.yaml.optional"
    file.write_text(yaml.safe_dump(START))
    optional.write_text("queues: {lease_s: 7}\nlisten: {rest_port: 7879, later_port: 1}\n")
    loaded = load_settings(file, {})
    assert (loaded.settings.queues.lease_s, loaded.settings.listen.rest_port) == (300, 7879)
    assert ["listen.later_port" in each for each in loaded.warnings] == [True]
    for wrong in ("listen: {rest_port: many}", "listen: {rest_port: 7878}", "listen: [1]"):
        optional.write_text(wrong)
        with pytest.raises(ConfigError, match=r"sybline\.yaml\.optional"):
            load_settings(file, {})
