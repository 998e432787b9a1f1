"""A Celery application on `amqp://`. Run as a program, it sends tasks, pings the worker and collects the results.

With QUORUM=1 it uses a quorum queue, for which Celery lets countdowns wait in the broker (native delayed delivery).
"""

import os
import time

from celery import Celery, Task

from tests.interop.amqp_suites.programs import events

COUNTDOWN_S, COUNTDOWN_EVERY = 2, 5
EARLY_S = 0.05  # the broker's clock and ours are rounded differently
PING_S, WAIT_S = 1.0, 60.0
QUORUM = os.environ.get("QUORUM") == "1"

app = Celery("shop", broker=events.url(), backend="rpc://")
app.conf.update(
    broker_transport_options={"confirm_publish": True},
    task_acks_late=True,
    task_default_queue=events.run_name(),
    worker_prefetch_multiplier=2,
)
if QUORUM:  # Native delayed delivery does not work with a direct exchange.
    app.conf.update(task_default_queue_type="quorum", task_default_exchange_type="topic")


@app.task(name="square", bind=True)
def square(task: Task, number: int, due: float | None) -> int:
    if due is not None:
        if (early_s := due - time.monotonic()) > EARLY_S:
            events.record("error", f"task {number} ran {early_s:.2f} s before its countdown ended")
        # Celery writes the delay into the routing key, as binary digits in front of the queue's name.
        if QUORUM and task.request.delivery_info["routing_key"] == events.run_name():
            events.record("error", f"task {number} did not use native delayed delivery")
    events.consume(number)
    return number**2


def ping(app: Celery) -> None:
    """Wait until the worker replies to `inspect ping`."""
    worker, end = f"worker@{events.run_name()}", time.monotonic() + WAIT_S
    while (replies := app.control.inspect([worker], timeout=PING_S).ping()) != {worker: {"ok": "pong"}}:
        if time.monotonic() > end:
            raise TimeoutError(f"{worker} did not reply to a ping within {WAIT_S:g} s: {replies}")


def main() -> None:
    ping(app)
    results = {}
    for number in events.numbers():
        events.record("sent", number)
        if number % COUNTDOWN_EVERY:
            results[number] = square.delay(number, None)
        else:
            results[number] = square.apply_async((number, time.monotonic() + COUNTDOWN_S), countdown=COUNTDOWN_S)
        events.record("confirmed", number)
    for number, result in results.items():
        if (value := result.get(timeout=WAIT_S)) != number**2:
            events.record("error", f"task {number} has the result {value!r}")
    ping(app)
    events.finish()


if __name__ == "__main__":
    main()
