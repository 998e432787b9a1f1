"""The settings for queue limits have the names of the options, and keep those of release 0.2.0."""

from pathlib import Path

import pytest

from sybline.config import ConfigError, load_settings

DEVELOPMENT = {"development": "true"}


@pytest.mark.parametrize("name", ["max_attempts", "deliveries"])
def test_file_environment_and_flags_accept_old_and_new_queue_limit_names(name: str, tmp_path: Path) -> None:
    (file := tmp_path / "member.yaml").write_text(f"queues: {{{name}: 5}}")
    loads = (
        load_settings(file, {}, DEVELOPMENT),
        load_settings(None, {f"SYBLINE_QUEUES__{name.upper()}": "5"}, DEVELOPMENT),
        load_settings(None, {}, {f"queues.{name}": "5", **DEVELOPMENT}),
    )
    assert [each.settings.queues.deliveries for each in loads] == [5, 5, 5]


def test_setting_a_limit_by_both_old_and_new_name_in_one_source_is_rejected(tmp_path: Path) -> None:
    (file := tmp_path / "member.yaml").write_text("queues: {max_bytes: 5, bytes: 6}")
    with pytest.raises(ConfigError, match="given twice"):
        load_settings(file, {}, DEVELOPMENT)
    with pytest.raises(ConfigError, match="two names of one setting"):
        load_settings(None, {"SYBLINE_QUEUES__MAX_BYTES": "5", "SYBLINE_QUEUES__BYTES": "6"}, DEVELOPMENT)
