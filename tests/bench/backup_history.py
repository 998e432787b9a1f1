"""`make bench ONLY=backup-history`: the requests and the memory of a backup with 50 and with 8,640 kept ones.

The cluster is one idle member. The earlier backups are made up: one every five minutes, each with the 1,280 chunks of
10 GiB that all share and three of its own, and one a day verified. The write-once bucket also has the four locks that
each run of release 0.6.0 left there.

Some runs do more than the ordinary ones: they sweep, or try again to delete. The benchmark makes one of each kind due,
and weights it by how often it occurs.
"""

import asyncio
import hashlib
import math
import os
import signal
import subprocess
import sys
import tempfile
import time
from dataclasses import dataclass
from pathlib import Path
from statistics import mean
from typing import NamedTuple

from msgspec import structs

from sybline.backup import pacing
from sybline.backup.manifest import BackedUpFile, Manifest, decode_manifest, encode_manifest
from tests.support import s3_server
from tests.support.cluster import ADMIN_PASSWORD, STEADY, Cluster
from tests.support.faulty_s3 import FaultyS3

SIZES = (50, 8_640)
INTERVAL_S = 300
SHARED_CHUNKS, OWN_CHUNKS = 1_280, 3
RUNS = 5
RUN_S = 1_800
# The peak of a child in `getrusage` includes that of its parent.
PROGRAM = """
import sys
from sybline.cli.main import main
status = main(sys.argv[1:])
print(next(line for line in open("/proc/self/status") if line.startswith("VmHWM")).split()[1])
sys.exit(status)
"""


class Cost(NamedTuple):
    requests: float
    peak_mib: float


@dataclass
class EncodedOnDemand:
    """A manifest as an object of the bucket. All together would take 900 MB."""

    manifest: Manifest
    size: int

    def __len__(self) -> int:
        return self.size

    def __getitem__(self, part: slice) -> bytes:
        return encode_manifest(self.manifest, None)[part]


def back_up(cluster: Cluster, s3: FaultyS3, keep: int) -> tuple[Cost, bool]:
    """Run the command, and return its cost and whether it has swept."""
    before = set(s3.objects)
    s3.requests.clear()
    flags = (
        "--to=s3://backups/orders",
        f"--endpoint={s3.endpoint}",
        f"--server={cluster[1].address}",
        f"--keep={keep}",
    )
    environment = {"PATH": os.environ["PATH"], "SYB_PASSWORD": ADMIN_PASSWORD, **s3_server.ENVIRONMENT}
    command = [sys.executable, "-c", PROGRAM, "backup", *flags]
    ended = subprocess.run(command, env=environment, capture_output=True, text=True, timeout=RUN_S, check=False)
    assert ended.returncode == 0, ended.stderr
    assert s3.is_locked or "warning" not in ended.stderr, ended.stderr
    [key] = (each for each in s3.objects.keys() - before if each.endswith(".json"))
    has_swept = not decode_manifest(s3.objects[key], None).since_sweep
    return Cost(len(s3.requests), int(ended.stdout.split()[-1]) / 1024), has_swept


def add_history(s3: FaultyS3, backups: int, *, since_sweep: int) -> None:
    """Add backups before the only one, until there are this many."""
    [key] = s3.keys("backups")
    real = decode_manifest(s3.objects[key], None)
    s3.objects[key] = encode_manifest(structs.replace(real, since_sweep=since_sweep), None)

    def put(folder: str, name: str, data: object, age: int) -> None:
        key = f"orders/{folder}/{real.cluster_uid}/{name}"
        s3.objects[key] = data
        s3.modified[key] = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(real.time_ms // 1000 - age * INTERVAL_S))

    def add_file(name: str, chunks: int, age: int) -> BackedUpFile:
        contents = {hashlib.sha256(data := f"{name} {each}".encode()).hexdigest(): data for each in range(chunks)}
        for digest, data in contents.items():
            put("chunks", digest, data, age)
        return BackedUpFile(name, tuple((digest, len(data)) for digest, data in contents.items()), "an id")

    shared, size = add_file("shared", SHARED_CHUNKS, backups), 0
    for age in range(1, backups):
        files = (shared, add_file(f"own-{age:05}", OWN_CHUNKS, age))
        manifest = structs.replace(real, time_ms=real.time_ms - age * INTERVAL_S * 1000, files=files)
        size = size or len(encode_manifest(manifest, None))
        put("backups", f"{manifest.id}.json", EncodedOnDemand(manifest, size), age)
        if age % (86_400 // INTERVAL_S) == 0:
            put("marks", f"{manifest.id}.1.verified", b"", age)
        for lock in ("backup-a{:015x}-0", "released-a{:015x}", "prune-b{:015x}-0", "released-b{:015x}") * s3.is_locked:
            put("locks", lock.format(age), b"", age + 3)


def measure(cluster: Cluster, backups: int, *, is_locked: bool) -> Cost:
    """Return the average requests of a run, and the highest peak of memory."""
    with FaultyS3() as s3:
        back_up(cluster, s3, backups)
        s3.is_locked, cycle = is_locked, math.ceil(backups / pacing.MANIFESTS_PER_BACKUP)
        add_history(s3, backups, since_sweep=max(0, cycle - RUNS))
        runs = [back_up(cluster, s3, 14 if is_locked else backups) for _ in range(1 + RUNS)]
        assert sum(key.endswith(".json") for key in s3.objects) == backups + is_locked * len(runs)
    sweeping = mean(cost.requests for cost, has_swept in runs[1:] if has_swept)
    ordinary = mean([cost.requests for cost, has_swept in runs[1:] if not has_swept] or [sweeping])
    average = ordinary + (sweeping - ordinary) / cycle
    if is_locked:  # Only the first run has tried to delete.
        average += (runs[0][0].requests - ordinary) * INTERVAL_S / pacing.PAUSE_S
    total = Cost(average, max(cost.peak_mib for cost, _ in runs))
    print(
        f"{backups:,} backups, deletions {'rejected' if is_locked else 'allowed'}: {average:.0f} requests on average, "
        f"at most {total.peak_mib:.0f} MiB; a sweep in 1 of {cycle} runs; "
        f"the runs took {', '.join(f'{cost.requests:,}' for cost, _ in runs)}",
        flush=True,
    )
    return total


def main(directory: Path) -> None:
    """Measure, and fail if the long history takes more than twice the requests or 1.5 times the memory."""
    with Cluster(directory, members=1, settings=STEADY) as cluster:
        asyncio.run(cluster.start_and_wait())
        for is_locked in (False, True):
            short, long = (measure(cluster, backups, is_locked=is_locked) for backups in SIZES)
            requests, memory = long.requests / short.requests, long.peak_mib / short.peak_mib
            print(f"  {requests:.2f} times the requests, {memory:.2f} times the memory", flush=True)
            assert requests <= 2
            assert memory <= 1.5


if __name__ == "__main__":
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # so that the member and its data are removed
    with tempfile.TemporaryDirectory(prefix="sybline-backups-") as place:
        main(Path(place))
