"""The events of the matrix. Each happens while every worker runs a job, and the starts of that job are then checked."""

import asyncio
import signal
import time
from collections import Counter
from collections.abc import Awaitable, Callable
from contextlib import ExitStack
from itertools import count, product

from sybline.v1 import queues_pb2
from tests.frameworks.workers import table
from tests.frameworks.workers.fleet import POLL_S, Fleet, Worker
from tests.support.admin_cli import id_at, members
from tests.support.waiting import wait_until

UNREADY_AFTER_S = 3.0  # A readiness probe takes this long to notice a silent member.
SILENCE_S = 25.0  # Longer than leases, and than the subscriptions of auto-delete queues.
OUTAGE_S = 90.0
STOPPING_S = 3.0  # A job goes on for this long after the drain has begun.
KILLED_S = 30.0  # The job of a killed worker is requeued at once. A ping would notice only after two minutes.
FROZEN_S = 200.0  # Heartbeats and pings notice a frozen worker within about two minutes.
BACKLOG, BACKLOG_JOB_S = 4, 2
LONG_JOB_S, SHORT_JOB_S, IDLE_MAX_S = 120, 3, 5.0
STARTED, PAUSED = "amqp_drain_started", "amqp_workers_paused"  # In the members' logs.
Event = Callable[[Fleet, int], Awaitable[None]]


def check(fleet: Fleet, jobs: Callable[[Worker], list[str]], row: Callable[[Worker], str]) -> None:
    """Compare the starts of each worker's jobs with a row of the manual's table, and print them."""
    wrong = []
    for worker in fleet.workers:
        starts, allowed = Counter(worker.list_jobs("start")), table.allowed_starts(row(worker), worker.kind.column)
        found = {starts[job] for job in jobs(worker)}
        print(f"{row(worker)} | {worker.kind.name} | jobs: {len(jobs(worker))} | starts of each: {sorted(found)}")
        if not found <= allowed or worker.list_jobs("error"):
            counts = {job: starts[job] for job in jobs(worker) if starts[job] not in allowed}
            wrong.append(f"{worker.kind.name}: {counts} instead of {allowed}, errors: {worker.list_jobs('error')}")
    assert not wrong, "\n".join([*wrong, f"the logs are in {fleet.cluster.directory}"])


async def finish(fleet: Fleet, *jobs: str) -> None:
    for job in jobs:
        fleet.release(job)
        for worker in fleet.workers:
            await fleet.wait_for_event(worker, "end", job)
    await fleet.settle()


# --- planned stops ---
async def wait_until_stopped(fleet: Fleet, member: int) -> None:
    assert await asyncio.to_thread(fleet.cluster[member].wait_stopped, 150) == 0
    assert "amqp_drain_timed_out" not in fleet.cluster[member].log_text()


async def begin_drain(fleet: Fleet, member: int) -> None:
    """Send SIGTERM, and wait until the other members have paused their workers, or the member has stopped."""
    cluster = fleet.cluster
    before = {number: each.log_text().count(PAUSED) for number, each in cluster.members.items()}
    started = cluster[member].log_text().count(STARTED)
    fleet.unready.add(member)
    cluster[member].signal(signal.SIGTERM)

    async def has_begun() -> bool:
        if not cluster[member].is_running:
            return True
        waiting = [
            number for number, each in cluster.members.items() if each.log_text().count(PAUSED) == before[number]
        ]
        connections = [(await cluster.metrics(each))["sybline_amqp_connections"] for each in set(waiting) - {member}]
        return cluster[member].log_text().count(STARTED) > started and not any(connections)

    await wait_until(has_begun, what="the workers are paused", poll_s=POLL_S)


async def stop_member(fleet: Fleet, member: int) -> None:
    """Stop a member. Meanwhile each worker is sent a job that outlasts it, and so must not delay the drain."""
    running, later = await fleet.start_job("running"), fleet.new_job("later")
    await begin_drain(fleet, member)
    await asyncio.sleep(STOPPING_S)
    for worker in fleet.workers:
        await fleet.send(worker, later)
    fleet.release(running)
    await wait_until_stopped(fleet, member)
    for worker in fleet.workers:
        await fleet.wait_for_event(worker, "start", later)
    await fleet.bring_back(member)
    await finish(fleet, running, later)
    check(fleet, lambda _: [running, later], lambda _: table.STOP)


async def stop_each_member(fleet: Fleet) -> None:
    for member in fleet.cluster.members:
        await stop_member(fleet, member)


