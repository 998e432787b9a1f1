"""Jobs in known states, for the tests of the console's pages."""

import sybline

CALL = b"[[1], {}, {}]"


async def create_job_queue(broker: sybline.Broker, name: str = "pay") -> None:
    await broker.create_queue(name, job_figures="always", job_history_ms=3_600_000, dead_letters=True)


async def fail_next(broker: sybline.Broker, error: str, queue: str = "pay") -> None:
    async with broker.consume(queue, prefetch=1) as worker:
        await (await worker.receive()).reject(error=error)


async def fail_jobs(broker: sybline.Broker, *failures: tuple[str, str], job: str = "shop.charge") -> None:
    """Create the queue `pay`, and let a job fail for each tenant and error. Their ids are job-0, job-1 and so on."""
    await create_job_queue(broker)
    for number, (tenant, error) in enumerate(failures):
        await broker.publish("pay", CALL, {"task": job, "id": f"job-{number}"}, group=tenant)
        await fail_next(broker, error)
