"""Both startup files register `sybline://` with kombu, for the Pythons before and after PEP 829."""

import subprocess
import sys

import pytest

from tests.support.repository import ROOT

SOURCE = ROOT / "broker/src"


@pytest.mark.slow
@pytest.mark.parametrize(
    ("suffix", "run"), [("pth", "exec(line)"), ("start", "import pkgutil; pkgutil.resolve_name(line)()")]
)
def test_startup_file_registers_the_transport(suffix: str, run: str) -> None:
    line = (SOURCE / f"sybline_kombu.{suffix}").read_text().strip()
    program = (
        f"import sys; sys.path[:0] = {[str(SOURCE), *sys.path]!r}; line = {line!r}; {run}; import kombu.transport; "
        "assert 'sybline' in kombu.transport.TRANSPORT_ALIASES"
    )
    subprocess.run([sys.executable, "-S", "-c", program], check=True, timeout=60)
    assert f'"broker/src/sybline_kombu.{suffix}" =' in (SOURCE.parents[1] / "pyproject.toml").read_text()
