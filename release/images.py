"""Builds and pushes the images of a release, and writes their SBOMs.

Each architecture is built and pushed under a tag of its own, and an index joins them. Unlike one multi-platform build,
this works with Docker's default builder and image store.
"""

from pathlib import Path
from typing import Final

from charts.generate import VERSION
from release.registry import Registry, find_digest
from release.tools import ReleaseError, run

BROKER: Final = "sybline"
OPERATOR: Final = "sybline-operator"
DOCKERFILES: Final = {BROKER: "broker/Dockerfile", OPERATOR: "operator/Dockerfile"}
_CHECKS: Final = {BROKER: "version", OPERATOR: "crd"}
# These modules load the native libraries, which those commands do not need.
_SERVERS: Final = {BROKER: "sybline.app.member_process", OPERATOR: "sybline_operator.process.operate"}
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
    """Start the built image of every architecture. The engine needs an emulator for those of other processors."""
    for architecture in ARCHITECTURES:
        start = ("docker", "run", "--rm", "--network=none", "--pull=never", f"--platform=linux/{architecture}")
        image = f"{registry.image(name)}-{architecture}"
        try:
            run(*start, image, _CHECKS[name])
        except ReleaseError as error:
            if "exec format error" not in str(error):
                raise
            raise ReleaseError(f"{error}\nInstall an emulator for {architecture}, such as qemu-user-static.") from error
        run(*start, "--entrypoint=/opt/sybline/bin/python", image, "-c", f"import {_SERVERS[name]}")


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
