"""The tables of streams in docs/performance.md: a fleet publishes to one, and reads its backlog and tail, with TLS."""

import asyncio

from tests.bench.peers.brokers import Broker
from tests.bench.peers.fleet import FLOW_S, _run
from tests.bench.peers.scenarios import Scenario, Setup, Values, tell
from tests.bench.peers.table import Row

TABLE, READERS = "Speed", "Readers"
ROWS = {
    "queue": Row("200 publishers to a queue", "/s", TABLE),
    "stream": Row("200 publishers to a stream", "/s", TABLE),
    "backlog": Row("One reader of a backlog, prefetch 1,000", "/s", READERS),
    "backlog_us": Row("… CPU of all members per message", "µs", READERS),
    "tail_ms": Row("100 readers at the tail, 50 messages/s: publish to receive, p50", "ms", READERS),
    "tail_us": Row("… CPU of all members per delivery", "µs", READERS),
    "entries": Row("… log entries per published message", "", READERS),
    "quiet_ms": Row("Confirm of a queue, p50", "ms", TABLE),
    "replay_ms": Row("… while another client reads the backlog", "ms", TABLE),
}
BACKLOG = ("-scenario=backlog", "-stream=first", "-prefetch=1000")
TRICKLE = ("-consumers=0", "-publishers=1")  # Each publish waits for the confirm of the one before.


async def _measure(broker: Broker, setup: Setup) -> Values:
    async def run(*flags: str, longer_s: float = 0.0) -> dict[str, float]:
        seconds = (setup.seconds or FLOW_S) + longer_s
        counted, marks = await _run(broker, setup, seconds, *flags, setup.tls_flag)
        first, last = marks["flow"], marks["end"]
        used_us = 1e6 * (sum(last.members_cpu_s) - sum(first.members_cpu_s))
        tell(f"{broker.title}, {' '.join(flags)}: {counted}, {used_us:.0f} µs of CPU")
        return counted | {"us": used_us, "entries": (last.log_index or 0) - (first.log_index or 0)}

    await _run(broker, setup, 0, "-scenario=fill", "-stream=next", "-consumers=0", setup.tls_flag)
    stream, queue = await run("-stream=next", "-consumers=0"), await run("-consumers=0")
    backlog = await run(*BACKLOG)
    tail = await run("-stream=next", "-consumers=100", "-prefetch=100", "-publishers=5", "-rate=50")
    quiet = await run(*TRICKLE)
    _, beside = await asyncio.gather(run(*BACKLOG, longer_s=2.0), run(*TRICKLE))
    figures = {
        "queue": queue["confirmed"] / queue["seconds"],
        "stream": stream["confirmed"] / stream["seconds"],
        "backlog": backlog["received"] / backlog["seconds"],
        "backlog_us": backlog["us"] / backlog["received"],
        "tail_ms": tail["received_p50_ms"],
        "tail_us": tail["us"] / tail["received"],
        "entries": tail["entries"] / tail["confirmed"],
        "quiet_ms": quiet["confirmed_p50_ms"],
        "replay_ms": beside["confirmed_p50_ms"],
    }
    return {ROWS[name]: value for name, value in figures.items() if value}


STREAMS = Scenario("streams", tuple(ROWS.values()), _measure, spoils_cluster=True, has_tls=True)
