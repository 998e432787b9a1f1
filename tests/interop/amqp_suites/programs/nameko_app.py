"""Two nameko services with default settings, of which one calls the other. The argument is "serve" or "call".

The front service consumes requests and replies on one channel, and acks a request only after its reply. So it deadlocks
unless the prefetch counts for each consumer.
"""

import eventlet

eventlet.monkey_patch()

import sys  # noqa: E402 - nameko needs the patch before any other import

from nameko.rpc import RpcProxy, rpc  # noqa: E402 - the patch comes first
from nameko.runners import ServiceRunner  # noqa: E402 - the patch comes first
from nameko.standalone.rpc import ClusterRpcProxy  # noqa: E402 - the patch comes first

from tests.interop.amqp_suites.programs import events  # noqa: E402 - the patch comes first

FRONT, BACK = f"front-{events.run_name()}", f"back-{events.run_name()}"


class Back:
    name = BACK

    @rpc
    def square(self, number: int) -> int:
        return number**2


class Front:
    name = FRONT
    back = RpcProxy(BACK)

    @rpc
    def order(self, number: int) -> None:
        if (value := self.back.square(number)) != number**2:
            events.record("error", f"call {number} has the result {value!r}")
        events.consume(number)


def serve() -> None:
    events.record_reconnects("kombu.mixins")
    runner = ServiceRunner({"AMQP_URI": ";".join(events.urls())})
    for service in (Back, Front):
        runner.add_service(service)
    runner.start()
    events.READY.touch()
    runner.wait()


def call() -> None:
    while not events.READY.exists():  # A call of an unknown service is an error. The checker has the deadline.
        eventlet.sleep(0.05)
    with ClusterRpcProxy({"AMQP_URI": events.urls()[-1]}) as services:
        for number in events.numbers():
            events.record("sent", number)
            services[FRONT].order.call_async(number)
            events.record("confirmed", number)
        events.finish()


if __name__ == "__main__":
    {"serve": serve, "call": call}[sys.argv[1]]()
