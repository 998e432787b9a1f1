"""The list of long timers is complete, and the soak test shortens all of them."""

import os
import re
import subprocess
import sys
from collections.abc import Iterator
from importlib import import_module
from pathlib import Path

import pytest
from pydantic import BaseModel

from sybline.config.settings import Settings
from tests.faults.soak import timers
from tests.support.cluster import ROOT

SOURCE = ROOT / "broker/src/sybline"
PAGE = (ROOT / "docs/internals/timers.md").read_text(encoding="utf-8")
DURATION = r"\w+_M?S(?:_MAX|_BEFORE_V4)?"
NO_TIMER = re.compile(r"PER_S|FOREVER|NEVER|(DAY|HOUR|MINUTE)_")  # Rates and units.
COMMANDS = ("backup", "cli", "migration")


def list_durations() -> Iterator[tuple[str, object]]:
    for path in SOURCE.rglob("*.py"):
        if (parts := path.relative_to(SOURCE).with_suffix("").parts)[0] not in COMMANDS:
            for name in re.findall(rf"^({DURATION})(?:: Final)? =", path.read_text(encoding="utf-8"), re.MULTILINE):
                if NO_TIMER.search(name):
                    continue
                value = getattr(import_module(".".join(("sybline", *parts))), name)
                yield name, max(value) if isinstance(value, tuple) else value
    for path in (SOURCE / "console/static").glob("*.js"):
        for name, value in re.findall(rf"({DURATION}) = ([\d_]+)", path.read_text(encoding="utf-8")):
            yield name, int(value)
    for section, field in Settings.model_fields.items():
        if isinstance(field.annotation, type) and issubclass(field.annotation, BaseModel):
            fields = field.annotation.model_fields.items()
            yield from ((f"{section}.{name}", each.default) for name, each in fields if name.endswith("_s"))


@pytest.mark.slow
def test_every_timer_longer_than_a_minute_is_documented() -> None:
    long = {
        name
        for name, value in list_durations()
        if isinstance(value, int | float) and value > (60_000 if "_MS" in name else 60) and not NO_TIMER.search(name)
    }
    assert timers.VALUES.keys() - long == set()
    assert {name for name in long if f"`{name}`" not in PAGE} == set(), "add these to docs/internals/timers.md"


@pytest.mark.slow
def test_soak_test_shortens_every_documented_timer(tmp_path: Path) -> None:
    assert set(re.findall(r"^\| `(\S+)`", PAGE.partition("## Durations")[0], re.MULTILINE)) == timers.VALUES.keys()
    code = "import tests.faults.soak.timers as t; t.shorten(t.MEMBER + t.CELERY + t.CONSOLE)"
    environment = os.environ | {timers.RECORD: str(tmp_path / "firings")}
    subprocess.run([sys.executable, "-c", code], cwd=ROOT, env=environment, check=True)
