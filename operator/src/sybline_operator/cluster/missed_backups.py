"""Notices that scheduled backups have stopped, and finds out why. Kubernetes skips a run without reporting it."""

import re
from collections.abc import Sequence
from datetime import datetime, timedelta
from http import HTTPStatus
from itertools import islice
from typing import Final, NamedTuple
from zoneinfo import ZoneInfo

from cronsim import CronSim, CronSimError

from sybline.util.shell import format_command
from sybline_operator import limits
from sybline_operator.cluster.jobs import ObservedJob
from sybline_operator.cluster.kubernetes_api import ApiError, KubernetesApi
from sybline_operator.cluster.past_events import last_event
from sybline_operator.json_object import Json
from sybline_operator.manifests.backup import CRON_JOB
from sybline_operator.names import Names
from sybline_operator.resource.backup import Backup

_NAMED: Final = {
    "@yearly": "0 0 1 1 *",
    "@annually": "0 0 1 1 *",
    "@monthly": "0 0 1 * *",
    "@weekly": "0 0 * * 0",
    "@daily": "0 0 * * *",
    "@midnight": "0 0 * * *",
    "@hourly": "0 * * * *",
}
_UNIT_S: Final = {"h": 3_600, "m": 60, "s": 1, "ms": 1e-3, "us": 1e-6, "µs": 1e-6, "ns": 1e-9}
_INTERVAL_S_MIN: Final = 60.0  # Kubernetes starts no more than one Job a minute.


class MissedRuns(NamedTuple):
    """What has become of the scheduled backups since the last successful one."""

    text: str = ""  # Why two in a row have not started, if they have not.
    is_overdue: bool = False  # Two in a row have not succeeded, whether they have started or not.
    may_resume: bool = False  # They wait for a running backup, or the spec suspends them.


def schedule_status(backup: Backup, before: Json | None, now: str) -> Json | None:
    """Return `status.backup.schedule`. Its time begins anew with each change, because earlier runs were not due."""
    if not backup.schedule:
        return None
    schedule = {"cron": backup.schedule, "timeZone": backup.time_zone, "suspended": backup.suspend}
    return before if before and schedule.items() <= before.items() else {**schedule, "since": now}


def second_run_after(cron: str, time_zone: str, start: datetime) -> datetime | None:
    """Return when a CronJob is due for the second time after `start`, or None if it never is."""
    if cron.startswith("@every"):
        parts = re.findall(r"(\d+\.?\d*|\.\d+)([mnuµ]s|[hms])", cron)
        interval_s = sum(float(number) * _UNIT_S[unit] for number, unit in parts)
        try:
            return start + 2 * timedelta(seconds=max(interval_s, _INTERVAL_S_MIN))
        except OverflowError:
            return None
    try:
        runs = CronSim(_NAMED.get(cron, cron).replace("?", "*"), start.astimezone(ZoneInfo(time_zone)))
    except CronSimError:  # The API server rejects such a schedule too, unless it names a day such as 30 February.
        return None
    return next(islice(runs, 1, None), None)


def find_missed_runs(
    api: KubernetesApi, names: Names, status: Json, jobs: Sequence[ObservedJob], now: str
) -> MissedRuns:
    """Compare the Jobs with the schedule. `status` is the new `status.backup`.

    Raises:
        ApiError: the API server does not respond.
    """
    if not (schedule := status["schedule"]):
        return MissedRuns()
    running = [job for job in jobs if job.is_scheduled and job.phase == "Running"]
    since = max(schedule["since"], (status["lastSuccess"] or {}).get("finishedAt", ""))
    for started in sorted(job.body["metadata"]["creationTimestamp"] for job in running):
        if not _has_missed_two(schedule, since, started):  # A later Job makes up for nothing until it succeeds.
            since = max(since, started)
    if not _has_missed_two(schedule, since, now):
        return MissedRuns()
    may_resume = bool(schedule["suspended"] or running)
    if not _has_missed_two(schedule, max(since, (status["lastFailure"] or {}).get("finishedAt", "")), now):
        return MissedRuns("", True, may_resume)
    if schedule["suspended"]:
        cause = "spec.backup.suspend is set"
    elif running:
        cause = f"the Job {running[0].name} has not ended; see its log and its pod's node, or delete it"
    else:
        cause = _why_no_job_was_created(api, names)
    return MissedRuns(f"no scheduled backup has completed since {since}, because {cause}", True, may_resume)


def _has_missed_two(schedule: Json, since: str, until: str) -> bool:
    due = second_run_after(schedule["cron"], schedule["timeZone"], datetime.fromisoformat(since))
    return due is not None and (datetime.fromisoformat(until) - due).total_seconds() >= limits.SCHEDULE_DELAY_S


def _why_no_job_was_created(api: KubernetesApi, names: Names) -> str:
    name = names.backup_cron_job
    try:
        found = api.get(*CRON_JOB, names.namespace, name)
    except ApiError as error:
        if error.status != HTTPStatus.FORBIDDEN:
            raise
        return f"the operator may not manage the CronJob {name}"
    if found is None:
        return f"the CronJob {name} does not exist"
    if found["spec"].get("suspend"):
        return f"the CronJob {name} is suspended"
    if event := last_event(api, names.namespace, found["metadata"]["uid"], "FailedCreate"):
        return f"Kubernetes rejects the Job: {event}"
    return f"Kubernetes has created no Job; see `{format_command('kubectl', 'describe', 'cronjob', name)}`"
