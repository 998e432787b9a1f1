"""`sybline tls init`: generates a CA and member and client certificates, for one machine or a small test cluster."""

import argparse
import ipaddress
import re
import sys
from typing import Any, Final

from sybline import limits
from sybline.cli.arguments import add_command, add_group, integer_parser
from sybline.util.text import trim, trim_path

DAYS_MAX: Final = 3650
LOCAL_HOSTS: Final = "localhost,127.0.0.1,::1"

_CLUSTER_ID: Final = re.compile(r"[A-Za-z0-9._-]{1,128}")

_EXAMPLES: Final = """\
examples:
  sybline tls init certificates                                      three members on this machine
  sybline tls init certificates --hosts broker.test,10.0.0.7 --cluster-id orders-prod
  TLS_ENABLED=true TLS_CERT_DIR=certificates/member-1 sybline serve --config member-1.yaml

DIR/ca-cert.pem          the CA that clients trust
DIR/ca-key.pem           the CA's private key; members do not need it
DIR/member-N/            ca-cert.pem, cert.pem, key.pem: the member's tls.directory
DIR/client/              the same for a client, where tls.client_auth is required

Only the owner can read the keys, and only --force replaces them. A second run renews certificates that expire within
30 days or have other host names, and keeps the rest. More: docs/tls.md
"""


def add_to(commands: Any) -> None:
    """Register the command."""
    actions = add_group(commands, "tls", "generate TLS certificates")
    parser = add_command(
        actions,
        "init",
        "generate a CA and certificates for local use",
        description="Generate a CA, and certificates for members and clients, in DIR.",
        examples=_EXAMPLES,
    )
    parser.add_argument("directory", type=trim_path, metavar="DIR", help="output directory")
    parser.add_argument(
        "--hosts",
        type=_parse_hosts,
        default=LOCAL_HOSTS,
        metavar="HOST,…",
        help=f"host names and IP addresses of the members (default: {LOCAL_HOSTS})",
    )
    parser.add_argument(
        "--members",
        type=integer_parser(1, limits.MEMBERS_MAX),
        default=3,
        metavar="N",
        help=f"number of members, 1 to {limits.MEMBERS_MAX} (default: 3)",
    )
    parser.add_argument(
        "--cluster-id",
        type=_parse_cluster_id,
        default="sybline",
        metavar="ID",
        help="member.cluster_id of the members (default: sybline)",
    )
    parser.add_argument(
        "--days",
        type=integer_parser(1, DAYS_MAX),
        default=365,
        metavar="D",
        help="validity of member and client certificates in days (default: 365)",
    )
    parser.add_argument("--force", action="store_true", help="replace all files, including the keys")
    parser.set_defaults(run=run)


def run(arguments: argparse.Namespace) -> int:
    """Create the files that are missing or outdated, and list them."""
    from sybline.clock import SystemClock
    from sybline.tls.files import TlsFileError
    from sybline.tls.issuing import CertificateSetSpec, Issuer
    from sybline.tls.peers import peer_identity

    issuer = Issuer(SystemClock(), force=arguments.force)
    plan = CertificateSetSpec(
        directory=arguments.directory,
        members=arguments.members,
        hosts=arguments.hosts,
        identity=peer_identity(arguments.cluster_id),
        days=arguments.days,
    )
    try:
        issuer.issue(plan)
    except TlsFileError as error:
        print(f"sybline tls init: {error}", file=sys.stderr)
        return 1
    except OSError as error:
        where = error.filename or arguments.directory
        print(f"sybline tls init: {where}: {error.strerror}", file=sys.stderr)
        return 1
    for path in issuer.written:
        print(f"wrote {path}")
    if issuer.kept:
        print(f"kept {len(issuer.kept)} files that are still valid")
    return 0


def _parse_hosts(text: str) -> tuple[str, ...]:
    hosts = tuple(host.strip() for host in text.split(","))
    for host in hosts:
        if not (_is_ip_address(host) or _is_dns_name(host)):
            raise argparse.ArgumentTypeError(f"{host!a} is neither a host name nor an address")
    return hosts


def _is_ip_address(host: str) -> bool:
    try:
        ipaddress.ip_address(host)
    except ValueError:
        return False
    return True


def _is_dns_name(host: str) -> bool:
    """Return whether `host` is a valid DNS name for a certificate. A leading wildcard `*.` is allowed."""
    from sybline.addresses import check_host_name

    try:
        check_host_name(host.removeprefix("*."))
    except ValueError:
        return False
    return True


def _parse_cluster_id(text: str) -> str:
    cluster_id = trim(text)
    if not _CLUSTER_ID.fullmatch(cluster_id):
        raise argparse.ArgumentTypeError(f"{text!a} is not a cluster id: use 1 to 128 letters, digits, '.', '_' or '-'")
    return cluster_id
