"""The headers with which a publish names an occurrence of a periodic job (F-25). Times are Unix milliseconds."""

from typing import Final

SCHEDULE_HEADER: Final = "x-sybline-schedule"
DUE_HEADER: Final = "x-sybline-due"  # With 0, the publish only announces the next time.
NEXT_HEADER: Final = "x-sybline-next"
CATCH_UP_HEADER: Final = "x-sybline-catch-up"  # The occurrence is from before the scheduler's start.
CLOCK_HEADER: Final = "x-sybline-clock"
LAST_RUN_HEADER: Final = "x-sybline-last-run"  # The publish fails if the schedule has another one.
SCHEDULE_HEADERS: Final = (SCHEDULE_HEADER, DUE_HEADER, NEXT_HEADER, CATCH_UP_HEADER, CLOCK_HEADER, LAST_RUN_HEADER)
# AMQP's errors have only a text, so schedulers read the time that follows these words.
CLUSTER_TIME_TEXT: Final = "the cluster's time is "
LAST_RUN_TEXT: Final = "the last run was at "
