"""A dramatiq application in which every fifth message is retried after a delay. Run as a program, it sends them."""

import time

import dramatiq
from dramatiq.brokers.rabbitmq import RabbitmqBroker
from dramatiq.middleware import CurrentMessage

from tests.interop.amqp_suites.programs import events

RETRY_DELAY_MS, RETRY_EVERY = 1_000, 5

broker = RabbitmqBroker(url=events.url(), confirm_delivery=True)
broker.add_middleware(CurrentMessage())
dramatiq.set_broker(broker)


@dramatiq.actor(actor_name="ship", queue_name=events.run_name(), max_retries=1)
def ship(number: int, sent_at: float) -> None:
    if number % RETRY_EVERY == 0:
        if not CurrentMessage.get_current_message().options.get("retries"):
            raise dramatiq.Retry(delay=RETRY_DELAY_MS)
        if (waited_ms := (time.monotonic() - sent_at) * 1_000) < RETRY_DELAY_MS:
            events.record("error", f"message {number} was retried after only {waited_ms:.0f} ms")
    events.consume(number)


def main() -> None:
    for number in events.numbers():
        events.record("sent", number)
        ship.send(number, time.monotonic())
        events.record("confirmed", number)
    events.finish()


if __name__ == "__main__":
    main()
