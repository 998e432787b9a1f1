"""Restores a backup into an empty data directory, whose member is the only voter of a new cluster."""

import asyncio
import contextlib
import hashlib
import os
import secrets
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any, Final

import msgspec

from sybline import limits
from sybline.auth.first_admin import load_or_create_password_file
from sybline.auth.passwords import PasswordHasher
from sybline.backup.encryption import Cipher
from sybline.backup.expiring import describe_expiring_messages, load_state
from sybline.backup.manifest import Manifest, format_pepper_fingerprints
from sybline.backup.repository import Progress, Repository, map_with_prefetch
from sybline.backup.store import BackupError
from sybline.backup.verify import check_version, describe_damage
from sybline.clock import SystemClock
from sybline.config.loader import LoadedSettings
from sybline.config.member_settings import journal_options, member_settings
from sybline.errors import FailStop
from sybline.membership.configuration import (
    ClusterOrigin,
    Configuration,
    MemberInfo,
    decode_configuration,
    encode_configuration,
    first_configuration,
    with_origins_of,
)
from sybline.replication.calls.codec import encode_request
from sybline.replication.calls.machine_state import check_checkpoint_format
from sybline.replication.raft.member_changes import generate_cluster_uid
from sybline.state_machine import versions
from sybline.state_machine.commands import AnyCommand, RaiseVersion, ResetAccess, SuspendExpiry
from sybline.storage.data_directory import is_initialised
from sybline.storage.errors import BadSnapshot, CorruptData, DirectoryInUse
from sybline.storage.files import RealFiles, replace_file
from sybline.storage.identity import Identity, generate_member_id
from sybline.storage.journal import COMMAND, CONFIGURATION, Entry, Journal
from sybline.storage.restore import DirectoryNotEmpty, StagedRestore, stage_restore

RECORD_NAME: Final = "group-0/RESTORED"  # Says which backup a data directory began with.
_HASHING_S: Final = 600.0


@dataclass(frozen=True, slots=True)
class Restoration:
    """Restores a backup into the data directory named by a member's settings."""

    loaded: LoadedSettings
    voters: int | None  # The new cluster accepts publishes once it has this many. None means those of the backup.
    notify: Callable[[str], None]
    suspends_expiry: bool = False

    def read_completed_restore_result(self) -> dict[str, Any] | None:
        """Return the result of the restore that has filled the data directory, or None if none has."""
        directory = self.loaded.settings.member.data_dir
        if not (is_initialised(directory) and (directory / RECORD_NAME).exists()):
            return None
        return msgspec.json.decode((directory / RECORD_NAME).read_bytes(), type=dict[str, Any])

    def run(
        self, repository: Repository, manifest: Manifest | None, progress: Progress, *, warning: str = ""
    ) -> dict[str, Any]:
        """Restore a backup, or create an empty cluster if `manifest` is None, and return the result.

        Raises:
            BackupError: nothing was restored.
        """
        settings, files = self.loaded.settings, RealFiles()
        identity = Identity(settings.member.cluster_id, settings.member.id or generate_member_id(files))
        own = member_settings(settings, None)
        alone = first_configuration(
            [MemberInfo(identity.member, own.name, own.address, voter=True)],
            generate_cluster_uid(secrets.SystemRandom()),
            voters_awaited=self.voters or 1,
        )
        if manifest is not None:
            origin = ClusterOrigin(int(manifest.cluster_uid, 16), manifest.index, has_own_ids=True)
            alone = msgspec.structs.replace(alone, origin=origin)
        result = {
            "backup": manifest.summary() if manifest else None,
            "cluster_id": identity.cluster_id,
            "cluster_uid": f"{alone.cluster_uid:016x}",
            "member": identity.member,
            "voters": self.voters or 1,
            "warning": warning,
        }
        try:
            commands = self._build_initial_commands(manifest, repository.cipher_of(manifest)) if manifest else ()
            names = [each.name for each in manifest.files] if manifest else []
            with stage_restore(files, settings.member.data_dir, names) as staged:
                if manifest is None:
                    self._open(staged, identity, alone).close()
                else:
                    _download(repository, manifest, staged, progress)
                    source = Identity(manifest.cluster_id, manifest.member).file_owner
                    staged.assemble(source, identity, index=manifest.index, term=manifest.term)
                    with contextlib.closing(self._open(staged, identity, alone)) as journal:
                        former = decode_configuration(journal.checkpoint_configuration)
                        result["voters"] = voters = self.voters or max(len(former.voters), former.voters_awaited)
                        alone = msgspec.structs.replace(alone, voters_awaited=voters if voters > 1 else 0)
                        _bootstrap_cluster(journal, alone, former, commands)
                        result |= self._report_expiring_messages(journal)
                replace_file(files, staged.root / RECORD_NAME, [msgspec.json.encode(result)])
                staged.commit()
        except CorruptData as error:
            raise BackupError(f"the backup is damaged: {describe_damage(error)}") from error
        except (BadSnapshot, DirectoryInUse, DirectoryNotEmpty, FailStop, OSError) as error:
            raise BackupError(str(error)) from error
        return result

    def _report_expiring_messages(self, journal: Journal) -> dict[str, Any]:
        machine, now_ms = load_state(journal), SystemClock().wall_ms()
        found = [each for number in machine.queue_names() for each in machine.count_expiring(number, now_ms)]
        for line in describe_expiring_messages(found, is_suspended=machine.is_expiry_suspended):
            self.notify(line)
        return {
            "expiring_messages": sum(each.messages for each in found),
            "expiry_suspended": machine.is_expiry_suspended,
        }

    def _open(self, staged: StagedRestore, identity: Identity, first: Configuration) -> Journal:
        return Journal.open(
            staged.root,
            cluster_id=identity.cluster_id,
            member=identity.member,
            first=first,
            check_state=check_checkpoint_format,
            options=journal_options(self.loaded.settings),
        )

    def _build_initial_commands(self, manifest: Manifest, cipher: Cipher) -> Sequence[AnyCommand]:
        """Check that this member can use the backup, and return the commands that the new cluster begins with.

        These changes are log entries rather than edits of the checkpoint, because a joining member may build its state
        by replaying the whole log.
        """
        check_version(manifest)
        settings = self.loaded.settings
        hasher = PasswordHasher(
            pepper=settings.passwords.pepper.get_secret_value().encode(),
            earlier_peppers=[each.encode() for each in self.loaded.earlier_secrets.get("passwords.pepper", ())],
        )
        with contextlib.closing(hasher):
            if not set(format_pepper_fingerprints(hasher.pepper_checks, cipher)).issuperset(manifest.pepper_checks):
                needs = "the pepper of its cluster" if any(manifest.pepper_checks) else "no pepper"
                raise BackupError(f"wrong pepper (passwords.pepper): backup {manifest.id} needs {needs}")
            admin = settings.admin
            password = admin.password.get_secret_value()
            if admin.generate_password and admin.password_file is not None:
                password = load_or_create_password_file(admin.password_file)
            hashed = asyncio.run(hasher.hash(password, deadline_s=_HASHING_S)) if password else None
        suspension = [SuspendExpiry()] if self.suspends_expiry else []
        version = min(versions.KNOWN, settings.member.max_state_version or versions.KNOWN)
        return RaiseVersion(version), *suspension, ResetAccess(admin.username, hashed)