async def restart_all_in_turn(fleet: Fleet) -> None:
    """Restart the members without a break, while every worker has more jobs than it can run."""
    sent: dict[Worker, list[str]] = {worker: [] for worker in fleet.workers}
    sending = asyncio.Lock()

    async def top_up() -> None:
        async with sending:
            for worker, jobs in sent.items():
                for _ in range(BACKLOG - len(set(jobs) - set(worker.list_jobs("end")))):
                    jobs.append(fleet.new_job(f"rolling@{BACKLOG_JOB_S}"))
                    await fleet.send(worker, jobs[-1])

    async def keep_topping_up() -> None:
        while True:
            await top_up()
            await asyncio.sleep(POLL_S)

    await top_up()
    async with asyncio.TaskGroup() as tasks:
        feeding = tasks.create_task(keep_topping_up())
        for member in fleet.cluster.members:
            async with sending:
                fleet.unready.add(member)
            fleet.cluster[member].signal(signal.SIGTERM)
            await wait_until_stopped(fleet, member)
            await fleet.bring_back(member)
        async with sending:
            feeding.cancel()
    for worker, jobs in sent.items():
        for job in jobs:
            await fleet.wait_for_event(worker, "end", job)
    await fleet.settle()
    check(fleet, sent.__getitem__, lambda _: table.STOP)


