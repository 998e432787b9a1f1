"""The keys of the last release's machine-readable output, pinned in `tests/data/output_keys.json`.

`python -m tests.upgrades.mixed.released_output` writes the file again with that release's own program.
A key is a path with the type of its value.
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
from tests.support import stored_releases
from tests.support.admin_cli import ask
from tests.support.cluster import ADMIN_PASSWORD, ROOT, Cluster
from tests.support.releases import LATEST_VERSION, Release, installed
from tests.support.waiting import wait_until

PINNED: Final = ROOT / "tests" / "data" / "output_keys.json"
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
    ports = (member.grpc_port, member.http_port, member.management_port)
    manifest = stored_releases.load(stored_releases.since(LATEST_VERSION)[0])
    stopped = manifest.unpack(stored_releases.MEMBERS, cluster.directory / "stopped") / "member-1"
    printed = subprocess.run(
        [commands.python, "-P", _PROBE, *map(str, ports), stopped],
        cwd=cluster.directory,
        env={"PATH": os.environ["PATH"], "HOME": str(cluster.directory), "SYB_PASSWORD": ADMIN_PASSWORD},
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        check=True,
        timeout=_PROBE_S,
    )
    return {source: {*list_keys(value)} for source, value in json.loads(printed.stdout).items()}


async def _probe_release(release: Release) -> dict[str, set[str]]:
    with tempfile.TemporaryDirectory() as place, Cluster(Path(place), members=1, management=True) as cluster:
        cluster[1].program = release.program
        await cluster.start_and_wait()
        await wait_for_version(cluster, LATEST_VERSION)
        return probe_keys(cluster, release)


def main() -> None:
    """Write the file."""
    pinned = {}
    for source, keys in asyncio.run(_probe_release(installed())).items():
        implied = {key.rpartition(":")[0] for key in keys}
        pinned[source] = " ".join(sorted(keys - implied))
    PINNED.write_text(json.dumps(pinned, indent=1) + "\n")


if __name__ == "__main__":
    main()
