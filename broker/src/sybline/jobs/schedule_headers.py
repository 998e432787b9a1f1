"""The headers with which a publish names an occurrence of a periodic job (F-25). Times are Unix milliseconds."""

import zlib
from typing import Final, NamedTuple

SCHEDULE_HEADER: Final = "x-sybline-schedule"
DUE_HEADER: Final = "x-sybline-due"  # With 0, the publish only announces the next time.
NEXT_HEADER: Final = "x-sybline-next"
CATCH_UP_HEADER: Final = "x-sybline-catch-up"  # The occurrence is from before the scheduler's start.
CLOCK_HEADER: Final = "x-sybline-clock"
LAST_RUN_HEADER: Final = "x-sybline-last-run"  # The publish fails if the schedule has another one.
OCCURRENCE_HEADERS: Final = (SCHEDULE_HEADER, DUE_HEADER, NEXT_HEADER, CATCH_UP_HEADER, CLOCK_HEADER, LAST_RUN_HEADER)

# Claims (F-26). These headers mean nothing without those above.
SCHEDULER_HEADER: Final = "x-sybline-scheduler"  # The id of a scheduler that claims its occurrences.
CLAIM_HEADER: Final = "x-sybline-claim"  # The due time that it claims. 0 is always denied, and so reads the schedule.
OUTCOME_HEADER: Final = "x-sybline-outcome"  # It ends the claim.
PART_HEADER: Final = "x-sybline-part"  # It numbers the messages of one occurrence, from 1.
JOB_HEADER: Final = "x-sybline-job"
EXTRA_HEADER: Final = "x-sybline-extra"  # The publish is about the schedule's extra runs, and not its regular ones.
_CLAIM_HEADERS: Final = (SCHEDULER_HEADER, CLAIM_HEADER, OUTCOME_HEADER, PART_HEADER, JOB_HEADER, EXTRA_HEADER)
SCHEDULE_HEADERS: Final = (*OCCURRENCE_HEADERS, *_CLAIM_HEADERS)
CLAIM_DENIED: Final = "CLAIM_DENIED"  # The reason over gRPC, and the reply text of the basic.return over AMQP.

# A publish without a claim gets only the text of these errors, in which the time follows these words.
CLUSTER_TIME_TEXT: Final = "the cluster's time is "
LAST_RUN_TEXT: Final = "the last run was at "


class ScheduleState(NamedTuple):
    """The fields of a denied claim. Replies store them in this order. A flag is 0 or 1, and a missing time is 0."""

    due_ms: int = 0  # Of the latest occurrence that was accepted.
    next_ms: int = 0
    claimed_ms: int = 0  # The occurrence whose claim has no outcome yet.
    claim_end_ms: int = 0  # When the latest claim expires, or got its outcome.
    paused: int = 0
    sent_unclaimed: int = 0  # A scheduler without claims has used the schedule.
    clock_ms: int = 0  # The cluster's time, only if the scheduler's is wrong.


# With EXTRA_HEADER, a denial also has this field: the checksums of all schedules of its queues that await an extra run.
REQUESTED_FIELD: Final = "requested"


def read_denial(values: tuple[int | str, ...]) -> dict[str, int | str]:
    """Return the fields of a denied claim by their names."""
    return dict(zip((*ScheduleState._fields, REQUESTED_FIELD), values, strict=False))


def checksum_of(schedule: str) -> str:
    """Return what stands for a schedule in REQUESTED_FIELD. A hundred names would not fit into an error."""
    return f"{zlib.crc32(schedule.encode()):08x}"
