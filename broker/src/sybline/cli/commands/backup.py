"""The argument parsers of `sybline backup …` and `sybline restore`."""

import argparse
import re
from importlib import import_module
from typing import Any, Final

from sybline import limits
from sybline.cli.arguments import (
    add_command,
    add_settings_arguments,
    choice_kwargs,
    integer_parser,
    parse_text,
    seconds,
)
from sybline.cli.connection_flags import add_connection_arguments
from sybline.cli.output import add_output_arguments
from sybline.cli.runner import add_confirmation
from sybline.util.durations import parse_duration_ms
from sybline.util.text import trim_path

_S3_URL: Final = re.compile(r"s3://[A-Za-z0-9][\w.-]{1,254}(/.*)?")
_ENDPOINT: Final = re.compile(r"https?://[^\s/@]+(/\S*)?")
_S3: Final = """
S3 credentials come from AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or wherever else the AWS SDK finds them.
The guide is docs/operations/backup.md.
"""
_BACKUP_EXAMPLES: Final = """\
examples:
  sybline backup --to /backups/orders --keep-for 1d --keep-daily 14
  sybline backup --to s3://backups/orders --server a:2221 --server b:2221 --server c:2221
  sybline backup list --from s3://backups/orders
  sybline backup verify --from s3://backups/orders --backup all
  sybline backup prune --from s3://backups/orders --keep 3 --keep-for 30d
"""
_RESTORE_EXAMPLES: Final = """\
examples:
  sybline restore --from /backups/orders --config member-1.yaml
  sybline restore --from s3://backups/orders --config member-1.yaml --set member.cluster_id=staging

It reads the settings as `sybline serve` does, and fills member.data_dir, which must be empty. Then start this member,
and add the others with `sybline members add`.
"""


def add_to(commands: Any) -> None:
    """Register the commands."""
    _add_backup(commands)
    _add_restore(commands)


def _add_backup(commands: Any) -> None:
    parser = add_command(
        commands,
        "backup",
        "back up a running cluster; list, verify, prune, delete and pin backups",
        description="Take a consistent, incremental backup while the cluster serves. The user needs the role ROOT.",
        examples=_BACKUP_EXAMPLES + _S3,
    )
    _add_backup_options(parser)
    actions = parser.add_subparsers(title="commands", metavar="[COMMAND]")
    _add_subcommands(actions)


def _add_backup_options(parser: Any) -> None:
    _add_store_options(parser, "--to", "take")
    _add_encryption_key_option(parser)
    _add_retention_options(parser)
    parser.add_argument("--pin", action="store_true", help="keep this backup until it is unpinned")
    parser.add_argument(
        "--rate",
        type=integer_parser(1, 100_000),
        default=limits.BACKUP_MIB_PER_S_DEFAULT,
        metavar="MIB",
        help="transfer at most this many MiB per second (default: %(default)s)",
    )
    parser.add_argument("--full", action="store_true", help="upload every chunk again, which repairs damaged ones")
    parser.add_argument(
        "--timeout", type=seconds, default=30.0, metavar="S", help="seconds to wait for a login (default: %(default)g)"
    )
    parser.add_argument(
        "--server-name", metavar="NAME", help="name to expect in the members' certificates (default: each host)"
    )
    _add_result_file(parser)
    add_connection_arguments(parser, has_several_servers=True)
    parser.set_defaults(usage_error=parser.error)


def _add_subcommands(actions: Any) -> None:
    def add(name: str, text: str) -> Any:
        parser = add_command(actions, name, text, examples=_S3)
        _add_store_options(parser, "--from", name)
        return parser

    add("list", "list the backups in a store")
    verify = add("verify", "check a backup as a restore does, without writing it to a disk")
    _add_backup_selection(verify, "id of the backup, `latest` or `all`")
    _add_encryption_key_option(verify)
    _add_result_file(verify)
    prune = add("prune", "delete expired backups and unused chunks")
    _add_retention_options(prune)
    _add_source_cluster(prune)
    _add_encryption_key_option(prune)
    prune.add_argument("--dry-run", action="store_true", help="only print which backups would be deleted")
    add_confirmation(prune)
    for name, text, what in (
        ("delete", "delete backups", "id of a backup, or a cluster UID for all of its backups"),
        ("pin", "keep backups until they are unpinned", "id of a backup"),
        ("unpin", "let pinned backups expire", "id of a backup"),
    ):
        add(name, text).add_argument("backups", nargs="+", type=parse_text, metavar="ID", help=what)
    add_confirmation(actions.choices["delete"])


