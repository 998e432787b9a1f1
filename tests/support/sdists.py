"""Source distributions of other projects, fetched by name for their test suites."""

import subprocess
import sys
import tarfile
from pathlib import Path

DOWNLOAD_S = 300


def unpack(package: str, version: str, directory: Path, *, own_build_tools: bool = False) -> Path:
    """Return the directory with the sources of a package, after downloading them if they are missing.

    `own_build_tools`: pip needs a build backend that is not in our lock to read the package's metadata.
    """
    sources = directory / f"{package.replace('-', '_')}-{version}"
    if not sources.exists():
        pip = (sys.executable, "-m", "pip", "download", "-q", "--disable-pip-version-check", "--no-deps")
        tools = () if own_build_tools else ("--no-build-isolation",)
        wanted = ("--no-binary", package, *tools, f"{package}=={version}")
        subprocess.run([*pip, "-d", directory, *wanted], check=True, timeout=DOWNLOAD_S)
        with tarfile.open(f"{sources}.tar.gz") as archive:
            archive.extractall(directory, **({"filter": "data"} if hasattr(tarfile, "data_filter") else {}))
    return sources
