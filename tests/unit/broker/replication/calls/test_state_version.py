"""Upgrades of the state version, and the error for a call that needs a later version."""

import math

import pytest

from sybline.errors import MembersTooOld
from sybline.replication.calls.codec import encode_request
from sybline.replication.calls.machine_state import MachineState
from sybline.replication.calls.state_version import CHECK_INTERVAL_S, StateVersion, upgrade_blocker
from sybline.replication.counters import Counters
from sybline.state_machine import versions
from sybline.state_machine.commands import Command, RaiseVersion
from sybline.state_machine.machine import StateMachine
from tests.support.manual_clock import ManualClock
from tests.support.memory_membership import MemoryMembership


class Version2Command(Command, frozen=True, tag=100):
    """A command of version 2."""

    since = 2


class Case:
    """One of three members at state version 1. The test sets which versions the others support."""

    def __init__(self) -> None:
        self.clock = ManualClock()
        self.members = MemoryMembership()
        self.members.state_version = 1
        self.state = MachineState(factory=StateMachine, replied=lambda *_: None, counters=Counters())
        self.version = StateVersion(clock=self.clock, state=self.state, membership=self.members.membership)

    def raise_version(self) -> None:
        self.state.apply(1, 1, encode_request(0, 0, 0, RaiseVersion(versions.KNOWN)))


def test_leader_raises_the_state_version_once_all_members_support_it() -> None:
    case = Case()
    case.members.known_versions = {3: 1}
    assert case.version.upgrade_target(0.0) is None
    case.members.known_versions = {}
    assert case.version.upgrade_target(CHECK_INTERVAL_S / 2) is None, "it looks now and then only"
    assert case.version.upgrade_target(CHECK_INTERVAL_S) == versions.KNOWN
    case.members.known_versions = {3: 2}
    assert case.version.upgrade_target(5 * CHECK_INTERVAL_S) == 2, "it rises as far as the oldest member allows"
    case.raise_version()
    assert case.version.upgrade_target(10 * CHECK_INTERVAL_S) is None


def test_disconnected_member_blocks_the_version_upgrade() -> None:
    case = Case()
    case.members.heard_ages_s = {2: math.inf}
    assert case.version.upgrade_target(0.0) is None
    assert upgrade_blocker(case.members.membership()) == "member 2 (m2) is not connected"


def test_only_the_leader_is_reported_as_too_old_if_it_runs_release_0_1() -> None:
    case = Case()
    case.members.known_versions = {1: 0, 2: 0, 3: 0}
    assert upgrade_blocker(case.members.membership()) == "member 1 (m1) runs an earlier version of Sybline"


async def test_call_needing_a_later_version_is_rejected_and_lists_the_old_members() -> None:
    case = Case()
    case.members.known_versions = {2: 1, 3: 1}
    with pytest.raises(MembersTooOld) as refused:
        await case.version.wait_for(Version2Command(), deadline_s=30.0)
    assert str(refused.value) == (
        "member 2 (m2) runs an earlier version of Sybline, member 3 (m3) runs an earlier version of Sybline"
    )


async def test_call_does_not_wait_once_its_state_version_is_active() -> None:
    case = Case()
    case.raise_version()
    await case.version.wait_for(Version2Command(), deadline_s=0.0)
