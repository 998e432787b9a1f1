"""Builds and pushes the images of a release, and writes their SBOMs.

Each architecture is built and pushed under a tag of its own, and an index joins them. Unlike one multi-platform build,
this works with Docker's default builder and image store.
"""

from pathlib import Path
from typing import Final

from charts.generate import VERSION
from release.registry import Registry, find_digest
from release.tools import run

BROKER: Final = "sybline"
OPERATOR: Final = "sybline-operator"
DOCKERFILES: Final = {BROKER: "broker/Dockerfile", OPERATOR: "operator/Dockerfile"}
_CHECKS: Final = {BROKER: "version", OPERATOR: "crd"}
ARCHITECTURES: Final = ("amd64", "arm64")


def build(registry: Registry, name: str, base: str, repository: str) -> None:
    """Build an image for every architecture. GitHub lists it under the repository that its label names."""
    revision = run("git", "describe", "--always", "--dirty", "--abbrev=40", "--exclude=*", quiet=True).strip()
    for architecture in ARCHITECTURES:
        run(
            *("docker", "buildx", "build", "--load", "--provenance=false", "--network=host"),
            f"--platform=linux/{architecture}",
            f"--build-arg=BASE={base}",
            f"--label=org.opencontainers.image.version={VERSION}",
            f"--label=org.opencontainers.image.revision={revision}",
            *([f"--label=org.opencontainers.image.source={repository}"] if repository else []),
            f"--file={DOCKERFILES[name]}",
            f"--tag={registry.image(name)}-{architecture}",
            ".",
        )


def check(registry: Registry, name: str) -> None:
    """Start the built image that the engine's processor can run."""
    architecture = run("docker", "version", "--format={{.Server.Arch}}", quiet=True).split()[0]
    run("docker", "run", "--rm", "--network=none", f"{registry.image(name)}-{architecture}", _CHECKS[name])


def push(registry: Registry, name: str) -> str:
    """Push a built image, and return the reference of its index with the digest."""
    image = registry.image(name)
    parts = [f"{image}-{architecture}" for architecture in ARCHITECTURES]
    for part in parts:
        run("docker", "push", part)
    run("docker", "buildx", "imagetools", "create", f"--tag={image}", *parts)
    return f"{image}@{find_digest(run('docker', 'buildx', 'imagetools', 'inspect', image))}"


def write_sboms(registry: Registry, name: str, output: Path) -> None:
    """Write an SPDX file for each architecture of a built image, with its Debian and Python packages."""
    for architecture in ARCHITECTURES:
        path = output / f"{name}-{VERSION}-{architecture}.spdx.json"
        run(
            *("env", "SYFT_CHECK_FOR_APP_UPDATE=false", "syft", "scan"),
            f"docker:{registry.image(name)}-{architecture}",
            f"--output=spdx-json={path}",
        )
