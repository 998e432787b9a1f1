"""Runs the faults of one plan.

A fault of one member lasts until the application has got around it, or has missed its time, and longer than a lease.
So a repair never helps. It hits a member that has delivered a running job.
"""

import asyncio
import random
import time
from collections.abc import Iterator
from contextlib import AsyncExitStack, ExitStack, contextmanager
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from tests.faults.chaos.alarms import memory_alarm
from tests.faults.job_faults import long_jobs
from tests.faults.job_faults.backend_outage import fail_backend
from tests.faults.job_faults.checker import BLOCKED, HURRIED, IN_FLIGHT_S, WORKER_S, History, Period, check
from tests.faults.job_faults.plan import OUTAGES, Plan
from tests.faults.job_faults.scene import Scene
from tests.support.waiting import HANG_S

_OUTAGE_S = {"alarm": 12, "crash-of-all": 4, "lost-majority": 22, "proxy-restart": 1.5, "backend-hang": 22}
_PROBE_S = 10.0  # A load balancer needs this long to notice a silent member.
_LEASE_S = 20.0  # The leases of a lost member expire within 15 s, and a second copy then needs time to start.
_GRACE_S = 8.0  # The same for a connection that was reset, whose leases last for 5 s.
_BREAKS, _BREAK_PAUSE_S = 12, 0.5
_CALLS = 3  # Of each web process, which show that it has recovered.


@dataclass(frozen=True)
class Outcome:
    violations: list[str]
    longest_calls_s: dict[str, float]  # By fault.
    summary: str


async def run_plan(plan: Plan, directory: Path, *, release: str, slack_s: float) -> Outcome:
    scene, periods = Scene(plan, directory, release), []
    rng = random.Random(plan.seed)
    async with AsyncExitStack() as stack:
        await scene.start(stack)
        programs = len(scene.pools.keys() - {BLOCKED}) + (plan.framework == "celery")
        has_started = await scene.wait(lambda history: len(history.resumed_after_s(0)) == programs, 2 * HANG_S)
        assert has_started, "the application has not started"
        for fault in plan.faults:
            await long_jobs.start(scene)
            victim = rng.choice(await scene.list_delivering_members())
            periods.append(await _run_fault(scene, fault, victim, slack_s))
        (directory / "closed").touch()
        violations = await _finish(scene, WORKER_S + 4 * slack_s)
        await fail_backend(scene)
        violations += await _finish(scene, WORKER_S + 4 * slack_s) + await scene.check_workers()
        (directory / "reread").touch()
        has_read = await scene.wait(lambda history: len(history.find("reread")) == len(scene.webs), HANG_S)
        assert has_read, "the results were not read again"
        violations += [
            f"member {each.id} has waited for its whole drain time"
            for each in scene.cluster.members.values()
            if "amqp_drain_timed_out" in each.log_text()
        ]
        violations += scene.list_false_warnings()
        history = scene.history()
        violations += check(history, periods, await scene.read_dead_letters(), slack_s)
    longest_s: dict[str, float] = {}
    for period, calls in history.calls_by_period(periods).items():
        for call in calls if period else ():
            label = period.fault + (", with a deadline" if call.process == HURRIED else "")
            longest_s[label] = max(longest_s.get(label, 0), call.took_s)
    summary = (
        f"{len(history.find('call'))} calls, {len(history.find('raise'))} raised; {len(history.find('start'))} runs, "
        f"{sum(each.is_redelivered for each in history.find('start'))} redelivered; "
        f"{len(history.find('cancel'))} cancels, {len(history.find('result'))} reads of results"
    )
    return Outcome(violations, longest_s, summary)


