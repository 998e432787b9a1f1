"""The implementation of `sybline backup …` and `sybline restore`. Progress goes to standard error."""

import contextlib
import json
import os
import sys
import time
from argparse import Namespace
from collections.abc import Callable, Generator, Iterator, Sequence
from dataclasses import replace
from functools import cache, partial
from typing import Any, Final

from sybline import limits
from sybline.backup import history
from sybline.backup.deletion import PruneResult
from sybline.backup.encryption import load_key
from sybline.backup.expiry import RetentionPolicy
from sybline.backup.manifest import ListedBackup, Manifest, ManifestRead
from sybline.backup.protection import pin, reading
from sybline.backup.repository import Repository, map_with_prefetch, open_store
from sybline.backup.retention import Pruning
from sybline.backup.retries import RetryingStore
from sybline.backup.store import BackupError
from sybline.backup.verify import NotVerifiable, Verifier
from sybline.cli.arguments import UsageError, load_settings_or_raise
from sybline.cli.connection import load_access
from sybline.cli.output import CommandResult, format_bytes, format_result, format_table
from sybline.cli.profiles import ProfileError
from sybline.cli.prompts import is_confirmed
from sybline.cli.runner import WRONG_ARGUMENTS_STATUS
from sybline.cli.signals import StoppedBySignal, on_interrupt, run_until_stopped
from sybline.util.process import set_mmap_threshold
from sybline.util.shell import format_command
from sybline.util.text import escape_controls

_PROGRESS_S: Final = 2.0
_ERROR_CHARACTERS_MAX: Final = 600  # in the result file; Kubernetes cuts a termination message at 4,096 bytes
_CAUSE_CHARACTERS_MAX: Final = 360  # of a failed restore, so that the ids of the backups fit into its error
_REMAINING_MAX: Final = 120  # backups in the result of a backup, for the same reason
_CHOICES_MAX: Final = 3  # of the latest backup, if a newer one replaces it before it is protected


def run(arguments: Namespace) -> int:
    """Run a command, print its result or error, and return the exit status."""
    os.environ.setdefault("GRPC_VERBOSITY", "ERROR")
    set_mmap_threshold()  # Otherwise the heap of each thread retains several chunks.
    try:
        repository = _open_repository(arguments)
        with on_interrupt(arguments.store.stop_retrying):
            result = _COMMANDS[arguments.action](repository, arguments)
    except (UsageError, ProfileError) as error:
        return _report_failure(arguments, str(error), WRONG_ARGUMENTS_STATUS)
    except BackupError as error:
        return _report_failure(arguments, str(error), 1)
    except StoppedBySignal as error:
        return _report_failure(arguments, f"stopped by {error}; the next backup reuses what was uploaded", error.status)
    print(format_result(result, arguments.output))
    report = _summarise_verification(result.data) if arguments.action == "verify" else result.data
    return result.status if _write_result(arguments, report) else 1


def _open_repository(arguments: Namespace) -> Repository:
    for flag, value in (("--endpoint", arguments.endpoint), ("--addressing-style", arguments.addressing_style)):
        if value and not arguments.location.startswith("s3://"):
            raise UsageError(f"{flag} needs an s3:// URL, but {arguments.location} is a directory")
    key = load_key(arguments.encryption_key_file) if arguments.encryption_key_file else None
    connect = partial(open_store, arguments.location, arguments.endpoint, arguments.addressing_style)
    arguments.store = RetryingStore(connect, arguments.retry_for, _print_notice)
    return Repository(arguments.store, key)


def _take_backup(repository: Repository, arguments: Namespace) -> CommandResult:
    from sybline.backup.take import BackupOptions, BackupRun

    policy = _read_retention_policy(arguments)
    options = BackupOptions(arguments.rate * limits.MIB, policy, arguments.full, arguments.pin, arguments.timeout)
    access = load_access(arguments)
    if arguments.server_name:
        if access.tls is None:
            raise UsageError("--server-name needs TLS: give --ca")
        access = replace(access, tls=replace(access.tls, server_name=arguments.server_name))
    backup = BackupRun(access, repository, options, progress=_ProgressPrinter(), notify=_print_notice)
    began_s = time.monotonic()
    taken = run_until_stopped(backup.run(), end_early=arguments.store.stop_retrying)
    took_s, manifest = round(time.monotonic() - began_s, 1), taken.manifest
    if taken.warning:
        _print_notice(f"warning: {taken.warning}")
    data = {
        **manifest.summary(),
        "uploaded_bytes": taken.uploaded_bytes,
        "seconds": took_s,
        "expired": taken.expired,
        "warning": taken.warning[:_ERROR_CHARACTERS_MAX],
        "location": repository.store.location,
        "remaining": None if taken.remaining is None else _summarize_remaining_backups(taken.remaining),
    }
    text = (
        f"backup {manifest.id} of cluster {manifest.cluster_id} is complete: {format_bytes(manifest.total_bytes)}, "
        f"{format_bytes(taken.uploaded_bytes)} uploaded, in {took_s} s"
    )
    return CommandResult(data, text + (f"; expired backups deleted: {taken.expired}" if taken.expired else ""))


