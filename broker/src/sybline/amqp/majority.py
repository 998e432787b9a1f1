"""Keeps a stopping member running while resumed jobs need it for a majority (C-6, ADR-0071).

A member does not wait for the jobs that move to another one. If several stop, no ack of those jobs could commit.
"""

import asyncio
import math
from contextlib import suppress
from typing import Final

import structlog

from sybline.amqp.context import AmqpContext
from sybline.amqp.drain_reports import DrainReports
from sybline.amqp.staying import ReasonToStay
from sybline.errors import SyblineError
from sybline.membership.quorums import majority_of
from sybline.replication.calls.stop_verdict import list_fit_voters

log = structlog.get_logger(__name__)

_ROUND_S: Final = 0.2
_DEADLINE_S: Final = 1.0
_CURRENT_MS: Final = 3000  # An older announcement is of a process that has exited. Its member may be back.
_SETTLE_S: Final = 0.5  # A new leader has every announcement after this time.


class MajorityHold:
    """Each stopping member announces its exit before it counts the others, so two of them cannot miss each other."""

    def __init__(self, context: AmqpContext) -> None:
        self._context = context
        self._log = context.api_context.log
        self._now_s = context.api_context.clock.monotonic_s
        self._reports = DrainReports(context.activity)
        self._term, self._term_seen_s = 0, 0.0  # Since when the leader of this term has known of this exit.
        self._exiting: set[int] = set()
        self._began_ms = math.inf
        self._was_needed = False

    async def announce_exit(self) -> None:
        """Tell the other members not to count on this one. Runs until cancelled."""
        while True:
            status = self._log.status()
            with suppress(SyblineError):  # The next round tries again.
                await self._reports.announce_exit(status.member, self._log.now_ms())
                if status.term != self._term:
                    self._term, self._term_seen_s = status.term, self._now_s()
            await asyncio.sleep(_ROUND_S)

    async def list_reasons(self) -> list[ReasonToStay]:
        """Ask whether the jobs that ran at the first call need this member.

        `announce_exit` must run, and this member must have stopped waiting for its own workers.
        """
        self._began_ms = min(self._began_ms, self._log.now_ms())
        if not (self._has_jobs() and self._is_in_majority()):
            return []
        term, is_settled = self._term, self._now_s() - self._term_seen_s >= _SETTLE_S
        try:
            self._exiting = await self._reports.list_exits(since_ms=self._log.now_ms() - _CURRENT_MS)
            view = await self._log.ask_leader_membership(deadline_s=_DEADLINE_S)
            if await self._are_jobs_stranded({each.info.id for each in view.members if each.connected}):
                return []
        except SyblineError:  # An election must not end the wait.
            return [ReasonToStay.UNKNOWN_MAJORITY]
        fit = {each.info.id for each in list_fit_voters(view, self._context.api_context.election_s) if each.connected}
        if len(fit - self._exiting - {self._log.status().member}) >= majority_of(len(view.configuration.voters)):
            return [] if is_settled and view.term == term else [ReasonToStay.UNKNOWN_MAJORITY]
        if not self._was_needed:
            self._was_needed = True
            log.info("amqp_drain_keeps_majority", because=str(ReasonToStay.MAJORITY))
        return [ReasonToStay.MAJORITY]

    def warn_of_timeout(self) -> None:
        if self._was_needed:
            advice = "running jobs repeat if their workers exit before the majority is back; raise amqp.drain_s"
            log.warning("amqp_drain_ends_majority", advice=advice)

    async def _are_jobs_stranded(self, running: set[int]) -> bool:
        """Return whether all members stop, and no worker with a job is connected or awaited, as without a Service.

        Nobody can ack then. Leases expire while members run, but they outlast a downtime.
        """
        member, now_ms = self._log.status().member, self._log.now_ms()
        if running - self._exiting - {member}:
            return False
        deserted = await self._reports.exchange_deserted(member, now_ms, since_ms=now_ms - _CURRENT_MS)
        attended = running - deserted - {member}
        return not any(each in attended for each, _ in self._context.machine().resumable_lease_starts())

    def _has_jobs(self) -> bool:
        """Later jobs count only at stopping members. Elsewhere, a busy queue would always have some."""
        jobs = self._context.machine().resumable_lease_starts()
        return any(since_ms <= self._began_ms or member in self._exiting for member, since_ms in jobs)

    def _is_in_majority(self) -> bool:
        """Return whether this member is one of enough connected voters to commit an ack."""
        view = self._log.membership()
        voters = view.configuration.voters
        connected = {each.info.id for each in view.members if each.connected} & voters
        return view.member in voters and len(connected) >= majority_of(len(voters)) and not self._context.is_cut_off