async def _run_fault(scene: Scene, fault: str, victim: int, slack_s: float) -> Period:
    began_s = time.monotonic()
    print(f"  {time.strftime('%X')} {fault} (member {victim}, at {began_s:.1f})", flush=True)
    with _injected(scene, fault, victim):
        long_jobs.release(scene, long_jobs.ENDING)  # No worker has noticed a silence yet, so their acks are lost.
        if fault == "broken-connections":
            await _break_connections(scene)
        elif fault == "stops":
            await _restart_in_turn(scene, victim)
        elif fault in OUTAGES:
            await asyncio.sleep(_OUTAGE_S[fault])
        else:
            await _wait_for_recovery(scene, slack_s)
            await _outlast_leases(began_s)
    await scene.cluster.start_and_wait()
    scene.unready_since_s.clear()
    period = Period(fault, fault in OUTAGES, began_s, time.monotonic())
    if fault in (*OUTAGES, "broken-connections", "stops"):
        await _wait_for_recovery(scene, slack_s)
    if fault in ("proxy-restart", "broken-connections"):
        await asyncio.sleep(period.ended_s + _GRACE_S - time.monotonic())
    else:  # The time in which all members are down does not count for a lease.
        await _outlast_leases(period.ended_s if fault == "crash-of-all" else began_s)
    long_jobs.release(scene, long_jobs.OUTLASTING)
    # A call that this fault has blocked must not count for the next one.
    await scene.wait(
        lambda seen: all(e.ended_s < seen.now_s for e in seen.calls() if e.began_s < period.ended_s), HANG_S
    )
    return period


@contextmanager
def _injected(scene: Scene, fault: str, victim: int) -> Iterator[None]:
    cluster, member = scene.cluster, scene.cluster[victim]
    others = cluster.members.keys() - {victim}
    killed = {"crash": {victim}, "slow-start": {victim}, "lost-majority": others, "crash-of-all": cluster.members}
    paths = {
        "silent-path": partial(scene.silenced, victim),
        "proxy-restart": scene.restarting_proxies,
        "backend-hang": scene.hanging_backend,
    }
    with ExitStack() as repairs:
        for each in killed.get(fault, ()):
            cluster[each].kill()
        if fault in ("hang", "partition", "slow-start", "silent-path"):
            scene.unready_since_s[victim] = time.monotonic() + _PROBE_S
        if fault in paths:
            repairs.enter_context(paths[fault]())
        if fault == "hang":
            member.pause()
            repairs.callback(member.resume)
        if fault in ("partition", "slow-start"):
            cluster.network.isolate(victim)
            repairs.callback(cluster.network.heal)
        if fault == "slow-start":  # It listens, but cannot become ready.
            member.start()
        for each in cluster.members.values() if fault == "alarm" else ():
            repairs.enter_context(memory_alarm(each))
        yield


async def _outlast_leases(since_s: float) -> None:
    await asyncio.sleep(since_s + _LEASE_S - time.monotonic())


async def _restart_in_turn(scene: Scene, first: int) -> None:
    for member in sorted(scene.cluster.members.values(), key=lambda each: each.id != first):
        status = await asyncio.to_thread(member.stop)
        assert status == 0, f"member {member.id} has stopped with the status {status}"
        await scene.cluster.start_and_wait()


async def _break_connections(scene: Scene) -> None:
    for _ in range(_BREAKS):
        scene.breaker.arm()
        has_broken = await scene.wait(lambda _, before=scene.breaker.breaks: scene.breaker.breaks > before, HANG_S)
        assert has_broken, "no frames pass the proxy"
        await asyncio.sleep(_BREAK_PAUSE_S)


async def _wait_for_recovery(scene: Scene, slack_s: float) -> None:
    """Wait until every process works again. The checker reports those that are late."""
    since_s = time.monotonic()

    def has_recovered(history: History) -> bool:
        callers = [each.process for each in history.calls() if each.began_s > since_s + IN_FLIGHT_S and not each.error]
        has_resumed = float("inf") not in history.resumed_after_s(since_s).values()
        return has_resumed and all(callers.count(each) >= _CALLS for each in scene.webs)

    await scene.wait(has_recovered, WORKER_S + slack_s)


async def _finish(scene: Scene, timeout_s: float) -> list[str]:
    """Wait for the last calls and their results, and for any callback or second copy that is still queued."""

    def has_all_results(history: History) -> bool:
        is_closed = len(history.find("closed")) == len(scene.webs)
        return is_closed and all(history.find("result", each) for each in history.confirmed())

    await scene.wait(has_all_results, timeout_s)
    ends_s = time.monotonic() + timeout_s
    while count := await scene.count_unfinished():
        if time.monotonic() > ends_s:
            return [f"{count} tasks stay in their queues"]
        await asyncio.sleep(0.7)
    return []
