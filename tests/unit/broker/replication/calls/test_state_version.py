"""Upgrades of the state version, and the error for a call that needs a later version."""

import math

import pytest
from structlog.testing import capture_logs

from sybline.errors import MembersTooOld, NoLeader
from sybline.replication.calls.codec import encode_request
from sybline.replication.calls.machine_state import MachineState
from sybline.replication.calls.state_version import CHECK_INTERVAL_S, StateVersion, upgrade_blocker
from sybline.replication.counters import Counters
from sybline.state_machine import versions
from sybline.state_machine.commands import AnyCommand, BootstrapAdmin, Command, RaiseVersion
from sybline.state_machine.machine import StateMachine
from tests.support.manual_clock import ManualClock
from tests.support.memory_membership import MemoryMembership
from tests.support.replicas import PASSWORD


class NewestCommand(Command, frozen=True, tag=100):
    """A command that the last release does not know."""

    since = versions.KNOWN


class Case:
    """One of three members. The test sets which versions the others support."""

    def __init__(self, version: int = versions.FLOOR) -> None:
        self.clock = ManualClock()
        self.members = MemoryMembership()
        self.members.state_version = version
        self.state = MachineState(factory=StateMachine, replied=lambda *_: None, counters=Counters())
        self.version = StateVersion(
            clock=self.clock, state=self.state, membership=self.members.membership, describe_too_old_peer=lambda: ""
        )
        self.apply(RaiseVersion(version))

    def apply(self, command: AnyCommand) -> None:
        self.state.apply(self.state.machine.applied_index + 1, 1, encode_request(0, 0, 0, command))


def test_leader_raises_the_state_version_once_all_members_support_it() -> None:
    case = Case()
    case.members.known_versions = {3: versions.FLOOR}
    assert case.version.upgrade_target(0.0) is None
    case.members.known_versions = {}
    assert case.version.upgrade_target(CHECK_INTERVAL_S / 2) is None, "it looks now and then only"
    assert case.version.upgrade_target(CHECK_INTERVAL_S) == versions.KNOWN
    case.apply(RaiseVersion(versions.KNOWN))
    assert case.version.upgrade_target(10 * CHECK_INTERVAL_S) is None


def test_disconnected_member_blocks_the_version_upgrade() -> None:
    case = Case()
    case.members.heard_ages_s = {2: math.inf}
    assert case.version.upgrade_target(0.0) is None
    assert upgrade_blocker(case.members.membership()) == "member 2 (m2) is not connected"


@pytest.mark.parametrize("is_new", [True, False])
def test_leader_raises_the_state_to_the_floor_without_a_disconnected_member_and_warns_once_unless_it_is_new(
    is_new: bool,
) -> None:
    case = Case(versions.FIRST)
    if not is_new:
        case.apply(BootstrapAdmin("root", PASSWORD))
    case.members.heard_ages_s = {2: math.inf}
    with capture_logs() as logs:
        assert case.version.upgrade_target(0.0) == case.version.upgrade_target(1.0) == versions.FLOOR
    assert [each["event"] for each in logs] == ([] if is_new else ["state_raised_to_floor"])


async def test_call_below_the_floor_is_rejected_with_the_cause() -> None:
    case = Case(versions.FLOOR - 1)
    with pytest.raises(NoLeader, match=f"at version {versions.FLOOR - 1}.*member.max_state_version"):
        await case.version.wait_for_floor(deadline_s=0.0)
    case.apply(RaiseVersion(versions.FLOOR))
    await case.version.wait_for_floor(deadline_s=0.0)
    assert case.version.why_below_floor() == ""


async def test_call_needing_a_later_version_is_rejected_and_lists_the_old_members() -> None:
    case = Case()
    case.members.known_versions = {2: versions.FLOOR, 3: versions.FLOOR}
    with pytest.raises(MembersTooOld) as refused:
        await case.version.wait_for(NewestCommand(), deadline_s=30.0)
    assert str(refused.value) == (
        "member 2 (m2) runs an earlier version of Sybline, member 3 (m3) runs an earlier version of Sybline"
    )


async def test_call_does_not_wait_once_its_state_version_is_active() -> None:
    await Case(versions.KNOWN).version.wait_for(NewestCommand(), deadline_s=0.0)
