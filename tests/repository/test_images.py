"""The dependencies of the container images are pinned."""

import re

import pytest

from tests.support.repository import ROOT


@pytest.mark.parametrize("image", ["broker", "operator"])
def test_image_packages_and_build_tools_are_pinned_by_hash(image: str) -> None:
    commands = (ROOT / image / "Dockerfile").read_text().replace("\\\n", " ")
    calls = re.findall(r"/pip ((?:install|wheel) [^&\n]*)", commands)
    assert len(calls) == 2 + commands.count("/*.whl")
    for call in calls:
        assert "--no-index" in call or "--require-hashes" in call, call
        # pip fetches what it needs to build a package from source without a hash, whatever it was told.
        needs_no_tools = "--no-index", "--no-build-isolation", "--only-binary :all:", "-r requirements/build.txt"
        assert any(each in call for each in needs_no_tools), call


@pytest.mark.parametrize("image", ["broker", "operator"])
def test_image_dependency_pins_match_the_dev_lock_file(image: str) -> None:
    def pins(name: str) -> set[str]:
        return set(re.findall(r"^[\w.-]+==\S+", (ROOT / "requirements" / f"{name}.txt").read_text(), re.MULTILINE))

    assert pins(image) - pins("dev") == set()
