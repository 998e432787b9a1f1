"""Disk and memory alarms, and when they block publishes (Z-5)."""

from sybline import limits
from sybline.replication.pressure import ClusterAlarms, Resource, ResourceAlarm, Watermarks

GIB = 1024 * limits.MIB
DISK, MEMORY = frozenset({Resource.DISK}), frozenset({Resource.MEMORY})
NOTHING: frozenset[Resource] = frozenset()


def three() -> ClusterAlarms:
    return ClusterAlarms(frozenset({1, 2, 3}))


# --- marks ---
def test_disk_watermark_is_the_smaller_of_five_percent_and_one_gibibyte() -> None:
    assert Watermarks().disk_low_mark_bytes(100 * GIB) == GIB
    assert Watermarks().disk_low_mark_bytes(10 * GIB) == GIB // 2
    assert Watermarks(disk_low_bytes=9 * GIB, disk_low_ratio=0.5).disk_low_mark_bytes(20 * GIB) == 9 * GIB


def test_disk_alarm_clears_with_hysteresis() -> None:
    def is_low(free_bytes: int, *, was_low: bool) -> bool:
        return Watermarks().is_disk_low(free_bytes=free_bytes, total_bytes=100 * GIB, was_low=was_low)

    assert not is_low(GIB, was_low=False)
    assert is_low(GIB - 1, was_low=False)
    assert is_low(GIB + 1, was_low=True)
    assert not is_low(2 * GIB, was_low=True)


def test_memory_alarm_clears_with_hysteresis() -> None:
    marks = Watermarks(memory_high_bytes=1_000)
    assert not marks.is_memory_high(1_000, was_high=False)
    assert marks.is_memory_high(1_001, was_high=False)
    assert marks.is_memory_high(990, was_high=True)
    assert not marks.is_memory_high(950, was_high=True)
    assert not Watermarks(memory_high_bytes=0).is_memory_high(10**12, was_high=False)


# --- what follows ---
def test_resource_alarm_on_the_leader_blocks_publishes() -> None:
    pressure = three()
    pressure.record_alarms(2, MEMORY)
    assert pressure.resource_alarm(leader=2) == ResourceAlarm(2, Resource.MEMORY)
    assert pressure.resource_alarm(leader=1) is None
    assert pressure.resource_alarm(leader=None) is None


def test_any_mix_of_alarms_on_a_majority_blocks_publishes() -> None:
    pressure = three()
    pressure.record_alarms(2, MEMORY)
    pressure.record_alarms(3, DISK)
    assert pressure.resource_alarm(leader=1) == ResourceAlarm(2, Resource.MEMORY)
    pressure.record_alarms(3, NOTHING)
    assert pressure.resource_alarm(leader=1) is None


def test_disk_alarm_takes_precedence_over_a_memory_alarm() -> None:
    pressure = three()
    pressure.record_alarms(1, MEMORY | DISK)
    assert pressure.resource_alarm(leader=1) == ResourceAlarm(1, Resource.DISK)
    assert pressure.report_of(1) == ("disk", "memory")


def test_alarms_of_non_members_are_ignored() -> None:
    pressure = three()
    pressure.record_alarms(8, DISK)
    pressure.record_alarms(9, DISK)
    assert pressure.resource_alarm(leader=1) is None
    assert not pressure.has_alarm(8)
    assert pressure.report_of(8) == ("disk",), "a learner's alarm is shown"


def test_member_is_free_of_alarms_only_once_it_has_said_so_on_its_current_connection() -> None:
    pressure = three()
    assert not pressure.is_free_of_alarms(2)
    pressure.record_alarms(2, NOTHING)
    assert pressure.is_free_of_alarms(2)
    pressure.on_disconnected(2)
    assert not pressure.is_free_of_alarms(2)


# --- headroom ---
def test_cluster_disk_headroom_is_the_lower_of_the_leaders_and_the_level_that_a_majority_reaches() -> None:
    pressure = three()
    assert pressure.disk_headroom(1) == float("inf")
    for member, headroom in ((1, 9.0), (2, 2.0), (3, 5.0), (4, 1.0)):
        pressure.record_headroom(member, headroom)
    assert [pressure.disk_headroom(leader) for leader in (1, 2, 3)] == [5.0, 2.0, 5.0]
    pressure.set_members(frozenset({1}))
    assert pressure.disk_headroom(1) == 9.0
