"""A test whose tool is missing is skipped with a reason, and fails in CI."""

from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from tests.support import disk_shim, needs
from tests.support.disk_shim import DiskShim
from tests.support.small_disks import SmallDisks

REFUSES = "#!/bin/sh\necho 'Operation not permitted'\nexit 1\n"


@pytest.fixture(autouse=True)
def bare_machine(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Path]:
    """Leave nothing on the PATH but an empty directory."""
    programs = tmp_path / "bin"
    programs.mkdir()
    monkeypatch.setenv("PATH", str(programs))
    monkeypatch.delenv(needs.MUST_RUN, raising=False)
    disk_shim.library.cache_clear()
    yield programs
    disk_shim.library.cache_clear()


def shim(directory: Path) -> None:
    DiskShim(directory / "disk")


def disks(directory: Path) -> None:
    SmallDisks(directory, 1).close()


@pytest.mark.parametrize(("use", "reason"), [(shim, "C compiler"), (disks, "mount a tmpfs")])
def test_missing_tool_skips_a_test_locally_and_fails_it_in_ci(
    use: Callable[[Path], None], reason: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    with pytest.raises(pytest.skip.Exception, match=reason):
        use(tmp_path)
    monkeypatch.setenv(needs.MUST_RUN, "1")
    with pytest.raises(AssertionError, match=reason):
        use(tmp_path)


@pytest.mark.parametrize(
    ("program", "use", "reason"),
    [("cc", shim, "headers"), ("unshare", disks, "mount a tmpfs: Operation not permitted")],
)
def test_installed_but_unusable_tool_skips_a_test(
    program: str, use: Callable[[Path], None], reason: str, bare_machine: Path, tmp_path: Path
) -> None:
    (bare_machine / program).write_text(REFUSES)
    (bare_machine / program).chmod(0o700)
    with pytest.raises(pytest.skip.Exception, match=reason):
        use(tmp_path)
