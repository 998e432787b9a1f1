"""Measures the disk, memory and open files of this member, and reports resource alarms to its peers (Z-5).

The measurement runs outside the loop. Raising and clearing an alarm is logged. `pressure.py` decides whether a disk or
memory alarm blocks publishes. Too many open files only cause a warning.
"""

import asyncio
import gc
import math
import shutil
import time
from collections.abc import Callable, Mapping
from collections.abc import Set as AbstractSet
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Final

import structlog

from sybline import limits
from sybline.replication.pressure import ClusterAlarms, Resource, Watermarks
from sybline.util.process import (
    anonymous_bytes,
    count_open_files,
    memory_limit_bytes,
    open_files_max,
    release_free_memory,
    resident_bytes,
)

log = structlog.get_logger(__name__)

OPEN_FILES: Final = "open_files"  # in the log and in metrics, beside the values of Resource
# A measurement may take this many times RESOURCES_INTERVAL_S. The waits are counted instead of timed, because after
# this process was paused a long time has passed in which the thread could not run.
WAITS_MAX: Final = 10
# After this much growth, the heap's free memory is released to the OS. That costs a few milliseconds.
BURST_BYTES: Final = 128 * limits.MIB
# A full garbage collection stops the loop. The next one waits for this multiple of its CPU time.
COLLECTION_PAUSE_FACTOR: Final = 50


@dataclass(frozen=True, slots=True)
class ResourceMeasurement:
    """The result of one measurement. A value is None if the system did not report it."""

    disk_free_bytes: int | None
    disk_total_bytes: int
    resident_bytes: int | None
    open_files: int | None
    errors: Mapping[str, str]  # by resource
    memory_limit_bytes: int | None = None  # A container can be resized while it runs.


@dataclass(frozen=True, slots=True)
class ResourceUse:
    """The last measurements, and this member's active resource alarms."""

    disk_free_bytes: int = 0
    disk_low_mark_bytes: int = 0
    memory_used_bytes: int = 0
    memory_high_mark_bytes: int = 0  # 0 if the memory alarm is disabled
    alarms: frozenset[str] = frozenset()  # names of resources
    memory_spare_bytes: int | None = None  # See `Watermarks`. None if the memory alarm is disabled.

    @property
    def disk_headroom(self) -> float:
        """Return the free disk space as a multiple of the low watermark."""
        return self.disk_free_bytes / self.disk_low_mark_bytes if self.disk_low_mark_bytes else math.inf


def measure(directory: Path, with_mapped_files: bool = True) -> ResourceMeasurement:
    """Measure disk, memory and open files independently, so that one failure does not prevent the others."""
    errors: dict[str, str] = {}
    disk = _try_measure(Resource.DISK.value, lambda: shutil.disk_usage(directory), errors)
    used_bytes = _try_measure(Resource.MEMORY.value, resident_bytes if with_mapped_files else anonymous_bytes, errors)
    return ResourceMeasurement(
        disk_free_bytes=None if disk is None else disk.free,
        disk_total_bytes=0 if disk is None else disk.total,
        resident_bytes=used_bytes,
        open_files=_try_measure(OPEN_FILES, count_open_files, errors),
        errors=errors,
        # A process that can open no file would take that for the absence of a limit.
        memory_limit_bytes=None if used_bytes is None or with_mapped_files else memory_limit_bytes(),
    )


def _try_measure[T](resource: str, question: Callable[[], T], errors: dict[str, str]) -> T | None:
    try:
        return question()
    except OSError as error:
        errors[resource] = str(error)
        return None


