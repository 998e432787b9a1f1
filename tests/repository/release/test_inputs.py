"""A release rejects wrong input before it builds anything, and its manifests name the pushed images."""

import re
import subprocess
import sys
from pathlib import Path

import markdown
import pytest
import yaml

from charts.generate import VERSION
from release import files, pages
from release.images import DOCKERFILES, check
from release.registry import Registry
from release.tools import ROOT, ReleaseError


@pytest.mark.parametrize("address", ["registry.example", "registry.example/a/b-c", "localhost", "builder:5000/team"])
def test_a_registry_is_a_host_with_an_optional_port_and_path(address: str) -> None:
    assert Registry(address).repository("sybline") == f"{address}/sybline"


@pytest.mark.parametrize(
    "address", ["", "team", "team/sybline", "oci://registry.example", "registry.example/", "registry.example/Team"]
)
def test_invalid_registry_address_error_shows_the_required_format(address: str) -> None:
    with pytest.raises(ReleaseError, match=r"must be HOST\[:PORT\]\[/PATH\]"):
        Registry(address)


def fail_to_release(output: Path) -> str:
    """Run the command without any tool in PATH, and return its error."""
    command = [sys.executable, "-m", "release", "--registry=localhost", "--base=none", f"--output={output}"]
    ran = subprocess.run(command, cwd=ROOT, env={"PATH": str(output)}, capture_output=True, text=True, timeout=120)
    assert ran.returncode == 1
    return ran.stderr


@pytest.mark.slow
def test_all_missing_tools_are_reported_at_once(tmp_path: Path) -> None:
    error = fail_to_release(tmp_path / "dist")
    assert all(tool in error for tool in ("Docker engine", "buildx", "Helm", "Syft")), error
    assert not (tmp_path / "dist").exists()


@pytest.mark.slow
def test_an_existing_output_directory_is_neither_reused_nor_deleted(tmp_path: Path) -> None:
    (tmp_path / "old.whl").touch()
    assert f"{tmp_path} exists" in fail_to_release(tmp_path)
    assert (tmp_path / "old.whl").exists()


def test_the_manifests_name_only_the_pushed_images(tmp_path: Path) -> None:
    images = {name: f"registry.example/{name}:9@sha256:{'0' * 64}" for name in ("sybline", "sybline-operator")}
    files.write_manifests(images, tmp_path)
    objects = yaml.load_all((tmp_path / "install.yaml").read_text(), yaml.CSafeLoader)
    (deployment,) = (each for each in objects if each and each["kind"] == "Deployment")
    (container,) = deployment["spec"]["template"]["spec"]["containers"]
    assert container["image"] == images["sybline-operator"]
    assert {"name": "SYBLINE_OPERATOR_BROKER_IMAGE", "value": images["sybline"]} in container["env"]
    services = yaml.safe_load((tmp_path / "compose.yaml").read_text())["services"]
    assert {service["image"] for service in services.values()} == {images["sybline"]}


def test_docker_hub_is_rejected_before_anything_is_pushed() -> None:
    with pytest.raises(ReleaseError, match="nested names"):
        Registry("docker.io/team")


PAGES = pages.Pages("https://git.example/Ann/broker", Registry("registry.example/ann"), is_on_index=True)


@pytest.mark.parametrize("build", [PAGES.build_readme, PAGES.build_notes])
def test_published_pages_have_only_absolute_links_and_name_the_registry(build) -> None:
    html = markdown.markdown(build(), extensions=["fenced_code", "tables"])
    links = re.findall(r'(href|src)="([^"]*)"', html)
    assert links
    assert [url for kind, url in links if not url.startswith("http") or (kind == "src" and "/blob/" in url)] == []
    assert "oci://registry.example/ann/charts/sybline-operator" in html
    assert "no public packages" not in html


def test_without_pypi_the_notes_install_the_wheel_of_the_release() -> None:
    notes = pages.Pages(PAGES.repository, PAGES.registry, is_on_index=False).build_notes()
    assert f"] @ {PAGES.repository}/releases/download/{pages.TAG}/sybline-" in notes


def test_a_broken_link_stops_the_release(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "README.md").write_text("# A\n\n`tasks[0](argument)`\n\n[`b`](docs/gone.md#c)")
    monkeypatch.setattr(pages, "ROOT", tmp_path)
    with pytest.raises(ReleaseError, match=r"links to docs/gone\.md#c"):
        PAGES.build_readme()


@pytest.mark.parametrize("page", ["CHANGELOG.md", f"docs/releases/{VERSION}.md"])
def test_a_page_that_calls_the_version_unreleased_stops_it(
    page: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(pages, "ROOT", tmp_path)
    (tmp_path / "docs/releases").mkdir(parents=True)
    (tmp_path / f"docs/releases/{VERSION}.md").touch()
    (tmp_path / "CHANGELOG.md").write_text(f"- [99.0.0], not released yet\n- [{VERSION}]\n")
    PAGES.build_notes()
    (tmp_path / page).write_text(f"# Title\n\n- [{VERSION}], not released yet\n")
    with pytest.raises(ReleaseError, match=f"{page} says"):
        PAGES.build_notes()


@pytest.mark.parametrize("name", DOCKERFILES)
@pytest.mark.parametrize("architecture", ["amd64", "arm64"])
def test_any_image_that_does_not_start_stops_the_release(
    name: str, architecture: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    docker = tmp_path / "docker"
    docker.write_text(f'#!/bin/sh\ncase "$*" in run*-{architecture}*) echo exec format error; exit 1 ;; esac')
    docker.chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path))
    with pytest.raises(ReleaseError, match=f"emulator for {architecture}"):
        check(PAGES.registry, name)


def test_a_tag_is_published_only_after_the_tests_on_kind() -> None:
    jobs = yaml.safe_load((ROOT / ".github/workflows/release.yaml").read_text())["jobs"]
    assert "./.github/workflows/e2e.yaml" in [jobs[each].get("uses") for each in jobs["publish"]["needs"]]
