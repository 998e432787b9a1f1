"""`sybline publish` and `sybline consume`: messages from and to a terminal or a script."""

import argparse
import os
from typing import Any, Final

from sybline.cli.argument_values import whole_number
from sybline.cli.client_command import add_client_arguments, run_client
from sybline.cli.parsers import add_command
from sybline.client.access import Access

_TIMEOUT_S: Final = 60.0

_PUBLISH_EXAMPLES: Final = """\
examples:
  sybline publish --create orders first second     one message for each text
  sybline publish orders < lines.txt               one for each line that is not empty

A call that fails for a while is repeated until the time is over, and its message is stored only once. If it is unknown
whether the message is stored, the repeats end after three and a half minutes, because later it could be stored twice.
Exit status 0: all are acknowledged, which means fsynced on a majority of members; 1: not all; 2: wrong arguments.
"""
_CONSUME_EXAMPLES: Final = """\
examples:
  sybline consume orders                 all that wait now, each on a line
  sybline consume orders --count 10      ten; waits for them until the time is over
  sybline consume orders | head -1       one: the others go back
  sybline consume orders --peek          shows up to 100 and leaves them in the queue

A message is settled after it was printed and, if the output is a pipe, after the next program has read it. The others
go back to their places when that program ends, and on Ctrl-C, SIGTERM and SIGHUP, without a failed attempt. A message
is printed at least once: again if the command is killed before it has settled it.

--peek takes the first messages for a moment and gives them back. It prints one answer: 10,000 messages or 4 MiB at
most. It does not see messages that other consumers have. Meanwhile other consumers do not get these messages, and may
get later ones first. If the command is killed in that moment, they wait for their lease and count a failed attempt.
Exit status 0: done; 1: failed, or fewer than asked for; 2: wrong arguments.
"""


def add_to(commands: Any) -> None:
    """Add both commands to the parser's."""
    publish = _add_command(commands, "publish", "publish messages", _PUBLISH_EXAMPLES)
    publish.add_argument(
        "routing_key", metavar="KEY", help="routing key; --create makes a queue with the same name as its key"
    )
    publish.add_argument(
        "texts",
        nargs="*",
        type=os.fsencode,
        metavar="TEXT",
        help="messages (default: the lines of the input that are not empty)",
    )
    publish.texts = "texts"  # as in `publish orders --create hello`
    publish.add_argument("--create", action="store_true", help="make the queue first, unless there is one of that name")
    consume = _add_command(commands, "consume", "print and settle messages", _CONSUME_EXAMPLES)
    consume.add_argument("queue", metavar="QUEUE")
    consume.add_argument(
        "--count", type=whole_number(1), metavar="N", help="how many messages (default: all that wait now)"
    )
    consume.add_argument("--peek", action="store_true", help="print messages and leave them in the queue; see below")


def run(arguments: argparse.Namespace) -> int:
    """Run the command and return the exit status."""
    is_publish = arguments.action == "publish"
    return run_client(
        arguments,
        lambda access: _run(arguments, access),
        if_stopped="the last message may have been published" if is_publish else "what was not read is given back",
    )


def _add_command(commands: Any, name: str, text: str, examples: str) -> Any:
    parser = add_command(commands, name, text, examples=examples)
    add_client_arguments(parser, timeout_s=_TIMEOUT_S)
    parser.set_defaults(run=run, action=name)
    return parser


def _run(arguments: argparse.Namespace, access: Access) -> int:
    from sybline.cli.commands.consuming import consume
    from sybline.cli.commands.publishing import publish
    from sybline.cli.stopping import run_until_stopped

    return run_until_stopped((publish if arguments.action == "publish" else consume)(arguments, access))
