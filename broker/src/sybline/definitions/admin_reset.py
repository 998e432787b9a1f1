"""Resets an administrator's password when a file on the member's disk requests it (ADR-0051)."""

import asyncio
import contextlib
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Final

import msgspec
import structlog

from sybline import limits
from sybline.auth.passwords import PasswordHasher
from sybline.auth.tokens import new_token
from sybline.config.settings import Settings
from sybline.definitions.model import InvalidDefinitions
from sybline.definitions.root_session import choose_root_user, may_create_administrators, root_session
from sybline.errors import SyblineError
from sybline.replication.interface import ReplicatedLog
from sybline.service.audit import audit_reset
from sybline.service.errors import CallError
from sybline.service.validation import check_password, check_user_name
from sybline.state_machine.accounts.roles import ROOT
from sybline.state_machine.commands import AnyCommand, AssignRole, Caller, CreateUser, SetPassword, UnassignRole
from sybline.state_machine.machine import StateMachine
from sybline.state_machine.replies import Reason, Rejected
from sybline.state_machine.vhosts.names import DEFAULT_VHOST
from sybline.util.text import trim

log = structlog.get_logger(__name__)

POLL_S: Final = 1.0
_FILE_BYTES_MAX: Final = 8 * (limits.PASSWORD_BYTES_MAX + limits.USER_NAME_BYTES_MAX)  # JSON may escape every byte.


class ResetRequest(msgspec.Struct, frozen=True):
    """The content of the file, as JSON."""

    username: str
    password: str


class _ChangeRejected(SyblineError):
    def __init__(self, command: AnyCommand, reason: Reason) -> None:
        super().__init__(f"{type(command).__name__} was rejected: {reason.value}")
        self.reason = reason


def reset_file_of(settings: Settings) -> Path:
    """Return the file in which a member looks for a request."""
    return settings.admin.reset_file or settings.member.data_dir / "RESET_ADMIN"


class AdminReset:
    """Carries out each request in the file once."""

    def __init__(
        self,
        cluster: ReplicatedLog,
        *,
        machine: Callable[[], StateMachine],
        hasher: PasswordHasher,
        file: Callable[[], Path],
    ) -> None:
        """`file` returns the path, which a live setting may change."""
        self._cluster = cluster
        self._machine = machine
        self._hasher = hasher
        self._file = file
        self._handled = b""  # A mounted Secret cannot be deleted, and a rejected request stays for its author to see.
        self._problem = ""
        self._lifted: list[tuple[str, str]] = []  # Other users, and the roles that they have to get back.

    async def follow(self) -> None:
        """Poll the file. Never returns."""
        while True:
            await self.check()
            await asyncio.sleep(POLL_S)

    async def check(self) -> None:
        """Carry out a new request. After a transient error, such as an election, the next check tries again."""
        path, content = self._file(), self._handled
        try:
            content = await asyncio.to_thread(_read, path)
            if content and content != self._handled:
                await self._reset(msgspec.json.decode(content, type=ResetRequest))
                await self._restore_roles()
                await asyncio.to_thread(_delete_if_unchanged, path, content)
            else:
                await self._restore_roles()  # A request may be withdrawn when it is half done.
        except (msgspec.DecodeError, UnicodeDecodeError, CallError, InvalidDefinitions) as error:
            self._report(path, error.text if isinstance(error, CallError) else str(error))
        except (OSError, SyblineError) as error:
            self._report(path, str(error))
            return
        else:
            self._problem = ""
        self._handled = content

    def _report(self, path: Path, problem: str) -> None:
        if problem != self._problem:
            log.error("administrator_not_reset", path=str(path), reason=problem)
        self._problem = problem

    async def _reset(self, request: ResetRequest) -> None:
        name, password = trim(request.username), trim(request.password)
        check_user_name(name)
        check_password(password, what="password", field="password")
        beside = next(self._machine().credentials()).password  # All members know the pepper of an existing hash.
        hashed = await self._hasher.hash(password, deadline_s=limits.CALL_DEADLINE_S_MAX, beside=beside)
        if await self._is_in_effect(name, password):
            return
        if (owner := self._machine().user_owner(name)) is not None:
            raise InvalidDefinitions(f"user {name} is managed by {owner.name}; name another user")
        await self._lift_denying_roles(name)
        # The password comes before the roles, so that the holder of the old one gains nothing.
        if (roles := self._roles_of(name)) is None:
            await self._change(partial(CreateUser, username=name, password=hashed))
        else:
            await self._change(partial(SetPassword, username=name, password=hashed))
        for role in sorted((roles or set()) - {ROOT}):  # Another role adds nothing to ROOT, but may deny something.
            await self._change(partial(UnassignRole, username=name, role=role))
        if ROOT not in (roles or ()):
            await self._change(partial(AssignRole, username=name, role=ROOT))

    async def _lift_denying_roles(self, name: str) -> None:
        """Unassign roles of the acting user until it may reset `name`. It gains nothing, since it could do that too."""
        acting = choose_root_user(self._machine())
        for role in sorted((self._roles_of(acting) or set()) - {ROOT}):
            if may_create_administrators(self._machine(), acting):
                return
            if acting != name and (acting, role) not in self._lifted:
                self._lifted.append((acting, role))  # First, because a change that times out may still be applied.
            await self._change(partial(UnassignRole, username=acting, role=role))

    async def _restore_roles(self) -> None:
        while self._lifted:
            user, role = self._lifted[0]
            try:
                await self._change(partial(AssignRole, username=user, role=role))
            except _ChangeRejected as error:
                if error.reason not in (Reason.USER_NOT_FOUND, Reason.ROLE_NOT_FOUND):
                    raise
            del self._lifted[0]

    async def _change(self, build: Callable[[Caller], AnyCommand]) -> None:
        """Make a change in a session of its own, because a new password ends the sessions of its user."""
        async with root_session(self._cluster, self._machine(), new_token()) as caller:
            command = build(caller)
            reply = await self._cluster.propose(command, deadline_s=limits.CALL_DEADLINE_S_DEFAULT)
            if isinstance(reply, Rejected):  # Another member may be carrying out the same request, so it is retried.
                raise _ChangeRejected(command, reply.reason)
            audit_reset(command)

    async def _is_in_effect(self, name: str, password: str) -> bool:
        """Return whether the user is as requested. Another member may carry out the same request meanwhile."""
        await self._cluster.barrier(deadline_s=limits.CALL_DEADLINE_S_DEFAULT)
        stored = self._machine().credential(name)
        if stored is None or self._roles_of(name) != {ROOT}:
            return False
        if await self._hasher.verify(password, stored.password, deadline_s=limits.CALL_DEADLINE_S_MAX):
            return True
        return self._machine().credential(name) != stored and await self._is_in_effect(name, password)

    def _roles_of(self, name: str) -> set[str] | None:
        users = self._machine().vhost(DEFAULT_VHOST).users()
        return next((set(user.roles) for user in users if user.name == name), None)


def _read(path: Path) -> bytes:
    with contextlib.suppress(FileNotFoundError), path.open("rb") as file:
        return file.read(_FILE_BYTES_MAX)
    return b""


def _delete_if_unchanged(path: Path, content: bytes) -> None:
    with contextlib.suppress(OSError):  # The file system is read-only, so the author removes the request.
        if _read(path) == content:
            path.unlink()
