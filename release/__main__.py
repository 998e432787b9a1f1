"""`make release REGISTRY=…`: builds the release of this tree, pushes its images and charts, and fills dist/.

Everything is built before the first push, so a failed build publishes nothing. The output directory appears only when
it is complete.
"""

import argparse
import shutil
import sys
import tempfile
from pathlib import Path
from typing import Final

from charts.generate import VERSION
from release import files, images
from release.registry import Registry
from release.tools import ROOT, ReleaseError, require_tools, run

OUTPUT: Final = ROOT / "dist"


def release(registry: Registry, base: str, output: Path) -> None:
    """Build and push everything, and write the files of the release into the empty directory `output`."""
    run(sys.executable, "-m", "hatchling", "build", "-d", output)
    charts = files.package_charts(registry, output)
    for name in images.DOCKERFILES:
        images.build(registry, name, base)
    pushed = {name: images.push(registry, name) for name in images.DOCKERFILES}
    for name, reference in pushed.items():
        images.write_sboms(name, reference, output)
    references = [*pushed.values(), *(registry.push_chart(name, path) for name, path in charts.items())]
    files.write_manifests(pushed, output)
    (output / files.REFERENCES).write_text("".join(f"{each}\n" for each in references), encoding="utf-8")
    files.write_checksums(output)


def main() -> int:
    """Run the command and return the exit status."""
    parser = argparse.ArgumentParser(prog="python -m release", description=__doc__)
    parser.add_argument("--registry", required=True, help="HOST[:PORT][/PATH] for the images and charts")
    parser.add_argument("--base", required=True, help="the base image, for all architectures")
    parser.add_argument("--output", type=Path, default=OUTPUT, help="a new directory (default: dist)")
    arguments = parser.parse_args()
    output = arguments.output
    try:
        registry = Registry(arguments.registry)
        if output.exists():
            raise ReleaseError(f"{output} exists; remove it, so that no old file becomes part of this release")
        require_tools()
        with tempfile.TemporaryDirectory(prefix="sybline-release-") as directory:
            unfinished = Path(directory, "dist")
            unfinished.mkdir()
            release(registry, arguments.base, unfinished)
            shutil.move(unfinished, output)
    except (ReleaseError, OSError) as error:
        sys.stderr.write(f"release: {error}\n")
        return 1
    sys.stdout.write(
        f"Sybline {VERSION} is in {output} and in the registry:\n{(output / files.REFERENCES).read_text()}"
    )
    return 0


if __name__ == "__main__":
    sys.exit(main())
