"""`sybline bench …`: the parsers of the benchmarks, which measure a running cluster with the Python client."""

import argparse
from collections.abc import Callable
from typing import Any, Final

from sybline import limits
from sybline.cli.arguments import UsageError, add_command, add_group, choice_kwargs, integer_parser, seconds
from sybline.cli.bench.figures import END_TO_END, TIME_BYTES
from sybline.cli.connection_flags import add_connection_arguments, add_vhost_argument
from sybline.cli.runner import run_client
from sybline.client.connections.access import Access

_CONNECTIONS_MAX: Final = 1_000
_IN_FLIGHT_MAX: Final = 100_000
_MESSAGES_MAX: Final = 10**9
_RATE_MAX: Final = 10**7
_PREFETCH: Final = 1_000  # except in a fleet
_PREFETCH_MAX: Final = 10_000
_OWN_FILES: Final = 32  # open files besides the connections

_EXAMPLES: Final = """\
examples:
  sybline bench fleet --queues 20                       200 producers and 50 consumers, one message at a time
  sybline bench fleet --rate 1000 --prefetch 1          their latency at a fixed rate
  sybline bench publish --producers 8 --in-flight 1     eight producers that wait for each confirm
  sybline bench publish --no-wait --size 100,1024,9000  one that does not wait, with three sizes in turn
  sybline bench consume --count 200000 --consumers 4    consume and ack a backlog
  sybline bench latency --rate 500 --output json        end-to-end latency

The benchmark creates its own queues and deletes them at the end. Until then the messages use disk space on all members.
If it is killed, they stay: `sybline queues list sybline-bench` shows them. Ctrl-C ends the run and prints the results.
All producers and consumers share one process and so one CPU core: run several commands at once to saturate a cluster.
Exit status 0: success; 1: failure, or a queue is left behind; 2: invalid arguments.
"""


def add_to(commands: Any) -> None:
    """Register the commands."""
    actions = add_group(commands, "bench", "measure the throughput and latency of a cluster", _EXAMPLES)
    _add_fleet_command(actions)

    parser = _add_subcommand(actions, "publish", "measure publish throughput and confirm latency")
    waiting = parser.add_mutually_exclusive_group()
    _add_connection_count_option(parser, "producers")
    _add_in_flight_option(waiting)
    waiting.add_argument("--no-wait", action="store_true", help="do not wait for confirms; measures throughput only")
    _add_stop_conditions(parser)
    _add_rate(parser)

    parser = _add_subcommand(actions, "consume", "publish a backlog, then measure consume throughput")
    _add_connection_count_option(parser, "consumers")
    parser.add_argument(
        "--count",
        type=integer_parser(1, _MESSAGES_MAX),
        default=100_000,
        metavar="N",
        help="messages in the backlog (default: %(default)s)",
    )

    parser = _add_subcommand(actions, "latency", "measure end-to-end latency")
    _add_connection_count_option(parser, "producers")
    _add_in_flight_option(parser)
    _add_connection_count_option(parser, "consumers")
    _add_stop_conditions(parser)
    _add_rate(parser, default=500)


def _add_fleet_command(actions: Any) -> None:
    parser = _add_subcommand(actions, "fleet", "measure many connections that each handle one message at a time")
    _add_connection_count_option(parser, "producers", default=200)
    _add_connection_count_option(parser, "consumers", default=50)
    parser.add_argument(
        "--queues",
        type=integer_parser(1, _CONNECTIONS_MAX),
        default=1,
        metavar="N",
        help="number of queues, over which producers and consumers are spread (default: %(default)s)",
    )
    parser.add_argument(
        "--prefetch",
        type=integer_parser(1, _PREFETCH_MAX),
        default=10,
        metavar="N",
        help="maximum unacked messages per consumer (default: %(default)s)",
    )
    _add_stop_conditions(parser)
    _add_rate(parser)


def _add_subcommand(actions: Any, name: str, text: str) -> Any:
    parser = add_command(actions, name, text, examples=_EXAMPLES)
    parser.add_argument(
        "--size",
        type=_size_parser(first=TIME_BYTES if name in END_TO_END else 1),
        default=(1024,),
        metavar="BYTES[,BYTES…]",
        help="message sizes, used in turn (default: 1024)",
    )
    parser.add_argument(
        "--output",
        **choice_kwargs(("text", "csv", "json")),
        default="text",
        help="output format; text includes a latency histogram (default: text)",
    )
    add_connection_arguments(parser)
    add_vhost_argument(parser)
    parser.set_defaults(
        run=run, action=name, rate=None, no_wait=False, producers=0, consumers=0, seconds=None, count=None
    )
    parser.set_defaults(queues=1, prefetch=_PREFETCH, in_flight=1)
    return parser


def _add_connection_count_option(parser: Any, name: str, *, default: int = 1) -> None:
    parser.add_argument(
        f"--{name}",
        type=integer_parser(1, _CONNECTIONS_MAX),
        default=default,
        metavar="N",
        help=f"number of {name}, each with its own connection (default: %(default)s)",
    )


def _add_in_flight_option(parser: Any) -> None:
    parser.add_argument(
        "--in-flight",
        type=integer_parser(1, _IN_FLIGHT_MAX),
        default=100,
        metavar="N",
        help="maximum unconfirmed messages per producer (default: %(default)s)",
    )


def _add_rate(parser: Any, *, default: int | None = None) -> None:
    parser.add_argument(
        "--rate",
        type=integer_parser(1, _RATE_MAX),
        default=default,
        metavar="N",
        help=f"total messages per second (default: {default or 'unlimited'})",
    )


def _add_stop_conditions(parser: Any) -> None:
    end = parser.add_mutually_exclusive_group()
    end.add_argument("--seconds", type=seconds, metavar="S", help="how long to publish (default: 10)")
    end.add_argument("--count", type=integer_parser(1, _MESSAGES_MAX), metavar="N", help="how many messages to publish")


def _size_parser(*, first: int) -> Callable[[str], tuple[int, ...]]:
    """Return a parser for a comma-separated list of message sizes, each at least `first` bytes."""
    parse_one = integer_parser(first, limits.BODY_BYTES_DEFAULT)

    def parse(text: str) -> tuple[int, ...]:
        return tuple(map(parse_one, text.split(",")))

    return parse


def run(arguments: argparse.Namespace) -> int:
    """Run the benchmark, print the results, and return the exit status."""
    return run_client(arguments, lambda access: _run(arguments, access), if_stopped="its queue is deleted")


def _run(arguments: argparse.Namespace, access: Access) -> int:
    from sybline.cli.bench.run import Bench
    from sybline.cli.signals import run_until_stopped
    from sybline.util.process import raise_open_files_limit

    for name in ("producers", "consumers"):
        if 0 < (count := getattr(arguments, name)) < arguments.queues:
            raise UsageError(f"--queues {arguments.queues} needs at least as many {name}, but --{name} is {count}")
    connections, files_max = arguments.producers + arguments.consumers, raise_open_files_limit()
    if connections + _OWN_FILES > files_max:
        raise UsageError(
            f"{connections} connections need more open files than the limit of {files_max}; raise it with ulimit -n"
        )
    bench = Bench(arguments, access)
    return run_until_stopped(bench.run(), end_early=bench.end_early)
