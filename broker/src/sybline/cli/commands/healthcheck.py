"""`sybline healthcheck`: asks the member on this machine whether it is alive, as a container's health check.

It reads the settings of the member to find its port, and whether it uses TLS. The certificate is not verified, because
the request has no secrets, and because a probe has to work while certificates change.
"""

import argparse
import http.client
import ssl
import sys
from typing import TYPE_CHECKING, Any, Final

from sybline.addresses import find_local_host
from sybline.cli.argument_values import seconds
from sybline.cli.parsers import add_command
from sybline.cli.settings_arguments import add_settings_arguments, load

if TYPE_CHECKING:  # parsing `--help` needs none of it
    from sybline.config.settings import Settings

# For wrong settings, too: a container's health check may not end with 2.
UNHEALTHY_STATUS: Final = 1
_PATH: Final = "/livez"
_REASON_BYTES_MAX: Final = 1024

_EXAMPLES: Final = """\
examples:
  sybline healthcheck                       with the environment of the member
  sybline healthcheck --config member-1.yaml

Exit status 0: the member is alive; 1: it is not, or does not answer, and why. A member without a leader is alive.
"""


def add_to(commands: Any) -> None:
    """Add the command to the parser's."""
    parser = add_command(
        commands,
        "healthcheck",
        "ask the member on this machine whether it is alive",
        description="Ask the member on this machine whether it is alive, over TLS if its settings say so.",
        examples=_EXAMPLES,
    )
    add_settings_arguments(parser)
    parser.add_argument(
        "--timeout", type=seconds, default=2.0, metavar="S", help="seconds that it has to answer (default: %(default)g)"
    )
    parser.set_defaults(run=run)


def run(arguments: argparse.Namespace) -> int:
    """Ask, and return the exit status."""
    arguments.set.insert(0, ("development", "true"))  # so that settings without secrets are accepted
    loaded = load(arguments)
    if loaded is None:
        return UNHEALTHY_STATUS
    reason = _ask(loaded.settings, arguments.timeout)
    if reason:
        print(f"sybline: {reason}", file=sys.stderr)
        return UNHEALTHY_STATUS
    return 0


def _ask(settings: "Settings", timeout_s: float) -> str:
    """Return why the member is not alive; "": it is."""
    host, port = find_local_host(settings.listen.host), settings.listen.http_port
    connection = (
        http.client.HTTPSConnection(host, port, timeout=timeout_s, context=_unverified())
        if settings.tls.enabled
        else http.client.HTTPConnection(host, port, timeout=timeout_s)
    )
    try:
        connection.request("GET", _PATH)
        answer = connection.getresponse()
        told = answer.read(_REASON_BYTES_MAX).decode(errors="replace").strip()
    except (OSError, http.client.HTTPException) as error:
        return f"no answer from {host} port {port}: {error!r}"
    finally:
        connection.close()
    return "" if answer.status == http.client.OK else f"{_PATH} of port {port}: {told}"


def _unverified() -> ssl.SSLContext:
    context = ssl.create_default_context()
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    return context