async def restart_beside_long_jobs(fleet: Fleet) -> None:
    """Restart the members in turn, twice, while each worker runs a job of two minutes beside short ones."""
    long = await fleet.start_job("long")
    ends_s = time.monotonic() + LONG_JOB_S
    # They are all sent first, so that a sender's failover is not taken for an idle worker.
    shorts = [fleet.new_job(f"short@{SHORT_JOB_S}") for _ in range(LONG_JOB_S // SHORT_JOB_S + BACKLOG)]
    busy = [each for each in fleet.workers if each.kind.slots > 1]
    for job, worker in product(shorts, busy):
        await fleet.send(worker, job)
    began_s = time.monotonic()
    for member in 2 * list(fleet.cluster.members):
        fleet.unready.add(member)
        assert await asyncio.to_thread(fleet.cluster[member].stop) == 0
        await fleet.bring_back(member)
    print(f"Two rolling restarts took {time.monotonic() - began_s:.0f} s.")
    await asyncio.sleep(ends_s - time.monotonic())
    released_s = time.monotonic()
    await finish(fleet, long)
    idle_s = {each.kind.name: find_longest_idle_s(each, began_s, released_s) for each in busy}
    for name, longest_s in idle_s.items():
        print(f"{name}: the longest idle time of its free slot was {longest_s:.1f} s")
    check(fleet, lambda worker: [long, *(shorts if worker in busy else ())], lambda _: table.STOP)
    assert max(idle_s.values(), default=0) <= IDLE_MAX_S, idle_s


def find_longest_idle_s(worker: Worker, began_s: float, ended_s: float) -> float:
    """Return the longest time from the end of a job to the next start, for a worker with one free slot."""
    starts_s = [at_s for at_s, _ in worker.list_events("start")]
    ends_s = [at_s for at_s, _ in worker.list_events("end") if began_s < at_s < min(ended_s, starts_s[-1])]
    return max(next(each for each in starts_s if each >= end_s) - end_s for end_s in ends_s)


async def scale_down(fleet: Fleet) -> None:
    """Remove two members as the operator does, so the second leaves a cluster of two."""
    cluster = fleet.cluster
    for member in (3, 2):
        running = await fleet.start_job("running")
        member_id = await id_at(cluster[1].address, cluster[member].peer_address)
        removal = asyncio.create_task(members(cluster[1].address, "remove", str(member_id), "--drain", "--timeout=120"))

        async def is_unready(member: int = member) -> bool:
            return (await cluster.http_get(member, "/readyz"))[0] != 200

        await wait_until(is_unready, what=f"member {member} is not ready", poll_s=POLL_S)
        fleet.unready.add(member)
        await asyncio.sleep(2 * STOPPING_S)
        fleet.release(running)
        await removal
        cluster[member].signal(signal.SIGTERM)
        await wait_until_stopped(fleet, member)
        jobs = [running, await fleet.start_job("later")]
        await finish(fleet, *jobs)
        check(fleet, lambda _, jobs=jobs: jobs, lambda _: table.STOP)


# --- failures of members ---
async def kill(fleet: Fleet, member: int) -> None:
    fleet.cluster[member].kill()
    fleet.unready.add(member)
    await asyncio.sleep(SILENCE_S)


async def hang(fleet: Fleet, member: int) -> None:
    fleet.cluster[member].pause()
    await stay_silent(fleet, member)
    fleet.cluster[member].resume()


async def partition(fleet: Fleet, member: int) -> None:
    """Cut a member off from the other members. Its clients still reach it."""
    fleet.cluster.network.isolate(member)
    await stay_silent(fleet, member)
    fleet.cluster.network.heal()


async def stay_silent(fleet: Fleet, member: int) -> None:
    await asyncio.sleep(UNREADY_AFTER_S)
    fleet.unready.add(member)
    await asyncio.sleep(SILENCE_S - UNREADY_AFTER_S)


async def fail_each_member(fleet: Fleet, failure: Event) -> None:
    """Let each member fail, and then further ones until every worker has lost the member that delivered its job."""
    spared, ids = {worker.kind.name for worker in fleet.workers}, list(fleet.cluster.members)
    for turn in count():
        if turn >= len(ids) and not spared:
            return
        assert turn < 3 * len(ids), f"the member of {spared} never failed"
        job = await fleet.start_job(failure.__name__)
        places = await fleet.find_members()
        member = ids[turn] if turn < len(ids) else Counter(map(places.get, spared)).most_common(1)[0][0]
        await failure(fleet, member)
        await fleet.bring_back(member)
        await asyncio.sleep(UNREADY_AFTER_S)  # A member that was silent now closes the connections that have expired.
        await finish(fleet, job)
        hit = {name for name, place in places.items() if place == member}
        rows = {each: table.OWN_MEMBER if each.kind.name in hit else table.OTHER_MEMBER for each in fleet.workers}
        check(fleet, lambda _, job=job: [job], rows.__getitem__)
        spared -= hit


async def silence_paths(fleet: Fleet) -> None:
    """Let a NAT forget each worker's connections to the member of its job. The jobs end meanwhile."""
    job = await fleet.start_job("silent")
    places = await fleet.find_members()
    with ExitStack() as stack:
        for worker in fleet.workers:
            address = worker.kind.address_at(fleet.cluster[places[worker.kind.name]])
            stack.enter_context(worker.balancer.silenced(address, spares_new=True))
        await asyncio.sleep(SILENCE_S)
        fleet.release(job)
        await wait_until_requeued(fleet, FROZEN_S)
    await finish(fleet, job)
    await finish(fleet, await fleet.start_job("after"))
    check(fleet, lambda _: [job], lambda _: table.SILENT_PATH)


async def stop_everything(fleet: Fleet) -> None:
    """Kill all members. The jobs end during the outage."""
    job = await fleet.start_job("outage")
    await fleet.find_members()  # The early acks are stored by now.
    fleet.cluster.kill_all()
    await asyncio.sleep(OUTAGE_S / 2)
    fleet.release(job)
    await asyncio.sleep(OUTAGE_S / 2)
    await fleet.bring_back(*fleet.cluster.members)
    await finish(fleet, job)
    check(fleet, lambda _: [job], lambda _: table.OUTAGE)


# --- jobs and workers ---
async def delete_job(fleet: Fleet) -> None:
    job = await fleet.start_job("deleted")
    async with fleet.queues() as (stub, options):
        for worker in fleet.workers:
            await stub.PurgeQueue(
                queues_pb2.PurgeQueueRequest(name=worker.kind.queue, all=True, leased=True), **options
            )
    beside = fleet.new_job("beside")  # A worker that fails on the ack would drop this one.
    for worker in fleet.workers:
        await fleet.send(worker, beside)
    await asyncio.sleep(UNREADY_AFTER_S)
    fleet.release(job)
    await asyncio.sleep(UNREADY_AFTER_S)
    await finish(fleet, job, beside)
    check(fleet, lambda _: [job, beside], lambda _: table.DELETED)


async def wait_until_requeued(fleet: Fleet, within_s: float) -> None:
    """Wait until no worker's queue has a leased message, and print how long each has taken."""
    began_s, waiting = time.monotonic(), {worker.kind.queue for worker in fleet.workers}
    async with fleet.queues() as (stub, options):

        async def is_requeued() -> bool:
            for queue in sorted(waiting):
                if not (await stub.GetQueue(queues_pb2.GetQueueRequest(name=queue), **options)).queue.counts.leased:
                    waiting.remove(queue)
                    print(f"{queue}: no unacked message after {time.monotonic() - began_s:.0f} s")
            return not waiting

        try:
            await wait_until(is_requeued, what="the jobs are requeued", deadline_s=within_s, poll_s=1.0)
        finally:
            assert not waiting, f"these queues still have unacked messages: {sorted(waiting)}"


async def kill_workers(fleet: Fleet) -> None:
    job = await fleet.start_job("killed")
    await fleet.find_members()
    for worker in fleet.workers:
        worker.kill_main_process()
    try:
        await wait_until_requeued(fleet, KILLED_S)
    finally:
        for worker in fleet.workers:
            worker.signal_all(signal.SIGKILL)
            worker.start()
    fleet.release(job)
    await finish(fleet, await fleet.start_job("after"))
    check(fleet, lambda _: [job], lambda _: table.KILLED)


async def freeze_workers(fleet: Fleet) -> None:
    job = await fleet.start_job("frozen")
    await fleet.find_members()
    for worker in fleet.workers:
        worker.signal_all(signal.SIGSTOP)
    try:
        await wait_until_requeued(fleet, FROZEN_S)
    finally:
        for worker in fleet.workers:
            worker.signal_all(signal.SIGCONT)
    await finish(fleet, job)
    await finish(fleet, await fleet.start_job("after"))
    check(fleet, lambda _: [job], lambda _: table.FROZEN)
