"""The wall clock of the state (L-10) in members with real journals and sockets, whose wall clocks the test moves."""

from pathlib import Path

import pytest

from sybline.replication.calls import log_time
from sybline.replication.calls.codec import decode_command
from sybline.replication.calls.peer_clocks import describe_skew
from sybline.replication.member import Member
from sybline.state_machine.commands import LeaseMessages, SetClock
from tests.support.members import DEADLINE_S, Group, Root, messages, number_of, propose, running, until

pytestmark = pytest.mark.slow

HOUR_MS = 3_600_000


def lag_ms(group: Group, leader: Member) -> int:
    """Return how far the state's clock is behind the leader's wall clock."""
    return group.clocks[number_of(leader)].wall_ms() - leader.machine.log_time_converter.wall_ms_at(leader.now_ms())


def is_on_time(group: Group, leader: Member) -> bool:
    return 0 <= lag_ms(group, leader) <= 25


@pytest.mark.parametrize("size", [1, 3])
async def test_after_a_cluster_restart_the_replicated_clock_catches_up_with_wall_time_before_the_first_command(
    tmp_path: Path, size: int
) -> None:
    async with running(Group(tmp_path, size=size)) as group:
        root = await Root.create(await group.leader())
        await group.stop()
        for clock in group.clocks.values():
            clock.ahead_ms = HOUR_MS
        await group.start()
        member = group.running[size]
        index = await root.publish(member)  # it waits for the election
        correction = decode_command(member.payload(index - 1))
        assert isinstance(correction, SetClock)
        assert correction.offset_ms > HOUR_MS - 25
        leader = await group.leader()
        await until(lambda: is_on_time(group, leader), "the state has the leader's time")


async def test_leader_with_a_wrong_clock_is_reported_and_does_not_set_the_replicated_clock(tmp_path: Path) -> None:
    async with running(Group(tmp_path)) as group:
        leader = await group.leader()
        root = await Root.create(leader)
        offset_ms = leader.machine.log_time_converter.offset_ms
        group.clocks[number_of(leader)].ahead_ms = HOUR_MS
        await root.publish(leader)
        assert leader.machine.log_time_converter.offset_ms == offset_ms
        follower, _ = await group.followers()
        warning = describe_skew(await follower.ask_leader_membership(deadline_s=DEADLINE_S))
        assert f"member {number_of(follower)} " in warning
        assert "does not correct" in warning

        group.clocks[number_of(follower)].ahead_ms = HOUR_MS
        await until(lambda: is_on_time(group, leader), "the next report makes a majority")


async def test_short_lease_expires_without_waiting_for_the_periodic_timer_check(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(log_time, "TICK_POLL_S", 10 * DEADLINE_S)
    async with running(Group(tmp_path)) as group:
        leader = await group.leader()
        root = await Root.create(leader)
        follower, _ = await group.followers()
        for _ in range(2):
            await root.publish(follower)
            await propose(follower, LeaseMessages(root.caller, "q", 10, 1_000, 100))
            await until(lambda: messages(follower) > 0, "the lease has expired")
