"""Describes a queue in a job team's words, for `sybline jobs` and the console: its jobs by state, and why they wait."""

from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from typing import Final, NamedTuple

from sybline.client.listing import Calling
from sybline.jobs.frameworks import DRAMATIQ_FAILED
from sybline.queue_options.rates import Rate
from sybline.util.text import format_count
from sybline.v1 import queues_pb2 as pb

JOB_STATES: Final = ("waiting", "scheduled", "running", "retrying", "failed")
DUE: Final = (pb.MESSAGE_STATE_READY, pb.MESSAGE_STATE_BLOCKED)
NOT_DUE: Final = (pb.MESSAGE_STATE_SCHEDULED, pb.MESSAGE_STATE_DELAYED)
_EXAMINED_MAX: Final = 5_000  # Due jobs. A member reads this many in about 0.1 s.
_TENANTS_NAMED: Final = 3
_BUSY_AFTER_MS: Final = 1_000


class Wait(NamedTuple):
    """One reason why jobs wait."""

    kind: str  # paused, no_worker, max_running, rate_limit, suspects or busy
    text: str
    is_per_tenant: bool = False
    tenant: str = ""  # Empty if the limit holds for every tenant, and their names are not known.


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


def count_workers(queue: pb.Queue) -> int:
    """Count the workers of a queue that GetQueue has returned with its consumers."""
    return len({each.client_name or each.session for each in queue.consumers})


async def list_tenants(call: Calling, queue: pb.Queue) -> list[pb.GroupException]:
    """Return the tenants that a limit may hold back: those with overrides, and the largest. It needs no scan."""
    if not queue.counts.blocked:
        return []
    largest = await call("Queues.ListGroups", pb.ListGroupsRequest(name=queue.name))
    tenants = {each.name: pb.GroupException(group=each.name, messages=each.messages) for each in largest.groups}
    if queue.flow.group_exceptions:
        request = pb.ListGroupExceptionsRequest(name=queue.name, page_size=1_000)
        tenants |= {each.group: each for each in (await call("Queues.ListGroupExceptions", request)).groups}
    return sorted(tenants.values(), key=lambda each: (not each.options.paused, -each.messages))


def explain_waits(queue: pb.Queue, workers: int | None = None, tenants: Sequence[pb.GroupException] = ()) -> list[Wait]:
    """Return why due jobs wait. Without `workers`, only those that have recently got a job are known."""
    counts, flow, options = queue.counts, queue.flow, effective_options(queue)
    if flow.held_by == "paused":
        return [Wait("paused", "The queue is paused.")]
    if not counts.ready or _has_only_failures(queue):
        return []
    of_tenants = [wait for each in tenants for wait in _explain_tenant(queue, each)][:_TENANTS_NAMED]
    waits = [*_explain_queue_limit(queue, options), *(of_tenants or _explain_any_tenant(queue))]
    if not counts.leased and (not (counts.consumers or waits) if workers is None else not workers):
        return [Wait("no_worker", "No worker takes jobs from this queue."), *waits]
    is_served = counts.leased or (workers and counts.oldest_ms >= _BUSY_AFTER_MS)  # Their slots may run other queues.
    # Between an ack and the next delivery, one job of a limited tenant is deliverable.
    if is_served and counts.ready - counts.blocked > len(of_tenants) and waits == of_tenants:
        waits.append(Wait("busy", "All workers are busy."))
    return waits


def _explain_queue_limit(queue: pb.Queue, options: pb.QueueOptions) -> Iterator[Wait]:
    if queue.flow.held_by == "max_unacked":
        yield Wait("max_running", f"The queue may run only {format_count(options.max_unacked, 'job')} at a time.")
    elif queue.flow.held_by == "rate_limit":
        rate = Rate.of(options.rate_limit, options.rate_period_ms)
        yield Wait("rate_limit", f"The queue is at its rate limit of {rate}.")
    elif queue.flow.held_by_suspects:
        yield Wait("suspects", "Jobs that may have killed their workers run one at a time.")


def _explain_tenant(queue: pb.Queue, tenant: pb.GroupException) -> Iterator[Wait]:
    own, common, flow = tenant.options, effective_options(queue), queue.flow
    subject = f"Tenant {tenant.group} has {format_count(tenant.messages, 'job')}, and"
    cap = own.max_unacked or common.group_max_unacked
    rate = Rate.of(own.rate_limit, own.rate_period_ms)
    if not own.rate_limit:
        rate = Rate.of(common.group_rate_limit, common.group_rate_period_ms)
    is_at_cap = 0 < cap < tenant.messages and (flow.held_by == "group_max_unacked" or queue.counts.leased + 1 >= cap)
    is_at_rate = rate.limit and flow.groups_held_by == "group_rate_limit"
    if not tenant.messages:
        return
    if own.paused:
        yield Wait("paused", f"{subject} is paused.", True, tenant.group)
    elif is_at_rate or (own.rate_limit and not is_at_cap and tenant.messages > rate.burst):
        yield Wait("rate_limit", f"{subject} a rate limit of {rate}.", True, tenant.group)
    elif is_at_cap:
        yield Wait("max_running", f"{subject} may run only {cap:,} at a time.", True, tenant.group)


def _explain_any_tenant(queue: pb.Queue) -> Iterator[Wait]:
    held_by = queue.flow.held_by or queue.flow.groups_held_by
    if held_by == "group_paused":
        yield Wait("paused", "Their tenants are paused.", True)
    elif held_by == "group_rate_limit":
        yield Wait("rate_limit", "Their tenants are at their rate limits.", True)
    elif held_by == "group_max_unacked" or (queue.counts.blocked == queue.counts.ready and not held_by):
        yield Wait("max_running", "Their tenants run as many jobs as they may.", True)
