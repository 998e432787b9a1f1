"""`make release REGISTRY=…`: builds the release of this tree, pushes its images and charts, and fills dist/.

Everything is built and checked before the first push. The output directory appears only when it is complete, so a
failed run can be repeated.
"""

import argparse
import shutil
import sys
import tempfile
from pathlib import Path
from typing import Final

from charts.generate import VERSION
from release import files, images
from release.pages import Pages
from release.registry import Registry
from release.tools import ROOT, ReleaseError, require_tools, run

OUTPUT: Final = ROOT / "dist"


def release(registry: Registry, pages: Pages | None, base: str, output: Path) -> None:
    """Build, check and push everything, and write the files of the release into the empty directory `output`."""
    files.build_package(pages, output)
    if pages is not None:
        (output / files.NOTES).write_text(pages.build_notes(), encoding="utf-8")
        if pages.is_on_index:  # This checks the package's metadata, and that the index trusts the workflow.
            run("make", "release-upload", f"DIST={output}", "UPLOAD_CHECK=--dry-run")
    charts = files.package_charts(registry, output)
    files.write_manifests({name: registry.image(name) for name in images.DOCKERFILES}, output)  # as a check
    for name in images.DOCKERFILES:
        images.build(registry, name, base, pages.repository if pages else "")
        images.check(registry, name)
        images.write_sboms(registry, name, output)
    pushed = {name: images.push(registry, name) for name in images.DOCKERFILES}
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
    parser.add_argument("--repository", default="", help="its URL on GitHub, for the package's page and the notes")
    parser.add_argument("--pypi", choices=("true", "false"), default="false", help="whether the package goes to PyPI")
    arguments = parser.parse_args()
    output = arguments.output
    try:
        registry = Registry(arguments.registry)
        is_on_index = arguments.pypi == "true"
        pages = Pages(arguments.repository, registry, is_on_index) if arguments.repository or is_on_index else None
        if output.exists():
            raise ReleaseError(f"{output} exists; remove it, so that no old file becomes part of this release")
        require_tools()
        with tempfile.TemporaryDirectory(prefix="sybline-release-") as directory:
            unfinished = Path(directory, "dist")
            unfinished.mkdir()
            release(registry, pages, arguments.base, unfinished)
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
