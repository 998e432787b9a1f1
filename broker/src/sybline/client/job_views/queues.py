"""Describes a queue in a job team's words, for `sybline jobs` and the console: its jobs by state, and why they wait."""

from collections import Counter
from collections.abc import Mapping
from typing import Final, NamedTuple

from sybline.client.listing import Calling
from sybline.jobs.frameworks import DRAMATIQ_FAILED
from sybline.v1 import queues_pb2 as pb

JOB_STATES: Final = ("waiting", "scheduled", "running", "retrying", "failed")
DUE: Final = (pb.MESSAGE_STATE_READY, pb.MESSAGE_STATE_BLOCKED)
NOT_DUE: Final = (pb.MESSAGE_STATE_SCHEDULED, pb.MESSAGE_STATE_DELAYED)
_EXAMINED_MAX: Final = 5_000  # Due jobs. A member reads this many in about 0.1 s.
TENANTS_NAMED: Final = 3  # For each queue of a summary.
TENANTS_NAMED_ALONE: Final = 20  # For a single queue.


class Retries(NamedTuple):
    """How a scan corrects the counters, which cannot tell a retry from a first attempt."""

    changes: Mapping[str, int]  # By state.
    is_complete: bool


def effective_options(queue: pb.Queue) -> pb.QueueOptions:
    """Return the options with policies and job defaults applied."""
    return queue.effective_options if queue.HasField("effective_options") else queue.options


def is_job_queue(queue: pb.Queue) -> bool:
    """Return whether a queue has job defaults, figures or a history. The first worker with `setup` sees to that."""
    options = effective_options(queue)
    return queue.HasField("job_defaults") or options.job_figures == "always" or options.job_history_ms > 0


def name_groups(queue: pb.Queue) -> str:
    """Return what the pages of a queue call a group."""
    return "tenant" if is_job_queue(queue) else "group"


def is_celerys_own(name: str) -> bool:
    """Return whether Celery uses a queue for remote control, events or its own delays."""
    return name.endswith(".pidbox") or name.startswith(("celeryev.", "celery_delayed_"))


def name_failed_queue(queue: pb.Queue) -> str:
    """Return the queue that keeps the failed jobs of this queue alone, or ""."""
    options = effective_options(queue)
    if options.dead_letter_routing_key == queue.name + DRAMATIQ_FAILED and not options.dead_letter_exchange:
        return options.dead_letter_routing_key
    return queue.dead_letter_queue


def routes_failures_elsewhere(queue: pb.Queue) -> bool:
    """Return whether failed jobs go to queues that other sources may share."""
    options = effective_options(queue)
    return bool(options.dead_letter_exchange or options.dead_letter_routing_key) and not name_failed_queue(queue)


def count_jobs(queue: pb.Queue, failed_in: pb.Queue | None) -> dict[str, int | None]:
    """Return the jobs by state from the counters alone, so retries count as waiting or scheduled.

    `failed_in` is the queue of `name_failed_queue`, if the caller may see it. None stands for an unknown count.
    """
    counts, failed = queue.counts, None
    if failed_in is not None:
        failed = counts.waiting + failed_in.counts.ready + failed_in.counts.delayed
    elif not (name_failed_queue(queue) or routes_failures_elsewhere(queue)):
        failed = counts.waiting
    if _has_only_failures(queue):
        return {**dict.fromkeys(JOB_STATES, 0), "running": counts.leased, "failed": counts.ready + counts.delayed}
    return dict(
        zip(JOB_STATES, (counts.ready, counts.scheduled + counts.delayed, counts.leased, 0, failed), strict=True)
    )


def rank(jobs: Mapping[str, int | None], *, is_held: bool) -> tuple[int, ...]:
    """Return a queue's place in a summary, which has no room for all. `jobs` are those of `count_jobs`."""
    return not is_held, -(jobs["waiting"] or 0) - (jobs["running"] or 0), -(jobs["failed"] or 0)


def _has_only_failures(queue: pb.Queue) -> bool:
    return not queue.routing_keys or (queue.counts.dead_letters >= queue.counts.ready > 0 and not is_job_queue(queue))


async def count_retries(call: Calling, queue: pb.Queue) -> Retries:
    """Look for retries with at most two short scans. A long backlog of due jobs is not examined."""
    counts, changes = queue.counts, Counter[str]()
    if _has_only_failures(queue):
        return Retries(changes, is_complete=True)
    is_complete = counts.ready <= _EXAMINED_MAX
    parts = (("scheduled", NOT_DUE, counts.scheduled + counts.delayed), ("waiting", DUE, counts.ready * is_complete))
    for counted_as, states, total in parts:
        if not total:
            continue
        request = pb.CountMessagesRequest(name=queue.name, filter=pb.MessageFilter(states=states), by=["job_state"])
        response = await call("Queues.CountMessages", request)
        is_complete &= response.progress.complete
        for each in response.tallies[0].values:
            changes[each.value] += each.messages
            changes[counted_as] -= each.messages
    return Retries(changes, is_complete)


def count_consumers(queue: pb.Queue) -> int:
    """Return the workers if the member has counted them. `counts.consumers` lacks those that have got nothing."""
    return queue.waits.workers if queue.HasField("waits") else queue.counts.consumers


def count_due_or_later(queue: pb.Queue) -> int:
    """Return the number of jobs among which `count_retries` must look."""
    return 0 if _has_only_failures(queue) else queue.counts.ready + queue.counts.scheduled + queue.counts.delayed


def may_hold_tenants(queue: pb.Queue) -> bool:
    """Return whether GetQueue may know further reasons for a wait, which ListQueues leaves out."""
    return bool(queue.counts.blocked or queue.flow.paused_groups)


def list_waits(queue: pb.Queue) -> list[pb.Wait]:
    """Return the member's reasons why jobs wait. Failed jobs wait for no worker."""
    return [] if _has_only_failures(queue) else list(queue.waits.reasons)
