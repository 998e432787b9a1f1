"""`sybline users set-identities` and `sybline users explain-token`."""

from argparse import ArgumentTypeError, Namespace
from typing import Any, Final

from sybline.cli.arguments import UsageError
from sybline.cli.command_groups import argument, repeatable
from sybline.cli.commands.roles import format_regex_permissions
from sybline.cli.credentials import load_token
from sybline.cli.member_client import MemberClient
from sybline.cli.output import CommandResult, format_duration
from sybline.conventions.identities import CERTIFICATES, KUBERNETES, is_jwt, service_account_subject
from sybline.util.text import escape_controls, trim_path
from sybline.v1 import accounts_pb2 as pb


def _parse_service_account(text: str) -> str:
    namespace, _, name = text.partition("/")
    if not (namespace and name):
        raise ArgumentTypeError(f"{text!a} is not NAMESPACE/NAME")
    return service_account_subject(namespace, name)


IDENTITIES: Final = (
    repeatable(
        "--service-account", type=_parse_service_account, metavar="NAMESPACE/NAME", help="a ServiceAccount; repeatable"
    ),
    repeatable("--subject", metavar="SUB", help="the claim `sub` in a provider's tokens; repeatable"),
    argument(
        "--issuer", default="", metavar="URL", help="the provider of --subject (default: the setting oidc.issuer)"
    ),
    repeatable("--certificate-name", metavar="NAME", help="the name in a client certificate; repeatable"),
)


async def set_identities(client: MemberClient, arguments: Namespace) -> CommandResult:
    """Replace the external identities (token subjects, certificate names) of a user. With no options, remove all."""
    if arguments.issuer and not arguments.subject:
        raise UsageError("--issuer needs --subject")
    given = (
        (KUBERNETES, arguments.service_account),
        (arguments.issuer, arguments.subject),
        (CERTIFICATES, arguments.certificate_name),
    )
    identities = [pb.Identity(issuer=issuer, subject=each) for issuer, subjects in given for each in subjects]
    request = pb.SetIdentitiesRequest(username=arguments.name, identities=identities)
    response = await client.call_with_retries("Accounts.SetIdentities", request)
    shown = f"the identities {', '.join(each.subject for each in identities)}" if identities else "no identities"
    return CommandResult(response, f"user {arguments.name} has {shown}")


def add_token_argument(parser: Any) -> None:
    """Add the argument of `explain-token`."""
    parser.add_argument("file", metavar="FILE", help="file with the token, or - for standard input")
    parser.set_defaults(prepare=_read_token)


def _read_token(arguments: Namespace) -> None:
    if is_jwt(arguments.file):  # The error for a missing file would repeat it.
        raise UsageError("give a file with the token, or -, and not the token itself")
    arguments.explained = load_token(trim_path("/dev/stdin" if arguments.file == "-" else arguments.file))


async def explain_token(client: MemberClient, arguments: Namespace) -> CommandResult:
    """Show the permissions that a JWT would get, or why it is rejected. No session is opened."""
    request = pb.ExplainTokenRequest(token=arguments.explained)
    found: pb.ExplainTokenResponse = await client.call_with_retries("Accounts.ExplainToken", request)
    rows = [
        ("accepted", f"as {found.username}") if found.accepted else ("rejected", found.reason),
        ("issuer", found.identity.issuer),
        ("subject", found.identity.subject),
        ("expires in", format_duration(round(found.expires_in_ms, -3)) if found.expires_in_ms else ""),
        ("scopes", " ".join(found.scopes)),
        ("tags", ", ".join(found.tags)),
        *((f"vhost {each.vhost}", _describe_access(each)) for each in found.vhosts),
        ("permissions", "none in any virtual host" if found.accepted and not found.vhosts else ""),
        ("ignored", ", ".join(found.ignored)),
    ]
    text = "\n".join(escape_controls(f"{name}: {value}") for name, value in rows if value)
    return CommandResult(found, text, 0 if found.accepted else 1)


def _describe_access(access: pb.VhostAccess) -> str:
    roles = f"roles {', '.join(access.roles)}" if access.roles else ""
    allowed = f"allows {', '.join(access.allowed)}" if access.allowed else ""
    return "; ".join(filter(None, (roles, format_regex_permissions(access), allowed)))
