"""The last part of the suite `power`: a member loses its power at each stage of installing an incremental snapshot."""

import asyncio
import random
from pathlib import Path

from sybline.storage.data_directory import generation_name
from tests.faults.chaos.power import Power
from tests.support.absences import SETTINGS, Absences, current_generation, installs
from tests.support.cluster import STEADY, Cluster, Member
from tests.support.waiting import wait_for

BACKLOG_MB = 150
# The name that appears in the new generation when a stage begins.
STAGES = {"receiving": "log-*", "joining": "cold-*", "linking": "*.index", "switched": "reserve"}


async def run_catch_up(directory: Path, seed: int, rounds: int) -> None:
    """Run the rounds, and read the backlog from the member that lost its power.

    Raises:
        AssertionError: the member does not start, does not catch up, or lacks a message.
    """
    rng = random.Random(seed)
    with Cluster(directory, settings={**SETTINGS, **STEADY}) as cluster:
        power, absences, member = Power(cluster, rng), Absences(cluster), cluster[rng.randint(1, 3)]
        await cluster.start_and_wait()
        await absences.publish(kept_mb=BACKLOG_MB)
        for number in range(1, rounds + 1):
            await absences.miss_traffic(member.id)
            await asyncio.to_thread(cluster[await cluster.wait_leader()].stop)  # it may have retained its log
            for stage, pattern in STAGES.items():
                current = current_generation(member)
                await _kill_at(member, pattern, delay_s=rng.uniform(0.0, 0.01))
                print(
                    f"catch-up {number}/{rounds}, {stage}{await asyncio.to_thread(power.cut, [member.id])}", flush=True
                )
                if current_generation(member) != current:
                    break
            await cluster.restart()
            await absences.wait_caught_up(member.id)
        assert all(each["base_index"] for each in installs(member)), "a snapshot was not incremental"
        await absences.drain(member.id)


async def _kill_at(member: Member, pattern: str, *, delay_s: float) -> None:
    """Start a member, and kill it once the generation that it receives has such a file."""
    current, said = current_generation(member), len(member.log_text())
    received = current.with_name(generation_name(int(current.name.removeprefix("gen-")) + 1))
    member.start()
    # By then, it has removed the files of the previous attempt.
    await wait_for(lambda: '"membership"' in member.log_text()[said:] or not member.is_running, what="a start")
    assert member.is_running, member.log_text()[said:]
    await wait_for(
        lambda: current_generation(member) != current or any(received.glob(pattern)), what=pattern, poll_s=0.002
    )
    await asyncio.sleep(delay_s)
    await asyncio.to_thread(member.kill)
