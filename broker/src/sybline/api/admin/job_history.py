"""The method of sybline.v1.Queues that searches a job history (ADR-0061)."""

import re
from collections.abc import Iterator
from datetime import UTC, datetime
from typing import Final

from sybline.api.admin.messages import read_page_size
from sybline.api.admin.scans import read_search
from sybline.delivery.job_records import OUTCOMES, RunRecord
from sybline.service.call import Call
from sybline.service.error_mapping import queue_not_found
from sybline.service.errors import TrustedText
from sybline.service.job_history import HistorySearch, RunFilter
from sybline.service.member import MemberServices
from sybline.service.message_filter import MessageFilter
from sybline.service.validation import check_known_fields, check_queue_name, invalid
from sybline.state_machine.commands import HistoryGap
from sybline.state_machine.permissions.actions import Action
from sybline.state_machine.permissions.messages import PerformAction
from sybline.state_machine.streams.reads import JobHistory
from sybline.util.error_texts import split_error
from sybline.v1 import queues_pb2 as pb

_CONDITIONS: Final = ("job", "job_id", "group", "error", "error_type", "cause", "since_ms", "until_ms")
_GAP_CAUSES: Final = {
    "unflushed": "member {member} crashed or was unreachable before it had recorded them",
    "alarm": "the cluster was short of disk space or memory",
    "not_stored": "the cluster could not store their records",
    "several": "there were several crashes or alarms",
    "damaged": "damaged records were discarded",
}


class JobHistoryMethods:
    """The handler of FindJobRuns."""

    def __init__(self, services: MemberServices) -> None:
        self._gate, self._scanner, self._log = services.gate, services.scanner, services.api_context.log
        self._recorder = services.gate.multiplexer.jobs.recorder

    async def find_job_runs(self, call: Call, request: pb.FindJobRunsRequest) -> bytes:
        """Return the next matching runs, and what the history may lack."""
        check_known_fields(request, "request")
        check_queue_name(request.name, field="name")
        wanted, page_size = _read_run_filter(request), read_page_size(request.page_size)
        await self._gate.catch_up_and_authorize(call, PerformAction(Action.PEEK_QUEUE, (request.name,)))
        machine, key = self._scanner.machine(), call.caller.queue_key(request.name)
        if not machine.queue_number(key):
            raise queue_not_found(request.name)
        if (history := machine.job_history(key)) is None:
            return pb.FindJobRunsResponse(progress={"complete": True}).SerializeToString()
        oldest_ms = self._recorder.now_ms() - history.retention_ms  # The stream deletes only whole segments.
        conditions = wanted.conditions._replace(since_ms=max(wanted.conditions.since_ms, oldest_ms))
        since_ms = max(history.coverage.since_ms, oldest_ms)
        gaps = list(self._list_gaps(history, conditions, since_ms))
        search = HistorySearch(self._scanner, call, history, wanted._replace(conditions=conditions), request.cursor)
        with self._scanner.admit():
            runs, cursor = await search.find(page_size)
        progress = pb.ScanProgress(
            complete=not cursor, cursor=cursor, first_cursor=search.first_cursor, scanned=search.scanned
        )
        return pb.FindJobRunsResponse(
            runs=map(_describe_run, runs), progress=progress, gaps=gaps, enabled=True, since_ms=since_ms
        ).SerializeToString()

    def _list_gaps(self, history: JobHistory, wanted: MessageFilter, since_ms: int) -> Iterator[pb.JobHistoryGap]:
        for gap in history.coverage.gaps:
            overlaps = gap.until_ms >= max(wanted.since_ms, since_ms) and not 0 < wanted.until_ms <= gap.since_ms
            if overlaps and not self._awaits_flush(gap):
                yield _describe_gap(gap.kind, gap.member, gap.since_ms, gap.until_ms)
        if history.is_damaged:
            yield _describe_gap("damaged", 0, since_ms, self._recorder.now_ms())

    def _awaits_flush(self, gap: HistoryGap) -> bool:
        """Return whether a gap only stands for the records that a healthy member is about to append."""
        if gap.kind == "unflushed" and gap.member == self._log.status().member:
            return gap.process == self._recorder.process
        return gap.kind == "unflushed" and self._recorder.now_ms() < gap.until_ms


def _read_run_filter(request: pb.FindJobRunsRequest) -> RunFilter:
    given = request.filter
    names = [*(field.name for field, _ in given.ListFields() if field.name != "lacking"), *given.lacking]
    if others := [name for name in names if name not in _CONDITIONS]:
        text = "a job history cannot be searched by {}; the conditions are {}"
        raise invalid("filter", text, others[0], TrustedText(", ".join(_CONDITIONS)))
    if unknown := [each for each in request.outcomes if each not in OUTCOMES]:
        text = "there is no outcome {}; the outcomes are {}"
        raise invalid("outcomes", text, unknown[0], TrustedText(", ".join(OUTCOMES)))
    # The rest of each text may be as a table shows it, and not as it is stored.
    starts = (given.job.partition("\\")[0], given.group.partition("\\")[0], re.split(r"\W", given.error)[0])
    return RunFilter(read_search(request), frozenset(request.outcomes), (given.job_id, *starts, *request.words))


def _describe_run(run: RunRecord) -> pb.JobRun:
    error, frames = split_error(run.error)
    return pb.JobRun(
        job=run.job,
        job_id=run.job_id,
        group=run.group,
        outcome=run.outcome,
        error=error,
        frames=frames,
        worker=run.worker,
        attempt=run.copy[0] + run.failures + 1,
        due_at_ms=run.due_ms,
        started_at_ms=run.started_ms,
        ended_at_ms=run.ended_ms,
    )


def _describe_gap(kind: str, member: int, since_ms: int, until_ms: int) -> pb.JobHistoryGap:
    since, until = (f"{datetime.fromtimestamp(each // 1000, UTC):%FT%TZ}" for each in (since_ms, until_ms + 999))
    text = f"Runs between {since} and {until} may be missing: {_GAP_CAUSES[kind].format(member=member)}."
    return pb.JobHistoryGap(kind=kind, member=member, since_ms=since_ms, until_ms=until_ms, text=text)
