"""The argument parsers of `sybline publish`, `sybline consume` and `sybline request`."""

import argparse
import os
from collections.abc import Callable
from datetime import datetime
from typing import Any, Final, cast

from sybline import limits
from sybline.cli.arguments import (
    add_command,
    choice_kwargs,
    integer_parser,
    parse_int32,
    parse_text,
    warn_of_missing_unit,
)
from sybline.cli.commands.stream_flags import position_flag_kwargs
from sybline.cli.connection_flags import add_vhost_argument
from sybline.cli.runner import add_client_arguments, run_client
from sybline.client.connections.access import Access
from sybline.client.publishing.publish_options import PublishKeywords, read_options
from sybline.util.durations import parse_seconds

_TIMEOUT_S: Final = 60.0

_PUBLISH_EXAMPLES: Final = """\
examples:
  sybline publish --create orders first second     one message per argument
  sybline publish orders < lines.txt               one message per non-empty line
  sybline publish orders --delay 60 --ttl 5 late   ready in a minute, expired five seconds later
  sybline publish --exchange events order.paid ""  one message with an empty body

Transient errors are retried until the timeout, and a retried message is stored only once. If it is unknown whether a
message is stored, the retries stop within five minutes, because it could be duplicated after that.
--create uses the cluster's queue defaults and adds a dead-letter queue. If the cluster sets no limit on attempts, the
limit is 3.
The options of a message and empty bodies need the permission SubmitBatchedMessages.
Exit status 0: all messages are confirmed (fsynced on a majority of members); 1: not all are; 2: invalid arguments.
"""
_CONSUME_EXAMPLES: Final = """\
examples:
  sybline consume orders                 drain the queue, one message per line
  sybline consume orders --count 10      wait for ten messages, until the timeout
  sybline consume orders | head -1       ack one message and requeue the others
  sybline consume orders --peek          print up to 100 messages and leave them in the queue
  sybline consume orders --output json   one object per line, with the routing key, exchange and headers
  sybline consume events --from first    print all messages of a stream, which keeps them

A message is acked after it was printed and, if the output is a pipe, after the next program has read it. When that
program exits, and on Ctrl-C, SIGTERM and SIGHUP, the other messages are requeued in order, without a failed attempt.
Delivery is at least once: a message is printed again if the command is killed before its ack.

--peek leases the first messages and requeues them at once. It prints at most 10,000 messages or 4 MiB, and does not see
messages that other consumers hold. Meanwhile other consumers may get later messages first. If the command is killed in
that moment, the leases expire and count as a failed attempt. `sybline queues peek` takes no lease.

A queue that is exclusive or has a single active consumer is consumed one message at a time, and cannot be
peeked here. While another consumer is the active one, the command stands by until the timeout.

In JSON, a body that is not UTF-8 is written as "base64:...", and --peek prints at most 32 messages or 1 MiB.
Exit status 0: success; 1: failure, or fewer messages than --count; 2: invalid arguments.
"""
_REQUEST_EXAMPLES: Final = """\
examples:
  sybline request prices apple --timeout 2     print the body of the reply

The request expires if no consumer gets it within the timeout.
Exit status 0: a reply came; 1: none came in time, or the request was rejected; 2: invalid arguments.
"""
_IF_STOPPED: Final = {
    "publish": "the last message may have been published",
    "consume": "unread messages are requeued",
    "request": "the request may have been published",
}


