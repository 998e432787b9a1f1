"""An application in Berlin that notes every field of its requests, of its events and of its publish signals."""

import re
from datetime import UTC, datetime
from unittest import mock

from amqp import Channel
from celery import Celery, chord, group, signals
from kombu import Exchange, Producer, Queue
from observing import BROKER_URL, IS_CONVERTED, REDIS_URL, note, noted, wait_for

app = Celery("request_app", broker=BROKER_URL, backend=REDIS_URL)
if IS_CONVERTED:
    import sybline.celery

    sybline.celery.setup(app)
app.conf.update(timezone="Europe/Berlin", task_send_sent_event=True, broker_connection_timeout=60)
EVENTS = Queue("monitor", Exchange("celeryev", "topic"), "task.#")
NOON = datetime(2020, 1, 15, 12)  # noqa: DTZ001 - Celery takes it for UTC
VARYING = re.compile(r"[0-9a-f-]{36}|gen\d+@|(?!2020)\d{4}-\d\d-\d\dT[\d:.]+")  # A time keeps its zone.
# The tags depend on when the countdown ends.
MEASURED = ("timestamp", "clock", "pid", "runtime", "traceback", "delivery_tag")
ENDS = ("task-succeeded", "task-failed")


def note_fields(where, fields):
    for name, value in fields.items():
        if isinstance(value, dict) or name == "headers":
            note_fields(f"{where}.{name}", value or {})
        else:
            note(f"{where}.{name}", type(value).__name__ if name in MEASURED else VARYING.sub("…", repr(value)))


def publish_traced(self, body, *, headers=None, publish=Producer.publish, **options):
    """Add a header as late as New Relic does."""
    return publish(self, body, headers={**(headers or {}), "trace": "1"}, **options)


def on_publish(signal, headers, **_):
    note_fields(signal.name, headers)


Producer.publish = publish_traced
confirm_singly = mock.create_autospec(Channel.basic_publish_confirm, side_effect=Channel.basic_publish_confirm)
Channel.basic_publish_confirm = confirm_singly
signals.before_task_publish.connect(on_publish)
signals.after_task_publish.connect(on_publish)


@app.task(name="shown", bind=True)
def shown(self, shape):
    note_fields(f"request of {shape}", vars(self.request))
    if shape == "retry" and not self.request.retries:
        raise self.retry(eta=NOON)
    if shape == "failure":
        raise KeyError(shape)


def send():
    with app.connection() as connection:
        EVENTS(connection).declare()
    shown.delay("failure")
    shown.delay("retry")
    shown.apply_async(["options"], priority=3, shadow="other", time_limit=60, expires=3600)
    shown.apply_async(["countdown"], countdown=0.1)
    for shape, eta in {"naive": NOON, "aware": NOON.replace(tzinfo=UTC), "text": "2020-01-15T12:00:00Z"}.items():
        shown.apply_async([shape], eta=eta)
    stamped = shown.si("first link") | shown.si("last link")
    stamped.stamp(tenant="acme")
    stamped.delay()
    chord([shown.si("part").set(headers={"color": "red"}) for _ in range(2)], shown.si("body"))()


def note_waits_of_a_group():
    """Note how often a group, with its `task-sent` events, waits for the confirm of a single message."""
    before = confirm_singly.call_count
    group(shown.si("part") for _ in range(20)).delay()
    note("single confirms of a group", confirm_singly.call_count - before)


def read_events(ends):
    def has_ended():
        for message in iter(lambda: queue.get(no_ack=True), None):
            for event in message.payload if isinstance(message.payload, list) else [message.payload]:
                note_fields(f"event {event['type']}", event)
        return sum(len(noted(f"event {each}.type")) for each in ENDS) >= ends

    with app.connection() as connection:
        queue = EVENTS(connection)
        assert wait_for(has_ended)
