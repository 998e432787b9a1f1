"""The last fault: the result backend hangs. Then Redis restarts, or PostgreSQL drops the workers' connections."""

import asyncio

from tests.faults.job_faults.scene import Scene
from tests.support.waiting import HANG_S

_HANG_S, _DOWN_S = 4, 4


async def fail_backend(scene: Scene) -> None:
    """Have a web process send the tasks that end meanwhile. Raise RuntimeError if a worker ends."""
    (scene.directory / "outage").touch()
    assert await scene.wait(lambda history: bool(history.find("sent")), HANG_S), "no tasks were sent for the outage"
    with scene.hanging_backend():
        await asyncio.sleep(_HANG_S)
    if scene.plan.backend == "redis":
        scene.redis.stop()
        await asyncio.sleep(_DOWN_S)
        scene.redis.start()
    else:
        await scene.call("drop_connections")
