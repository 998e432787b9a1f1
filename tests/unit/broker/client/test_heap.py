"""The client's heap usage, measured in a subprocess."""

import platform
import subprocess
import sys

import pytest

PROGRAM = """
import asyncio, resource
from sybline.client.connections.access import Access
from sybline.client.connections.connection import Connection
from sybline.client.publishing.publisher import FRAME_BYTES

async def new_pages():
    Connection(Access(("127.0.0.1:1",), "", "")).members.get()  # a channel, which connects with its first call
    before = resource.getrusage(resource.RUSAGE_SELF).ru_minflt
    for _ in range(100):
        frame = b"f" * FRAME_BYTES
        copy_of_grpc = bytearray(frame)
        del frame, copy_of_grpc
    return resource.getrusage(resource.RUSAGE_SELF).ru_minflt - before

print(asyncio.run(new_pages()) * resource.getpagesize() / FRAME_BYTES)
"""


@pytest.mark.skipif(platform.libc_ver()[0] != "glibc", reason="other C libraries have other heaps")
def test_frame_buffers_reuse_heap_memory_without_page_faults() -> None:
    done = subprocess.run([sys.executable, "-c", PROGRAM], capture_output=True, text=True, timeout=60, check=True)
    assert float(done.stdout) < 10, "frames for which the system gave new pages"