def _download(repository: Repository, manifest: Manifest, staged: StagedRestore, progress: Progress) -> None:
    """Write the files of a backup. Chunks that an interrupted restore has written are kept if they are intact."""
    files, total, cipher = RealFiles(), manifest.total_bytes, repository.cipher_of(manifest)
    missing: list[tuple[Path, int, str, int]] = []
    for backed_up in manifest.files:
        path, offset = staged.path_of(backed_up.name), 0
        with contextlib.closing(files.open(path) if path.exists() else files.create(path)) as file:
            for name, size in backed_up.chunks:
                if cipher.chunk_name(hashlib.sha256(file.read_at(offset, size)).hexdigest()) != name:
                    missing.append((path, offset, name, size))
                offset += size
            os.truncate(path, min(offset, file.size()))
    done = total - sum(size for *_, size in missing)
    needed, free = total - done + limits.RESTORE_HEADROOM_BYTES, files.free_bytes(staged.root)
    if free < needed:
        raise BackupError(f"{staged.root.parent} has {free:,} bytes free, and backup {manifest.id} needs {needed:,}")
    chunks = map_with_prefetch(partial(repository.read_chunk, manifest), (name for _, _, name, _ in missing))
    for (path, offset, _, size), data in zip(missing, chunks, strict=True):
        with contextlib.closing(files.open(path, writable=True)) as file:
            file.write_at(offset, [data])
            file.sync()  # Unwritten pages count against the memory limit of a container.
        done += size
        progress(done, total)


def _bootstrap_cluster(
    journal: Journal, alone: Configuration, former: Configuration, commands: Sequence[AnyCommand]
) -> None:
    """Append the entries that make the journal's member the only voter of a new cluster."""
    journal.switch_to_new_cluster(alone.cluster_uid)
    alone = msgspec.structs.replace(with_origins_of(alone, former), version=former.version + 1)
    payloads = [(CONFIGURATION, encode_configuration(alone))]
    payloads += [(COMMAND, encode_request(0, 0, 0, command)) for command in commands]
    first, term = journal.last + 1, journal.current_term
    journal.append([Entry(index, term, kind, payload) for index, (kind, payload) in enumerate(payloads, first)])
    journal.sync()
