"""Replay is deterministic: from the start, from any checkpoint, after re-encoding, and in any process."""

import hashlib
import subprocess
import sys
from typing import get_args

import pytest

from sybline.replication.calls import codec
from sybline.state_machine.commands import AnyCommand, EndReplay, LostEntries
from sybline.state_machine.machine import StateMachine
from sybline.state_machine.replies import AnyReply, Rejected
from tests.support.checkpoints import Checkpoint
from tests.support.cluster import ROOT
from tests.support.command_log import Log, build_log

pytestmark = pytest.mark.slow

SEEDS = range(1, 7)
LENGTH = 160
LONG = 1_500


def replay(machine: StateMachine, log: Log) -> list[AnyReply]:
    """Apply a log and return its replies."""
    return [machine.apply(meta, command) for meta, command in log]


def digest(seed: int, length: int) -> str:
    """Return a digest of the final state and of all replies."""
    machine = StateMachine()
    replies = replay(machine, build_log(seed, length))
    return hashlib.sha256(machine.dump() + repr(replies).encode()).hexdigest()


@pytest.mark.parametrize("seed", SEEDS)
def test_replay_from_any_checkpoint_gives_an_identical_state(seed: int) -> None:
    log = build_log(seed, LENGTH)
    machine = StateMachine()
    states, checkpoints, replies = [machine.dump()], [Checkpoint(machine)], []
    for meta, command in log:
        replies.append(machine.apply(meta, command))
        machine.check_invariants()
        states.append(machine.dump())
        checkpoints.append(Checkpoint(machine))
    for index, checkpoint in enumerate(checkpoints):
        restored = checkpoint.load()
        assert restored.dump() == states[index], f"seed {seed}, checkpoint at {index}"
        assert replay(restored, log[index:]) == replies[index:], f"seed {seed}, from {index}"
        restored.check_invariants()
        assert restored.dump() == states[-1], f"seed {seed}, from {index}"


@pytest.mark.parametrize("seed", SEEDS)
def test_encoded_and_decoded_commands_give_an_identical_state(seed: int) -> None:
    log = build_log(seed, LONG)
    straight, decoded = StateMachine(), StateMachine()
    replies = replay(straight, log)
    for (meta, command), reply in zip(log, replies, strict=True):
        request = codec.encode_request(meta.origin, meta.sequence, meta.answered_below, command)
        payload = codec.stamp(request, meta.now_ms)
        assert (
            codec.encode_request(meta.origin, meta.sequence, meta.answered_below, codec.decode_command(payload))
            == request
        )
        assert decoded.apply(meta, codec.decode_command(payload)) == reply
    assert decoded.dump() == straight.dump()


def test_generated_logs_cover_every_command_and_both_successes_and_rejections() -> None:
    machine, log = StateMachine(), build_log(1, LONG)
    replies = replay(machine, log)
    replayed = {type(command) for seed in SEEDS for _, command in build_log(seed, LONG)}
    recovery = {LostEntries, EndReplay}  # `test_gaps.py` puts these into the same logs.
    for seed in range(SEEDS.stop, 50):  # Some commands are so rare that any change of the generator can lose them.
        if replayed | recovery == set(get_args(AnyCommand)):
            break
        replay(further := StateMachine(), more := build_log(seed, LONG))
        assert further.internal_errors == 0, f"seed {seed}"
        replayed |= {type(command) for _, command in more}
    assert replayed == set(get_args(AnyCommand)) - recovery, "a command is never replayed"
    refused = sum(isinstance(reply, Rejected) for reply in replies)
    assert 0.05 < refused / len(replies) < 0.7
    assert machine.internal_errors == 0
    counters = [stats.counters for stats in machine.queue_stats()]
    assert sum(each.delivered for each in counters) > 10
    kinds = {type(reply).__name__ for reply in replies}
    assert {"Enqueued", "Leased", "AckResult", "SessionOpened", "Moved", "Done"} <= kinds


def test_two_processes_with_different_hash_seeds_reach_the_same_digest() -> None:
    code = f"from tests.unit.broker.state_machine.test_replay import digest; print(digest(3, {LONG}))"
    digests = {
        subprocess.run(
            [sys.executable, "-c", code],
            cwd=ROOT,
            env={"PYTHONHASHSEED": seed, "PYTHONPATH": str(ROOT)},
            capture_output=True,
            text=True,
            check=True,
            timeout=500,
        ).stdout
        for seed in ("1", "4242")
    }
    assert len(digests) == 1
    assert digests.pop().strip() == digest(3, LONG)
