"""`make release` and `make release-sign` against a real registry on loopback. `make test SUITE=release` runs it."""

import json
import re
import shutil
import subprocess
import sys
import zipfile
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import pytest

from charts.generate import HELM_TEMPLATE, VERSION
from release.images import ARCHITECTURES, DOCKERFILES
from release.tools import run
from tests.support import needs
from tests.support.ports import free_port

pytestmark = [pytest.mark.integration, pytest.mark.timeout(3_600)]

REPOSITORY = "https://git.example/team/sybline"
ELF_MACHINES = {"amd64": 62, "arm64": 183}


@dataclass(frozen=True)
class Released:
    registry: str
    files: Path

    def reference(self, name: str) -> str:
        lines = (self.files / "references.txt").read_text().splitlines()
        (found,) = (line for line in lines if line.startswith(f"{self.registry}/{name}:{VERSION}@sha256:"))
        return found


@pytest.fixture(scope="module")
def released(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Released]:
    program = shutil.which("docker-registry") or needs.missing("no registry: install Debian's package docker-registry")
    directory, port = tmp_path_factory.mktemp("release"), free_port()
    settings = {
        "version": "0.1",
        "log": {"level": "error", "accesslog": {"disabled": True}},
        "storage": {"filesystem": {"rootdirectory": str(directory / "registry")}},
        "http": {"addr": f"127.0.0.1:{port}"},
    }
    (directory / "registry.yml").write_text(json.dumps(settings))
    found = Released(f"127.0.0.1:{port}/team", directory / "dist")
    with subprocess.Popen([program, "serve", directory / "registry.yml"]) as registry:
        try:
            # The registry listens long before the first push, which follows all builds.
            print(
                run("make", "release", f"REGISTRY={found.registry}", f"DIST={found.files}", f"REPOSITORY={REPOSITORY}")
            )
            yield found
        finally:
            registry.kill()
            if tags := run("docker", "images", "--format={{.Repository}}:{{.Tag}}", f"{found.registry}/*").split():
                run("docker", "rmi", *tags)


def test_the_checksums_cover_every_file(released: Released) -> None:
    checked = run("env", "-C", released.files, "sha256sum", "--check", "SHA256SUMS")
    names = {path.name for path in released.files.iterdir() if not path.name.startswith("SHA256SUMS")}
    assert set(re.findall(r"(\S+): OK", checked)) == names


def test_the_sdist_builds_the_same_wheel(released: Released, tmp_path: Path) -> None:
    run("tar", "-C", tmp_path, "-xf", released.files / f"sybline-{VERSION}.tar.gz")
    run("env", "-C", tmp_path / f"sybline-{VERSION}", sys.executable, "-m", "hatchling", "build", "-t", "wheel")
    (ours,), (theirs,) = released.files.glob("*.whl"), tmp_path.glob("*/dist/*.whl")
    with zipfile.ZipFile(ours) as first, zipfile.ZipFile(theirs) as second:
        assert {each.filename: each.CRC for each in first.filelist} == {e.filename: e.CRC for e in second.filelist}
        assert f"]({REPOSITORY}/blob/" in first.read(f"sybline-{VERSION}.dist-info/METADATA").decode()


@pytest.mark.parametrize("architecture", ARCHITECTURES)
@pytest.mark.parametrize("name", DOCKERFILES)
def test_an_image_has_native_code_only_for_its_architecture_and_an_sbom(
    released: Released, name: str, architecture: str, tmp_path: Path
) -> None:
    index = json.loads(run("docker", "buildx", "imagetools", "inspect", "--raw", released.reference(name)))
    (digest,) = (each["digest"] for each in index["manifests"] if each["platform"]["architecture"] == architecture)
    image = f"{released.registry}/{name}@{digest}"
    container = run("docker", "create", f"--platform=linux/{architecture}", image).split()[0]
    try:
        run("docker", "cp", f"{container}:/opt/sybline/lib", tmp_path)
    finally:
        run("docker", "rm", "--volumes", container)
    assert {path.read_bytes()[18] for path in tmp_path.rglob("*.so")} == {ELF_MACHINES[architecture]}
    sbom = json.loads((released.files / f"{name}-{VERSION}-{architecture}.spdx.json").read_text())
    assert {"sybline", "grpcio", "cryptography"} <= {package["name"] for package in sbom["packages"]}


def test_the_images_start(released: Released) -> None:
    assert VERSION in run("docker", "run", "--rm", released.reference("sybline"), "version")
    assert "kind: CustomResourceDefinition" in run(
        "docker", "run", "--rm", released.reference("sybline-operator"), "crd"
    )


def test_published_manifest_and_charts_refer_to_the_registry_images(released: Released) -> None:
    def render(chart: str) -> str:
        return run(*HELM_TEMPLATE, f"oci://{released.registry}/charts/{chart}", "--version", VERSION, "--plain-http")

    rendered, manifest = render("sybline-operator"), (released.files / "install.yaml").read_text()
    for name in DOCKERFILES:
        assert f"{released.registry}/{name}:{VERSION}" in rendered
        assert released.reference(name) in manifest
    assert "kind: SyblineCluster" in render("sybline-cluster")


def test_images_charts_and_checksums_are_signed(
    released: Released, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """With a key and without the public transparency log; only the workflow has an identity to sign with."""
    if shutil.which("cosign") is None:
        needs.missing("no cosign in PATH")
    monkeypatch.setenv("COSIGN_PASSWORD", "")
    run("cosign", "generate-key-pair", "--output-key-prefix", tmp_path / "test")
    options = f"--key={tmp_path}/test.key --use-signing-config=false --tlog-upload=false"
    run("make", "release-sign", f"DIST={released.files}", f"COSIGN_OPTIONS={options}")
    signer = (f"--key={tmp_path}/test.pub", "--insecure-ignore-tlog")
    sums = released.files / "SHA256SUMS"
    run("cosign", "verify-blob", *signer, f"--bundle={sums}.sigstore.json", sums)
    names = (*DOCKERFILES, "charts/sybline-operator", "charts/sybline-cluster")
    run("cosign", "verify", *signer, *map(released.reference, names))
