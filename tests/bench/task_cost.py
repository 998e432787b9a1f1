"""The members' CPU time for a Celery task, as a ratio to the last release or a commit: `make bench ONLY=task-cost`.

Both clusters run at once, so that the machine's changing speed affects both. The same client numbers its tasks only
for members that support that.
"""

import argparse
import asyncio
import tempfile
from pathlib import Path

from sybline.v1.admin_pb2 import TransferLeadershipRequest
from tests.bench.job_history import members_cpu_s, running_celery
from tests.support import releases
from tests.support.admin_cli import ask
from tests.support.cluster import STEADY, Cluster


async def measure(directory: Path, commit: str, pairs: int, tasks: int, *, cancels: bool) -> None:
    with (
        Cluster(directory / "old", amqp=True, settings=STEADY) as old,
        Cluster(directory / "new", amqp=True, settings=STEADY) as new,
    ):
        for each in old.members:
            old[each].program = releases.installed(commit).program
        async with running_celery(old) as (_, run_old), running_celery(new) as (broker, run_new):
            for cluster in (old, new):  # A follower would forward each task.
                if (leader := await cluster.wait_leader()) != 1:
                    await ask(cluster[leader].address, "TransferLeadership", TransferLeadershipRequest(target=1))
                assert await cluster.wait_leader() == 1
            if cancels:
                await broker.cancel_jobs("unknown")
            used_s = []
            for _ in range(pairs):
                before_s = members_cpu_s(old), members_cpu_s(new)
                await asyncio.gather(run_old(tasks), run_new(tasks))
                used_s.append((members_cpu_s(old) - before_s[0], members_cpu_s(new) - before_s[1]))
    old_us, new_us = (1e6 * sum(each) / pairs / tasks for each in zip(*used_s, strict=True))
    print(f"CPU of all members for a task: {old_us:,.0f} µs in {commit}, {new_us:,.0f} µs in this tree")
    print(f"ratio {new_us / old_us:.3f}; by pair:", *(f"{after / before:.2f}" for before, after in used_s))


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("commit", nargs="?", default=releases.LATEST)
    parser.add_argument("--cancel", action="store_true", help="this tree's virtual host has a cancellation")
    parser.add_argument("--pairs", type=int, default=5)
    parser.add_argument("--tasks", type=int, default=500, help="of each side of a pair")
    arguments = parser.parse_args()
    with tempfile.TemporaryDirectory() as name:
        asyncio.run(measure(Path(name), arguments.commit, arguments.pairs, arguments.tasks, cancels=arguments.cancel))
