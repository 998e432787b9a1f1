"""Senders beside tracers, decorators and other users of their connection. Each function notes what its user sees."""

import functools
import socket
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from urllib.parse import urlsplit

import amqp_hooks
import dramatiq
import kombu
from celery import Celery
from observing import BROKER_URL, note

import sybline.celery
from sybline.dramatiq import SyblineBroker

DIRECT_REPLY_TO = "amq.rabbitmq.reply-to"
LINK_BYTES_PER_S, LARGE_BYTES = 125_000, 1_000_000


def new_app(url=BROKER_URL):
    sybline.celery.setup(app := Celery(broker=url, broker_connection_timeout=60))
    return app


def new_actor(queue, function=lambda *_: None, url=BROKER_URL, **options):
    return dramatiq.actor(function, actor_name=queue, queue_name=queue, broker=SyblineBroker(url=url), **options)


def outcome(call, value):
    try:
        call()
    except Exception as error:  # Any error is an observation.
        return type(error).__name__
    return value


def count(queue):
    with kombu.Connection(BROKER_URL) as connection:
        return connection.default_channel.queue_declare(queue, passive=True).message_count


def send_beneath_hooks():
    amqp_hooks.append_header_in_pika()
    amqp_hooks.append_header_in_py_amqp()
    outcome(new_actor("hooked-actor").send, None)
    outcome(lambda: new_app().send_task("job", queue="hooked-task"), None)
    note("jobs of dramatiq beneath a hook", count("hooked-actor"))
    note("jobs of Celery beneath a hook", count("hooked-task"))


def send_under_opentelemetry():
    for order in ("after", "before"):
        actor = new_actor(queue := f"traced-{order}", lambda name: None, unique=True)
        amqp_hooks.instrument_pika(actor.broker.channel if order == "after" else None)
        for name, delay in (("same", None), ("same", None), ("later", 3_600_000)):
            outcome(functools.partial(actor.send_with_options, args=(name,), delay=delay), None)
        with kombu.Connection(BROKER_URL) as connection:
            ready = iter(functools.partial(connection.default_channel.basic_get, queue, no_ack=True), None)
            note(f"jobs of dramatiq under a tracer {order} ours", ["traceparent" in each.headers for each in ready])


def send_behind_a_partial():
    def sync(client, account, mode="full"): ...

    actor = new_actor("partial", functools.update_wrapper(functools.partial(sync, "client"), sync), unique=["account"])
    for account in "abc":
        actor.send(account, "delta")
    note("jobs of three accounts behind a partial", count("partial"))


def send_behind_a_time_limit():
    def sync(account, reason): ...

    def limited(*args, **kwargs):
        return ThreadPoolExecutor().submit(functools.partial(sync, *args, **kwargs)).result(60)

    actor = new_actor("limited", functools.update_wrapper(limited, sync), unique=["account"])
    for reason in "abc":
        actor.send("acme", reason)
    note("jobs of one account behind a time limit", count("limited"))


def ask_for_a_direct_reply():
    def ask():
        app.send_task("quote", queue="quotes", producer=kombu.Producer(channel), reply_to=DIRECT_REPLY_TO)
        kombu.Producer(connection).publish("quoted", channel.basic_get("quotes", no_ack=True).reply_to)
        while not replies:
            connection.drain_events(timeout=60)

    with (app := new_app()).connection_for_write() as connection:
        (channel := connection.channel()).basic_consume(DIRECT_REPLY_TO, no_ack=True, callback=(replies := []).append)
        note("direct reply", outcome(ask, "quoted"))


def open_slow_link():
    """Return the broker's URL through a tunnel that carries 1 Mbit/s towards it."""
    member, server = urlsplit(BROKER_URL), socket.create_server(("127.0.0.1", 0))

    def carry(source, target, seconds_per_byte):
        with suppress(OSError):
            while data := source.recv(4096):
                time.sleep(len(data) * seconds_per_byte)
                target.sendall(data)

    def serve():
        while True:
            near, far = server.accept()[0], socket.create_connection((member.hostname, member.port))
            for ends in ((near, far, 1 / LINK_BYTES_PER_S), (far, near, 0)):
                threading.Thread(target=carry, args=ends, daemon=True).start()

    threading.Thread(target=serve, daemon=True).start()
    return BROKER_URL.replace(f":{member.port}", f":{server.getsockname()[1]}")


def send_over_a_slow_link():
    send = functools.partial(
        new_app(open_slow_link()).send_task, "job", ["x" * LARGE_BYTES], queue="large", retry=False
    )
    note("send of a large task over a slow link", outcome(send, "stored"))
