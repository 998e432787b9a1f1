"""The keys of each release's machine-readable output, pinned in `tests/data/output_keys.json`.

`python -m tests.upgrades.mixed.released_output` writes the file again with the releases' own programs.
A key is a path with the type of its value, and is listed under the first release that printed it.
"""

import asyncio
import json
import os
import subprocess
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from sybline.v1 import admin_pb2
from tests.support.admin_cli import ask
from tests.support.cluster import ADMIN_PASSWORD, ROOT, Cluster
from tests.support.first_release import unpack_member
from tests.support.ports import free_port
from tests.support.releases import FIRST, SECOND, THIRD, Release, installed, since
from tests.support.waiting import wait_until

PINNED: Final = ROOT / "tests" / "data" / "output_keys.json"
RELEASES: Final = since(1)
_PROBE: Final = Path(__file__).with_name("output_probe.py")
_PROBE_S: Final = 600.0


def list_keys(value: object, path: str = "") -> Iterator[str]:
    """Yield the path and the type of each value. Null says nothing about the type, so it is left out."""
    if isinstance(value, dict):
        for key, each in value.items():
            yield f"{path}.{key}"
            yield from list_keys(each, f"{path}.{key}")
    elif isinstance(value, list):
        for each in value:
            yield from list_keys(each, f"{path}[]")
    elif value is not None:
        yield f"{path}:{'bool' if isinstance(value, bool) else 'text' if isinstance(value, str) else 'number'}"


async def wait_for_version(cluster: Cluster, version: int) -> None:
    """Wait until the state of a cluster has a version."""

    async def has_risen() -> bool:
        view = await ask(cluster[1].address, "ListMembers", admin_pb2.ListMembersRequest())
        return bool(view.membership.state_version == version)

    await wait_until(has_risen, what=f"state version {version}")


def probe_keys(cluster: Cluster, commands: Release) -> dict[str, set[str]]:
    """Return the keys by source, for the command line of a release and a new cluster of one member."""
    member = cluster[1]
    ports = (member.grpc_port, member.http_port, member.management_port or free_port())
    printed = subprocess.run(
        [commands.python, "-P", _PROBE, *map(str, ports), unpack_member(cluster.directory / "stopped")],
        cwd=cluster.directory,
        env={"PATH": os.environ["PATH"], "HOME": str(cluster.directory), "SYB_PASSWORD": ADMIN_PASSWORD},
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        check=True,
        timeout=_PROBE_S,
    )
    return {source: {*list_keys(value)} for source, value in json.loads(printed.stdout).items()}


async def _probe_release(commit: str, version: int) -> dict[str, set[str]]:
    with tempfile.TemporaryDirectory() as place, Cluster(Path(place), members=1, management=version >= 4) as cluster:
        cluster[1].program = installed(commit).program
        await cluster.start_and_wait()
        if commit != FIRST:
            await wait_for_version(cluster, version)
        found = probe_keys(cluster, installed(commit))
    if commit in (SECOND, THIRD):  # The YAML export has their keys only with a flag.
        found["definitions export --old-keys"] = found.pop("definitions export")
    return found


def main() -> None:
    """Write the file."""
    seen: dict[str, set[str]] = {}
    pinned: dict[str, dict[str, str]] = {commit: {} for commit in RELEASES}
    for version, commit in enumerate(RELEASES, 1):
        for source, keys in asyncio.run(_probe_release(commit, version)).items():
            implied = {key.rpartition(":")[0] for key in keys}
            if (new := keys - implied - seen.get(source, set())) or source not in seen:
                pinned[commit][source] = " ".join(sorted(new))
            seen.setdefault(source, set()).update(keys)
    PINNED.write_text(json.dumps(pinned, indent=1) + "\n")


if __name__ == "__main__":
    main()
