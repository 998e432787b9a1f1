"""A backup keeps to its rate, and a restore that cannot work fails before its download."""

import asyncio
from pathlib import Path

import pytest

from sybline.backup.copying import RateLimiter
from sybline.backup.manifest import BackedUpFile, Manifest
from sybline.backup.repository import Repository
from sybline.backup.store import DirectoryStore
from sybline.cli.main import main
from sybline.state_machine import versions
from sybline.storage.files import RealFiles


async def test_backup_transfers_respect_the_bandwidth_limit() -> None:
    pacer, clock = RateLimiter(bytes_per_s=100_000), asyncio.get_running_loop().time
    began_s = clock()
    await asyncio.gather(*(pacer.acquire(1_000) for _ in range(11)))
    assert clock() - began_s >= 0.09


@pytest.mark.slow
@pytest.mark.parametrize(
    ("version", "error"), [(versions.KNOWN + 1, "newer"), (versions.KNOWN, "has 1,000 bytes free")]
)
def test_restore_checks_version_and_disk_space_before_the_download(
    version: int, error: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    """The store lacks the only chunk, so a download would fail with another error."""
    store, files = tmp_path / "store", (BackedUpFile("log-0000000001", (("0" * 64, 10),)),)
    Repository(DirectoryStore(store)).save(Manifest(1_000, "orders", "a" * 16, 1, 1, 1, version, (), files))
    monkeypatch.setattr(RealFiles, "free_bytes", lambda *_: 1_000)
    monkeypatch.setenv("SYBLINE_ADMIN_PASSWORD", "battery staple")
    settings = ("id=1", "bootstrap=true", f"data_dir={tmp_path / 'data'}")
    assert main(["restore", "--from", str(store), *(f"--set=member.{each}" for each in settings)]) == 1
    assert error in capsys.readouterr().err
