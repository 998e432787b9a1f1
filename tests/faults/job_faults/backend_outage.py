"""The last fault of a Celery application: Redis restarts, or PostgreSQL drops the workers' connections."""

import asyncio
import subprocess

from tests.faults.job_faults.scene import Scene
from tests.frameworks.comparison import environments
from tests.support.waiting import HANG_S

_OUTAGE_S, _FINAL_S = 5, 40


async def fail_backend(scene: Scene, slack_s: float) -> list[str]:
    """Return the violations: every task must get a final result. Raise RuntimeError if a worker ends."""

    async def call(code: str) -> list[str]:
        command = [environments.python(), "-c", f"from outage_site import *; {code}"]
        options = {"env": scene.environment, "cwd": scene.directory, "timeout": 2 * HANG_S + slack_s}
        return (await asyncio.to_thread(subprocess.check_output, command, text=True, **options)).split()

    sent = await call("send()")
    await asyncio.sleep(1)
    if scene.plan.backend == "redis":
        scene.redis.stop()
        await asyncio.sleep(_OUTAGE_S)
        scene.redis.start()
    else:
        await call("drop_connections()")
    pending = await call(f"list_pending({sent}, {_FINAL_S + slack_s})")
    await scene.wait(lambda _: False, 0)
    return [f"backend outage: {each} has no final result" for each in pending]
