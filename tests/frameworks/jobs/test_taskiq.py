"""docs/taskiq.md, with a real worker."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.cluster import ADMIN, ADMIN_PASSWORD, ROOT
from tests.support.job_apps import serving_jobs
from tests.support.transcripts import is_as_shown, read_blocks
from tests.support.waiting import HANG_S

pytestmark = pytest.mark.integration


async def test_the_page_takes_a_new_project_to_a_running_job(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def run(command: str) -> str:
        done = subprocess.run(command, shell=True, cwd=tmp_path, capture_output=True, text=True, timeout=2 * HANG_S)
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout

    monkeypatch.setenv("PATH", f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}")
    monkeypatch.setenv("PYTEST_ADDOPTS", "-p no:schemathesis")
    monkeypatch.setenv("SYB_PASSWORD", ADMIN_PASSWORD)
    async with serving_jobs(tmp_path, "") as (app, _, address):
        (tmp_path / "password").write_text(ADMIN_PASSWORD)
        monkeypatch.setenv("SYBLINE_URL", f"sybline://{ADMIN}@{address}")
        run("sybline users create shop --dramatiq taskiq --new-password-file password")
        monkeypatch.setenv("SYBLINE_URL", url := f"sybline://shop@{address}")
        app._options["env"]["SYBLINE_URL"] = url
        for block in read_blocks(ROOT / "docs/taskiq.md"):
            if block.title.endswith(".py"):
                (tmp_path / block.title).write_text(block.text)
            elif block.title == "Worker":
                app.start_worker(*block.text.split())
            else:
                for command, shown in block.commands():
                    assert is_as_shown(printed := run(command), shown), printed
        await app.stop_worker()
        assert "Traceback" not in app.log
