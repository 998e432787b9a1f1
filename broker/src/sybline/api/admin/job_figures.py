"""The method of sybline.v1.Queues for the figures of each job name (ADR-0056)."""

from typing import Final

from sybline import limits
from sybline.service.call import Call
from sybline.service.error_mapping import queue_not_found
from sybline.service.job_figures import Gap, JobSums
from sybline.service.member import MemberServices
from sybline.service.validation import check_queue_name
from sybline.state_machine.permissions.actions import Action
from sybline.state_machine.permissions.messages import PerformAction
from sybline.state_machine.vhosts.names import name_of
from sybline.telemetry import job_counts
from sybline.telemetry.job_counts import Minute
from sybline.v1 import queues_pb2 as pb

_NAMED_QUEUES_MAX: Final = 3
_GAP_TEXTS: Final = {
    "first_count": "The figures of {queues} cover only the last {age}.",
    "member_missing": "Member {member} has not reported, so the jobs that it delivered are missing.",
    "member_started": "Member {member} started {age} ago, so the jobs that it delivered before are missing.",
    "member_removed": "A member was removed {age} ago, so the jobs that it delivered are missing.",
    "too_many_queues": "Some jobs were not counted {age} ago, because a member has figures for too many queues.",
}


class JobFigureMethods:
    """The handler of ListJobFigures."""

    def __init__(self, services: MemberServices) -> None:
        self._api_context = services.api_context
        self._gate = services.gate
        self._figures = services.job_figures

    async def list_job_figures(self, call: Call, request: pb.ListJobFiguresRequest) -> bytes:
        """Return the last hour of each job name, worst first."""
        names = await self._list_queues(call, request.name)
        response = pb.ListJobFiguresResponse(queues=names, now_ms=self._api_context.clock.wall_ms())
        if names:
            keys = set(map(call.caller.queue_key, names))
            sums, gaps = await self._figures.read(call, keys, with_minutes=request.with_minutes)
            jobs = [_describe(name_of(queue), name, each) for (queue, name), each in sums.items()]
            jobs.sort(key=lambda job: (-job.failed, -job.retried, -job.run.p95_ms, job.queue, job.job))
            response.jobs.extend(jobs[: limits.JOB_FIGURES_LISTED_MAX])
            response.total = len(jobs)
            response.gaps.extend(_describe_gap(each, response.now_ms) for each in gaps)
        return response.SerializeToString()

    async def _list_queues(self, call: Call, name: str) -> list[str]:
        """Return the queues with figures. Names come from messages, so the caller must be allowed to peek."""
        machine = self._api_context.machine
        if name:
            check_queue_name(name, field="name")
            vhost = await self._gate.catch_up_and_authorize(call, PerformAction(Action.PEEK_QUEUE, (name,)))
            if not machine().queue_number(vhost.queue_key(name)):
                raise queue_not_found(name)
        else:
            vhost = await self._gate.read_vhost(call)
        counted = (
            each
            for each in ([name] if name else vhost.queue_names())
            if machine().has_job_figures(vhost.queue_key(each))
        )
        return [each for each in counted if vhost.may(call.caller.user, PerformAction(Action.PEEK_QUEUE, (each,)))]


def _describe(queue: str, name: str | None, sums: JobSums) -> pb.JobFigures:
    totals, hour = sums.totals, _describe_minute(Minute.of(0, sums.totals))
    return pb.JobFigures(
        queue=queue,
        job=name or "",
        others=name is None,
        done=hour.done,
        retried=hour.retried,
        failed=hour.failed,
        unknown=totals[job_counts.UNKNOWN],
        wait=_describe_times(totals, job_counts.WAIT),
        run=_describe_times(totals, job_counts.RUN),
        minutes=map(_describe_minute, sorted(sums.minutes.values())),
    )


def _describe_times(totals: list[int], at: int) -> pb.JobTimes | None:
    if not (count := sum(job_counts.read_histogram(totals, at)[0])):
        return None
    return pb.JobTimes(count=count, p50_ms=job_counts.median_ms(totals, at), p95_ms=job_counts.p95_ms(totals, at))


def _describe_minute(minute: Minute) -> pb.JobMinute:
    return pb.JobMinute(
        at_ms=minute.number * job_counts.MINUTE_MS,
        done=max(0, minute.acked - minute.republished),  # A retry is published before its predecessor is acked.
        retried=minute.republished + minute.requeued,
        failed=minute.failed,
        mean_run_ms=minute.run_ms // max(1, minute.runs),
    )


def _describe_gap(gap: Gap, now_ms: int) -> pb.JobFiguresGap:
    queues = ", ".join(map(name_of, gap.queues[:_NAMED_QUEUES_MAX]))
    if len(gap.queues) > _NAMED_QUEUES_MAX:
        queues += f" and {len(gap.queues) - _NAMED_QUEUES_MAX} more queues"
    age = f"{gap.age_s // 60:.0f} min" if gap.age_s >= 60 else f"{gap.age_s:.0f} s"
    text = _GAP_TEXTS[gap.kind].format(member=gap.member, age=age, queues=queues)
    since_ms = 0 if gap.kind == "member_missing" else now_ms - round(gap.age_s * 1000)
    return pb.JobFiguresGap(kind=gap.kind, member=gap.member, since_ms=since_ms, text=text)
