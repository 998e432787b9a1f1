"""What the first release stored, kept as files: its data must open in every later release, and mean the same.

`python -m tests.support.first_release` writes them again with that release's own program; they never have to change.

- `member.tar.xz`: the data directory of a killed member that had served clients.
- `log.xz`: a random log of all its commands, as msgpack [[index, term, payload], …].
- `expected.json`: what the first release makes of both.
"""

import asyncio
import json
import lzma
import shutil
import subprocess
import tarfile
import tempfile
from pathlib import Path
from typing import Any, Final

from tests.support.client import logged_in
from tests.support.cluster import ROOT, Cluster
from tests.support.releases import FIRST, Release, installed, stored_state

FILES: Final = ROOT / "tests" / "data" / "first_release"
MEMBER, LOG, EXPECTED = FILES / "member.tar.xz", FILES / "log.xz", FILES / "expected.json"
CLUSTER_ID: Final = "sybline"
LOG_SEED, LOG_LENGTH = 1, 1_500
WAITING, PARKED = "waiting", "parked"


def expected() -> dict[str, Any]:
    """Return what the first release made of its files."""
    told: dict[str, Any] = json.loads(EXPECTED.read_text())
    return told


def unpack_member(place: Path) -> Path:
    """Return a fresh copy of the member's data directory."""
    with tarfile.open(MEMBER) as archive:
        archive.extraction_filter = getattr(tarfile, "data_filter", None)  # Python has it from 3.11.4 on.
        archive.extractall(place)
    return place / "member-1"


async def _fill(cluster: Cluster) -> None:
    """Serve clients for a while: messages that wait, are leased, were given back, and are dead letters."""
    await cluster.start_and_wait()
    async with await logged_in(cluster[1].address) as client:
        await client.create_queue(WAITING)
        await client.create_queue(PARKED, retry_limit=1, dead_letter=True)
        for number in range(120):  # more than a checkpoint's distance
            await client.publish(WAITING, f"message {number}".encode())
        await client.publish(PARKED, b"a dead letter")
        ((dead, _),) = await client.fetch(PARKED, 1)
        await client.nack(PARKED, dead)
        fetched = [number for number, _ in await client.fetch(WAITING, 20)]
        await client.batch_ack(WAITING, fetched[:10])
        await client.batch_nack(WAITING, fetched[10:15])
    cluster.kill_all()


def _write_member(release: Release, place: Path) -> dict[str, Any]:
    with Cluster(place, members=1, settings={"SYBLINE_RAFT__CHECKPOINT_ENTRIES": "100"}) as cluster:
        cluster[1].program = release.program
        asyncio.run(_fill(cluster))
        data_dir = cluster[1].data_dir
    with tarfile.open(MEMBER, "w:xz") as archive:
        archive.add(data_dir, arcname=data_dir.name)
    state = stored_state(release, data_dir, cluster_id=CLUSTER_ID)
    return {"last": state.last, "digest": state.digest}


def _write_log(release: Release) -> dict[str, Any]:
    source = release.program.parents[2] / "source"  # with the tests of its time, which make random logs
    made = subprocess.run(
        [str(release.python), "-c", _RANDOM_LOG, str(LOG_SEED), str(LOG_LENGTH)],
        cwd=source,
        env={"PYTHONPATH": str(source)},
        capture_output=True,
        check=True,
        timeout=500,
    )
    LOG.write_bytes(lzma.compress(made.stdout, preset=9))
    return {"digest": made.stderr.decode().strip()}


_RANDOM_LOG = """
import hashlib, sys
import msgspec
from sybline.replication import codec
from sybline.state_machine.machine import StateMachine
from tests.support.command_log import build_log

machine, log = StateMachine(), []
for meta, command in build_log(int(sys.argv[1]), int(sys.argv[2])):
    request = codec.encode_request(meta.origin, meta.sequence, meta.answered_below, command)
    log.append((meta.index, meta.term, codec.stamp(request, meta.now_ms)))
    machine.apply(meta, command)
sys.stdout.buffer.write(msgspec.msgpack.encode(log))
print(hashlib.sha256(machine.dump()).hexdigest(), file=sys.stderr)
"""


def main() -> None:
    """Write all files."""
    release = installed(FIRST)
    FILES.mkdir(parents=True, exist_ok=True)
    place = Path(tempfile.mkdtemp())
    try:
        facts = {"member": _write_member(release, place), "log": _write_log(release)}
    finally:
        shutil.rmtree(place)
    EXPECTED.write_text(json.dumps(facts, indent=2) + "\n")


if __name__ == "__main__":
    main()