def add_to(commands: Any) -> None:
    """Register the three commands."""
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
    route = publish.add_mutually_exclusive_group()
    route.add_argument("--create", action="store_true", help="create the queue if it does not exist")
    _add_message_options(publish, route)
    when = publish.add_mutually_exclusive_group()
    when.add_argument(
        "--delay",
        type=_option_parser("delay", _parse_seconds),
        metavar="S",
        help="seconds, or a duration such as 5m, until the messages are ready; up to 2 years",
    )
    when.add_argument(
        "--deliver-at",
        type=_option_parser("deliver_at", _parse_time),
        metavar="TIME",
        help="when the messages are ready, with a time zone, as in 2030-01-31T08:00:00Z",
    )
    publish.add_argument(
        "--ttl",
        type=_option_parser("ttl", _parse_seconds),
        metavar="S",
        help="seconds, or a duration such as 5m, after which a ready message expires",
    )
    consume = _add_command(commands, "consume", "print and ack messages", _CONSUME_EXAMPLES)
    consume.add_argument("queue", metavar="QUEUE", help="queue to consume from")
    consume.add_argument(
        "--count", type=integer_parser(1), metavar="N", help="number of messages (default: until the queue is empty)"
    )
    consume.add_argument("--from", dest="start", **position_flag_kwargs("where to start in a stream"))
    consume.add_argument("--reader", metavar="NAME", help="in a stream, continue where this name has stopped")
    consume.add_argument(
        "--filter", action="append", metavar="VALUE", help="in a stream, only this x-stream-filter-value; repeatable"
    )
    mode = consume.add_mutually_exclusive_group()
    mode.add_argument("--peek", action="store_true", help="print messages and leave them in the queue; see below")
    mode.add_argument(
        "--priority",
        type=parse_int32,
        metavar="N",
        help="consumer priority: get messages only while consumers with a higher one are busy",
    )
    consume.add_argument(
        "--output",
        **choice_kwargs(("body", "json")),
        default="body",
        help="each line has a body, or a JSON object with the routing key, exchange and headers too (default: body)",
    )
    _add_unique_flags(publish)
    request = _add_command(commands, "request", "publish a request and print its reply", _REQUEST_EXAMPLES)
    request.add_argument("routing_key", metavar="KEY", help="routing key")
    request.add_argument(
        "text", nargs="?", type=os.fsencode, default=b"", metavar="TEXT", help="body of the request (default: empty)"
    )
    _add_message_options(request, request)


def _add_message_options(parser: Any, route: Any) -> None:
    route.add_argument(
        "--exchange",
        type=_option_parser("exchange", str),
        default="",
        metavar="NAME",
        help="exchange that routes the key",
    )
    parser.add_argument(
        "--priority",
        type=integer_parser(0, limits.PRIORITY_MAX),
        default=0,
        metavar="N",
        help="higher is delivered first, in a queue with priorities (default: 0)",
    )
    parser.add_argument(
        "--group",
        "--tenant",
        type=_option_parser("group", str),
        default="",
        metavar="NAME",
        help="its group, or tenant; by default a group has one message delivered at a time",
    )


def _parse_seconds(text: str) -> float:
    if (seconds := parse_seconds(text)) is None:
        raise ValueError("give a number of seconds, or a duration such as 500ms, 30s or 5m")
    warn_of_missing_unit(text)
    return seconds


def _parse_time(text: str) -> datetime:
    try:
        return datetime.fromisoformat(text)
    except ValueError:
        raise ValueError("give a time with a time zone, as in 2030-01-31T08:00:00Z") from None


def _add_unique_flags(publish: Any) -> None:
    publish.add_argument(
        "--unique-key",
        type=_option_parser("unique_key", str),
        default="",
        metavar="KEY",
        help="drop the message while this key is taken, by the queue's options or by the next flags",
    )
    publish.add_argument(
        "--unique-until", **choice_kwargs(("delivery", "ack", "none")), help="until when the message takes its key"
    )
    publish.add_argument(
        "--unique-for",
        type=_option_parser("unique_for", _parse_seconds),
        metavar="S",
        help="seconds, or a duration such as 5m, for which the message takes its key",
    )
    mode = publish.add_mutually_exclusive_group()
    mode.add_argument("--unique-retry", action="store_true", help="take the key, and never drop the message")
    mode.add_argument("--replace", action="store_true", help="delete the waiting message with this key")


def _option_parser(name: str, convert: Callable[[str], object]) -> Callable[[str], object]:
    """Return a parser for a publish option that validates it as the Python client does."""

    def parse(text: str) -> object:
        try:
            value = convert(parse_text(text))
            read_options(cast("PublishKeywords", {"unique_key": "any", name: value}))
        except ValueError as error:
            raise argparse.ArgumentTypeError(f"{text!a} is not allowed: {error}") from error
        return value

    return parse


def run(arguments: argparse.Namespace) -> int:
    """Run the command and return the exit status."""
    return run_client(arguments, lambda access: _run(arguments, access), if_stopped=_IF_STOPPED[arguments.action])


def _add_command(commands: Any, name: str, text: str, examples: str) -> Any:
    parser = add_command(commands, name, text, examples=examples)
    add_client_arguments(parser, timeout_s=_TIMEOUT_S)
    add_vhost_argument(parser)
    parser.set_defaults(run=run, action=name)
    return parser


def _run(arguments: argparse.Namespace, access: Access) -> int:
    from sybline.cli.commands.publishing import publish, request
    from sybline.cli.commands.streaming import consume
    from sybline.cli.signals import run_until_stopped

    command = {"publish": publish, "consume": consume, "request": request}[arguments.action]
    return run_until_stopped(command(arguments, access))
