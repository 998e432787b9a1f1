"""Gives each worker two jobs that are running when a fault begins. One ends during the fault, and one outlasts it.

Each kind has a folder in `long/`. A file with a worker's name asks for a job there. The worker's next task of any kind
renames that file to its own name, and runs until the file is gone. The pool `solo` has a process for each kind.
"""

import shutil

from tests.faults.job_faults.checker import BLOCKED
from tests.faults.job_faults.scene import Scene
from tests.support.waiting import HANG_S

ENDING, OUTLASTING = "ending", "outlasting"


async def start(scene: Scene) -> None:
    wanted = [(ENDING, each) for each in scene.pools if each != BLOCKED]
    wanted += [(OUTLASTING, each) for each, pool in scene.pools.items() if pool != "solo" or each == BLOCKED]
    vacancies = [scene.directory / "long" / kind / worker for kind, worker in wanted]
    for each in vacancies:
        each.parent.mkdir(exist_ok=True)
        each.touch()
    have_started = await scene.wait(lambda _: not any(each.exists() for each in vacancies), HANG_S)
    assert have_started, f"no job has started for {[str(each) for each in vacancies if each.exists()]}"


def release(scene: Scene, kind: str) -> None:
    shutil.rmtree(scene.directory / "long" / kind)
