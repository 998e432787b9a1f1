"""The Python client, connected to the member that `api` serves."""

from typing import Final

import sybline
from tests.support.api_server import Api
from tests.support.cluster import ADMIN, ADMIN_PASSWORD
from tests.support.waiting import HANG_S, wait_for

WAIT_S: Final = HANG_S


def connect(api: Api, *further: str, timeout: float = WAIT_S) -> sybline.Broker:
    """Return a broker of the administrator, with further addresses of members."""
    return sybline.connect(api.address, *further, username=ADMIN, password=ADMIN_PASSWORD, timeout=timeout)


def total(api: Api, queue: str = "q") -> int:
    """Return how many messages a queue has, leased ones included."""
    stats = api.log.machine.queue(queue)
    assert stats is not None
    return stats.ready + stats.leased


async def dead_letter_through_an_exchange(broker: sybline.Broker, *, group: str = "", **counts: int) -> None:
    """Create queues that dead-letter to the queue `failures`, and reject this many messages of each."""
    await broker.create_queue("failures")
    await broker.create_exchange("dlx", "fanout")
    await broker.bind("failures", exchange="dlx")
    for queue, count in counts.items():
        await broker.create_queue(queue, dead_letter_exchange="dlx")
        for number in range(count):
            await broker.publish(queue, f"{queue} {number}".encode(), group=group)
        async with broker.consume(queue) as messages:
            for _ in range(count):
                (await messages.receive()).reject()


def age_rpcs(api: Api) -> None:
    for end in api.server.services.long_calls._endings:
        end()


async def renew(api: Api, consumer: sybline.Consumer) -> None:
    before = consumer.subscription._resumable
    age_rpcs(api)
    await wait_for(lambda: consumer.subscription._resumable not in (None, before), what="the next RPC")
