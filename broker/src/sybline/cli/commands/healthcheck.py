"""`sybline healthcheck`: a liveness probe of the local member, for a container's health check.

It reads the member's settings to find its port and whether it uses TLS. The certificate is not verified, because the
request has no secrets and a probe has to work during certificate rotation.
"""

import argparse
import http.client
import sys
from typing import TYPE_CHECKING, Any, Final

from sybline.addresses import host_for_local_clients
from sybline.cli.arguments import add_command, add_settings_arguments, load_settings_or_report, seconds
from sybline.tls.outgoing import outgoing_context

if TYPE_CHECKING:  # parsing `--help` needs none of it
    from sybline.config.settings import Settings

# Also used for invalid settings, because Docker reserves exit status 2 of a health check.
UNHEALTHY_STATUS: Final = 1
_PATH: Final = "/livez"
_REASON_BYTES_MAX: Final = 1024

_EXAMPLES: Final = """\
examples:
  sybline healthcheck                       with the environment of the member
  sybline healthcheck --config member-1.yaml

Exit status 0: the member is alive; 1: it is not, or does not respond. A member without a leader is alive.
"""


def add_to(commands: Any) -> None:
    """Register the command."""
    parser = add_command(
        commands,
        "healthcheck",
        "check the liveness of the local member",
        description="Check the liveness of the local member, over TLS if its settings enable that.",
        examples=_EXAMPLES,
    )
    add_settings_arguments(parser)
    parser.add_argument(
        "--timeout", type=seconds, default=2.0, metavar="S", help="timeout in seconds (default: %(default)g)"
    )
    parser.set_defaults(run=run)


def run(arguments: argparse.Namespace) -> int:
    """Probe the member and return the exit status."""
    arguments.set.insert(0, ("development", "true"))  # so that settings without secrets are accepted
    loaded = load_settings_or_report(arguments)
    if loaded is None:
        return UNHEALTHY_STATUS
    reason = _probe(loaded.settings, arguments.timeout)
    if reason:
        print(f"sybline: {reason}", file=sys.stderr)
        return UNHEALTHY_STATUS
    return 0


def _probe(settings: "Settings", timeout_s: float) -> str:
    """Return why the member is not alive, or an empty string if it is."""
    host, port = host_for_local_clients(settings.listen.host), settings.listen.http_port
    connection = (
        http.client.HTTPSConnection(host, port, timeout=timeout_s, context=outgoing_context(verify=False))
        if settings.tls.enabled
        else http.client.HTTPConnection(host, port, timeout=timeout_s)
    )
    try:
        connection.request("GET", _PATH)
        response = connection.getresponse()
        body = response.read(_REASON_BYTES_MAX).decode(errors="replace").strip()
    except (OSError, http.client.HTTPException) as error:
        return f"no response from {host} port {port}: {error!r}"
    finally:
        connection.close()
    return "" if response.status == http.client.OK else f"{_PATH} of port {port}: {body}"
