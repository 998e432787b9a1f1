"""Building the images ahead of the tests, with scripts that stand for the programs and record their calls."""

import os
from pathlib import Path
from unittest import mock

import pytest

from tests.e2e import cluster
from tests.e2e.images import Images
from tests.e2e.kube import Failed

SCRIPT = """#!/bin/sh
echo "${0##*/} $1" >>"$CALLS"
case "${0##*/} $1" in
  "$FAILING") exit 1 ;;
  "docker image") exit 1 ;;
  "docker save") echo images >"$3" ;;
  "kubectl get") echo '{"items": [{"status": {}}]}' ;;
  *) echo "${0%/*}" ;;
esac
"""
PROGRAMS = ("build", "up", "base-image", "engine", "load-image", "docker", "kubectl", "mount", "umount")


def calls_of(action: str, directory: Path, monkeypatch: pytest.MonkeyPatch, *, failing: str = "") -> list[str]:
    """Run `prepare` or `up` as a process of its own would, and return the calls."""
    for name in PROGRAMS:
        (directory / name).write_text(SCRIPT)
        (directory / name).chmod(0o755)
    monkeypatch.setattr(cluster, "STATE", directory / "state")
    monkeypatch.setattr(cluster, "wanted_images", lambda: Images("sybline:e2e-1", "sybline-operator:e2e-1"))
    calls = directory / "calls"
    calls.write_text("")
    places = dict.fromkeys(("PATH", "XDG_STATE_HOME", "XDG_CACHE_HOME", cluster.SCRIPTS), str(directory))
    with mock.patch.dict(os.environ, {**places, "CALLS": str(calls), "FAILING": failing}, clear=True):
        getattr(cluster.Local(), action)()
    return calls.read_text().splitlines()


def test_prebuilt_images_are_loaded_without_starting_a_container_engine(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    assert calls_of("prepare", tmp_path, monkeypatch)[-3:] == ["docker save", "engine stop", "umount --lazy"]
    calls = calls_of("up", tmp_path, monkeypatch)
    assert calls[-1] == f"load-image {tmp_path}/state/images/e2e-1.tar"
    assert "engine start" not in calls


@pytest.mark.parametrize("failing", ["docker build", "docker save"])
def test_failed_image_prebuild_cleans_up_and_cluster_start_builds_the_images(
    failing: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    with pytest.raises(Failed, match=failing):
        calls_of("prepare", tmp_path, monkeypatch, failing=failing)
    assert (tmp_path / "calls").read_text().splitlines()[-2:] == ["engine stop", "umount --lazy"]
    assert calls_of("up", tmp_path, monkeypatch).count("docker build") == 2
