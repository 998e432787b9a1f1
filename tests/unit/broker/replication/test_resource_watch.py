"""Resource monitoring: measurements, alarms and reports to peers (Z-5)."""

import gc
import shutil
import threading
import weakref
from collections.abc import Set as AbstractSet
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace

import pytest
from structlog.testing import capture_logs

from sybline import limits
from sybline.replication import resource_watch
from sybline.replication.pressure import ClusterAlarms, Resource, ResourceAlarm, Watermarks
from sybline.replication.resource_watch import BURST_BYTES, OPEN_FILES, ResourceUse, ResourceWatch
from tests.support.waiting import HANG_S

MEMBER = 1
MARKS = Watermarks(disk_low_bytes=100, disk_low_ratio=0.5, memory_high_bytes=1_000)


class Machine:
    """A fake machine whose measurements the test sets. A value that is an exception is raised."""

    def __init__(self) -> None:
        self.free_bytes: int | OSError = 500
        self.resident_bytes: int | OSError = 500
        self.open_files: int | OSError = 10
        self.log_is_full = False
        self.trims = 0
        self.coming_bytes = 0
        self.passing_bytes = 0

    def disk_usage(self, _directory: Path) -> SimpleNamespace:
        return SimpleNamespace(free=_told(self.free_bytes), total=1_000)

    def give_back(self) -> None:
        self.trims += 1


def _told(value: int | OSError) -> int:
    if isinstance(value, OSError):
        raise value
    return value


class Bench:
    """A resource watch on the fake machine."""

    def __init__(self, machine: Machine) -> None:
        self.machine = machine
        self.pressure = ClusterAlarms(frozenset({MEMBER}))
        self.told: list[AbstractSet[Resource]] = []
        self.watch = ResourceWatch(
            member=MEMBER,
            directory=Path("/data"),
            marks=MARKS,
            pressure=self.pressure,
            is_full=lambda: machine.log_is_full,
            measured=self.told.append,
            coming_bytes=lambda: machine.coming_bytes,
            passing_bytes=lambda: machine.passing_bytes,
        )

    async def events(self) -> list[tuple[str, str]]:
        """Measure, and return the log's events with the resource each is about."""
        with capture_logs() as logs:
            await self.watch.measure()
        return [(entry["event"], entry["resource"]) for entry in logs]


@pytest.fixture
def bench(monkeypatch: pytest.MonkeyPatch) -> Bench:
    machine = Machine()
    monkeypatch.setattr(limits, "RESOURCES_INTERVAL_S", HANG_S)  # a slow machine is no disk that hangs
    monkeypatch.setattr(shutil, "disk_usage", machine.disk_usage)
    monkeypatch.setattr(resource_watch, "resident_bytes", lambda: _told(machine.resident_bytes))
    monkeypatch.setattr(resource_watch, "count_open_files", lambda: _told(machine.open_files))
    monkeypatch.setattr(resource_watch, "open_files_max", lambda: 100)
    monkeypatch.setattr(resource_watch, "release_free_memory", machine.give_back)
    return Bench(machine)


async def test_healthy_member_reports_no_alarm_and_logs_nothing(bench: Bench) -> None:
    assert await bench.events() == []
    assert bench.told == [set()]
    assert bench.watch.use == ResourceUse(500, 100, 500, 1_000, frozenset(), memory_spare_bytes=0)
    assert bench.machine.trims == 0


async def test_heap_is_trimmed_only_once_a_burst_of_memory_growth_has_ended(bench: Bench) -> None:
    bench.watch.set_watermarks(replace(MARKS, memory_high_bytes=100 * BURST_BYTES))
    trims = []
    for used in (1, 2, 4, 4, 3, 3, 3, 5, 5, 5):  # in bursts
        bench.machine.resident_bytes = used * BURST_BYTES
        await bench.watch.measure()
        trims.append(bench.machine.trims)
    assert trims == [0, 0, 0, 1, 1, 1, 1, 1, 2, 2]


async def test_hanging_disk_counts_as_full_until_it_responds(bench: Bench, monkeypatch: pytest.MonkeyPatch) -> None:
    answers = threading.Event()
    measured = bench.machine.disk_usage

    def hang(directory: Path) -> SimpleNamespace:
        assert answers.wait(HANG_S)
        return measured(directory)

    monkeypatch.setattr(shutil, "disk_usage", hang)
    with monkeypatch.context() as impatient:
        impatient.setattr(limits, "RESOURCES_INTERVAL_S", 0.001)
        assert await bench.events() == [("resource_not_measured", "disk"), ("resource_short", "disk")]
        assert await bench.events() == []
    answers.set()
    assert await bench.events() == [("resource_recovered", "disk")]


async def test_disk_alarm_is_logged_when_raised_and_cleared(bench: Bench) -> None:
    bench.machine.free_bytes = 99
    assert await bench.events() == [("resource_short", "disk")]
    assert await bench.events() == []
    assert bench.told[-1] == {Resource.DISK}
    assert bench.pressure.resource_alarm(MEMBER) == ResourceAlarm(MEMBER, Resource.DISK)
    bench.machine.free_bytes = 105
    assert await bench.events() == []
    bench.machine.free_bytes = 111
    assert await bench.events() == [("resource_recovered", "disk")]
    assert bench.pressure.resource_alarm(MEMBER) is None