def _add_restore(commands: Any) -> None:
    parser = add_command(
        commands,
        "restore",
        "create a new cluster from a backup",
        description="Restore a backup as the first member of a new cluster, under the same or another cluster id.",
        examples=_RESTORE_EXAMPLES + _S3,
    )
    _add_store_options(parser, "--from", "restore")
    _add_encryption_key_option(parser)
    _add_backup_selection(parser, "id of the backup, or `latest`")
    parser.add_argument(
        "--voters",
        type=integer_parser(1, limits.MEMBERS_MAX),
        metavar="N",
        help="reject publishes until the new cluster has N voters (default: as many as the backup's cluster)",
    )
    parser.add_argument(
        "--if-none",
        **choice_kwargs(("fail", "empty")),
        default="fail",
        help="if the store has no backup of this cluster id, fail or create an empty cluster (default: %(default)s)",
    )
    text = "keep TTLs, queue expiry and retention from deleting messages until `sybline expiry resume`"
    parser.add_argument("--suspend-expiry", action="store_true", help=text)
    parser.add_argument(
        "--skip-if-restored", action="store_true", help="succeed if an earlier restore has filled the directory"
    )
    _add_result_file(parser)
    add_settings_arguments(parser)


def _add_store_options(parser: Any, flag: str, action: str) -> None:
    parser.add_argument(
        flag,
        dest="location",
        type=_parse_location,
        required=action != "take",  # argparse would demand it of the subcommands too
        metavar="URL",
        help="s3://BUCKET/PREFIX, or a directory",
    )
    parser.add_argument(
        "--endpoint", type=_parse_endpoint, metavar="URL", help="S3 server (default: $AWS_ENDPOINT_URL, or Amazon's)"
    )
    parser.add_argument(
        "--addressing-style",
        type=lambda text: parse_text(text).lower(),
        choices=("path", "virtual"),
        help="put the bucket into the path or into the host name (default: path with --endpoint, otherwise virtual)",
    )
    text = "seconds to retry a request while the store is unavailable (default: %(default)g)"
    parser.add_argument(
        "--retry-for", type=_parse_retry_period, default=limits.BACKUP_RETRY_S_DEFAULT, metavar="S", help=text
    )
    add_output_arguments(parser, may_watch=False)
    parser.set_defaults(run=_run, action=action)


def _add_backup_selection(parser: Any, text: str) -> None:
    parser.add_argument(
        "--backup", type=parse_text, default="latest", metavar="ID", help=f"{text} (default: %(default)s)"
    )
    _add_source_cluster(parser)


def _add_source_cluster(parser: Any) -> None:
    text = "cluster id, if the store has backups of several clusters; `*` stands for its only one"
    parser.add_argument("--source-cluster", type=parse_text, default="", metavar="ID", help=text)


def _add_encryption_key_option(parser: Any) -> None:
    text = "file with the key that encrypts the backups, such as the output of `openssl rand -base64 32`"
    parser.add_argument("--encryption-key-file", type=trim_path, metavar="FILE", help=text)


def _add_retention_options(parser: Any) -> None:
    parser.add_argument(
        "--keep", type=integer_parser(1), metavar="N", help="delete all but a cluster's newest N backups"
    )
    text = "delete backups older than this, such as 30d; a backup stays if any --keep option keeps it"
    parser.add_argument("--keep-for", type=_parse_age, metavar="DURATION", help=text)
    for flag, periods in (("--keep-hourly", "hours"), ("--keep-daily", "days")):
        text = f"keep one backup for each of the last N {periods} that have one"
        parser.add_argument(flag, type=integer_parser(1), default=0, metavar="N", help=text)


def _parse_retry_period(text: str) -> float:
    if (period_s := seconds(text)) > limits.BACKUP_RETRY_S_MAX:
        raise argparse.ArgumentTypeError(f"{text!a} is not allowed; allowed: at most {limits.BACKUP_RETRY_S_MAX:g} s")
    return period_s


def _parse_age(text: str) -> int:
    if not (milliseconds := parse_duration_ms(parse_text(text), is_age=True)):
        raise argparse.ArgumentTypeError(f"{text!a} is not allowed; allowed: a duration such as 30d or 12h")
    return milliseconds


def _add_result_file(parser: Any) -> None:
    parser.add_argument(
        "--result-file", type=trim_path, metavar="FILE", help="also write the result or the error to this file, as JSON"
    )


def _parse_location(text: str) -> str:
    location = parse_text(text)
    if re.match(r"(?i)s3:|\w+://", location) and not _S3_URL.fullmatch(location):
        raise argparse.ArgumentTypeError("must be s3://BUCKET/PREFIX or the path of a directory")
    return location


def _parse_endpoint(text: str) -> str:
    if not _ENDPOINT.fullmatch(endpoint := parse_text(text)):
        raise argparse.ArgumentTypeError("must be https://HOST[:PORT] or http://HOST[:PORT]")
    return endpoint


def _run(arguments: argparse.Namespace) -> int:
    if arguments.location is None:
        arguments.usage_error("the following arguments are required: --to")
    status: int = import_module("sybline.cli.commands.backup_commands").run(arguments)
    return status
