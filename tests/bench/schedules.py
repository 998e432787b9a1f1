"""How long three schedulers and three members take for 1,000 schedules that are due at once."""

import asyncio
import sys
import tempfile
from pathlib import Path

from tests.support.beats import beside_cluster
from tests.support.waiting import wait_for, wall_clock_s

SCHEDULES, AIM_S, START_S = 1_000, 10, 30


async def measure(directory: Path) -> bool:
    """Print the figures, and return whether they meet the aim."""
    due_s = int(wall_clock_s() + START_S) // 60 * 60 + 60  # The schedulers have announced all entries by then.
    entry = f'{{"task": "job", "schedule": celery.schedules.crontab({due_s // 60 % 60})}}'
    source = f"import celery.schedules\napp.conf.beat_schedule = {{str(n): {entry} for n in range({SCHEDULES})}}"
    async with beside_cluster(directory, source) as beats:
        for _ in range(3):
            beats.start()
        await wait_for(lambda: len(beats.seen) == SCHEDULES, what="all runs", deadline_s=240, poll_s=0.5)
        await asyncio.sleep(2 * AIM_S)  # The other schedulers are still trying the same occurrences.
    lates_s = [at_s - due_s for runs in beats.seen.values() for _, at_s in runs.values()]
    print(f"{len(lates_s):,} runs of {SCHEDULES:,} schedules; the last after {max(lates_s):.1f} s (aim: {AIM_S} s)")
    return len(lates_s) == SCHEDULES and max(lates_s) <= AIM_S


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as folder:
        sys.exit(not asyncio.run(measure(Path(folder))))
