"""The rows of the benchmark of features give their expected answers."""

import subprocess
import sys

import pytest

from tests.bench.features.rows import FEATURES
from tests.support.cluster import ROOT
from tests.support.needs import browser

RUN_S = 900.0


@pytest.mark.slow
@pytest.mark.parametrize("parts", [("jobs as JSON", "rest:", "management:"), ("",)], ids=["some", "all"])
def test_rows_give_their_answers(parts: tuple[str, ...]) -> None:
    if "" in parts:
        browser()
    small = "--large", "--jobs=600", "--queues=4", "--runs=1", "--seed=1", "--no-rabbitmq"
    command = [sys.executable, "-m", "tests.bench.features", *small, "--only", *parts]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, timeout=RUN_S, check=False)
    assert done.returncode == 0, done.stderr
    assert all(f"| {each.name} |" in done.stdout for each in FEATURES if any(part in each.name for part in parts))