def _summarize_remaining_backups(listed: Sequence[ListedBackup]) -> dict[str, Any]:
    """Return the Raft log indexes of the backups left after pruning, oldest first.

    The list may be truncated. `until` is its last index; newer backups may exist.
    """
    indexes = sorted(each.index for each in listed)[:_REMAINING_MAX]
    return {"indexes": indexes, "until": max(indexes, default=0)}


def _list_backups(repository: Repository, _: Namespace) -> CommandResult:
    data: list[Any] = []
    rows = [("BACKUP", "CLUSTER", "CLUSTER UID", "MEMBER", "SIZE", "STATE")]
    listed = repository.backups()
    marks = {uid: repository.status_markers(uid) for uid in history.group_by_cluster_uid(listed)}
    for each, read in zip(listed, map_with_prefetch(ListedBackup.read, listed), strict=True):
        own = marks[each.cluster_uid]
        if found := read.manifest:
            health, flags = own.health(found), {"pinned": own.has(each.id, "pinned"), "encrypted": bool(found.key_id)}
            flags["before_rollback"] = each.rollbacks_since > 0
            data.append({**found.summary(), "state": health, **flags})
            state = ", ".join([health, *(name.replace("_", " ") for name, is_set in flags.items() if is_set)])
            size = format_bytes(found.total_bytes)
            rows.append((each.id, found.cluster_id, found.cluster_uid, str(found.member), size, state))
        elif not read.is_gone:
            data.append({"id": each.id, "cluster_uid": each.cluster_uid, "error": read.problem})
            rows.append((each.id, "?", each.cluster_uid, "?", "?", read.problem))
    text = "\n".join(format_table(rows)) if data else f"there is no backup in {repository.store.location}"
    return CommandResult(data, text)


@contextlib.contextmanager
def _protected(repository: Repository, choose: Callable[[], Manifest | None]) -> Iterator[Manifest | None]:
    """Choose a backup, and keep pruning from it within the block. Choose again if it is deleted in between."""
    with contextlib.ExitStack() as stack:
        for attempt in range(1, _CHOICES_MAX + 1):
            try:
                if manifest := choose():
                    stack.enter_context(reading(repository, manifest.cluster_uid, manifest, _print_notice))
                break
            except history.BackupGone:
                if attempt == _CHOICES_MAX:
                    raise
        yield manifest


def _read_backups_to_verify(repository: Repository, arguments: Namespace) -> Generator[tuple[str, str, ManifestRead]]:
    """Yield the cluster UID, id and manifest of each backup. Pruning spares it until the next one is asked for."""
    source, where = arguments.source_cluster, repository.store.location
    if arguments.backup != "all":

        def choose() -> Manifest:
            return history.choose_backup(repository.backups(), arguments.backup, where, cluster_id=source)

        with _protected(repository, choose) as chosen:
            assert chosen is not None
            repository.cipher_of(chosen)
            yield chosen.cluster_uid, chosen.id, ManifestRead(chosen)
        return
    for uid in history.group_by_cluster_uid(history.backups_of_cluster(repository.backups(), source)):
        with reading(repository, uid, None, _print_notice):
            yield from ((uid, each.id, each.read()) for each in repository.backups(uid))


def _verify(repository: Repository, arguments: Namespace) -> CommandResult:
    @cache
    def verifier_of(uid: str) -> Verifier:
        return Verifier(repository, repository.status_markers(uid), _ProgressPrinter(), _print_notice)

    data, lines = [], []
    with contextlib.closing(_read_backups_to_verify(repository, arguments)) as backups:
        for uid, name, read in backups:
            try:
                problems = verifier_of(uid).verify(read.manifest) if read.manifest else [read.problem]
                is_damaged = bool(problems) and not read.is_unknown
            except NotVerifiable as error:
                problems, is_damaged = [str(error)], False
            verdict = "DAMAGED" if is_damaged else "NOT VERIFIED"
            data.append({"id": name, "problems": problems, "damaged": is_damaged})
            lines += [f"{name}: {verdict}: {text}" for text in problems] or [f"{name}: ok"]
    if not data:
        source = arguments.source_cluster
        raise BackupError(f"there is no backup{source and f' of {source}'} in {repository.store.location}")
    if any(each["damaged"] for each in data):
        lines.append("Take a backup with --full, which uploads every chunk again.")
    data.sort(key=lambda each: str(each["id"]))
    return CommandResult(data, "\n".join(lines), int(any(each["problems"] for each in data)))


