"""Reads and changes the broker's record of a schedule, with publishes that carry no task (F-25, F-26)."""

from functools import partial
from typing import Any

from sybline import limits
from sybline.celery.beat.sending import TIMEOUTS, OccurrenceTasks
from sybline.celery.channels import publish_confirmed, uses_amqp
from sybline.jobs import schedule_headers as names
from sybline.jobs.schedule_headers import ScheduleState
from sybline.util.names import shorten_name


def schedule_name(entry: Any) -> str:
    """Return the name of an entry's record."""
    return shorten_name(str(entry.name), limits.SCHEDULE_NAME_BYTES_MAX)


class DeniedError(Exception):
    """The broker has denied a publish. The argument is the schedule's state."""


class Record:
    """One schedule, as far as this scheduler knows it."""

    def __init__(self, scheduler: Any, entry: Any) -> None:
        self._scheduler, self.entry = scheduler, entry
        self.state, self.is_read = ScheduleState(), False
        self.since_ms: int = scheduler.cluster_clock.now_ms()  # When this scheduler got the entry.
        self.last_ms = 0  # What was sent stays sent, even if the broker has forgotten it.
        self.route: dict[str, Any] = {}
        self.requested: list[str] = []  # `REQUESTED_FIELD` of the latest denial.
        self._outcome: dict[str, Any] | None = None  # The headers that end a claim, until they are confirmed.

    def learn(self, state: ScheduleState) -> None:
        self.state, self.last_ms = state, max(self.last_ms, state.due_ms)

    def read(self) -> None:
        state = self.request(self.headers() | {names.CLAIM_HEADER: 0}) or ScheduleState()
        if state.clock_ms:
            raise DeniedError(state)
        self.learn(state)
        self.is_read = True

    def announce(self, next_ms: int = 0, last_ms: int = 0) -> None:
        """Store the next time, or the last run of a schedule that has no next time."""
        if denial := self.request(self.headers(next_ms) | {names.LAST_RUN_HEADER: last_ms}):
            raise DeniedError(denial)
        self.learn(self.state._replace(next_ms=next_ms, due_ms=last_ms or self.state.due_ms))

    def claim(self, due_ms: int, next_ms: int) -> bool:
        """Claim an occurrence, unless the last run has changed since the decision. Return False if it is paused."""
        denial = self.request(self.claim_headers(due_ms, next_ms))
        if denial and (denial.clock_ms or not denial.paused or denial.due_ms > self.last_ms):
            raise DeniedError(denial)
        return denial is None

    def claim_headers(self, due_ms: int, next_ms: int) -> dict[str, Any]:
        return self.headers(next_ms) | {names.CLAIM_HEADER: due_ms, names.LAST_RUN_HEADER: self.last_ms or 1}

    def is_one_publish(self) -> bool:
        """Return whether the entry's only task can end its claim."""
        return self.is_read and self._scheduler.is_one_publish(self)

    def begin_tasks(self, headers: dict[str, Any]) -> OccurrenceTasks:
        """Return what marks the tasks of a claimed occurrence."""
        is_single, now_ms = self.is_one_publish() and not self.state.claimed_ms, self._scheduler.cluster_clock.now_ms
        return OccurrenceTasks(self.entry.name, headers, now_ms, is_numbered=not is_single, ends_claim=is_single)

    def finish(self, due_ms: int, next_ms: int, outcome: str) -> None:
        """Count an occurrence as done, and end its claim."""
        headers = self.count_as_done(due_ms, next_ms, outcome)
        if outcome:
            self._outcome = headers
        self.report_outcome()

    def count_as_done(self, due_ms: int, next_ms: int, outcome: str) -> dict[str, Any]:
        """Return the headers that end the claim."""
        now_ms = self._scheduler.cluster_clock.now_ms()
        self.learn(self.state._replace(due_ms=due_ms, next_ms=next_ms, claimed_ms=0, claim_end_ms=now_ms))
        ending = {names.CLAIM_HEADER: due_ms, names.OUTCOME_HEADER: outcome, names.CLOCK_HEADER: 0}
        return self.headers(next_ms) | ending

    @property
    def is_settled(self) -> bool:
        """Whether it has been read, and has neither an open claim nor a run of a scheduler without claims."""
        return self.is_read and not (self._outcome or self.state.claimed_ms or self.state.sent_unclaimed)

    def report_outcome(self) -> None:
        if self._outcome and (denial := self.request(self._outcome)):
            raise DeniedError(denial)
        self._outcome = None

    def headers(self, next_ms: int = 0) -> dict[str, Any]:
        return {
            names.SCHEDULE_HEADER: schedule_name(self.entry),
            names.DUE_HEADER: 0,
            names.NEXT_HEADER: next_ms,
            names.CLOCK_HEADER: self._scheduler.cluster_clock.now_ms(),
            names.JOB_HEADER: str(self.entry.task),
            names.SCHEDULER_HEADER: self._scheduler.claimant,
        }

    def request(self, headers: dict[str, Any]) -> ScheduleState | None:
        """Publish only headers, and return the schedule's state if the broker denies that."""
        producer, fields = self._scheduler.producer, dict[str, Any]()
        if not uses_amqp(producer.connection):  # memory:// keeps no record, so it denies nothing.
            return None

        def on_return(error: Any, _exchange: str, _key: str, message: Any) -> None:
            if error.reply_text == names.CLAIM_DENIED:
                fields.update(message.headers)

        handlers = producer.channel.events["basic_return"]
        handlers.add(on_return)
        try:
            send = partial(producer.publish, "", headers=headers, retry=False, **self.route, **TIMEOUTS)
            publish_confirmed(producer.channel, send)
        finally:
            handlers.discard(on_return)
        self.requested = str(fields.get(names.REQUESTED_FIELD, "")).split()
        return ScheduleState(*(int(fields[each]) for each in ScheduleState._fields)) if fields else None
