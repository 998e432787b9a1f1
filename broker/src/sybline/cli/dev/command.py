"""`sybline dev`: a cluster on loopback, each member its own process, for trying things out and for tests."""

import argparse
from pathlib import Path
from typing import Any

from sybline import limits
from sybline.cli.arguments import add_command, choice_kwargs, integer_parser
from sybline.util.server_packages import check_server_packages
from sybline.util.text import trim_path

MEMBERS_MAX = 7

_EXAMPLES = """\
examples:
  sybline dev                                      three members; data in ./dev_data
  sybline dev --demo                               run a failover demo first
  sybline dev --guest                              RabbitMQ's tutorials run unchanged
  sybline dev --tls                                with certificates from its own CA, in DIR/tls
  sybline dev --members 1 --grpc-port 3221 --amqp-port 6672
  sybline dev --grpc-port 0 --http-port 0 --peer-port 0 --data-dir second
  sybline dev --all-interfaces                     in a container, whose ports are published
  sybline dev --output json --password-file pw     for scripts: one line on standard output

Ctrl-C shuts all members down, and a second Ctrl-C kills them. The data is kept for the next run.
"""


def add_to(commands: Any) -> None:
    """Register the command."""
    parser = add_command(
        commands,
        "dev",
        "run a cluster on this machine, for development",
        description="Run a cluster on loopback, each member its own process, until Ctrl-C.",
        examples=_EXAMPLES,
    )
    parser.add_argument(
        "--members",
        type=integer_parser(1, MEMBERS_MAX),
        default=3,
        metavar="N",
        help=f"number of members, 1 to {MEMBERS_MAX} (default: 3)",
    )
    parser.add_argument(
        "--data-dir", type=trim_path, default=Path("dev_data"), metavar="DIR", help="data directory (default: dev_data)"
    )
    _add_ports(parser)
    parser.add_argument(
        "--password-file",
        type=trim_path,
        metavar="F",
        help="file with the administrator's password; a new cluster generates it if it is missing (default: "
        "DIR/admin-password)",
    )
    parser.add_argument(
        "--all-interfaces",
        action="store_true",
        help="listen on all IPv4 addresses instead of loopback, as a container must",
    )
    parser.add_argument(
        "--guest", action="store_true", help="add RabbitMQ's login guest/guest with all permissions, on loopback only"
    )
    parser.add_argument("--tls", action="store_true", help="enable TLS, with certificates generated in DIR/tls")
    parser.add_argument(
        "--output", **choice_kwargs(("text", "json")), default="text", help="output format (default: text)"
    )
    parser.add_argument("--restart", action="store_true", help="restart members that crash")
    parser.add_argument("--demo", action="store_true", help="first demonstrate a failover without message loss")
    parser.set_defaults(run=run)


def _add_ports(parser: argparse.ArgumentParser) -> None:
    for name, default in (("grpc", 2221), ("http", 7878), ("peer", 1111)):
        parser.add_argument(
            f"--{name}-port",
            type=integer_parser(0, limits.PORT_MAX),
            default=default,
            metavar="P",
            help=f"{name} port of member 1; the others use the following ports; 0 takes free ones (default: {default})",
        )
    parser.add_argument(
        "--rest-port",
        type=integer_parser(0, limits.PORT_MAX),
        metavar="P",
        help="dedicated REST port of member 1 (default: none; the HTTP port always serves REST)",
    )
    parser.add_argument(
        "--amqp-port",
        type=integer_parser(0, limits.PORT_MAX),
        metavar="P",
        help=f"AMQP port of member 1; the others use the following ports (default: {limits.AMQP_PORT_DEFAULT}, or "
        f"{limits.AMQPS_PORT_DEFAULT} with --tls; a free port if that is in use, or with another --grpc-port)",
    )
    parser.add_argument(
        "--management-port",
        type=integer_parser(0, limits.PORT_MAX),
        metavar="P",
        help=f"port of member 1 for RabbitMQ's management API, like --amqp-port (default: "
        f"{limits.MANAGEMENT_PORT_DEFAULT}, or {limits.MANAGEMENT_TLS_PORT_DEFAULT} with --tls, or a free port)",
    )
    parser.add_argument(
        "--console-port",
        type=integer_parser(0, limits.PORT_MAX),
        default=8080,
        metavar="P",
        help="port of the web console; if it is in use, a free one is chosen (default: %(default)s)",
    )


def run(arguments: argparse.Namespace) -> int:
    """Serve until Ctrl-C and return the exit status."""
    from sybline.cli.dev.cluster import DevOptions
    from sybline.cli.dev.session import run_cluster

    check_server_packages("broker")  # Otherwise each member would say it, in its log.
    directory = arguments.data_dir.absolute()
    options = DevOptions(
        members=arguments.members,
        directory=directory,
        grpc_port=arguments.grpc_port,
        http_port=arguments.http_port,
        peer_port=arguments.peer_port,
        password_file=(arguments.password_file or directory / "admin-password").absolute(),
        with_tls=arguments.tls,
        console_port=arguments.console_port,
        rest_port=arguments.rest_port,
        amqp_port=arguments.amqp_port,
        management_port=arguments.management_port,
        on_all_interfaces=arguments.all_interfaces,
        with_guest=arguments.guest,
    )
    return run_cluster(options, as_json=arguments.output == "json", restart=arguments.restart, with_demo=arguments.demo)