def _summarise_verification(results: Any) -> dict[str, str]:
    for each in results:
        if each["problems"]:
            verdict = "does not restore" if each["damaged"] else "could not be verified"
            return {"error": f"backup {each['id']} {verdict}: {each['problems'][0]}"[:_ERROR_CHARACTERS_MAX]}
    return {"id": results[-1]["id"]}


def _prune(repository: Repository, arguments: Namespace) -> CommandResult:
    everything, where = repository.backups(), repository.store.location
    listed = history.backups_of_cluster(everything, arguments.source_cluster)
    clusters = history.cluster_ids(listed)
    if len(clusters) > 1 or (arguments.source_cluster and not clusters):
        found = ", ".join(history.cluster_ids(everything)) or "no cluster"
        raise BackupError(f"{where} has backups of {found}: name the cluster with --source-cluster")
    # Without a manifest, nothing tells whose backups a UID has. Chunks without any are those of a failed first backup.
    uids = set(history.cluster_id_by_uid(listed))
    if unknown := next((each for each in listed if each.cluster_uid not in uids and each.read().is_unknown), None):
        raise BackupError(
            f"nothing was deleted, because the cluster of backup {unknown.id} is unknown: {unknown.read().problem}"
        )
    uids |= repository.uids_with_chunks() - history.group_by_cluster_uid(everything).keys()
    policy = _read_retention_policy(arguments)
    if arguments.dry_run or not arguments.yes:
        prunings = [Pruning(repository, uid, _print_notice) for uid in sorted(uids)]
        expired = [replace(each.result, deleted=each.find_deletable_backups(policy)) for each in prunings]
        if arguments.dry_run:
            return _describe_pruned(expired, is_dry_run=True)
        _confirm_deletion([backup for each in expired for backup in each.deleted])
    return _describe_pruned([Pruning(repository, uid, _print_notice).run(policy) for uid in sorted(uids)])


def _confirm_deletion(backups: Sequence[ListedBackup]) -> None:
    if not backups:
        return
    ids = sorted({each.id for each in backups})
    named = f"{len(ids):,} backups, from {ids[0]} to {ids[-1]}" if ids[1:] else f"backup {ids[0]}"
    if not is_confirmed(f"Delete {named}?"):
        raise BackupError("nothing was done")


def _delete(repository: Repository, arguments: Namespace) -> CommandResult:
    listed, chosen = repository.backups(), []
    groups = history.group_by_cluster_uid(listed)
    for name in arguments.backups:
        chosen += groups.get(name) or [history.find_by_id(listed, name, repository.store.location)]
    groups = history.group_by_cluster_uid(list(dict.fromkeys(chosen)))
    prunings = {uid: Pruning(repository, uid, _print_notice) for uid in groups}
    if pinned := [each.id for each in chosen if prunings[each.cluster_uid].status_markers.has(each.id, "pinned")]:
        raise BackupError(
            "pinned backups cannot be deleted, so nothing was deleted; "
            f"first run `{format_command('sybline', 'backup', 'unpin', *pinned)}`"
        )
    if not arguments.yes:
        _confirm_deletion(chosen)
    return _describe_pruned([prunings[uid].delete(backups) for uid, backups in groups.items()])


def _describe_pruned(results: Sequence[PruneResult], *, is_dry_run: bool = False) -> CommandResult:
    deleted = [backup.id for each in results for backup in each.deleted]
    problems = [text for each in results for text in each.problems]
    freed_bytes = sum(each.freed_bytes for each in results)
    lines = [f"{'would delete' if is_dry_run else 'deleted'} backup {name}" for name in deleted]
    lines = [*(lines or ["no backup is deleted"]), *([] if is_dry_run else [f"freed {format_bytes(freed_bytes)}"])]
    if any(each.is_deferred for each in results):
        lines.append("Unused chunks stay, because a backup is running, or was killed in the last 15 minutes.")
    for text in problems:
        _print_notice(text)
    data = {"deleted": deleted, "freed_bytes": freed_bytes, "problems": problems, "dry_run": is_dry_run}
    return CommandResult(data, "\n".join(lines), int(bool(problems)))


def _pin_or_unpin(repository: Repository, arguments: Namespace) -> CommandResult:
    listed, is_pinned = repository.backups(), arguments.action == "pin"
    chosen = [history.find_by_id(listed, name, repository.store.location) for name in arguments.backups]
    for each in chosen:
        if is_pinned:
            pin(repository, each, _print_notice)
        else:
            repository.status_markers(each.cluster_uid).add(each.id, "unpinned")
    lines = [f"backup {each.id} is {'pinned' if is_pinned else 'not pinned'}" for each in chosen]
    return CommandResult([{"id": each.id, "pinned": is_pinned} for each in chosen], "\n".join(lines))


