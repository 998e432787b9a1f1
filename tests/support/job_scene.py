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


async def fail_a_job(amqp: Amqp) -> str:
    """Let both attempts of a job fail, and return its id."""
    api, job_id = amqp.api, "5f0c1c9e-7a41-4d0b-9a55-0c6f3f1d2b77"
    api.log.configuration = structs.replace(api.log.configuration, members=api.log.configuration.members[:1])
    errors = (
        "ConnectionError: the mail server is busy\n  at shop/tasks.py:28 in send_invoice",
        "KeyError: 'id'\n  at shop/customers.py:12 in read_address\n  at shop/tasks.py:31 in send_invoice",
    )
    async with connect(api) as broker:
        await broker.create_queue("shop", job_history_ms=7 * 24 * 60 * MINUTE_MS, max_attempts=2, dead_letters=True)
        await broker.publish("shop", b"[[10417], {}, {}]", {"task": FAILING, "id": job_id}, group="bakery")
        async with broker.consume("shop", client_name="billing@node-7") as consumer:
            for error in errors:
                message = await consumer.receive()
                api.log.advance(1.2)
                await message.nack(error=error)
    await api.server.services.gate.multiplexer.jobs.recorder.flush()
    return job_id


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
