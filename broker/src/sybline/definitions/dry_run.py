"""A dry run of changes on a copy of the cluster, so that a file is applied completely or not at all.

The copy is in memory and has all of the cluster's definitions, but no messages. It runs the real API and state
machine at the cluster's state version, so it rejects what the cluster would reject. Only a concurrent change can still
make the real run fail.
"""

import asyncio
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace
from typing import Any, Final

from sybline import limits
from sybline.api.admin.service import build_admin_services
from sybline.api.dispatch import Dispatcher
from sybline.auth.password_hash_text import format_pepper_id, write_password_hash
from sybline.auth.passwords import PasswordHasher
from sybline.auth.tokens import hash_token, new_consumer_id
from sybline.clock import SystemClock
from sybline.definitions.changes import diff_definitions
from sybline.definitions.in_process_client import InProcessClient
from sybline.definitions.model import POLICY_SECTIONS, Change, Definition, Definitions, InvalidDefinitions
from sybline.errors import MembersTooOld
from sybline.queue_options import QueueOptions
from sybline.replication.lone_log import InMemoryLog
from sybline.service.context import ClusterWideSetting, SettingSource
from sybline.service.errors import CallError
from sybline.service.in_memory import FixedSettings, build_in_memory_context
from sybline.service.member import MemberServices
from sybline.state_machine import versions
from sybline.state_machine.accounts.roles import DENY, ROOT
from sybline.state_machine.commands import (
    AnyCommand,
    Bind,
    BootstrapAdmin,
    Caller,
    DeclareQueue,
    DeleteQueue,
    DeleteUser,
    Enqueue,
    EnqueueRun,
    OpenSession,
    PasswordHash,
    PutVhost,
    RaiseVersion,
    Unbind,
    VhostSettings,
)
from sybline.state_machine.patterns.version4 import is_valid_only_in_version_4
from sybline.state_machine.replies import AnyReply

_SETUP_USER: Final = " "  # populates the copy; no real user can have this name
_PASSWORD: Final = PasswordHash("scrypt", bytes(16), 2, 1, 1, bytes(32))


async def dry_run_changes(current: Definitions, changes: Sequence[Change], *, caller: str | None) -> None:
    """Apply the changes to a copy of a cluster with these definitions.

    They are made as the user `caller`, or as a user with the role ROOT if that is None.

    Raises:
        InvalidDefinitions: a change would be rejected. The message names it.
    """
    if not changes:
        return
    copy = _ScratchCluster(current)
    try:
        await copy.load_definitions()
        await _apply_changes(copy.log_in(caller or _find_root_user(current)), changes)
    finally:
        copy.close()


def _find_root_user(current: Definitions) -> str:
    """Return an enabled ROOT user, preferring the one with the fewest other roles, which could deny actions."""
    roles = {name: user["roles"] for name, user in current.users.items()}
    holders = {name: (DENY in each, len(each)) for name, each in roles.items() if ROOT in each}
    return min(holders, key=holders.__getitem__)


def _replace_obsolete_policy_patterns(current: Definitions) -> Definitions:
    """Replace policy patterns that were valid in state version 4, but no longer are, with one that matches nothing.

    The dry run could not recreate those policies otherwise.
    """
    sections: dict[str, Any] = {
        section: {
            name: policy | {"pattern": "^$"} if is_valid_only_in_version_4(policy["pattern"]) else policy
            for name, policy in getattr(current, section).items()
        }
        for section in POLICY_SECTIONS
    }
    vhosts = {name: _replace_obsolete_policy_patterns(each) for name, each in current.vhosts.items()}
    return replace(current, vhosts=vhosts, **sections)


async def _apply_changes(client: InProcessClient, changes: Iterable[Change]) -> None:
    for change in changes:
        try:
            await client.call(change.method, change.request, vhost=change.vhost)
        except CallError as error:
            raise InvalidDefinitions(f"{change.action}: {error.text}; nothing was changed") from error
        await asyncio.sleep(0)  # these calls never suspend, and a leader has other work to do


