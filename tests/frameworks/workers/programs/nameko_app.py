"""Two nameko services in one process. Each job of the first calls the second, and its own service, before it ends."""

import eventlet

eventlet.monkey_patch()

import logging  # noqa: E402 - nameko needs the patch before any other import

from nameko.events import event_handler  # noqa: E402 - after the patch
from nameko.rpc import RpcProxy, rpc  # noqa: E402 - after the patch
from nameko.runners import ServiceRunner  # noqa: E402 - after the patch

from tests.frameworks.workers.programs import jobs  # noqa: E402 - after the patch


class Prices:
    name = "prices"

    @rpc
    def look_up(self, job: str) -> str:
        return job


class Orders:
    name = "orders"
    prices = RpcProxy("prices")
    orders = RpcProxy("orders")

    @rpc
    def check(self, job: str) -> str:
        return self.prices.queue_info(job)

    @event_handler("shop", "job")
    def run(self, job: str) -> None:
        jobs.record("start", job)
        jobs.work(job)
        assert self.prices.queue_info(job) == self.orders.check(job) == job
        jobs.record("end", job)


if __name__ == "__main__":
    logging.basicConfig(level=logging.INFO, format="%(asctime)s %(name)s %(message)s")
    runner = ServiceRunner({"AMQP_URI": jobs.setting("URL")})
    for service in (Prices, Orders):
        runner.add_service(service)
    runner.start()
    runner.wait()
