"""Runs the manual's terminal sessions verbatim in a shell."""

import asyncio
import os
import re
from asyncio.subprocess import DEVNULL, PIPE, STDOUT
from pathlib import Path
from typing import Final

from tests.support.cluster import ADMIN_PASSWORD, ROOT, SYBLINE, Member

_SESSION_S: Final = 300.0


def session(page: str, beginning: str) -> str:
    """Return the shell block of a page that has a line with this beginning."""
    blocks = re.findall(r"^```sh\n(.*?)^```$", (ROOT / page).read_text(encoding="utf-8"), re.DOTALL | re.MULTILINE)
    [found] = [block for block in blocks if f"\n{beginning}" in f"\n{block}"]
    return found


async def type_in(lines: str, member: Member, directory: Path) -> str:
    """Type lines for the cluster of `make run` to another member, and return what is printed. Each must end well."""
    (directory / "dev_data").mkdir(exist_ok=True)
    (directory / "dev_data/admin-password").write_text(ADMIN_PASSWORD)
    lines = lines.replace("localhost:2221", member.address).replace("localhost:7878", f"127.0.0.1:{member.http_port}")
    process = await asyncio.create_subprocess_exec(
        *("bash", "-euo", "pipefail", "-c", lines),
        cwd=directory,
        env={
            "PATH": f"{SYBLINE.parent}:{os.environ['PATH']}",
            "XDG_CONFIG_HOME": str(directory / "configuration"),
        },
        stdin=DEVNULL,
        stdout=PIPE,
        stderr=STDOUT,
    )
    try:
        printed, _ = await asyncio.wait_for(process.communicate(), _SESSION_S)
    finally:
        if process.returncode is None:
            process.kill()
            await process.wait()
    assert process.returncode == 0, printed.decode()
    return printed.decode()