def _choose_for_restore(repository: Repository, arguments: Namespace, own_id: str) -> Manifest | None:
    """Return the backup to restore, or None for an empty cluster.

    With `--if-none empty`, another cluster's backup is used only if it is requested explicitly.
    """
    may_be_empty = arguments.if_none == "empty" and arguments.backup == history.LATEST
    source = arguments.source_cluster or (own_id if may_be_empty else "")
    listed, where = repository.backups(), repository.store.location
    try:
        manifest = history.choose_backup(listed, arguments.backup, where, cluster_id=source, preferred=own_id)
    except history.NoBackup as error:
        if not may_be_empty or (listed and source != own_id):  # The name of another cluster may be mistyped.
            raise
        _print_notice(str(error))
        return None
    if repository.cipher.key_id and not manifest.key_id:
        _print_notice(f"warning: backup {manifest.id} is not encrypted, so the key does not prove who wrote it")
    return manifest


def _restore(repository: Repository, arguments: Namespace) -> CommandResult:
    from sybline.backup.restore import Restoration
    from sybline.config import ConfigError

    try:
        restoration = Restoration(
            load_settings_or_raise(arguments), arguments.voters, _print_notice, arguments.suspend_expiry
        )
    except ConfigError as error:
        raise UsageError("; ".join(error.problems)) from error
    member = restoration.loaded.settings.member
    if arguments.skip_if_restored and (earlier := restoration.read_completed_restore_result()):
        return CommandResult(earlier, f"{member.data_dir} was restored before; nothing was changed")
    with _protected(repository, partial(_choose_for_restore, repository, arguments, member.cluster_id)) as manifest:
        listed = repository.backups()
        is_latest = manifest is not None and arguments.backup == history.LATEST
        if warning := "" if is_latest else history.describe_unused_backups(listed, manifest)[:_ERROR_CHARACTERS_MAX]:
            _print_notice(f"warning: {warning}")
        try:
            result = restoration.run(repository, manifest, _ProgressPrinter(), warning=warning)
        except BackupError as error:
            if manifest is None:
                raise
            cause, others = str(error)[:_CAUSE_CHARACTERS_MAX], history.describe_earlier_backups(listed, manifest)
            raise BackupError(f"backup {manifest.id} was not restored: {cause}; {others}") from error
    done = f"restored backup {manifest.id} of cluster {manifest.cluster_id}" if manifest else "there is no backup"
    text = (
        f"{done}: {member.data_dir} is member {result['member']} of the new cluster {member.cluster_id}.\n"
        "Start it, then add members with empty directories: sybline members add HOST:PORT."
    )
    if result["voters"] > 1:
        text += f"\nIt accepts publishes once it has {result['voters']} voters. For fewer, restore with --voters."
    return CommandResult(result, text)


class _ProgressPrinter:
    """Prints a progress line every few seconds."""

    def __init__(self) -> None:
        self._began_s = self._printed_s = time.monotonic()

    def __call__(self, done: int, total: int) -> None:
        now_s = time.monotonic()
        if now_s - self._printed_s >= _PROGRESS_S:
            self._printed_s = now_s
            rate = format_bytes(done / (now_s - self._began_s))
            _print_notice(f"{min(100, 100 * done // total)}%: {format_bytes(done)} of {format_bytes(total)}, {rate}/s")


def _print_notice(text: str) -> None:
    print(f"sybline: {escape_controls(text)}", file=sys.stderr, flush=True)


def _report_failure(arguments: Namespace, text: str, status: int) -> int:
    _print_notice(text)
    _write_result(arguments, {"error": text[:_ERROR_CHARACTERS_MAX]})
    return status


def _write_result(arguments: Namespace, data: object) -> bool:
    try:
        if arguments.result_file is not None:
            arguments.result_file.write_text(json.dumps(data), encoding="utf-8")
    except OSError as error:
        _print_notice(f"cannot write {arguments.result_file}: {error.strerror}")
        return False
    return True


_COMMANDS: Final = {
    "take": _take_backup,
    "list": _list_backups,
    "verify": _verify,
    "prune": _prune,
    "delete": _delete,
    "pin": _pin_or_unpin,
    "unpin": _pin_or_unpin,
    "restore": _restore,
}


def _read_retention_policy(arguments: Namespace) -> RetentionPolicy:
    return RetentionPolicy(arguments.keep, arguments.keep_for, arguments.keep_hourly, arguments.keep_daily)
