"""A dramatiq application with an actor of each shape. It notes each run, and each hook of a middleware."""

import time
from functools import partialmethod

import amqp_hooks
import dramatiq
from dramatiq.middleware import CurrentMessage, GroupCallbacks
from dramatiq.rate_limits.backends import RedisBackend as Barriers
from dramatiq.results import Results
from dramatiq.results.backends import RedisBackend
from observing import BROKER_URL, IS_CONVERTED, OPTIONS, REDIS_URL, hold, meet, note, work_briefly

if IS_CONVERTED:
    from sybline.dramatiq import SyblineBroker as Broker
    from sybline.jobs import unknown_jobs

    unknown_jobs.WAIT_MS = 1000
else:
    from dramatiq.brokers.rabbitmq import RabbitmqBroker as Broker

if OPTIONS["is_traced"]:
    amqp_hooks.append_header_in_pika()
    amqp_hooks.instrument_pika()

_enqueued = {}


class Noting(dramatiq.Middleware):
    def note_hook(self, hook, broker, message, *_, **__):
        if not message.queue_name.endswith(".DQ"):
            note(f"hooks of {message.actor_name}", hook)

    before_ack = partialmethod(note_hook, "before_ack")
    after_ack = partialmethod(note_hook, "after_ack")
    before_nack = partialmethod(note_hook, "before_nack")
    after_nack = partialmethod(note_hook, "after_nack")
    after_skip_message = partialmethod(note_hook, "after_skip_message")

    def before_enqueue(self, broker, message, delay):
        if id(message) in _enqueued:  # dramatiq calls this hook again after a reconnect.
            return
        _enqueued[id(message)] = message
        if message.options.pop("is_due", False):
            note("second enqueues")
        else:
            note(f"hooks of {message.actor_name}", "before_enqueue with a delay" if delay else "before_enqueue")

    def before_delay_message(self, broker, message):
        message.options["is_due"] = True  # When the worker enqueues it again.

    def before_process_message(self, broker, message):
        note(f"runs of {message.actor_name}")

    def after_process_message(self, broker, message, *, result=None, exception=None):
        note(f"outcomes of {message.actor_name}", repr(exception or result))
        note(f"_ends of {message.actor_name}")

    def after_worker_boot(self, broker, worker):
        note("worker_ready")

    def after_worker_shutdown(self, broker, worker):
        note("worker_shutdown")


broker = Broker(url=BROKER_URL + OPTIONS["query"])
broker.add_middleware(CurrentMessage())
broker.add_middleware(Results(backend=RedisBackend(url=REDIS_URL), store_results=True))
broker.add_middleware(GroupCallbacks(Barriers(url=REDIS_URL)))
broker.add_middleware(Noting())
dramatiq.set_broker(broker)


def actor(**options):
    if not IS_CONVERTED:  # dramatiq rejects options that no middleware knows.
        options = {name: value for name, value in options.items() if name not in ("tenant", "unique", "debounce")}
    return dramatiq.actor(**{"max_retries": 0, "min_backoff": 100, "max_backoff": 200} | options)


def echo(name, **options):
    return actor(actor_name=name, **options)(lambda *values: list(values))


delayed, aged = echo("delayed"), echo("aged", max_age=1)
duplicate, unique_part = echo("duplicate", unique=True), echo("unique_part", unique=True)
debounced = echo("debounced", debounce=1)
together = actor(actor_name="together")(meet)
brief = actor(actor_name="brief")(work_briefly)
long = actor(actor_name="long")(hold)


@actor()
def add(first, second):
    return first + second


@actor()
def callback(message, outcome):
    return [message["actor_name"], outcome]


@actor(unique=True, max_retries=2)
def retried(number):
    options = CurrentMessage.get_current_message().options
    if options.get("retries", 0) < 2:
        raise dramatiq.Retry(delay=100) if number % 2 else OSError("the service is down")
    return [number, options["color"]]


@actor(unique=True, max_retries=1, on_retry_exhausted="callback")
def exhausted():
    raise OSError("the service is down")


@actor(throws=KeyError, max_retries=1)
def throwing():
    raise KeyError("expected")


@actor(time_limit=500)
def slow():
    for _ in range(1000):
        time.sleep(0.1)


@actor(tenant="account", unique=["account"])
def paging(account, page):
    if page < 3:
        paging.send(account, page + 1)


@actor(tenant="account")
def parent(account):
    child.send()


@actor()
def child(*_):
    note("tenant of child", CurrentMessage.get_current_message().options.get("tenant", "none"))
