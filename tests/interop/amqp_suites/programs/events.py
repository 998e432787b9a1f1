"""How a program talks to the checker, through files in its working directory.

A program appends lines to the file `events`:

    sent ID         before it publishes; a message for several consumers has one ID for each
    confirmed ID    after the publisher confirm
    consumed ID     when a consumer has handled it
    reconnected     after its library has replaced a lost connection
    error TEXT      when it sees something wrong
    finished        after the last confirm; its consumers go on until the checker ends the process

The checker creates the file `killed` once the leader is gone, and `stop` when publishers should finish.
Until the kill, consumers are slower than publishers, so that confirmed messages are in the queue when the leader dies.

The environment has RUN_NAME (a unique name for queues and exchanges), PREFETCH, AMQP_URL (the member to connect to)
and AMQP_URLS (all members, that one first, separated by spaces).
"""

import itertools
import logging
import os
import time
from collections.abc import Iterator
from pathlib import Path

EVENTS, KILLED, STOP = Path("events"), Path("killed"), Path("stop")
READY = Path("ready")  # for the processes of one program
PREFETCH = 5
PUBLISH_INTERVAL_S, SLOW_HANDLER_S = 0.005, 0.25


def record(kind: str, value: object = "") -> None:
    """Append one event. It takes a single write, so the lines of several processes do not mix."""
    with EVENTS.open("a", encoding="utf-8") as file:
        file.write(f"{kind} {value}\n")


def record_reconnects(logger: str, text: str = "Connection to broker lost") -> None:
    """Record a reconnect whenever a library without a hook for it logs one. The default text is kombu's."""

    def watch(line: logging.LogRecord) -> bool:
        if text in line.getMessage():
            record("reconnected")
        return True

    logging.getLogger(logger).addFilter(watch)


def numbers() -> Iterator[int]:
    """Yield a number for each message to publish, until the checker has seen enough."""
    for number in itertools.count():
        time.sleep(PUBLISH_INTERVAL_S)
        if STOP.exists():
            return
        yield number


def consume(message_id: object) -> None:
    """Do the work of a consumer."""
    if not KILLED.exists():
        time.sleep(SLOW_HANDLER_S)
    record("consumed", message_id)


def finish() -> None:
    """Report that the publisher is done, and keep the process alive for its consumers."""
    record("finished")
    while True:
        time.sleep(60)


def run_name() -> str:
    return os.environ["RUN_NAME"]


def url() -> str:
    return os.environ["AMQP_URL"]


def urls() -> list[str]:
    return os.environ["AMQP_URLS"].split()
