"""The workers of the soak test, as users would write them. Each notes what it does in the file `effects`."""

import asyncio
import itertools
import os
import signal
import ssl
import sys
import threading
import time
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

import sybline
from tests.faults.soak import timers

JOB_S: Final = 5.0  # Longer than the age of an RPC.
STREAMS: Final = ("events-0", "events-1", "events-2")
FAILURES: Final = 6  # A failing event succeeds after so many failures, which takes longer than an RPC lasts.
CA: Final = "client/ca-cert.pem"


def note(kind: str, name: str) -> None:
    with Path("effects").open("a") as file:
        file.write(f"{kind} {name} {os.getpid()}\n")


def work(name: str) -> None:
    note("start", name)
    time.sleep(JOB_S)
    note("done", name)


def connect(**login: Any) -> "sybline.Broker":
    return sybline.connect(*os.environ["MEMBERS"].split(","), ca=CA, **login)


def jobs() -> None:
    with connect(certificate=("client/cert.pem", "client/key.pem")).blocking() as broker:
        consumer = broker.consume("jobs", prefetch=4)
        signal.signal(signal.SIGTERM, lambda *_: consumer.stop())
        note("ready", "jobs")
        consumer.run(lambda message: work(message.body.decode()), workers=3)


def poison() -> None:
    with connect(token_file="token").blocking() as broker:
        note("ready", "poison")
        message = next(broker.consume("poison", prefetch=1))
        note("crash", message.body.decode())
        time.sleep(JOB_S)
        os.kill(os.getpid(), signal.SIGKILL)


def readers() -> None:
    def handle(message: "sybline.Message") -> None:
        if message.id % 20 == 3 and message.failures < FAILURES:
            raise ValueError("a failing event")
        note("event", message.body.decode())

    async def read() -> None:
        async with connect(token_file="token") as broker:
            consumers = [broker.consume(each, start="first", reader="r") for each in STREAMS]
            asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, lambda: [each.stop() for each in consumers])
            note("ready", "readers")
            await asyncio.gather(*(each.run(handle, on_error=lambda *_: None) for each in consumers))

    asyncio.run(read())


def amqp() -> None:
    import pika

    stopped = threading.Event()
    signal.signal(signal.SIGTERM, lambda *_: stopped.set())
    note("ready", "amqp")
    for url in itertools.cycle(os.environ["AMQP_URLS"].split(",")):
        parameters = pika.URLParameters(url)
        parameters.ssl_options = pika.SSLOptions(ssl.create_default_context(cafile=CA), "127.0.0.1")  # noqa: TID251 - as in an application
        with suppress(pika.exceptions.AMQPError, OSError), pika.BlockingConnection(parameters) as connection:
            channel = connection.channel()
            channel.basic_qos(prefetch_count=1)
            for method, _, body in channel.consume("amqp", inactivity_timeout=0.2):
                if stopped.is_set():
                    break
                if method is not None:
                    work(body.decode())
                    channel.basic_ack(method.delivery_tag)
        if stopped.wait(0.1):
            return


def build_celery(urls: list[str], ca: str) -> Any:
    from celery import Celery

    import sybline.celery

    app = Celery("soak", broker=urls, set_as_current=False)
    sybline.celery.setup(app)
    app.conf.broker_use_ssl = {"ca_certs": ca, "cert_reqs": ssl.CERT_REQUIRED}
    return app


def celery() -> None:
    from celery.signals import worker_ready

    app = build_celery(os.environ["AMQP_URLS"].split(","), CA)
    app.task(name="work")(work)
    worker_ready.connect(lambda **_: note("ready", "celery"), weak=False)
    app.worker_main(["worker", "--concurrency", "2", "--without-mingle", "--hostname", f"w{os.getpid()}"])


if __name__ == "__main__":
    timers.shorten(timers.CELERY if sys.argv[1] == "celery" else timers.CLIENT)
    globals()[sys.argv[1]]()
