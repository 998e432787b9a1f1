"""Runs the AMQP example at the top of the pages for Go, Java and Node."""

import os
import subprocess
from collections.abc import Callable

import pika

from tests.interop.amqp_suites.programs import building
from tests.interop.amqp_suites.programs.checker import DEADLINE_S, Command, ProgramError

QUEUE, BODY = "greetings", "hello"
EXAMPLES: dict[str, Callable[[], Command]] = {
    "page-go": lambda: building.go("page"),
    "page-java": lambda: building.java("Page"),
    "page-node": lambda: building.node("page.js"),
}


def check(name: str, url: str) -> str:
    """Run an example, and return a summary.

    Raises:
        ProgramError: if it does not print its message, or does not ack it.
    """
    command, environment = EXAMPLES[name](), {**os.environ, "AMQP_URL": url}
    try:
        ran = subprocess.run(command, env=environment, capture_output=True, text=True, timeout=DEADLINE_S)
    except subprocess.TimeoutExpired as timeout:
        raise ProgramError(f"it did not end within {DEADLINE_S:g} s: {timeout.stdout!r} {timeout.stderr!r}") from None
    if ran.returncode or ran.stdout != f"{BODY}\n":
        raise ProgramError(f"it ended with status {ran.returncode} and printed:\n{ran.stdout}{ran.stderr}")
    # The example has closed its connection, which requeues a message without an ack.
    with pika.BlockingConnection(pika.URLParameters(url)) as connection:
        if left := connection.channel().queue_delete(QUEUE).method.message_count:
            raise ProgramError(f"it left {left} messages in its queue")
    return "its message was printed and acked"
