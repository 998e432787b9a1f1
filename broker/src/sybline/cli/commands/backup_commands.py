"""The implementation of `sybline backup …` and `sybline restore`. Progress goes to standard error."""

import json
import os
import sys
import time
from argparse import Namespace
from dataclasses import replace
from typing import Any, Final

from sybline import limits
from sybline.backup.repository import LATEST, NoBackup, Repository, open_repository
from sybline.backup.store import BackupError
from sybline.cli.arguments import load_settings_or_raise
from sybline.cli.connection import UsageError, load_access
from sybline.cli.output import CommandResult, format_bytes, format_result, format_table
from sybline.cli.profiles import ProfileError
from sybline.cli.runner import WRONG_ARGUMENTS_STATUS
from sybline.cli.signals import Stopped, run_until_stopped
from sybline.config import ConfigError
from sybline.util.text import escape_controls

_PROGRESS_S: Final = 2.0
_ERROR_CHARACTERS_MAX: Final = 600  # in the result file; Kubernetes cuts a termination message at 4,096 bytes


def run(arguments: Namespace) -> int:
    """Run a command, print its result or error, and return the exit status."""
    os.environ.setdefault("GRPC_VERBOSITY", "ERROR")
    try:
        if arguments.endpoint and not arguments.location.startswith("s3://"):
            raise UsageError(f"--endpoint needs an s3:// URL, but {arguments.location} is a directory")
        result = _COMMANDS[arguments.action](open_repository(arguments.location, arguments.endpoint), arguments)
    except (UsageError, ProfileError) as error:
        return _fail(arguments, str(error), WRONG_ARGUMENTS_STATUS)
    except ConfigError as error:
        return _fail(arguments, "; ".join(error.problems), WRONG_ARGUMENTS_STATUS)
    except BackupError as error:
        return _fail(arguments, str(error), 1)
    except Stopped as error:
        return _fail(arguments, f"stopped by {error}; the next backup reuses what was uploaded", error.status)
    print(format_result(result, arguments.output))
    return result.status if _write_result(arguments, result.data) else 1


def _take(repository: Repository, arguments: Namespace) -> CommandResult:
    from sybline.backup.take import BackupOptions, BackupRun

    options = BackupOptions(arguments.rate * limits.MIB, arguments.keep, arguments.full, arguments.timeout)
    access = load_access(arguments)
    if arguments.server_name:
        if access.tls is None:
            raise UsageError("--server-name needs TLS: give --ca")
        access = replace(access, tls=replace(access.tls, server_name=arguments.server_name))
    backup = BackupRun(access, repository, options, progress=_ProgressLines(), notify=_notify)
    began_s = time.monotonic()
    taken = run_until_stopped(backup.run())
    took_s, manifest = round(time.monotonic() - began_s, 1), taken.manifest
    if taken.warning:
        _notify(f"warning: {taken.warning}")
    data = {
        **manifest.summary(),
        "uploaded_bytes": taken.uploaded_bytes,
        "seconds": took_s,
        "expired": taken.expired,
        "warning": taken.warning[:_ERROR_CHARACTERS_MAX],
    }
    text = (
        f"backup {manifest.id} of cluster {manifest.cluster_id} is complete: {format_bytes(manifest.total_bytes)}, "
        f"{format_bytes(taken.uploaded_bytes)} uploaded, in {took_s} s"
    )
    return CommandResult(data, text + (f"; expired backups deleted: {taken.expired}" if taken.expired else ""))


def _list(repository: Repository, _: Namespace) -> CommandResult:
    data: list[Any] = []
    rows = [("BACKUP", "CLUSTER", "CLUSTER UID", "MEMBER", "SIZE")]
    for each in repository.backups():
        if found := each.manifest:
            data.append(found.summary())
            size = format_bytes(found.total_bytes)
            rows.append((each.id, found.cluster_id, found.cluster_uid, str(found.member), size))
        else:
            data.append({"id": each.id, "error": each.problem})
            rows.append((each.id, "?", "?", "?", each.problem))
    text = "\n".join(format_table(rows)) if data else f"there is no backup in {repository.store.location}"
    return CommandResult(data, text)


def _verify(repository: Repository, arguments: Namespace) -> CommandResult:
    source, unreadable = arguments.source_cluster or "", {}
    if arguments.backup == "all":
        listed = repository.backups()
        manifests = [each.manifest for each in listed if each.manifest and source in ("", each.manifest.cluster_id)]
        unreadable = {each.id: [each.problem] for each in listed if each.problem}
        if not manifests and not unreadable:
            raise BackupError(f"there is no backup{source and f' of {source}'} in {repository.store.location}")
    else:
        manifests = [repository.find(arguments.backup, cluster_id=source)]
    problems = sorted((repository.verify(manifests, _ProgressLines()) | unreadable).items())
    lines = [f"{name}: {text}" for name, found in problems for text in [f"DAMAGED: {each}" for each in found] or ["ok"]]
    is_damaged = any(found for _, found in problems)
    if is_damaged:
        lines.append("Take a backup with --full: incremental ones may reuse damaged chunks.")
    data = [{"id": name, "problems": found} for name, found in problems]
    return CommandResult(data, "\n".join(lines), int(is_damaged))


def _restore(repository: Repository, arguments: Namespace) -> CommandResult:
    from sybline.backup.restore import Restoration

    restoration = Restoration(load_settings_or_raise(arguments), arguments.voters)
    member = restoration.loaded.settings.member
    if arguments.skip_if_restored and (earlier := restoration.earlier_result()):
        return CommandResult(earlier, f"{member.data_dir} was restored before; nothing was changed")
    try:
        manifest = repository.find(
            arguments.backup, cluster_id=arguments.source_cluster or "", preferred=member.cluster_id
        )
    except NoBackup:
        if arguments.if_none != "empty" or arguments.backup != LATEST:
            raise
        manifest = None
    result = restoration.run(repository, manifest, _ProgressLines())
    done = f"restored backup {manifest.id} of cluster {manifest.cluster_id}" if manifest else "there is no backup"
    text = (
        f"{done}: {member.data_dir} is member {result['member']} of the new cluster {member.cluster_id}.\n"
        "Start it, then add members with empty directories: sybline members add HOST:PORT."
    )
    return CommandResult(result, text)


class _ProgressLines:
    """Prints a line every few seconds."""

    def __init__(self) -> None:
        self._began_s = self._printed_s = time.monotonic()

    def __call__(self, done: int, total: int) -> None:
        now_s = time.monotonic()
        if now_s - self._printed_s >= _PROGRESS_S:
            self._printed_s = now_s
            rate = format_bytes(done / (now_s - self._began_s))
            _notify(f"{100 * done // total}%: {format_bytes(done)} of {format_bytes(total)}, {rate}/s")


def _notify(text: str) -> None:
    print(f"sybline: {escape_controls(text)}", file=sys.stderr, flush=True)


def _fail(arguments: Namespace, text: str, status: int) -> int:
    _notify(text)
    _write_result(arguments, {"error": text[:_ERROR_CHARACTERS_MAX]})
    return status


def _write_result(arguments: Namespace, data: object) -> bool:
    try:
        if arguments.result_file is not None:
            arguments.result_file.write_text(json.dumps(data), encoding="utf-8")
    except OSError as error:
        _notify(f"cannot write {arguments.result_file}: {error.strerror}")
        return False
    return True


_COMMANDS: Final = {"take": _take, "list": _list, "verify": _verify, "restore": _restore}
