"""`sybline top`: queues and members of a running cluster, live in the terminal."""

import argparse
import os
import sys
from dataclasses import replace
from typing import Any, Final

from sybline.cli.arguments import add_command, seconds
from sybline.cli.connection_flags import add_connection_arguments, add_vhost_argument
from sybline.cli.runner import INTERRUPTED_STATUS, run_client
from sybline.client.connections.access import Access

_EVERY_S: Final = 2.0
_EXAMPLES: Final = """\
examples:
  sybline top                       queues with trouble first, then the longest; q or Ctrl-C quits
  sybline top orders                only queues with this prefix
  sybline top --vhost shop          only this virtual host
  sybline top --server orders-0 --server orders-1      fail over between two members
  sybline top | cat                 one table of all queues, as text

IN/S and OUT/S are the publish and ack rates. DEAD counts the messages in the dead-letter queue.
TROUBLE says why a queue needs attention; `sybline queues show NAME` has the details and the consumers.
Members are shown to users with the permission to manage the cluster.
"""


def add_to(commands: Any) -> None:
    """Register the command."""
    parser = add_command(commands, "top", "monitor queues and members", examples=_EXAMPLES)
    parser.add_argument("prefix", nargs="?", default="", metavar="PREFIX", help="show only queues with this prefix")
    parser.add_argument(
        "--every",
        type=seconds,
        default=_EVERY_S,
        metavar="S",
        help="refresh interval in seconds (default: %(default)g)",
    )
    add_connection_arguments(parser, has_several_servers=True)
    scope = parser.add_mutually_exclusive_group()
    add_vhost_argument(scope, default="all that you may see")
    scope.add_argument(
        "--all-vhosts", action="store_true", help="show all virtual hosts, even if the environment or login selects one"
    )
    parser.set_defaults(run=run)


def run(arguments: argparse.Namespace) -> int:
    """Run the command and return the exit status."""
    return run_client(arguments, lambda access: _show_dashboard(arguments, access), if_stopped="nothing was changed")


def _show_dashboard(arguments: argparse.Namespace, access: Access) -> int:
    from sybline.cli.signals import StoppedBySignal, run_until_stopped
    from sybline.cli.top.figures import ClusterPoller, print_once

    watcher = ClusterPoller(replace(access, vhost="") if arguments.all_vhosts else access, arguments.prefix)
    if not sys.stdout.isatty() or os.environ.get("TERM") in (None, "dumb"):
        run_until_stopped(print_once(watcher))
        return 0
    from sybline.cli.top.screen import show_live

    try:
        run_until_stopped(show_live(watcher, arguments.every))
    except StoppedBySignal as stopped:
        if stopped.status != INTERRUPTED_STATUS:
            raise
    return 0
