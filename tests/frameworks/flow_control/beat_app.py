"""A periodic task whose first attempt fails, in the application of the tutorial, which must be in `tasks.py`."""

import time
from pathlib import Path

from tasks import app

PERIOD_S = 1.0
app.conf.beat_schedule["report"] |= {"task": "flaky", "schedule": PERIOD_S}


@app.task(name="flaky", bind=True, ignore_result=True)
def flaky(self) -> None:
    with Path("runs").open("a") as file:
        file.write(f"{self.request.id} {self.request.retries} {time.time_ns() / 1e9}\n")
    if not self.request.retries:
        raise self.retry(countdown=0.2)
