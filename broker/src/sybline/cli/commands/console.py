"""`sybline console`: runs the web console in its own process, as a client of the cluster."""

import argparse
import sys
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

from sybline.addresses import split_address
from sybline.cli.arguments import UsageError, add_command
from sybline.cli.connection import load_servers
from sybline.cli.connection_flags import add_server_arguments
from sybline.cli.credentials import load_secret
from sybline.cli.runner import run_client, silence_grpc
from sybline.client.connections.access import Access, load_certificates
from sybline.conventions.identities import RESERVED_PARAMETERS
from sybline.util.server_packages import check_server_packages
from sybline.util.text import trim, trim_path

if TYPE_CHECKING:
    from sybline.console.single_sign_on import SignOnOptions

DEFAULT_LISTEN: Final = "localhost:8080"
_EXAMPLES: Final = """\
examples:
  sybline console                                             for the cluster of `sybline dev`
  sybline console --server orders:2221 --ca ca.crt
  kubectl port-forward svc/orders 2221 & sybline console      for a cluster on Kubernetes

Users log in with their own accounts, and their permissions apply. The process is stateless; restart it at any time.
It works behind a reverse proxy and under any path without further options. Except at localhost, logins need HTTPS.
"""


def add_to(commands: Any) -> None:
    """Register the command."""
    parser = add_command(
        commands,
        "console",
        "serve the web console",
        description="Serve the web console, until Ctrl-C.",
        examples=_EXAMPLES,
    )
    parser.add_argument(
        "--listen",
        type=_parse_address,
        default=DEFAULT_LISTEN,
        metavar="HOST:PORT",
        help="address to listen on (default: %(default)s)",
    )
    parser.add_argument(
        "--https",
        action=argparse.BooleanOptionalAction,
        default=True,
        help="accept logins only at localhost, or by HTTPS through a proxy (default: yes)",
    )
    parser.add_argument(
        "--name", type=trim, default="", help="name of the cluster on every page (default: its member.cluster_id)"
    )
    _add_sso_arguments(parser.add_argument_group("single sign-on"))
    add_server_arguments(parser)
    parser.set_defaults(run=run)


def _add_sso_arguments(group: Any) -> None:
    group.add_argument("--oidc-issuer", type=trim, metavar="URL", help="the provider, as in its discovery document")
    group.add_argument("--oidc-client-id", type=trim, metavar="ID", help="the console's client at the provider")
    group.add_argument(
        "--oidc-client-secret-file", type=trim_path, metavar="FILE", help="file with its secret, unless it is public"
    )
    group.add_argument(
        "--oidc-scope", type=trim, action="append", metavar="SCOPE", help="scope to request besides openid; repeatable"
    )
    group.add_argument(
        "--oidc-token", type=trim, choices=("access", "id"), help="the token to log in with (default: access)"
    )
    group.add_argument(
        "--oidc-parameter",
        type=_parse_parameter,
        action="append",
        metavar="NAME=VALUE",
        help="further parameter of the authorization request, such as audience=sybline; repeatable",
    )
    group.add_argument("--oidc-ca", type=trim_path, metavar="FILE", help="CAs of the provider (default: the system's)")


def _load_sso_options(arguments: argparse.Namespace) -> "SignOnOptions | None":
    """Return the single sign-on options, or None without --oidc-* flags. Raise UsageError if they are invalid."""
    from sybline.console.single_sign_on import SignOnOptions
    from sybline.tls.files import TlsFileError

    if not any(value for name, value in vars(arguments).items() if name.startswith("oidc_")):
        return None
    if not (arguments.oidc_client_id and (arguments.oidc_issuer or "").startswith("https://")):
        raise UsageError("single sign-on needs --oidc-client-id, and an https URL in --oidc-issuer")
    try:
        if arguments.oidc_ca:
            load_certificates(arguments.oidc_ca, None)
    except TlsFileError as error:
        raise UsageError(str(error)) from error
    secret = _build_secret_reader(arguments.oidc_client_secret_file) if arguments.oidc_client_secret_file else str
    scopes, token = tuple(arguments.oidc_scope or ()), arguments.oidc_token or "access"
    parameters = tuple(arguments.oidc_parameter or ())
    return SignOnOptions(
        arguments.oidc_issuer, arguments.oidc_client_id, secret, scopes, token, arguments.oidc_ca, parameters
    )


def _parse_parameter(text: str) -> tuple[str, str]:
    name, _, value = map(trim, text.partition("="))
    if not (name and value):
        raise argparse.ArgumentTypeError(f"{text!a} is not NAME=VALUE")
    if name in RESERVED_PARAMETERS:
        raise argparse.ArgumentTypeError(f"the parameter {name} is reserved for the console")
    return name, value


def _parse_address(text: str) -> str:
    """Validate a HOST:PORT listen address, and return it without surrounding whitespace."""
    address = trim(text)
    try:
        _, port = split_address(address)
    except ValueError as error:
        raise argparse.ArgumentTypeError(f"{text!a} is not HOST:PORT: {error}") from error
    if port is None:
        raise argparse.ArgumentTypeError(f"{text!a} has no port")
    return address


def run(arguments: argparse.Namespace) -> int:
    """Serve the console and return the exit status."""
    silence_grpc()
    check_server_packages("broker")
    return run_client(arguments, lambda access: _serve(arguments, access), if_stopped="", load=load_servers)


def _serve(arguments: argparse.Namespace, access: Access) -> int:
    from sybline.cli.signals import StoppedBySignal, run_until_stopped
    from sybline.console.serving import serve
    from sybline.telemetry.logging import configure_logging

    if (sign_on := _load_sso_options(arguments)) is not None:
        configure_logging(level="warning", member=None, stream=sys.stderr)
    try:
        run_until_stopped(
            serve(
                access,
                arguments.listen,
                is_secure=arguments.https,
                name=arguments.name,
                sign_on=sign_on,
                say=_print_url,
            )
        )
    except StoppedBySignal:  # nothing was under way that could be lost
        return 0
    except OSError as error:
        print(f"sybline: {error.strerror or error}", file=sys.stderr)
    return 1


def _print_url(url: str) -> None:
    print(f"console: {url}", flush=True)


def _build_secret_reader(path: Path) -> Callable[[], str]:
    """Return a function that rereads a secret file, and falls back to the last value if that fails."""
    secret = load_secret(path)

    def read() -> str:
        nonlocal secret
        with suppress(UsageError):  # The file is being replaced. If the former secret fails, the sign-on reports that.
            secret = load_secret(path)
        return secret

    return read
