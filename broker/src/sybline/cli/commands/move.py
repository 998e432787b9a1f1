"""`sybline move`: moves messages from the queues of one broker to the same-named queues of another."""

from argparse import Namespace
from typing import Any, Final

from sybline.cli.arguments import add_command, seconds
from sybline.cli.output import add_output_arguments
from sybline.util.text import trim_path

_EXAMPLES: Final = """\
examples:
  sybline move http://mover@rabbit:15672 http://mover@orders:15672 --follow   while the clients switch
  sybline move http://mover@rabbit:15672 http://mover@orders:15672            afterwards, for the rest
  sybline move http://mover@orders:15672 http://mover@shop:15672 --vhost shop

Each broker is RabbitMQ or Sybline. A message leaves the source only after the target has confirmed it, so you can stop
the command and run it again. The exit status is 1 if messages or consumers remain at the source.
More: docs/moving-messages.md
"""


def add_to(commands: Any) -> None:
    """Add the command to the parser."""
    parser = add_command(commands, "move", "move messages from one broker to another", examples=_EXAMPLES)
    for flag, what in (("--vhost", "virtual host"), ("--queue", "queue")):
        text = f"move only this {what}; repeatable (default: all)"
        parser.add_argument(flag, action="append", default=[], metavar="NAME", help=text)
    parser.add_argument("--target-vhost", default="", metavar="NAME", help="the name of the one --vhost at the target")
    text = "run until Ctrl-C, and move each queue while it has a consumer at the target"
    parser.add_argument("--follow", action="store_true", help=text)
    text = "with --follow, also move queues that have no consumer on either side, such as polled ones"
    parser.add_argument("--idle", action="store_true", help=text)
    text = "seconds to wait for a response, and without --follow for progress (default: %(default)g)"
    parser.add_argument("--timeout", type=seconds, default=60.0, metavar="S", help=text)
    add_output_arguments(parser, may_watch=False)
    for side in ("source", "target"):
        _add_broker_arguments(parser.add_argument_group(side), side)
    parser.set_defaults(run=_run)


def _add_broker_arguments(group: Any, side: str) -> None:
    group.add_argument(side, metavar=side.upper(), help="the URL of its management API, as http://USER@HOST:15672")
    text = "its AMQP listener, as amqp://HOST:PORT or amqps://HOST:PORT (default: the port that the API reports)"
    group.add_argument(f"--{side}-amqp", metavar="URL", help=text)
    for name, text in (
        ("password-file", f"has the user's password (default: ${side.upper()}_PASSWORD, or the password in the URL)"),
        ("ca", "PEM file with the CA certificates to trust"),
        ("cert", "PEM file with a client certificate and its key, for mutual TLS"),
    ):
        group.add_argument(f"--{side}-{name}", type=trim_path, metavar="FILE", help=text)


def _run(arguments: Namespace) -> int:
    from sybline.cli.commands.move_command import run

    return run(arguments)
