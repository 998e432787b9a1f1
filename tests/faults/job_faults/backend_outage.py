"""The last fault: the result backend hangs. Then Redis restarts, or PostgreSQL drops the workers' connections.

If the cluster has the results, all its members are killed instead.
"""

import asyncio
import time

from tests.faults.job_faults.checker import WORKER_S
from tests.faults.job_faults.scene import Scene
from tests.support.waiting import HANG_S

_HANG_S, _DOWN_S = 4, 4


async def fail_backend(scene: Scene) -> None:
    """Have a web process send the tasks that end meanwhile. Raise RuntimeError if a worker ends."""
    (scene.directory / "outage").touch()
    assert await scene.wait(lambda history: bool(history.find("sent")), HANG_S), "no tasks were sent for the outage"
    if scene.plan.backend == "sybline":
        await _crash_cluster(scene)
        return
    with scene.hanging_backend():
        await asyncio.sleep(_HANG_S)
    if scene.plan.backend == "redis":
        scene.redis.stop()
        await asyncio.sleep(_DOWN_S)
        scene.redis.start()
    else:
        await scene.call("drop_connections")


async def _crash_cluster(scene: Scene) -> None:
    await asyncio.sleep(_HANG_S)
    scene.cluster.kill_all()
    await scene.cluster.start_and_wait()
    since_s = time.monotonic()
    if scene.plan.framework == "celery":  # A ping follows. The schedulers' tasks show which workers are back.
        await scene.wait(
            lambda seen: {each.process for each in seen.find("start") if each.at_s > since_s} >= scene.pools.keys(),
            WORKER_S,
        )
