"""`sybline publish` and `sybline consume`: the parsers."""

import argparse
import os
from typing import Any, Final

from sybline.cli.arguments import add_command, whole_number
from sybline.cli.runner import add_client_arguments, run_client
from sybline.client.access import Access

_TIMEOUT_S: Final = 60.0

_PUBLISH_EXAMPLES: Final = """\
examples:
  sybline publish --create orders first second     one message per argument
  sybline publish orders < lines.txt               one message per non-empty line

Transient errors are retried until the timeout, and a retried message is stored only once. If it is unknown whether a
message is stored, the retries stop within five minutes, because it could be duplicated after that.
--create uses the cluster's queue defaults and adds a dead-letter queue. If the cluster sets no limit on attempts, the
limit is 3.
Exit status 0: all messages are confirmed (fsynced on a majority of members); 1: not all are; 2: invalid arguments.
"""
_CONSUME_EXAMPLES: Final = """\
examples:
  sybline consume orders                 drain the queue, one message per line
  sybline consume orders --count 10      wait for ten messages, until the timeout
  sybline consume orders | head -1       ack one message and requeue the others
  sybline consume orders --peek          print up to 100 messages and leave them in the queue

A message is acked after it was printed and, if the output is a pipe, after the next program has read it. When that
program exits, and on Ctrl-C, SIGTERM and SIGHUP, the other messages are requeued in order, without a failed attempt.
Delivery is at least once: a message is printed again if the command is killed before its ack.

--peek leases the first messages and requeues them at once. It prints at most 10,000 messages or 4 MiB, and does not see
messages that other consumers hold. Meanwhile other consumers may get later messages first. If the command is killed in
that moment, the leases expire and count as a failed attempt. `sybline queues peek` takes no lease.
Exit status 0: success; 1: failure, or fewer messages than --count; 2: invalid arguments.
"""


def add_to(commands: Any) -> None:
    """Register both commands."""
    publish = _add_command(commands, "publish", "publish messages", _PUBLISH_EXAMPLES)
    publish.add_argument("routing_key", metavar="KEY", help="routing key; with --create, also the name of the queue")
    publish.add_argument(
        "texts",
        nargs="*",
        type=os.fsencode,
        metavar="TEXT",
        help="message bodies (default: the non-empty lines of standard input)",
    )
    publish.texts = "texts"  # as in `publish orders --create hello`
    publish.add_argument("--create", action="store_true", help="create the queue if it does not exist")
    consume = _add_command(commands, "consume", "print and ack messages", _CONSUME_EXAMPLES)
    consume.add_argument("queue", metavar="QUEUE", help="queue to consume from")
    consume.add_argument(
        "--count", type=whole_number(1), metavar="N", help="number of messages (default: until the queue is empty)"
    )
    consume.add_argument("--peek", action="store_true", help="print messages and leave them in the queue; see below")


def run(arguments: argparse.Namespace) -> int:
    """Run the command and return the exit status."""
    is_publish = arguments.action == "publish"
    return run_client(
        arguments,
        lambda access: _run(arguments, access),
        if_stopped="the last message may have been published" if is_publish else "unread messages are requeued",
    )


def _add_command(commands: Any, name: str, text: str, examples: str) -> Any:
    parser = add_command(commands, name, text, examples=examples)
    add_client_arguments(parser, timeout_s=_TIMEOUT_S)
    parser.set_defaults(run=run, action=name)
    return parser


def _run(arguments: argparse.Namespace, access: Access) -> int:
    from sybline.cli.commands.consuming import consume
    from sybline.cli.commands.publishing import publish
    from sybline.cli.signals import run_until_stopped

    return run_until_stopped((publish if arguments.action == "publish" else consume)(arguments, access))
