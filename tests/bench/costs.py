"""What one publish costs in CPU time, by process. It explains a rate if all processes share the cores."""

import resource
from collections.abc import Callable

from tests.bench.calls import RawCalls, Timed, closed_loop
from tests.bench.echo import EchoServer
from tests.bench.sections import SUBMIT, Bench, submit_request
from tests.support.processes import cpu_s


async def costs(bench: Bench) -> None:
    """CPU time of client, leader and followers for a SubmitMessage of 1 KiB, beside that of the bare echo."""
    bench.say("## CPU time of a SubmitMessage of 1 KiB, us\n")
    bench.table("in flight", "client", "leader", "each follower", "together", "echo: client", "echo: server")
    running = {m.address: m.process.pid for m in bench.cluster.members.values() if m.process}
    leader = running.pop(bench.leader)
    request = submit_request("bench-costs", 1024)
    with EchoServer() as echo:
        async with bench.queue("bench-costs"):
            for in_flight in (1, 16, 64):
                meters = [_own_cpu_s, _cpu_of(leader), *map(_cpu_of, running.values())]
                client, leading, *following = await _measure(bench, bench.leader, request, in_flight, meters)
                bare = await _measure(bench, echo.address, request, in_flight, [_own_cpu_s, _cpu_of(echo.pid)])
                together = client + leading + sum(following)
                follower = sum(following) / len(following) if following else 0.0
                cells = (client, leading, follower, together, *bare)
                bench.row(in_flight, *(f"{each:,.0f}" for each in cells))


async def _measure(
    bench: Bench, address: str, request: bytes, in_flight: int, meters: list[Callable[[], float]]
) -> list[float]:
    """Return what each meter counts for one call, in microseconds."""
    async with RawCalls(address, SUBMIT, bench.metadata, in_flight) as calls:

        async def loop() -> Timed:
            return await closed_loop(
                lambda worker: calls.one(worker, request), in_flight=in_flight, seconds=bench.seconds, warm_up=False
            )

        await loop()
        before = [meter() for meter in meters]
        timed = await loop()
        after = [meter() for meter in meters]
    return [(b - a) / len(timed.times) * 1e6 for a, b in zip(before, after, strict=True)]


def _own_cpu_s() -> float:
    used = resource.getrusage(resource.RUSAGE_SELF)
    return used.ru_utime + used.ru_stime


def _cpu_of(pid: int) -> Callable[[], float]:
    return lambda: cpu_s(pid)
