"""`sybline definitions …`: the virtual hosts, topology, policies, users and settings of a cluster as one YAML file."""

import os
import sys
from pathlib import Path
from typing import Any, Final

from sybline.cli.arguments import UsageError, add_group
from sybline.cli.runner import add_confirmation, add_lazy_admin_command
from sybline.util.text import trim, trim_path

_MODULE: Final = "sybline.cli.commands.definition_commands"
_PASSWORD_VARIABLE: Final = "RABBITMQ_PASSWORD"  # noqa: S105 - only its name
_EXAMPLES: Final = """\
examples:
  sybline definitions export > cluster.yaml
  sybline definitions diff cluster.yaml       show what apply would change; exit status 1 if it differs
  sybline definitions apply cluster.yaml      apply the file; a second run changes nothing
  sybline definitions apply - --delete --yes  read standard input; delete what its sections do not list
  sybline definitions import rabbit.json      add what a RabbitMQ export has
  sybline definitions import http://admin@rabbit:15672 --dry-run   report what carries over from a running RabbitMQ

The file has no messages and no passwords. A new user gets its password from `password_file: PATH` beside its roles,
or from the `password_hash` that `export --password-hashes` writes. Protect such a file like the passwords.
More: docs/administration.md
"""


def add_to(commands: Any) -> None:
    """Add the `definitions` commands to the parser."""
    actions = add_group(
        commands, "definitions", "export and apply the topology, users and settings as a file", _EXAMPLES
    )
    export = add_lazy_admin_command(
        actions, _MODULE, "export", "export the definitions of the cluster", outputs=("yaml", "json")
    )
    export.add_argument(
        "--password-hashes",
        action="store_true",
        help="include password hashes, so that users keep their passwords in a cluster with the same pepper; "
        "needs the role ROOT",
    )
    for name, text in (("diff", "show what apply would change"), ("apply", "make the cluster match the file")):
        parser = add_lazy_admin_command(actions, _MODULE, name, text, has_steps=True)
        parser.add_argument("file", type=trim_path, metavar="FILE", help="YAML or JSON; - for standard input")
        parser.add_argument(
            "--delete",
            action="store_true",
            help="delete the virtual hosts and queues (with their messages), exchanges, bindings, policies, roles and "
            "users that the file does not name, and reset such settings; a section that it leaves out is not touched",
        )
        parser.set_defaults(prepare=_read_definitions_file, vhost=None, all_vhosts=False, export=None)
        if name == "apply":
            add_confirmation(parser, "Apply the file with these deletions?")
        else:
            _add_vhost_options(parser)
    _add_import(actions)


def _add_import(actions: Any) -> None:
    text = "add the definitions of RabbitMQ, and report what carries over and what does not"
    parser = add_lazy_admin_command(actions, _MODULE, "import", text, has_steps=True)
    parser.add_argument(
        "source",
        metavar="SOURCE",
        help="an export in JSON, - for standard input, or the URL of the management API, as http://USER@HOST:15672",
    )
    parser.add_argument(
        "--rabbitmq-password-file",
        type=trim_path,
        metavar="FILE",
        help=f"has the password of the URL's user (default: ${_PASSWORD_VARIABLE}, or the password in the URL)",
    )
    parser.add_argument("--rabbitmq-ca", type=trim_path, metavar="FILE", help="CA certificates of an https URL")
    _add_vhost_options(parser)
    parser.add_argument(
        "--passwords",
        type=trim_path,
        metavar="DIRECTORY",
        help="has password files named like new users; a user without one keeps its password from RabbitMQ",
    )
    parser.add_argument("--guest", action="store_true", help="also import guest, who can then log in from any address")
    parser.add_argument("--dry-run", action="store_true", help="show the changes and the report, and change nothing")
    add_confirmation(parser)
    parser.set_defaults(prepare=_read_export)


def _add_vhost_options(parser: Any) -> None:
    text = "take only this virtual host of RabbitMQ; if the cluster lacks it, into the default one"
    choice = parser.add_mutually_exclusive_group()
    choice.add_argument("--vhost", metavar="NAME", help=text)
    text = "take all virtual hosts, as by default, and also the users that have no permissions"
    choice.add_argument("--all-vhosts", action="store_true", help=text)


def _read_definitions_file(arguments: Any) -> None:
    """Read the file before connecting to the cluster."""
    from sybline.definitions.file import RabbitExportError, parse_text, read_password_file
    from sybline.definitions.model import InvalidDefinitions
    from sybline.definitions.planning import check_not_empty
    from sybline.definitions.rabbitmq.export import read_export

    path: Path = arguments.file
    try:
        where, raw = _read_input(path)
        try:
            arguments.wanted = parse_text(where, raw, lambda name: read_password_file(path.parent / name))
        except RabbitExportError:
            if arguments.action != "diff" or arguments.delete:
                raise
            arguments.export = read_export(where, raw, arguments.vhost)
            return
        if arguments.vhost is not None or arguments.all_vhosts:
            flag = "--all-vhosts" if arguments.all_vhosts else "--vhost"
            raise UsageError(f"{flag} is for RabbitMQ exports, and {where} is a Sybline file")
        check_not_empty(where, arguments.wanted)
    except InvalidDefinitions as error:
        raise UsageError(str(error)) from error
    arguments.confirmed = set()  # the deletions that the user was asked about
    if not arguments.delete:
        arguments.confirm = ""


def _read_export(arguments: Any) -> None:
    """Read the export and the passwords before connecting to the cluster."""
    from sybline.definitions.model import InvalidDefinitions
    from sybline.definitions.rabbitmq.accounts import UserImportOptions, read_passwords
    from sybline.definitions.rabbitmq.export import read_export

    try:
        arguments.export = read_export(*_read_export_from_file_or_url(arguments), arguments.vhost)
        passwords = read_passwords(arguments.passwords, arguments.export) if arguments.passwords else {}
        arguments.logins = UserImportOptions(passwords, with_guest=arguments.guest, with_all=arguments.all_vhosts)
    except InvalidDefinitions as error:
        raise UsageError(str(error)) from error


def _read_export_from_file_or_url(arguments: Any) -> tuple[str, bytes]:
    """Return the name and the content of an export. From a running RabbitMQ, also fetch `arguments.traffic`."""
    from sybline.definitions.file import decode_password, read_password_file
    from sybline.definitions.rabbitmq.management import ManagementApi

    source, file, arguments.traffic = trim(arguments.source), arguments.rabbitmq_password_file, None
    if "://" not in source:
        if file or arguments.rabbitmq_ca:
            raise UsageError("--rabbitmq-password-file and --rabbitmq-ca need the URL of a management API")
        return _read_input(trim_path(arguments.source))
    if not source.lower().startswith(("http://", "https://")):
        raise UsageError("the URL must be that of RabbitMQ's management API, as http://USER@HOST:15672")
    password = decode_password(str(file), read_password_file(file)) if file else os.environ.get(_PASSWORD_VARIABLE, "")
    api = ManagementApi(source, password=password, ca=arguments.rabbitmq_ca, timeout_s=arguments.timeout)
    raw = api.fetch_export()
    arguments.all_vhosts = True  # The whole broker is moved, so users without permissions come along too.
    arguments.traffic = api.fetch_queues_and_connections()
    return api.where, raw


def _read_input(path: Path) -> tuple[str, bytes]:
    """Return the name and the content of a file, or of standard input."""
    from sybline.definitions.file import FILE_BYTES_MAX, read_bytes

    if path != Path("-"):
        return str(path), read_bytes(path)
    return "standard input", sys.stdin.buffer.read(FILE_BYTES_MAX + 1) if sys.stdin else b""
