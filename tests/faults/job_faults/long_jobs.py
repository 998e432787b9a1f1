"""Gives each worker two jobs that are running when a fault begins. One ends during the fault, and one outlasts it.

Each kind has a folder in `long/`. A file with a worker's name asks for a job there. The worker's next task of any kind
renames that file to its own name, and runs until the file is gone.
"""

import shutil

from tests.faults.job_faults.scene import WORKERS, Scene
from tests.support.waiting import HANG_S

ENDING, OUTLASTING = "ending", "outlasting"


async def start(scene: Scene) -> None:
    vacancies = [scene.directory / "long" / kind / worker for kind in (ENDING, OUTLASTING) for worker in WORKERS]
    for each in vacancies:
        each.parent.mkdir(exist_ok=True)
        each.touch()
    have_started = await scene.wait(lambda _: not any(each.exists() for each in vacancies), HANG_S)
    assert have_started, f"no job has started for {[str(each) for each in vacancies if each.exists()]}"


def release(scene: Scene, kind: str) -> None:
    shutil.rmtree(scene.directory / "long" / kind)
