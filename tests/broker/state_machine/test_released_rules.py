"""This program applies the logs of the last release exactly as that release does, so both can be in one cluster."""

import hashlib
import subprocess

import msgspec
import pytest

from sybline.replication.calls import codec
from sybline.state_machine.machine import StateMachine
from sybline.state_machine.meta import Meta
from tests.support.releases import THIRD, installed

SEEDS = range(1, 5)
LENGTH = 1_500
# The release writes its own random logs, through all its versions, with a digest of each reply and the state after it.
_WRITE_LOGS = """
import hashlib, sys, msgspec
from sybline.replication.calls import codec
from sybline.state_machine.machine import StateMachine
from tests.support.command_log import build_log

def entries(seed):
    machine = StateMachine()
    for meta, command in build_log(seed, int(sys.argv[1])):
        reply = msgspec.msgpack.encode(machine.apply(meta, command))
        digest = hashlib.sha256(reply + (b"" if meta.index % 10 else machine.dump())).digest()
        yield meta, codec.stamp(codec.encode_request(0, 0, 0, command), 0), digest

sys.stdout.buffer.write(msgspec.msgpack.encode([list(entries(int(seed))) for seed in sys.argv[2:]]))
"""


@pytest.mark.slow
def test_random_logs_of_the_third_release_lead_to_its_replies_and_its_states():
    third = installed(THIRD)
    command = [third.python, "-c", _WRITE_LOGS, *map(str, (LENGTH, *SEEDS))]
    written = subprocess.run(command, cwd=third.source, stdout=subprocess.PIPE, check=True, timeout=600).stdout
    logs = msgspec.msgpack.decode(written, type=list[list[tuple[Meta, bytes, bytes]]])
    for seed, log in zip(SEEDS, logs, strict=True):
        machine = StateMachine()
        for meta, payload, digest in log:
            reply = msgspec.msgpack.encode(machine.apply(meta, codec.decode_command(payload)))
            found = hashlib.sha256(reply + (b"" if meta.index % 10 else machine.dump())).digest()
            assert found == digest, f"seed {seed}, entry {meta.index}"
        assert machine.version == 3
