"""The commands that change cluster-wide state: the cluster settings, the clock and the state version."""

from sybline.state_machine import versions
from sybline.state_machine.commands import AdoptSettings, ChooseSettings, RaiseVersion, SetClock
from sybline.state_machine.meta import Decision, Meta
from sybline.state_machine.permissions.access import authorise
from sybline.state_machine.permissions.actions import Action
from sybline.state_machine.queues import additions
from sybline.state_machine.queues.dead_lettering import unparking, wait_lists
from sybline.state_machine.queues.leases import isolation
from sybline.state_machine.replies import AnyReply, Done
from sybline.state_machine.settings.common_settings import CommonSettings
from sybline.state_machine.state import State
from sybline.state_machine.streams import retention
from sybline.state_machine.vhosts import policy_admin


def decide_adopt_settings(state: State, _meta: Meta, command: AdoptSettings) -> Decision:
    """Handle AdoptSettings, which copies values from the leader's configuration into the cluster settings."""
    return _decide_settings_change(state, state.settings.with_leader_settings(command.values))


def decide_choose_settings(state: State, _meta: Meta, command: ChooseSettings) -> Decision:
    """Handle ChooseSettings, with which an administrator overrides cluster settings or removes overrides."""
    rejected = authorise(state, command.caller, Action.MANAGE_CLUSTER, ())
    if rejected is not None:
        return rejected
    return _decide_settings_change(state, state.settings.with_overrides(command.values, command.reset))


def decide_set_clock(state: State, _meta: Meta, command: SetClock) -> Decision:
    """Handle SetClock. Setting the clock back postpones pending timers, but does not undo those that fired (L-10)."""
    if command.offset_ms == state.calendar.offset_ms:
        return Done(changed=False)

    def change() -> AnyReply:
        state.calendar.set_offset(state.now_ms, command.offset_ms)
        for timers in state.timers:
            timers.reset_round_robin()
        return Done()

    return change


def _decide_settings_change(state: State, settings: CommonSettings) -> Decision:
    if settings == state.settings:
        return Done(changed=False)

    def change() -> AnyReply:
        state.settings = settings
        return Done()

    return change


def decide_raise_version(state: State, _meta: Meta, command: RaiseVersion) -> Decision:
    """Handle RaiseVersion. A version that is already reached, as when a new leader retries, changes nothing."""
    if command.version <= state.version:
        return Done(changed=False)

    def change() -> AnyReply:
        if state.version < versions.WAIT_LISTS <= command.version:
            unparking.migrate_to_version_4(state)
        if state.version < versions.QUEUE_DEFINITIONS <= command.version:
            policy_admin.mark_all_stale(state)
        if state.version < versions.DEAD_LETTER_LANES <= command.version:
            state.waits.wake(wait_lists.ROUTES)
        if state.version < versions.SPLIT_ROUTES <= command.version:
            state.waits.wake(wait_lists.ROUTES)
        if state.version < versions.RETAINED_HEADERS <= command.version:
            retention.begin_counting_headers(state)
        if state.version < versions.HELD_JOBS <= command.version:
            isolation.acquit_all(state)
        keeps_jobs = state.version < versions.KEPT_JOBS <= command.version
        state.set_version(command.version)
        if keeps_jobs:  # It derives options by the new rules.
            additions.keep_existing_jobs(state)
        return Done()

    return change