class ResourceWatch:
    """Measures the resources of this member in regular intervals."""

    def __init__(
        self,
        *,
        member: int,
        directory: Path,
        marks: Watermarks,
        pressure: ClusterAlarms,
        is_full: Callable[[], bool],
        measured: Callable[[AbstractSet[Resource]], None],
        coming_bytes: Callable[[], int],
        passing_bytes: Callable[[], int],
    ) -> None:
        """`is_full` returns whether the log is out of disk space. `measured` gets the alarms after each measurement.

        `coming_bytes` returns the memory that the state will take without another publish, which counts as used.
        `passing_bytes` returns that of running password checks, which raises no alarm.
        """
        self._member = member
        self._directory = directory
        self._marks = marks
        self._pressure = pressure
        self._is_full = is_full
        self._coming_bytes = coming_bytes
        self._passing_bytes = passing_bytes
        self._measured = measured
        self._measuring: asyncio.Future[ResourceMeasurement] | None = None
        self._open_files_max = open_files_max()
        self._alarms: frozenset[Resource] = frozenset()
        self._unmeasured: frozenset[str] = frozenset()  # resources for which the last measurement failed
        self._disk_free_bytes = 0  # as measured last
        self._disk_low_mark_bytes = 0
        self._memory_used_bytes = 0
        self._settled_bytes = 0  # the lowest usage since the heap was trimmed; 0 if not measured since
        self._has_few_files_left = False
        self._next_collection_s = 0.0

    def set_watermarks(self, marks: Watermarks) -> None:
        """Use other watermarks from the next measurement on."""
        self._marks = marks

    @property
    def use(self) -> ResourceUse:
        """Return the last measurement."""
        alarms = {resource.value for resource in self._alarms}
        if self._has_few_files_left:
            alarms.add(OPEN_FILES)
        return ResourceUse(
            disk_free_bytes=self._disk_free_bytes,
            disk_low_mark_bytes=self._disk_low_mark_bytes,
            memory_used_bytes=self._memory_used_bytes,
            memory_high_mark_bytes=self._marks.memory_high_bytes,
            alarms=frozenset(alarms),
            memory_spare_bytes=self._marks.memory_spare_bytes if self._marks.memory_high_bytes else None,
        )

    async def run(self) -> None:
        """Measure and report until cancelled."""
        while True:
            await self.measure()
            await asyncio.sleep(limits.RESOURCES_INTERVAL_S)

    async def measure(self) -> None:
        """Measure and report once. A disk that cannot be measured counts as full."""
        before, used_before_bytes = self._alarms, self._memory_used_bytes
        measured = await self._measure_in_thread()
        self._follow_memory_limit(measured.memory_limit_bytes)
        is_high = self._is_memory_high(measured.resident_bytes, was_high=Resource.MEMORY in before)
        if has_collected := is_high and await self._collect_garbage():
            measured = await self._measure_in_thread()
        self._log_measurement_errors(measured.errors)
        short = set()
        if self._is_disk_low(measured, was_low=Resource.DISK in before):
            short.add(Resource.DISK)
        if self._is_memory_high(measured.resident_bytes, was_high=Resource.MEMORY in before):
            short.add(Resource.MEMORY)
        self._alarms = frozenset(short)
        self._pressure.record_alarms(self._member, self._alarms)
        self._log_alarm_changes(before, short)
        self._update_open_files_warning(measured.open_files)
        self._measured(short)
        # The heap still holds the memory of acked messages, which would count as used.
        if not has_collected and (Resource.MEMORY in short or self._has_memory_spike_ended(used_before_bytes)):
            await asyncio.get_running_loop().run_in_executor(None, release_free_memory)
            self._settled_bytes = 0

    def _follow_memory_limit(self, limit_bytes: int | None) -> None:
        if limit_bytes is not None and (marks := self._marks.for_memory_limit(limit_bytes)) != self._marks:
            log.info("memory_limit_changed", limit_bytes=limit_bytes, mark_bytes=marks.memory_high_bytes)
            self._marks = marks

    async def _collect_garbage(self) -> bool:
        """Run the garbage collector, unless it ran recently, so that garbage does not raise a memory alarm.

        Return whether it ran.
        """
        loop = asyncio.get_running_loop()
        if loop.time() < self._next_collection_s:
            return False
        began_s = time.thread_time()
        gc.collect()
        self._next_collection_s = loop.time() + COLLECTION_PAUSE_FACTOR * (time.thread_time() - began_s)
        await loop.run_in_executor(None, release_free_memory)
        return True

    def _has_memory_spike_ended(self, used_before_bytes: int) -> bool:
        """Return whether memory usage has grown a lot, and has stopped growing."""
        used_bytes = self._memory_used_bytes
        self._settled_bytes = min(self._settled_bytes or used_bytes, used_bytes)
        return self._settled_bytes + BURST_BYTES < used_bytes <= used_before_bytes

    async def _measure_in_thread(self) -> ResourceMeasurement:
        """Measure in a worker thread. A pending measurement is reused, so a hung disk blocks only one thread."""
        exempt_bytes = self._exempt_bytes()  # A check may end between the measurement and its result.
        if self._measuring is None:
            self._measuring = asyncio.get_running_loop().run_in_executor(
                None, measure, self._directory, self._marks.counts_mapped_files
            )
        for _ in range(WAITS_MAX):
            await asyncio.wait({self._measuring}, timeout=limits.RESOURCES_INTERVAL_S)
            if self._measuring.done():
                measured, self._measuring = self._measuring.result(), None
                used_bytes = measured.resident_bytes
                correction_bytes = self._coming_bytes() - max(exempt_bytes, self._exempt_bytes())
                return replace(measured, resident_bytes=used_bytes and used_bytes + correction_bytes)
        return ResourceMeasurement(None, 0, None, None, {Resource.DISK.value: "it does not respond"})

    def _exempt_bytes(self) -> int:
        """Return the used memory that does not count. A watermark in bytes refers to all of it.

        Nothing is exempt during an alarm, which a check that has not touched its memory yet would otherwise clear.
        """
        return 0 if self._marks.counts_mapped_files or Resource.MEMORY in self._alarms else self._passing_bytes()

    def _is_disk_low(self, measured: ResourceMeasurement, *, was_low: bool) -> bool:
        if measured.disk_free_bytes is None:
            return True
        self._disk_free_bytes = measured.disk_free_bytes
        self._disk_low_mark_bytes = self._marks.disk_low_mark_bytes(measured.disk_total_bytes)
        return self._is_full() or self._marks.is_disk_low(
            free_bytes=measured.disk_free_bytes, total_bytes=measured.disk_total_bytes, was_low=was_low
        )

    def _is_memory_high(self, measured: int | None, *, was_high: bool) -> bool:
        if measured is None:
            return was_high
        self._memory_used_bytes = measured
        return self._marks.is_memory_high(measured, was_high=was_high)

    def _log_measurement_errors(self, errors: Mapping[str, str]) -> None:
        unmeasured = frozenset(errors)
        for resource in unmeasured - self._unmeasured:
            log.warning("resource_not_measured", resource=resource, error=errors[resource])
        self._unmeasured = unmeasured

    def _log_alarm_changes(self, before: AbstractSet[Resource], now: AbstractSet[Resource]) -> None:
        fields = {
            Resource.DISK: {"free_bytes": self._disk_free_bytes, "mark_bytes": self._disk_low_mark_bytes},
            Resource.MEMORY: {"used_bytes": self._memory_used_bytes, "mark_bytes": self._marks.memory_high_bytes},
        }
        for resource in now - before:
            log.warning("resource_short", resource=resource.value, **fields[resource])
        for resource in before - now:
            log.info("resource_recovered", resource=resource.value, **fields[resource])

    def _update_open_files_warning(self, measured: int | None) -> None:
        if measured is None:
            return
        was_short, allowed = self._has_few_files_left, self._open_files_max
        ratio = limits.OPEN_FILES_RECOVERED_RATIO if was_short else limits.OPEN_FILES_HIGH_RATIO
        self._has_few_files_left = is_short = measured > allowed * ratio
        if is_short and not was_short:
            log.warning("resource_short", resource=OPEN_FILES, open=measured, allowed=allowed)
        elif was_short and not is_short:
            log.info("resource_recovered", resource=OPEN_FILES, open=measured, allowed=allowed)
