"""Builds the replication settings from a member's configuration and the files that it names."""

import socket
from pathlib import Path
from typing import TYPE_CHECKING, Final

from sybline import limits
from sybline.addresses import split_address
from sybline.config.problems import ConfigError
from sybline.config.settings import LimitsSection, Settings
from sybline.replication.member import MemberSettings
from sybline.replication.pressure import Watermarks
from sybline.replication.raft.checkpointing import CheckpointThresholds
from sybline.replication.raft.timing import Timing
from sybline.storage.journal import JournalOptions
from sybline.util.memory_budget import MemoryBudget, largest_request_bytes
from sybline.util.process import memory_limit_bytes
from sybline.util.text import trim

if TYPE_CHECKING:
    from sybline.tls.peers import PeerTls

SEED_ID: Final = 1  # The id of the member that bootstraps a cluster alone. All others get random ids.
VOTERS_NAME: Final = "voters"  # The name of the file beside `member.bootstrap_seed_file`.


def member_settings(settings: Settings, tls: "PeerTls | None") -> MemberSettings:
    """Return the replication settings.

    Raises:
        OSError: a seed file cannot be read.
        ConfigError: the `voters` file does not contain a number.
    """
    name = settings.member.name or socket.gethostname()
    is_seed = _is_bootstrap_member(settings.member.bootstrap_seed_file, name)
    return MemberSettings(
        cluster_id=settings.member.cluster_id,
        member=SEED_ID if is_seed else settings.member.id,
        bootstrap=is_seed or settings.member.bootstrap,
        voters_awaited=_read_required_voters(settings.member.bootstrap_seed_file) if is_seed else 0,
        name=name,
        address=_own_address(settings),
        data_dir=settings.member.data_dir,
        peers=settings.member.peers,
        listen_host=settings.listen.host,
        listen_port=settings.listen.peer_port,
        secret=settings.peer.secret.get_secret_value().encode(),
        timing=Timing(settings.raft.election_timeout_s, settings.raft.heartbeat_s),
        checkpoint=CheckpointThresholds(entries=settings.raft.checkpoint_entries),
        journal=journal_options(settings),
        scrub_interval_s=settings.storage.scrub_interval_s,
        marks=resource_watermarks(settings.limits),
        budget=memory_budget(settings.limits),
        tls=tls,
    )


def _is_bootstrap_member(path: Path | None, name: str) -> bool:
    """Return whether the seed file exists and names this member, which may then bootstrap a new cluster.

    Raises:
        OSError: the file exists but cannot be read. Guessing could bootstrap a second cluster.
    """
    if path is None or not path.exists():
        return False
    return trim(path.read_text(encoding="utf-8")) == name


def _read_required_voters(seed_file: Path | None) -> int:
    """Return how many voters a newly bootstrapped cluster needs before it accepts publishes; 0 means no minimum.

    Raises:
        OSError: the file exists but cannot be read.
        ConfigError: it does not contain a number of members.
    """
    path = None if seed_file is None else seed_file.with_name(VOTERS_NAME)
    if path is None or not path.exists():
        return 0
    text = trim(path.read_text(encoding="utf-8"))
    if not (text.isascii() and text.isdecimal() and int(text) <= limits.MEMBERS_MAX):
        raise ConfigError((f"{path}: must be a number of members, 0 to {limits.MEMBERS_MAX}",))
    return int(text)


def _own_address(settings: Settings) -> str:
    """Return the address at which other members reach this one."""
    host, port = split_address(settings.member.address or socket.gethostname())
    return f"{host}:{port or settings.listen.peer_port}"


def resource_watermarks(chosen: LimitsSection) -> Watermarks:
    """Return the disk and memory thresholds at which publishes are rejected."""
    disk = chosen.disk_low_mark_bytes, chosen.disk_low_mark_ratio
    if chosen.memory_high_mark_bytes is not None:
        return Watermarks(*disk, memory_high_bytes=chosen.memory_high_mark_bytes)
    return Watermarks(*disk, memory_high_ratio=chosen.memory_high_mark_ratio).for_memory_limit(memory_limit_bytes())


def memory_budget(chosen: LimitsSection) -> MemoryBudget:
    """Return the buffer sizes that fit below the memory watermark."""
    return MemoryBudget(resource_watermarks(chosen).memory_spare_bytes, largest_request_bytes(chosen.body_bytes_max))


def journal_options(settings: Settings) -> JournalOptions:
    """Return the storage options of the log."""
    return JournalOptions(
        recent_bytes=memory_budget(settings.limits).recent_entries_bytes, compress_cold=settings.storage.compress_cold
    )
