"""Every source strips whitespace, and data that an earlier release stored under an unstripped path is found."""

from pathlib import Path

import pytest

from sybline.config import KEYS, ConfigError, LoadedSettings, load_settings
from sybline.config.keys import format_setting_value, value_of
from sybline.util.text import trim_path

ENOUGH = {"RAFT_NODE_ID": "1", "SYBLINE_ADMIN_PASSWORD": "password"}
AROUND = "\r\n"


def load(environment: dict[str, str], path: Path | None = None) -> LoadedSettings:
    return load_settings(path, {**ENOUGH, **environment})


@pytest.mark.parametrize("key", ["member.data_dir", "member.recovery_file", "log.level", "member.name", "member.peers"])
def test_every_source_drops_whitespace_around_a_value(key: str, tmp_path: Path) -> None:
    value = {"log.level": "debug", "member.peers": "2=two:2222"}.get(key, "some-name")
    text = f" {value}{AROUND}"
    section, _, name = key.partition(".")
    path = tmp_path / "member.yaml"
    path.write_text(f'{section}: {{{name}: "{text.encode("unicode_escape").decode()}"}}')
    needed = {**ENOUGH, "CLUSTER_SECRET": "s"}
    loads = [
        load_settings(path, needed),
        load_settings(None, {**needed, KEYS[key].environment_name: text}),
        load_settings(None, needed, {key: text}),
    ]
    assert [format_setting_value(value_of(each.settings, key)) for each in loads] == [value] * 3


def test_secret_is_read_identically_from_every_source(tmp_path: Path) -> None:
    secret, settings = tmp_path / "secret", tmp_path / "member.yaml"
    secret.write_text("s3cret \r\n\n")
    settings.write_text("passwords:\n  pepper: |\n    s3cret\n")
    loads = [load({"SALT": "s3cret\n"}), load({"SALT_FILE": str(secret)}), load({}, settings)]
    assert [each.settings.passwords.pepper.get_secret_value() for each in loads] == ["s3cret"] * 3
    assert [each.earlier_secrets["passwords.pepper"] for each in loads] == [
        ("s3cret\n", "s3cret"),
        ("s3cret \r\n", "s3cret \r\n\n"),
        ("s3cret\n", "s3cret"),
    ]


def test_crlf_line_endings_in_the_environment_are_ignored(tmp_path: Path) -> None:
    settings = tmp_path / "member.yaml"
    settings.write_text("log: {level: debug}\n")
    unix = {**ENOUGH, "DATA_DIR": "data", "NODES": "2,3", "ADDRESSES": "b,c", "TLS_ENABLED": "true", "HOST_IP": "x"}
    windows = {name: f"{value}\r" for name, value in {**unix, "SYBLINE_CONFIG": str(settings), "SALT": ""}.items()}
    loaded = load_settings(None, windows)
    assert loaded.settings == load_settings(settings, unix).settings
    assert loaded.warnings == load_settings(settings, unix).warnings


def test_trailing_whitespace_in_data_dir_is_stripped_unless_the_unstripped_path_holds_member_data(
    tmp_path: Path,
) -> None:
    with_space, without = tmp_path / "data\r", tmp_path / "data"
    environment = {"DATA_DIR": str(with_space)}
    assert load(environment).settings.member.data_dir == without, "nothing is there yet"
    with_space.mkdir()
    (without / "lost+found").mkdir(parents=True)
    assert load(environment).settings.member.data_dir == without, "no member used either"
    (with_space / "IDENTITY").touch()
    loaded = load(environment)
    assert loaded.settings.member.data_dir == with_space
    (warning,) = (line for line in loaded.warnings if line.startswith("DATA_DIR: "))
    assert "move it to" in warning
    (without / "IDENTITY").touch()
    with pytest.raises(ConfigError, match="both in use") as error:
        load(environment)
    assert len(error.value.problems) == 1


def test_trim_path_strips_whitespace_but_not_before_a_slash(tmp_path: Path) -> None:
    written = f"{tmp_path}/dev_data\r"
    assert trim_path(written) == tmp_path / "dev_data"
    assert trim_path(f"{written}/") == Path(written)


def test_existing_data_dir_ending_in_slash_and_carriage_return_is_still_used(tmp_path: Path) -> None:
    """With a trailing carriage return, `/data/` used to name a subdirectory of the volume."""
    inner = tmp_path / "\r"
    inner.mkdir()
    (inner / "IDENTITY").touch()
    assert load({"DATA_DIR": f"{tmp_path}/\r"}).settings.member.data_dir == inner
