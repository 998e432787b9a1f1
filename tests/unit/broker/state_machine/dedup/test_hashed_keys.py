"""Idempotency keys are stored by their hashes, in little memory that returns to the system (P-8)."""

import random
import subprocess
import sys

import pytest

from sybline import limits
from sybline.state_machine import versions
from sybline.state_machine.commands import RaiseVersion
from sybline.state_machine.dedup import hashed_keys
from sybline.state_machine.replies import Enqueued, Reason
from tests.support.replicas import Replicas, batch, reason_of
from tests.support.waiting import HANG_S

WINDOW_MS = limits.IDEMPOTENCY_WINDOW_MS


@pytest.mark.parametrize("seed", range(3))
def test_keys_match_a_dict_through_crowded_buckets_expiry_and_restarts(seed, monkeypatch):
    monkeypatch.setattr(hashed_keys, "CHUNK_ROWS", 4)
    monkeypatch.setattr(hashed_keys, "_BUCKETS", 3)
    rng, log, stored = random.Random(seed), Replicas(), {}
    log.declare("q")
    for _ in range(150):
        log.now_ms += rng.choices((1_000, WINDOW_MS // 8, WINDOW_MS), (40, 6, 1))[0]
        if rng.random() < 0.3:
            log.tick()
        key = str(rng.randrange(30))
        reply = log.apply(batch(log.root, ("q", b"body"), key=key))
        index, expires_ms = stored.get(key, (0, 0))
        if expires_ms > log.now_ms:
            assert reply == Enqueued(index, duplicate=True)
        else:
            assert reply == Enqueued(log.index)
            stored[key] = log.index, log.now_ms + WINDOW_MS


def test_keys_from_before_the_upgrade_deduplicate_until_they_expire():
    log = Replicas(version=versions.HASHED_IDEMPOTENCY_KEYS - 1)
    log.declare("q")
    old, new = (batch(log.root, ("q", b"body"), key=key) for key in ("old", "new"))
    log.apply(old)
    log.tick(1_000)
    log.apply(RaiseVersion(versions.HASHED_IDEMPOTENCY_KEYS))
    assert [log.apply(each).duplicate for each in (old, new, new)] == [True, False, True]
    for key in ("old", "new"):
        assert reason_of(log.apply(batch(log.root, ("q", b"other"), key=key))) is Reason.IDEMPOTENCY_CONFLICT
    log.tick(WINDOW_MS - 1_000)
    assert [log.apply(each).duplicate for each in (old, new)] == [False, True]
    log.tick(WINDOW_MS)
    assert log.machine.table_sizes()["idempotency keys"][0] == 0


PROGRAM = """
from sybline.state_machine.dedup.idempotency import IdempotencyKeys
from sybline.util.process import anonymous_bytes

keys, count = IdempotencyKeys(), 150_000
keys.are_hashed = True
before = anonymous_bytes()
for number in range(count):
    keys.store("user", str(number).zfill(128), bytes(32), number, 0)
print((anonymous_bytes() - before) / count)
keys.expire(10**9, count)
print((anonymous_bytes() - before) / count)
"""


@pytest.mark.slow
def test_longest_keys_take_at_most_60_bytes_each_and_their_memory_returns():
    """It needs a process of its own, because the threads of other tests allocate too."""
    full, expired = map(float, subprocess.check_output([sys.executable, "-c", PROGRAM], timeout=HANG_S).split())
    assert full <= 60
    assert expired <= 3