class _ScratchCluster:
    """An in-memory, single-member copy of the cluster, on which changes are tried out."""

    def __init__(self, current: Definitions) -> None:
        self._current = current
        clock = SystemClock()
        self._log = _VersionGatedLog(clock)
        self._hasher = _StubHasher()
        parts = build_in_memory_context(self._log, clock, self._hasher, _Settings(current.settings))
        parts = replace(parts, default_vhost=current.default_vhost or parts.default_vhost, has_ticks=False)
        services = MemberServices(parts)
        self._dispatcher = Dispatcher(parts, services.gate)
        build_admin_services(services, self._dispatcher)
        self._log.apply(RaiseVersion(min(current.state_version, versions.KNOWN)))
        self._log.apply(BootstrapAdmin(_SETUP_USER, _PASSWORD))

    async def load_definitions(self) -> None:
        """Populate the copy with the cluster's definitions."""
        current = _replace_obsolete_policy_patterns(self._current)
        setup_client = self.log_in(_SETUP_USER)
        password_hash = write_password_hash(_PASSWORD)
        users = {name: {**user, "password_hash": password_hash} for name, user in current.users.items()}
        caller = self._log.machine.caller_of(hash_token(setup_client.token), None)
        assert caller is not None
        made = replace(
            self._create_vhost(caller, current.default_vhost, current),
            vhosts={name: self._create_vhost(caller, name, vhost) for name, vhost in current.vhosts.items()},
            default_vhost=current.default_vhost,
        )
        try:
            await _apply_changes(
                setup_client,
                diff_definitions(made, replace(current, users=users), delete=False, caller=_SETUP_USER).changes,
            )
        except InvalidDefinitions as error:
            raise InvalidDefinitions(
                "cannot do a dry run, "
                f"because the cluster's current definitions fail to load into the scratch copy: {error}"
            ) from error
        self._hasher.pepper_ids = current.pepper_ids
        self._log.apply(DeleteUser(caller, _SETUP_USER))  # otherwise no user with ROOT would be the last one

    def _create_vhost(self, caller: Caller, name: str, current: Definitions) -> Definitions:
        """Create a virtual host and its orphaned dead-letter queues, and return the definitions created so far.

        Their source queues were deleted, so ordinary declarations cannot recreate them.
        """
        if name != self._current.default_vhost:
            self._log.apply(PutVhost(caller, name, VhostSettings()))
            number = self._log.machine.vhost_number(name)
            assert number is not None
            caller = caller.in_vhost(number)
        unbound = [name for name, queue in current.queues.items() if not queue["routing_keys"]]
        orphans = sorted(
            (name for name in unbound if current.find_dead_letter_source(name) is None), key=len, reverse=True
        )
        for letters in current.job_dead_letters:  # Their sources can adopt them, as in the cluster.
            self._create_orphaned_dead_letter_queue(caller, letters)
        return Definitions(
            {name: self._create_orphaned_dead_letter_queue(caller, name) for name in orphans}, {}, {}, current.settings
        )

    def _create_orphaned_dead_letter_queue(self, caller: Caller, name: str) -> Definition:
        """Create a dead-letter queue whose source queue was deleted.

        A dummy message is enqueued, because an empty dead-letter queue is deleted along with its source.
        """
        owner = name.removesuffix(limits.DEAD_LETTER_SUFFIX)
        for command in (
            DeclareQueue(caller, owner, owner, size=1, retry_limit=-1, dead_letter=True),
            Bind(caller, name, name),
            Enqueue(caller, (name,), (EnqueueRun(0, 1, 1),), memoryview(b"-")),
            Unbind(caller, name, name),
            DeleteQueue(caller, owner),
        ):
            self._log.apply(command)
        return {"routing_keys": [], **QueueOptions(max_messages=1).to_keys()}

    def log_in(self, user: str) -> InProcessClient:
        """Return a client with a session of this user."""
        client = InProcessClient(self._dispatcher.dispatch, source="rehearsal")
        credential = self._log.machine.credential(user)
        assert credential is not None
        self._log.apply(
            OpenSession(user, credential.epoch, hash_token(client.token), new_consumer_id(), limits.TOKEN_MS_DEFAULT)
        )
        return client

    def close(self) -> None:
        """Stop the password hasher's threads."""
        self._hasher.close()


class _VersionGatedLog(InMemoryLog):
    """An in-memory log that accepts only the commands that all members of the real cluster support."""

    async def propose(self, command: AnyCommand, *, deadline_s: float) -> AnyReply:
        if versions.required_state_version(command) > self.machine.version:
            raise MembersTooOld("`sybline members list` shows which members hold the state version back")
        return await super().propose(command, deadline_s=deadline_s)


class _Settings(FixedSettings):
    """A settings stub that lists the real cluster's values. New values were validated when the file was read."""

    def __init__(self, values: Mapping[str, str]) -> None:
        self._listed = tuple(
            ClusterWideSetting(name, value, value, SettingSource.LEADER) for name, value in values.items()
        )

    def list_settings(self) -> tuple[ClusterWideSetting, ...]:
        return self._listed


class _StubHasher(PasswordHasher):
    """A stub password hasher that knows the ids of the cluster's peppers, but not their values."""

    def __init__(self) -> None:
        super().__init__(cost_n=2)
        self.pepper_ids = frozenset[str]()  # empty: any

    def knows_pepper_of(self, stored: PasswordHash) -> bool:
        return stored.is_imported or not self.pepper_ids or format_pepper_id(stored.pepper_check) in self.pepper_ids
