"""A shop's jobs, minute by minute on the member's own clock. In the last two minutes one fails, and one is slow."""

import random
from typing import Final

from msgspec import structs

from sybline.telemetry.job_counts import MINUTE_MS
from tests.support.amqp import Amqp
from tests.support.python_client import connect
from tests.support.tenants import confirming, publish

SEED: Final = 7
FAILING, SLOWER = "shop.tasks.send_invoice", "shop.tasks.charge"
# Job: its queue, its runs in a minute, and the seconds of one. The first has failed long ago, and is the slowest.
JOBS: Final = {
    "facturación.tasks.reports.render_monthly_statement_as_pdf": ("reports", 2, 4.0),
    SLOWER: ("shop", 9, 0.3),
    FAILING: ("shop", 7, 0.08),
    "search.indexing.update_product": ("shop", 12, 0.02),
}


async def run_jobs(amqp: Amqp, *, minutes: int) -> None:
    """Run the jobs, and leave one of SLOWER running and two waiting."""
    api, chance, order = amqp.api, random.Random(SEED), 10_400
    api.log.configuration = structs.replace(api.log.configuration, members=api.log.configuration.members[:1])
    async with connect(api) as broker:
        for queue in ("shop", "reports"):
            await broker.create_queue(queue, job_figures="always", max_attempts=5, dead_letters=True)

    async def send(job: str, orders: range) -> None:
        for each in orders:
            headers = {"task": job, "id": f"order-{each}", "argsrepr": repr(("Café Noir", each)), "kwargsrepr": "{}"}
            error = {"x-exception-message": f"PermissionError: the mail server denies /invoices/{each}.pdf"}
            await publish(channel, JOBS[job][0], b"[]", headers=headers | (error if fails else {}))

    for left in reversed(range(minutes)):
        api.log.advance((MINUTE_MS - api.clock.wall_ms() % MINUTE_MS) / 1000)
        await api.server.services.job_figures.report()
        channel = await confirming(amqp)  # The leap has ended the last connection.
        for job, (queue, runs, seconds) in JOBS.items():
            fails = (job == FAILING and left < 2) or (queue == "reports" and left == minutes - 1)
            orders = range(order, order := order + round(runs * chance.uniform(0.7, 1.3)))
            await send(job, orders)
            api.log.advance(chance.uniform(0.01, 0.2))
            *_, last = [(await channel.call("basic.get", queue=queue))["delivery_tag"] for _ in orders]
            api.log.advance(seconds * chance.uniform(0.9, 1.1) * (8 if job == SLOWER and left < 2 else 1))
            verdict = {"requeue": False} if fails else {}
            channel.send("basic.nack" if fails else "basic.ack", delivery_tag=last, multiple=True, **verdict)
            await channel.call("queue.declare", queue=queue, passive=True)
    await send(SLOWER, range(order, order + 3))
    await channel.call("basic.get", queue="shop")
    await api.server.services.job_figures.report()
