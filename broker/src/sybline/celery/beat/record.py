"""Reads and changes the broker's record of a schedule, with publishes that carry no task (F-25, F-26)."""

import logging
import re
from functools import partial
from typing import Any

from sybline import limits
from sybline.celery.beat.sending import TIMEOUTS
from sybline.celery.links import link_of
from sybline.jobs import schedule_headers as names
from sybline.jobs.schedule_headers import ScheduleState
from sybline.util.names import shorten_name

log = logging.getLogger(__name__)


class DeniedError(Exception):
    """The broker has denied a publish. The argument is the schedule's state."""


class Record:
    """One schedule, as far as this scheduler knows it. State version 8 and `memory://` have no claims."""

    def __init__(self, scheduler: Any, entry: Any) -> None:
        self._scheduler, self.entry = scheduler, entry
        self.state = ScheduleState(sent_unclaimed=1)
        self.last_ms = 0  # What was sent stays sent, even if the broker has forgotten it.
        self.has_claims = False
        self.route: dict[str, Any] = {}
        self._outcome: dict[str, Any] | None = None  # The headers that end a claim, until they are confirmed.

    def learn(self, state: ScheduleState) -> None:
        self.state, self.last_ms = state, max(self.last_ms, state.due_ms)

    def probe(self, catch_up_from_ms: int) -> None:
        """Read the record if the cluster has claims. Otherwise guess which runs the queue expects."""
        scheduler = self._scheduler
        # State version 9 denies this. For version 8 it is an announcement without any effect.
        probe = {names.SCHEDULE_HEADER: "sybline.probe", names.DUE_HEADER: 0, names.CLAIM_HEADER: 0}
        if scheduler.has_claims or self._request(probe | {names.SCHEDULER_HEADER: scheduler.claimant}):
            scheduler.has_claims = self.has_claims = True
            self.read()
        elif link_of(scheduler.connection) and self.route["declare"]:  # A broadcast may have no queue to respond.
            if scheduler.has_claims is None:
                log.warning("beat: Until all members run Sybline 0.9.0, each scheduler calls apply_entry for each run")
            scheduler.has_claims = False
            if not (self.last_ms or self.state.next_ms or scheduler.app.conf.task_always_eager):
                self.state = self.state._replace(next_ms=catch_up_from_ms)

    def read(self) -> None:
        state = self._request(self.headers() | {names.CLAIM_HEADER: 0}) or ScheduleState()
        if state.clock_ms:
            raise DeniedError(state)
        self.learn(state)

    def announce(self, next_ms: int = 0, last_ms: int = 0) -> None:
        """Store the next time, or the last run of a schedule that has no next time."""
        if denial := self._request(self.headers(next_ms) | {names.LAST_RUN_HEADER: last_ms}):
            raise DeniedError(denial)
        self.learn(self.state._replace(next_ms=next_ms, due_ms=last_ms or self.state.due_ms))

    def claim(self, due_ms: int, next_ms: int) -> bool:
        """Claim an occurrence, unless the last run has changed since the decision. Return False if it is paused."""
        headers = self.headers(next_ms) | {names.CLAIM_HEADER: due_ms, names.LAST_RUN_HEADER: self.last_ms or 1}
        denial = self._request(headers) if self.has_claims else None
        if denial and (denial.clock_ms or not denial.paused or denial.due_ms > self.last_ms):
            raise DeniedError(denial)
        return denial is None

    def finish(self, due_ms: int, next_ms: int, outcome: str) -> None:
        """Count an occurrence as done, and end its claim."""
        if outcome and self.has_claims:
            self._outcome = self.headers(next_ms) | {names.CLAIM_HEADER: due_ms, names.OUTCOME_HEADER: outcome}
        elif outcome:  # No task has brought the next time, so that is still to be announced.
            next_ms = self.state.next_ms
        now_ms = self._scheduler.cluster_clock.now_ms()
        self.learn(self.state._replace(due_ms=due_ms, next_ms=next_ms, claimed_ms=0, claim_end_ms=now_ms))
        self.report_outcome()

    def report_outcome(self) -> None:
        if self._outcome and (denial := self._request(self._outcome | {names.CLOCK_HEADER: 0})):
            raise DeniedError(denial)
        self._outcome = None

    def read_version_8_error(self, error: Exception) -> ScheduleState | None:
        """Return the state with the time in an error's text, which is all that release 0.8.0 sends (ADR-0057)."""
        if self.has_claims:
            return None
        for field, text in (("clock_ms", names.CLUSTER_TIME_TEXT), ("due_ms", names.LAST_RUN_TEXT)):
            if found := re.search(rf"{text}(\d+)", str(error)):
                return self.state._replace(**{field: int(found[1])})
        return None

    def headers(self, next_ms: int = 0) -> dict[str, Any]:
        return {
            names.SCHEDULE_HEADER: shorten_name(str(self.entry.name), limits.SCHEDULE_NAME_BYTES_MAX),
            names.DUE_HEADER: 0,
            names.NEXT_HEADER: next_ms,
            names.CLOCK_HEADER: self._scheduler.cluster_clock.now_ms(),
            names.JOB_HEADER: str(self.entry.task),
            names.SCHEDULER_HEADER: self._scheduler.claimant if self.has_claims else "",
        }

    def _request(self, headers: dict[str, Any]) -> ScheduleState | None:
        """Publish only headers, and return the schedule's state if the broker denies that."""
        producer, fields = self._scheduler.producer, dict[str, Any]()
        if (link := link_of(producer.connection)) is None:
            return None

        def on_return(error: Any, _exchange: str, _key: str, message: Any) -> None:
            if error.reply_text == names.CLAIM_DENIED:
                fields.update(message.headers)

        events = getattr(producer.channel, "events", None)  # Only AMQP has returns.
        handlers = set() if events is None else events["basic_return"]
        handlers.add(on_return)
        try:
            send = partial(producer.publish, "", headers=headers, retry=False, **self.route, **TIMEOUTS)
            link.publish(producer.channel, send, needs_route=False)
        except Exception as error:
            if getattr(error, "reason", "") != names.CLAIM_DENIED:
                raise
            fields.update(vars(error)["metadata"])
        finally:
            handlers.discard(on_return)
        return ScheduleState(*(int(fields[each]) for each in ScheduleState._fields)) if fields else None
