"""The method of sybline.v1.Queues for the figures of each job name (ADR-0056)."""

from typing import Final

from sybline import limits
from sybline.errors import Overloaded
from sybline.service.call import Call
from sybline.service.error_mapping import queue_not_found
from sybline.service.errors import CallError
from sybline.service.job_figures import Gap, JobSums
from sybline.service.job_warnings import WarningFinder, format_age
from sybline.service.member import MemberServices
from sybline.service.validation import check_queue_name
from sybline.state_machine.permissions.actions import Action
from sybline.state_machine.permissions.messages import PerformAction
from sybline.state_machine.permissions.privileges import SEE_JOB_FIGURES
from sybline.state_machine.vhosts.names import name_of
from sybline.telemetry import job_counts
from sybline.telemetry.job_counts import Minute
from sybline.v1 import queues_pb2 as pb

_NAMED_QUEUES_MAX: Final = 3
_EXAMINING_S: Final = 1.0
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
        self._services = services
        self._gate = services.gate
        self._figures = services.job_figures

    async def list_job_figures(self, call: Call, request: pb.ListJobFiguresRequest) -> bytes:
        """Return the last hour of each job name, worst first."""
        names, uncounted = await self._list_queues(call, request.name)
        response = pb.ListJobFiguresResponse(queues=names, now_ms=self._api_context.clock.wall_ms())
        by_queue: dict[str, dict[str | None, pb.JobFigures]] = {name: {} for name in (*names, *uncounted)}
        if names:
            keys = set(map(call.caller.queue_key, names))
            sums, gaps = await self._figures.read(call, keys, with_minutes=request.with_minutes)
            for (queue, name), each in sums.items():
                by_queue[name_of(queue)][name] = _describe(name_of(queue), name, each)
            response.gaps.extend(_describe_gap(each, response.now_ms) for each in gaps)
        finder = WarningFinder(self._services, call)
        if request.with_warnings and (left := await self._add_warnings(call, finder, by_queue)):
            text = f"The member is busy, so it has not looked for waiting or hung jobs in {_name_queues(left)}."
            response.gaps.add(kind="not_examined", text=text)
        if cut := sorted(finder.cut_short):
            text = f"The member has looked at only the first jobs of {_name_queues(cut)}, so warnings may be missing."
            response.gaps.add(kind="not_examined", text=text)
        jobs = [job for each in by_queue.values() for job in each.values()]
        jobs.sort(key=lambda job: (-job.failed, not job.warnings, -job.retried, -job.run.p95_ms, job.queue, job.job))
        response.jobs.extend(jobs[: limits.JOB_FIGURES_LISTED_MAX])
        response.total = len(jobs)
        return response.SerializeToString()

    async def _add_warnings(
        self, call: Call, finder: WarningFinder, by_queue: dict[str, dict[str | None, pb.JobFigures]]
    ) -> list[str]:
        """Add warnings to the jobs, and jobs that have only warnings. Return the queues that were not examined."""
        selected, left = await finder.select(by_queue), list[str]()
        ends_s = max(call.remaining_s() - _EXAMINING_S, call.remaining_s() / 2)
        for queue in selected:
            jobs = by_queue[queue]
            if call.remaining_s() < ends_s:
                left.append(queue)
                continue
            p95_ms = {job.job: job.run.p95_ms for job in jobs.values() if job.run.count and not job.others}
            try:
                with self._services.scanner.admit():
                    warnings = await finder.examine(queue, p95_ms)
            except Overloaded, CallError:  # The latter if the queue has just been deleted.
                left.append(queue)
                continue
            for name, state, count, text in warnings:
                job = jobs.setdefault(name, pb.JobFigures(queue=queue, job=name))
                job.warnings.add(job_state=state, jobs=count, text=text)
        return left

    async def _list_queues(self, call: Call, name: str) -> tuple[list[str], list[str]]:
        """Return the queues with figures that the caller may see, and the others that it may peek at.

        Names come from messages, so they need the permission to peek. A monitoring user has them in the metrics anyway.
        """
        machine = self._api_context.machine
        if name:
            check_queue_name(name, field="name")
        vhost = await self._gate.read_vhost(call)
        sees_all = vhost.may(call.caller.user, SEE_JOB_FIGURES)
        if name and not sees_all:
            await self._gate.authorize(call, Action.PEEK_QUEUE, (name,))
        if name and not machine().queue_number(vhost.queue_key(name)):
            raise queue_not_found(name)

        def may_peek(queue: str) -> bool:
            return vhost.may(call.caller.user, PerformAction(Action.PEEK_QUEUE, (queue,)))

        counted, others = list[str](), list[str]()
        for each in [name] if name else vhost.queue_names():
            if machine().has_job_figures(key := vhost.queue_key(each)):
                counted.append(each)
            elif machine().count_messages(key):
                others.append(each)
        return [each for each in counted if sees_all or may_peek(each)], list(filter(may_peek, others))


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
        cancelled=totals[job_counts.CANCELLED] or None,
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


def _name_queues(names: list[str]) -> str:
    more = len(names) - _NAMED_QUEUES_MAX
    return ", ".join(names[:_NAMED_QUEUES_MAX]) + (f" and {more} more queues" if more > 0 else "")


def _describe_gap(gap: Gap, now_ms: int) -> pb.JobFiguresGap:
    queues = _name_queues(list(map(name_of, gap.queues)))
    text = _GAP_TEXTS[gap.kind].format(member=gap.member, age=format_age(gap.age_s), queues=queues)
    since_ms = 0 if gap.kind == "member_missing" else now_ms - round(gap.age_s * 1000)
    return pb.JobFiguresGap(kind=gap.kind, member=gap.member, since_ms=since_ms, text=text)
