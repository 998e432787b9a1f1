"""`make bench ONLY=catch-up`: what a member needs to join and to catch up, beside a plain copy over the same link.

The cluster is one voter and one learner, so the disk needs twice the backlog. A plain copy sends the leader's files
through one TCP connection, writes them, and syncs them at the end.
"""

import argparse
import asyncio
import contextlib
import multiprocessing
import os
import re
import shutil
import signal
import socket
import tempfile
import threading
import time
from collections.abc import Iterator
from pathlib import Path
from queue import Queue

from tests.bench.machine import require_free
from tests.support.absences import BEYOND_MARGIN_MB, MB, SETTINGS, Absences, current_generation, installs
from tests.support.admin_cli import id_at, members
from tests.support.cluster import STEADY, Cluster, Member
from tests.support.ports import free_port
from tests.support.waiting import wait_for

HOST = "127.0.0.1"
BLOCK_BYTES = 1 << 20
RELAY_BLOCKS_MAX = 64
TRANSFER_S_MAX = 900.0


def _relay(listener: socket.socket, port: int, delay_s: float) -> None:
    def read(source: socket.socket, blocks: Queue) -> None:
        with contextlib.suppress(ConnectionError):
            while data := source.recv(BLOCK_BYTES):
                blocks.put((time.monotonic() + delay_s, data))
        blocks.put(None)

    def write(target: socket.socket, blocks: Queue) -> None:
        target.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        with contextlib.suppress(OSError):
            for due_s, data in iter(blocks.get, None):
                time.sleep(max(0.0, due_s - time.monotonic()))
                target.sendall(data)
            target.shutdown(socket.SHUT_WR)

    while True:
        near = listener.accept()[0]
        with contextlib.suppress(ConnectionRefusedError):
            far = socket.create_connection((HOST, port))
            for source, target in ((near, far), (far, near)):
                blocks = Queue(RELAY_BLOCKS_MAX)
                threading.Thread(target=read, args=(source, blocks)).start()
                threading.Thread(target=write, args=(target, blocks)).start()


@contextlib.contextmanager
def link_to(port: int, delay_ms: int) -> Iterator[int]:
    """Yield a port that leads to `port` with this delay in each direction."""
    if not delay_ms:
        yield port
        return
    with socket.create_server((HOST, free_port())) as listener:
        process = multiprocessing.get_context("spawn").Process(target=_relay, args=(listener, port, delay_ms / 1000))
        process.start()
        try:
            yield listener.getsockname()[1]
        finally:
            process.kill()
            process.join()


def plain_copy_bytes_per_s(source: Path, target: Path, delay_ms: int) -> float:
    """Copy the segments of a generation over the link."""

    def send(connection: socket.socket) -> None:
        with connection:
            for path in sorted(source.glob("log-??????????")):
                with path.open("rb") as file:
                    connection.sendfile(file)

    with socket.create_server((HOST, 0)) as listener, link_to(listener.getsockname()[1], delay_ms) as port:
        listener.settimeout(TRANSFER_S_MAX)
        sender, buffer = socket.create_connection((HOST, port)), memoryview(bytearray(BLOCK_BYTES))
        with listener.accept()[0] as receiver, tempfile.TemporaryFile(dir=target, buffering=0) as copy:
            began_s = time.monotonic()
            threading.Thread(target=send, args=(sender,)).start()
            while size := receiver.recv_into(buffer):
                copy.write(buffer[:size])
            os.fsync(copy.fileno())
            return copy.tell() / (time.monotonic() - began_s)


async def join(cluster: Cluster, joiner: Member, address: str) -> float:
    """Add an empty learner, and return the bytes per second until it has installed its snapshot."""
    joiner.environment["SYBLINE_MEMBER__ADDRESS"] = address
    joiner.start()
    adding = asyncio.create_task(members(cluster[1].address, "add", address, "--learner"))
    await wait_for((joiner.data_dir / "group-0/gen-0000000002").exists, what="a transfer", poll_s=0.01)
    began_s = time.monotonic()
    await wait_for(lambda: installs(joiner), what="a snapshot", deadline_s=TRANSFER_S_MAX, poll_s=0.02)
    seconds = time.monotonic() - began_s
    await adding
    return installs(joiner)[0]["received_bytes"] / seconds


def _disk_bytes(member: Member) -> int:
    """Return the disk space of a member. A file with two names counts once."""
    sizes = {}
    for directory, _, names in os.walk(member.data_dir):
        for name in names:
            with contextlib.suppress(FileNotFoundError):
                stat = Path(directory, name).stat()
                sizes[stat.st_ino] = stat.st_blocks * 512
    return sum(sizes.values())


async def absence(absences: Absences, member: Member, *, restarts_leader: bool) -> None:
    """Let a member miss new messages. A leader that restarts forgets for whom it has retained its log."""
    cluster, known = absences.cluster, len(installs(member))
    member.pause()
    before, peak = _disk_bytes(member), 0
    await absences.publish(kept_mb=BEYOND_MARGIN_MB)
    if restarts_leader:
        cluster[1].kill()
        await cluster.restart(1)
        await absences.publish(kept_mb=0)
    io = Path(f"/proc/{member.process.pid}/io")
    written, began_s = int(re.search(r"wchar: (\d+)", io.read_text())[1]), time.monotonic()
    member.resume()
    waiting = asyncio.create_task(absences.wait_caught_up(member.id, TRANSFER_S_MAX))
    while not waiting.done():
        await asyncio.wait([waiting], timeout=0.05)
        peak = max(peak, _disk_bytes(member))
    await waiting
    written = int(re.search(r"wchar: (\d+)", io.read_text())[1]) - written
    received = sum(each["received_bytes"] for each in installs(member)[known:])
    print(
        f"missed {BEYOND_MARGIN_MB} MB, from {f'a snapshot of {received / MB:.0f} MB' if received else 'the log'}: "
        f"wrote {written / MB:.0f} MB, {(peak - before) / MB:.0f} MB more disk, {time.monotonic() - began_s:.1f} s"
    )


async def measure(directory: Path, backlog_mb: int) -> None:
    """Fill the backlog, and print one line for each measurement."""
    require_free(directory, (2 * backlog_mb + 3_000) * MB)
    with Cluster(directory, members=1, settings={**SETTINGS, **STEADY}) as cluster:
        await cluster.start_and_wait()
        absences, server = Absences(cluster), cluster[1].address
        await absences.publish(kept_mb=backlog_mb)
        for delay_ms in (2, 0):
            plain = plain_copy_bytes_per_s(current_generation(cluster[1]), directory, delay_ms)
            joiner = cluster.add_joiner()
            with link_to(joiner.peer_port, delay_ms) as port:
                rate = await join(cluster, joiner, f"{HOST}:{port}")
            print(f"new member, {delay_ms} ms: {rate / MB:.0f} MB/s, plain copy {plain / MB:.0f}: {rate / plain:.2f}")
            if delay_ms:
                cluster.forget(joiner.id).kill()
                await members(server, "remove", str(await id_at(server, f"{HOST}:{port}")))
                shutil.rmtree(joiner.data_dir)
        for restarts_leader in (False, True):
            await absences.publish(kept_mb=0)
            await absence(absences, joiner, restarts_leader=restarts_leader)


if __name__ == "__main__":
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # so that the members and their data are removed
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--gigabytes", type=int, default=1, help="the size of the backlog")
    with tempfile.TemporaryDirectory(prefix="sybline-catch-up-") as place:
        asyncio.run(measure(Path(place), parser.parse_args().gigabytes * 1_000))
