"""A Celery worker with default settings and the URLs of all members. Run as a program, it sends tasks to it.

The sender uses confirms and a member that stays, so that the checker knows which tasks must run. Its last ping shows
that the worker has its exclusive control queue again.
"""

from celery import Celery

from tests.interop.amqp_suites.programs import events
from tests.interop.amqp_suites.programs.celery_app import ping

app = Celery("shop", broker=events.urls())
app.conf.task_default_queue = events.run_name()
events.record_reconnects("celery.worker.consumer.consumer")


@app.task(name="ship")
def ship(number: int) -> None:
    events.consume(number)


def main() -> None:
    app.conf.update(broker_url=events.urls()[-1], broker_transport_options={"confirm_publish": True})
    ping(app)
    for number in events.numbers():
        events.record("sent", number)
        ship.delay(number)
        events.record("confirmed", number)
    ping(app)
    events.finish()


if __name__ == "__main__":
    main()
