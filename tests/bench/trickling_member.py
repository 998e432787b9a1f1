"""Runs a member that lives through the last week in a minute, and records runs all along: RECORDS PER_BATCH serve

Its own recorder, merger and log write the history. To save time, 100 batches share a log entry. Those that may stay
unmerged have one each, as in a real week.
"""

import asyncio
import random
import signal
import sys
import uuid
from unittest import mock

from sybline.app.member_process import MemberProcess
from sybline.cli.main import main
from sybline.clock import SystemClock
from sybline.delivery import job_recorder
from sybline.delivery.job_records import RunRecord
from sybline.replication.calls.log_time import LogTime
from sybline.service import scans
from sybline.service.member import MemberServices
from sybline.state_machine.streams.history import SEGMENT_RUNS

QUEUE, FIRST_ID = "trickle", "5f0c1c9e-7a41-4d0b-9a55-0c6f3f1d2b77"
WEEK_MS = 7 * 86_400_000
BATCHES_PER_ENTRY = 100
JOBS = ("shop.tasks.send_invoice", "shop.tasks.charge", "search.indexing.update_product")


class Week:
    """Clocks that start a week ago, and leap with each record."""

    def __init__(self) -> None:
        self.passed_ms = 0
        wall_ms, log_ms = SystemClock.wall_ms, LogTime.now_ms
        mock.patch.object(SystemClock, "wall_ms", lambda clock: wall_ms(clock) - WEEK_MS + self.passed_ms).start()
        mock.patch.object(LogTime, "now_ms", lambda time: log_ms(time) + self.passed_ms).start()

    async def record(self, services: MemberServices, records: int, per_batch: int) -> None:
        machine, recorder, rng = services.api_context.machine, services.gate.multiplexer.jobs.recorder, random.Random(1)
        while (history := machine().job_history(QUEUE)) is None:  # The benchmark creates it.
            await asyncio.sleep(1)
        for left in reversed(range(records)):
            job_id = str(uuid.UUID(int=rng.getrandbits(128), version=4)) if self.passed_ms else FIRST_ID
            self.passed_ms += WEEK_MS // records
            started_ms = (ended_ms := recorder.now_ms()) - rng.getrandbits(10)
            names = rng.choice(JOBS), job_id, f"account-{rng.getrandbits(7)}", f"celery@node-{rng.getrandbits(3)}"
            times_ms = started_ms - rng.getrandbits(6), started_ms, ended_ms
            recorder.add(history.number, RunRecord(*names, (0, 0), 0, *times_ms, "done"))
            if left % (per_batch if left < per_batch * SEGMENT_RUNS else per_batch * BATCHES_PER_ENTRY) == 0:
                await recorder.flush()
                await services.history_merger.merge_all()


def run(records: int, per_batch: int) -> int:
    week, become_ready = Week(), MemberProcess.become_ready

    async def record_and_stop(member: MemberProcess) -> None:
        await become_ready(member)
        await week.record(member._api.services, records, per_batch)
        signal.raise_signal(signal.SIGTERM)

    mock.patch.object(MemberProcess, "become_ready", record_and_stop).start()
    mock.patch.object(job_recorder, "_RECORDS_MAX", per_batch).start()
    mock.patch.object(scans, "_REST_FACTOR", 0).start()
    return main()


if __name__ == "__main__":
    sys.exit(run(int(sys.argv.pop(1)), int(sys.argv.pop(1))))
