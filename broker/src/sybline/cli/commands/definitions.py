"""`sybline definitions …`: queues, exchanges, roles, users and settings of a cluster as one YAML file."""

import sys
from pathlib import Path
from typing import Any, Final

from sybline.cli.arguments import add_group
from sybline.cli.connection import UsageError
from sybline.cli.runner import add_action, add_confirmation
from sybline.util.text import trim_path

_MODULE: Final = "sybline.cli.commands.definition_commands"
_EXAMPLES: Final = """\
examples:
  sybline definitions export > cluster.yaml
  sybline definitions diff cluster.yaml       show what apply would change; exit status 1 if it differs
  sybline definitions apply cluster.yaml      apply the file; a second run changes nothing
  sybline definitions apply - --delete --yes  read standard input; delete what its sections do not list
  sybline definitions import rabbit.json --dry-run   show what a RabbitMQ export would add, and what it would not

The file has no messages and no passwords. A new user gets its password from `password_file: PATH` beside its roles,
or from the `password_hash` that `export --password-hashes` writes. Protect such a file like the passwords.
More: docs/administration.md
"""


def add_to(commands: Any) -> None:
    """Add the `definitions` commands to the parser."""
    actions = add_group(
        commands, "definitions", "export and apply queues, exchanges, roles, users and settings as a file", _EXAMPLES
    )
    export = add_action(actions, _MODULE, "export", "export the definitions of the cluster", outputs=("yaml", "json"))
    export.add_argument(
        "--password-hashes",
        action="store_true",
        help="include password hashes, so that users keep their passwords in a cluster with the same pepper; "
        "needs the role ROOT",
    )
    for name, text in (("diff", "show what apply would change"), ("apply", "make the cluster match the file")):
        parser = add_action(actions, _MODULE, name, text, has_steps=True)
        parser.add_argument("file", type=trim_path, metavar="FILE", help="YAML or JSON; - for standard input")
        parser.add_argument(
            "--delete",
            action="store_true",
            help="delete the queues (with their messages), exchanges, bindings, roles and users that the file does not "
            "name, and reset such settings; a section that the file leaves out is not touched",
        )
        parser.set_defaults(prepare=_read, vhost=None, export=None)
        if name == "apply":
            add_confirmation(parser, "Apply the file with these deletions?")
        else:
            _add_vhost(parser)
    _add_import(actions)


def _add_import(actions: Any) -> None:
    text = "add what a RabbitMQ definitions export has, and list what cannot be carried over"
    parser = add_action(actions, _MODULE, "import", text, has_steps=True)
    parser.add_argument("file", type=trim_path, metavar="FILE", help="the export, in JSON; - for standard input")
    _add_vhost(parser)
    parser.add_argument(
        "--passwords",
        type=trim_path,
        metavar="DIRECTORY",
        help="has password files named like new users; a user without one keeps its password from RabbitMQ",
    )
    parser.add_argument("--guest", action="store_true", help="also import guest, who can then log in from any address")
    parser.add_argument("--dry-run", action="store_true", help="show the changes and the list, and change nothing")
    parser.set_defaults(prepare=_read_export)


def _add_vhost(parser: Any) -> None:
    text = "virtual host of a RabbitMQ export (default: /, or the only one that has queues)"
    parser.add_argument("--vhost", metavar="NAME", help=text)


def _read(arguments: Any) -> None:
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
        if arguments.vhost is not None:
            raise UsageError(f"--vhost is for RabbitMQ exports, and {where} is a Sybline file")
        check_not_empty(where, arguments.wanted)
    except InvalidDefinitions as error:
        raise UsageError(str(error)) from error
    arguments.confirmed = set()  # the deletions that the user was asked about
    if not arguments.delete:
        arguments.confirm = ""


def _read_export(arguments: Any) -> None:
    """Read the export and the passwords before connecting to the cluster."""
    from sybline.definitions.model import InvalidDefinitions
    from sybline.definitions.rabbitmq.accounts import Logins, read_passwords
    from sybline.definitions.rabbitmq.export import read_export

    try:
        arguments.export = read_export(*_read_input(arguments.file), arguments.vhost)
        passwords = read_passwords(arguments.passwords, arguments.export) if arguments.passwords else {}
        arguments.logins = Logins(passwords, with_guest=arguments.guest)
    except InvalidDefinitions as error:
        raise UsageError(str(error)) from error


def _read_input(path: Path) -> tuple[str, bytes]:
    """Return the name and the content of a file, or of standard input."""
    from sybline.definitions.file import FILE_BYTES_MAX, read_bytes

    if path != Path("-"):
        return str(path), read_bytes(path)
    return "standard input", sys.stdin.buffer.read(FILE_BYTES_MAX + 1) if sys.stdin else b""
