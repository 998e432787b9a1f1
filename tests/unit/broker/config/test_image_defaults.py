"""User settings override the defaults of the image, and data in the old default directory is still found."""

import re
from pathlib import Path

import pytest

from sybline.config import KEYS, ConfigError, LoadedSettings, load_settings
from sybline.config.compat import stored_paths
from sybline.config.compat.original_names import NAMES
from sybline.config.compat.stored_paths import MEMBER_FILES
from sybline.config.sources import DEFAULT_PREFIX
from sybline.membership.configuration import static_configuration
from sybline.storage.data_directory import DataDirectory
from sybline.storage.files import RealFiles
from sybline.storage.identity import ExpectedOwner
from tests.support.repository import ROOT

ENOUGH = {"RAFT_NODE_ID": "1", "SYBLINE_ADMIN_PASSWORD": "password"}


class Container:
    """A file system with the image's directory and the one that a user chose, and the environment of the image."""

    def __init__(self, root: Path) -> None:
        self.default, self.chosen = root / "data", root / "node_data"
        self.file = root / "member.yaml"
        self.file.write_text(f"member: {{data_dir: {self.chosen}}}")
        self.environment = {**ENOUGH, "SYBLINE_DEFAULT__MEMBER__DATA_DIR": str(self.default)}
        self.ways = (
            {"RAFT_VOL_DIR": str(self.chosen)},
            {"DATA_DIR": str(self.chosen)},
            {"SYBLINE_MEMBER__DATA_DIR": str(self.chosen)},
            {"SYBLINE_CONFIG": str(self.file)},
        )

    def load(self, way: dict[str, str]) -> LoadedSettings:
        return load_settings(None, {**self.environment, **way})

    def data_dir(self, way: dict[str, str]) -> Path:
        return self.load(way).settings.member.data_dir


def test_configured_data_directory_overrides_the_image_default(tmp_path: Path) -> None:
    container = Container(tmp_path)
    assert container.data_dir({}) == container.default
    assert [container.data_dir(way) for way in container.ways] == [container.chosen] * 4
    assert not any("DATA_DIR" in line for way in container.ways for line in container.load(way).warnings)


@pytest.mark.parametrize("volumes", [1, 2])
def test_member_keeps_using_the_data_directory_of_the_0_1_image(
    volumes: int, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """That image set DATA_DIR, which overrode RAFT_VOL_DIR and the file, including in the operator's pods."""
    container = Container(tmp_path)
    if volumes == 2:
        monkeypatch.setattr(stored_paths, "_device_of", lambda path: int(path == container.chosen))
    by_old_name, by_name, by_newer_name, by_file = container.ways
    use(container.default)
    for way in (by_old_name, by_file):
        loaded = container.load(way)
        assert loaded.settings.member.data_dir == container.default
        is_told = any("is used because it exists" in line for line in loaded.warnings)
        assert is_told is (volumes == 2), "on the volume that the user chose, the data may stay"
    assert [container.data_dir(way) for way in (by_name, by_newer_name)] == [container.chosen] * 2, "as before"
    use(container.chosen)
    for way in (by_old_name, by_file):
        with pytest.raises(ConfigError, match="are both in use"):
            container.load(way)


def use(directory: Path) -> None:
    """Mark a directory as containing a member's data."""
    expected = ExpectedOwner("sybline", 1, static_configuration((1,)))
    DataDirectory.open(RealFiles(), directory, expected, 1 << 20).close()
    assert {*MEMBER_FILES} <= {each.name for each in directory.iterdir()}


def test_misspelled_variable_with_the_sybline_default_prefix_is_rejected_with_a_suggestion() -> None:
    with pytest.raises(ConfigError, match="did you mean SYBLINE_MEMBER__DATA_DIR"):
        load_settings(None, {**ENOUGH, "SYBLINE_DEFAULT__MEMBER__DATADIR": "/data"})


@pytest.mark.parametrize("dockerfile", ["broker/Dockerfile", "operator/Dockerfile"])
def test_dockerfiles_set_no_variable_that_would_override_user_settings(dockerfile: str) -> None:
    lines = re.findall(r"^ENV (.*)$", (ROOT / dockerfile).read_text(), re.MULTILINE)
    names = {pair.partition("=")[0] for line in lines for pair in line.split()}
    assert not names & {*NAMES, *(key.environment_name for key in KEYS.values())}
    assert {name for name in names if name.startswith("SYBLINE_")} == {
        f"{DEFAULT_PREFIX}MEMBER__DATA_DIR" for _ in lines if dockerfile.startswith("broker")
    }
