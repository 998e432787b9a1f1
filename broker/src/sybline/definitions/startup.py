"""Applies the leader's configuration to the whole cluster: cluster-wide settings, and a definitions file.

Cluster-wide settings always follow the current leader's configuration. A definitions file is applied only if its digest
differs from that of the last applied file, which is replicated. Manual changes therefore remain until a leader has a
different file (ADR-0012).
"""

import asyncio
import hashlib
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Final

import structlog

from sybline import limits
from sybline.config.common import EffectiveSettings
from sybline.definitions.execution import make_change
from sybline.definitions.file import parse_definitions, read_bytes
from sybline.definitions.in_process_client import InProcessClient
from sybline.definitions.model import Definitions, InvalidDefinitions
from sybline.definitions.planning import describe_effects_on_queues, plan_changes
from sybline.definitions.root_session import root_session
from sybline.definitions.rules import check_rules
from sybline.errors import SyblineError
from sybline.replication.interface import ReplicatedLog, ReplicationStatus
from sybline.rest.calls import Dispatch
from sybline.service.errors import CallError
from sybline.state_machine import versions
from sybline.state_machine.commands import AdoptSettings
from sybline.state_machine.machine import StateMachine
from sybline.state_machine.table_shares import SPARE_BYTES_SETTING

log = structlog.get_logger(__name__)

LOOK_S: Final = 0.5  # how often a member checks whether it is the leader and has something to apply
RETRY_S: Final = 10.0  # the delay after a failure
_KEY: Final = "definitions_file"  # of the digest, among the adopted settings


@dataclass(frozen=True, slots=True)
class DefinitionsFile:
    """A validated definitions file."""

    path: Path
    sha256: str
    wanted: Definitions


def load_definitions(path: Path | None) -> DefinitionsFile | None:
    """Return a member's validated definitions file, or None if it has none.

    Raises:
        InvalidDefinitions: it cannot be read, or no cluster would accept it.
    """
    if path is None:
        return None
    content = read_bytes(path)
    wanted = parse_definitions(path, content)
    check_rules(str(path), wanted)
    return DefinitionsFile(path, hashlib.sha256(content).hexdigest(), wanted)


class ConfigurationApplier:
    """Applies this member's configuration to the cluster while the member is the leader."""

    def __init__(
        self,
        log: ReplicatedLog,
        *,
        machine: Callable[[], StateMachine],
        settings: EffectiveSettings,
        definitions: DefinitionsFile | None,
        dispatch: Dispatch,
        spare_bytes: Callable[[], int | None] = lambda: None,
    ) -> None:
        """`dispatch` carries out calls of the API on this member. `spare_bytes` returns its memory for tables (Z-9)."""
        self._log = log
        self._spare_bytes = spare_bytes
        self._machine = machine
        self._settings = settings
        self._definitions = definitions
        self._dispatch = dispatch
        self._last_error = ""  # why the last attempt to apply the file failed
        self._next_try_s = 0.0  # on the clock of the loop

    @property
    def problem(self) -> str:
        """Return why this member's definitions file is not applied, or "" if it is or soon will be."""
        machine, file = self._machine(), self._definitions
        if file is None:
            return ""
        applied = machine.settings.adopted.get(_KEY)
        if applied == file.sha256:
            return ""
        is_follower = self._log.status().role != "leader"
        if applied and is_follower:
            return "the file of another member was applied last; this one is applied when this member leads"
        return "" if is_follower else self._last_error

    async def follow(self) -> None:
        """Report this member's memory, and while it leads, apply its settings and definitions file. Never returns."""
        while True:
            await asyncio.sleep(LOOK_S)
            status = self._log.status()
            if not status.ready:
                continue
            try:
                if status.role == "leader":
                    await self._propose_settings(self._settings.local_values_to_replicate())
                    if self._definitions is not None:
                        await self._apply_file_if_changed(self._definitions)
                if memory := self._changed_memory(status):
                    await self._log.propose(AdoptSettings(memory), deadline_s=limits.CALL_DEADLINE_S_DEFAULT)
            except SyblineError as error:  # such as a change of leader
                log.info("takeover_interrupted", reason=str(error))
                await asyncio.sleep(RETRY_S)

    def _changed_memory(self, status: ReplicationStatus) -> tuple[tuple[str, str], ...]:
        """Each member replicates its spare memory, and the leader the least of all, which limits the tables (Z-9)."""
        if (machine := self._machine()).version < versions.TABLE_SHARES:
            return ()
        adopted, own = machine.settings.adopted, "" if (spare := self._spare_bytes()) is None else str(spare)
        wanted = {f"{SPARE_BYTES_SETTING}.{status.member}": own}
        if status.role == "leader":
            others = (adopted.get(f"{SPARE_BYTES_SETTING}.{peer.member}") for peer in status.peers)
            wanted[SPARE_BYTES_SETTING] = min(filter(None, (own, *others)), key=int, default="")
        return tuple((name, value) for name, value in wanted.items() if adopted.get(name, "") != value)

    async def _propose_settings(self, values: tuple[tuple[str, str], ...]) -> None:
        if values:
            await self._log.propose(AdoptSettings(values), deadline_s=limits.CALL_DEADLINE_S_DEFAULT)
            log.info("settings_adopted_by_cluster", values=dict(values))

    async def _apply_file_if_changed(self, file: DefinitionsFile) -> None:
        machine = self._machine()
        is_applied = machine.settings.adopted.get(_KEY) == file.sha256
        if is_applied or not machine.is_bootstrapped or asyncio.get_running_loop().time() < self._next_try_s:
            return
        if not file.wanted.sections:  # harmless here, where nothing is deleted: a member starts with a placeholder
            log.warning("definitions_file_empty", path=str(file.path))
        try:
            made = await self._apply_changes(file.wanted)
        except (InvalidDefinitions, CallError) as error:
            problem = error.text if isinstance(error, CallError) else str(error)
            if problem != self._last_error:
                log.error("definitions_not_applied", path=str(file.path), reason=problem)  # noqa: TRY400 - its text says all
            self._last_error = problem
            self._next_try_s = asyncio.get_running_loop().time() + RETRY_S
            return
        self._last_error = ""
        log.info("definitions_applied", path=str(file.path), changes=made)
        await self._log.propose(AdoptSettings(((_KEY, file.sha256),)), deadline_s=limits.CALL_DEADLINE_S_DEFAULT)

    async def _apply_changes(self, wanted: Definitions) -> list[str]:
        """Make the cluster match the definitions, and return the changes."""
        client = InProcessClient(self._dispatch, source=_KEY)
        async with root_session(self._log, self._machine(), client.token):
            plan = await plan_changes(client.call, wanted, delete=False)
            warnings = plan.warnings + await describe_effects_on_queues(
                client.call, plan, CallError, with_matches=False
            )
            for change in plan.calls:
                try:
                    await make_change(client.call, change)
                except CallError as error:
                    raise InvalidDefinitions(f"{change.action}: {error.text}") from error
            if warnings:
                log.warning("definitions_warnings", warnings=warnings)
            return [change.text for change in plan.changes]