async def test_disk_alarm_is_raised_when_the_log_cannot_preallocate_space(bench: Bench) -> None:
    bench.machine.log_is_full = True
    assert await bench.events() == [("resource_short", "disk")]
    assert bench.watch.use.alarms == {"disk"}


async def test_failed_free_space_check_raises_the_disk_alarm(bench: Bench) -> None:
    bench.machine.free_bytes = OSError("no such disk")
    events = [("resource_not_measured", "disk"), ("resource_short", "disk")]
    assert await bench.events() == events
    assert await bench.events() == []


async def test_memory_above_the_watermark_raises_an_alarm_and_trims_the_heap(bench: Bench) -> None:
    bench.machine.resident_bytes = 1_001
    assert await bench.events() == [("resource_short", "memory")]
    assert bench.told[-1] == {Resource.MEMORY}
    assert bench.machine.trims == 1
    bench.machine.resident_bytes = OSError("no /proc")
    assert await bench.events() == [("resource_not_measured", "memory")]
    assert bench.told[-1] == {Resource.MEMORY}, "what is not known has not changed"
    bench.machine.resident_bytes = 950
    assert await bench.events() == [("resource_recovered", "memory")]
    assert bench.told[-1] == set()


async def test_few_free_file_descriptors_log_a_warning_without_blocking_publishes(bench: Bench) -> None:
    bench.machine.open_files = 91
    assert await bench.events() == [("resource_short", OPEN_FILES)]
    assert bench.watch.use.alarms == {OPEN_FILES}
    assert bench.pressure.resource_alarm(MEMBER) is None
    bench.machine.open_files = 86
    assert await bench.events() == []
    bench.machine.open_files = 85
    assert await bench.events() == [("resource_recovered", OPEN_FILES)]


async def test_changed_watermarks_apply_at_the_next_check(bench: Bench) -> None:
    await bench.watch.measure()
    bench.watch.set_watermarks(Watermarks(disk_low_bytes=600, disk_low_ratio=0.9, memory_high_bytes=400))
    assert sorted(await bench.events()) == [("resource_short", "disk"), ("resource_short", "memory")]
    assert bench.watch.use.disk_low_mark_bytes == 600


async def test_garbage_collection_runs_before_a_memory_alarm_is_raised(bench: Bench) -> None:
    garbage = Machine()
    vars(garbage)["itself"] = garbage
    weakref.finalize(garbage, setattr, bench.machine, "resident_bytes", 500)
    gc.collect()  # Now it is old, so only a full collection finds it.
    bench.machine.resident_bytes = 2_000
    del garbage
    assert await bench.events() == []
    assert bench.told == [set()]


async def test_memory_watermark_follows_a_changing_limit(bench: Bench, monkeypatch: pytest.MonkeyPatch) -> None:
    limit_bytes = 2_000
    monkeypatch.setattr(resource_watch, "memory_limit_bytes", lambda: limit_bytes)
    monkeypatch.setattr(resource_watch, "anonymous_bytes", lambda: 500)

    async def measure() -> tuple[int, frozenset[str]]:
        await bench.watch.measure()
        return bench.watch.use.memory_high_mark_bytes, bench.watch.use.alarms

    assert await measure() == (1_000, set()), "a watermark in bytes stays"
    bench.watch.set_watermarks(replace(MARKS, memory_high_ratio=0.8))
    assert await measure() == (1_600, set())
    limit_bytes = 600
    assert await measure() == (480, {"memory"})
    limit_bytes = 1_000
    assert await measure() == (800, set())


async def test_memory_that_the_state_will_take_raises_the_alarm_in_advance(bench: Bench) -> None:
    bench.machine.coming_bytes = 600
    assert await bench.events() == [("resource_short", "memory")]


@pytest.fixture
def limited(bench: Bench, monkeypatch: pytest.MonkeyPatch) -> Bench:
    """The watermark of 1,000 bytes derives from a limit, and a password check of 200 bytes is running."""
    monkeypatch.setattr(resource_watch, "memory_limit_bytes", lambda: 1_250)
    monkeypatch.setattr(resource_watch, "anonymous_bytes", lambda: bench.machine.resident_bytes)
    bench.watch.set_watermarks(replace(MARKS, memory_high_ratio=0.8))
    bench.machine.passing_bytes = 200
    return bench


async def test_password_check_neither_raises_nor_clears_an_alarm(limited: Bench) -> None:
    limited.machine.resident_bytes = 1_200
    assert await limited.events() == []
    limited.machine.resident_bytes = 1_201
    assert await limited.events() == [("resource_short", "memory")]
    limited.machine.resident_bytes = 1_001  # The next check has not touched its memory yet.
    assert await limited.events() == []


async def test_password_check_that_ends_after_the_measurement_raises_no_alarm(
    limited: Bench, monkeypatch: pytest.MonkeyPatch
) -> None:
    def measure_and_end_check() -> int:
        limited.machine.passing_bytes = 0
        return 1_200

    monkeypatch.setattr(resource_watch, "anonymous_bytes", measure_and_end_check)
    assert await limited.events() == []


async def test_password_check_counts_toward_a_watermark_in_bytes(bench: Bench) -> None:
    bench.machine.resident_bytes, bench.machine.passing_bytes = 1_001, 200
    assert await bench.events() == [("resource_short", "memory")]
