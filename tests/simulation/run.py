"""Runs the simulator: `python -m tests.simulation.run --runs 1000`, see docs/internals/testing.md."""

import argparse
import gc
import json
import signal
import sys
import time
from collections import Counter
from collections.abc import Iterator
from concurrent.futures import ProcessPoolExecutor
from dataclasses import dataclass, field
from pathlib import Path

from tests.simulation.audit import COUNTED
from tests.simulation.configurations import CONFIGURATIONS
from tests.simulation.simulation import simulate
from tests.simulation.violation import PROVES_NOTHING

PROGRESS_S = 20.0
INTERRUPTED = 130  # The exit status that shells use for SIGINT.
_DEATHS = ("expired", "overflow", "discarded", "delivery_limit")
NOT_COUNTED = "runs not counted"
REPORTED = (
    NOT_COUNTED,
    "acknowledged",
    "unknown",
    "refused",
    "reads",
    "elections",
    "transfers",
    "crashes",
    "power losses",
    "crashes in file operations",
    "stopped for the disk",
    "checkpoints",
    "installs",
    "incremental installs",
    "damaged files",
    "files damaged while running",
    *(f"files {kind}" for kind in ("unreadable", "swapped", "foreign")),
    "logs recovered",
    "repairs",
    "compactions",
    "reads through maps",
    "restores",
    "diverged",
    "cuts",
    "repeats",
    "batches",
    "changes made",
    "changes refused",
    "changes unknown",
    "disks thrown away",
    "disks lost",
    "connections",
    "frames",
    *COUNTED.values(),
    "messages with marks",
    "of them delivered",
    *(f"dead letters ({reason})" for reason in _DEATHS),
    "runs with delivery commands",
    "confirmed messages",  # This and the following are those of the conservation checker.
    "duplicates",
    "acked",
    "redriven",
    *(f"dead-lettered {reason}" for reason in _DEATHS),
    *(f"removed {reason}" for reason in (*_DEATHS, "unroutable", "cycle", "purged", "queue_deleted")),
    *(f"removed {reason}" for reason in ("replaced", "cancelled", "duplicate")),
)
Work = tuple[str, int, float | None]  # configuration, seed, seconds


@dataclass
class Result:
    """One run, small enough to send between processes."""

    name: str
    seed: int
    violation: str | None
    totals: dict[str, int]
    virtual_s: float


@dataclass
class Sums:
    """All runs so far."""

    runs: int = 0
    virtual_s: float = 0.0
    totals: "Counter[str]" = field(default_factory=Counter)
    violations: list[Result] = field(default_factory=list)
    last_seeds: dict[str, int] = field(default_factory=dict)  # by configuration

    def add(self, result: Result) -> None:
        self.runs += NOT_COUNTED not in result.totals
        self.virtual_s += result.virtual_s
        self.totals.update(result.totals)
        self.totals["runs with delivery commands"] += bool(result.totals.get("messages with marks"))
        self.last_seeds[result.name] = result.seed
        if result.violation is not None:
            self.violations.append(result)

    def line(self) -> str:
        """Return the totals on one line."""
        parts = [f"{name} {self.totals[name]:,}" for name in REPORTED if self.totals[name]]
        return (
            f"{self.runs:,} runs, {len(self.violations)} with a violation, "
            f"complete up to seed {min(self.last_seeds.values(), default='none')}, "
            f"{self.virtual_s / 3600:.1f} virtual hours: {', '.join(parts)}"
        )


def work_of(names: list[str], seed: int, runs: int, seconds: float | None) -> Iterator[Work]:
    """Yield configurations in turns, each with its own rising seeds."""
    for number in range(runs):
        yield names[number % len(names)], seed + number // len(names), seconds


def run_one(work: Work) -> Result:
    """Run one configuration with one seed."""
    name, seed, seconds = work
    outcome = simulate(name, seed, seconds)
    if outcome.violation is not None and outcome.violation.kind == PROVES_NOTHING:
        return Result(name, seed, None, {NOT_COUNTED: 1}, 0.0)
    violation = None if outcome.violation is None else str(outcome.violation)
    return Result(name, seed, violation, dict(outcome.totals), outcome.virtual_s)


def results_of(work: Iterator[Work], jobs: int) -> Iterator[Result]:
    """Run everything, in this process or in several."""
    if jobs == 1:
        gc.freeze()  # what the modules hold need not be looked at again and again
        yield from map(run_one, work)
        return
    with ProcessPoolExecutor(jobs, initializer=gc.freeze) as pool:
        yield from pool.map(run_one, work, chunksize=8)


def report(result: Result, seconds: float | None) -> None:
    """Tell about a violation and how to see it again."""
    command = f"make test SUITE=sim SEED={result.seed} CONFIG={result.name}"
    if seconds is not None:
        command += f" VIRTUAL_S={seconds:g}"
    print(f"VIOLATION {result.name}, seed {result.seed}: {result.violation}\n  again: {command}", flush=True)


def main() -> int:
    """Parse arguments and run; 1 if there was a violation."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--runs", type=int, default=len(CONFIGURATIONS))
    parser.add_argument("--seed", type=int, default=0, help="the first seed of each configuration")
    parser.add_argument("--config", nargs="+", default=["all"], help=f"all, or some of: {', '.join(CONFIGURATIONS)}")
    parser.add_argument("--seconds", type=float, help="virtual seconds under faults in each run")
    parser.add_argument("--jobs", type=int, default=1, help="processes")
    parser.add_argument("--json", type=Path, help="write the totals to this file as well")
    arguments = parser.parse_args()
    names = [name for word in arguments.config for name in word.split(",")]
    if names == ["all"]:
        names = list(CONFIGURATIONS)
    for name in names:
        if name not in CONFIGURATIONS:
            parser.error(f"no configuration is called {name!r}")
    work = work_of(names, arguments.seed, max(arguments.runs, len(names)), arguments.seconds)
    sums, shown_s = Sums(), time.monotonic()
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    try:
        for result in results_of(work, arguments.jobs):
            sums.add(result)
            if result.violation is not None:
                report(result, arguments.seconds)
            if time.monotonic() - shown_s > PROGRESS_S:
                shown_s = time.monotonic()
                print(sums.line(), flush=True)
    except KeyboardInterrupt:
        print("Interrupted.")
        return 1 if sums.violations else INTERRUPTED
    finally:
        print(sums.line(), flush=True)
        if arguments.json is not None:
            arguments.json.write_text(json.dumps({"runs": sums.runs, **sums.totals}, indent=1) + "\n")
    return 1 if sums.violations else 0


if __name__ == "__main__":
    sys.exit(main())
