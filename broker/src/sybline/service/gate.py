"""Authenticates and authorizes calls, and proposes their commands to the log.

The local state may be slightly stale, so a member catches up with the leader before it denies a caller (S-1, G-6). The
state machine checks every permission again when it applies the command (A-3).
"""

import asyncio
from collections.abc import Sequence
from urllib.parse import unquote

from sybline.delivery.consumers import Consumers
from sybline.delivery.multiplexer import Multiplexer
from sybline.delivery.publisher import MemberPublisher
from sybline.service.audit import ScanAudit, audit_batch, audit_change
from sybline.service.call import VHOST_KEY, Call, HttpContext, Token
from sybline.service.context import ApiContext
from sybline.service.error_mapping import rejection_error, vhost_not_found
from sybline.service.errors import call_error, no_session
from sybline.service.growth import fit_to_memory
from sybline.service.identity_logins import JwtAndCertificateLogins
from sybline.service.job_reader import FrameworkJobReader
from sybline.service.password_callers import PasswordAuthenticator
from sybline.service.port_shares import VhostCallLimiter
from sybline.state_machine.commands import AnyCommand, Caller, ChangeBatch, Enqueue
from sybline.state_machine.permissions.actions import Action
from sybline.state_machine.permissions.messages import PerformAction
from sybline.state_machine.permissions.privileges import HAVE_SESSION, Connect
from sybline.state_machine.permissions.subject import GuardedOperation
from sybline.state_machine.reads.vhost import VhostReads
from sybline.state_machine.replies import AnyReply, Done, Reason, Rejected


def require_token(call: Call) -> bytes:
    """Return the token hash of an authenticated call.

    Raises:
        CallError: the call was authenticated with a password.
    """
    token = call.token()
    if token is None:
        raise call_error("FAILED_PRECONDITION", "this method needs a token, not a password", reason="TOKEN_REQUIRED")
    return token[0]


class Gate:
    """Authenticates a call, checks its permission and proposes its command. All methods share one instance."""

    def __init__(self, api_context: ApiContext) -> None:
        self._api_context = api_context
        self._log = api_context.log
        self._machine = api_context.machine
        self.multiplexer = Multiplexer(
            self._log, self._machine, api_context.clock, FrameworkJobReader(), api_context.room
        )
        self.publisher = MemberPublisher(
            self.multiplexer, api_context.log, api_context.machine, api_context.in_flight, api_context.clock
        )
        self.consumers = Consumers(self.multiplexer, api_context.log, api_context.machine, api_context.clock)
        self._stored = api_context.stored_sessions
        self.passwords = PasswordAuthenticator(api_context)
        self.identities = JwtAndCertificateLogins(api_context)
        self.shares = VhostCallLimiter(api_context.machine)
        self._has_identities = api_context.tokens is not None or api_context.certificates is not None
        self._cluster_id = api_context.cluster_id
        self._has_audit_log = api_context.has_audit_log

    async def find_caller(self, call: Call) -> Caller:
        """Authenticate a call by its token or, over REST, by its password, and return the caller in its virtual host.

        An unknown token costs a read barrier. Concurrent calls share a barrier, so a flood of invalid tokens costs the
        leader little.

        Raises:
            CallError: UNAUTHENTICATED if the token is missing or invalid, or UNAVAILABLE if the session store does not
                respond (S-3). NOT_FOUND as in `enter_vhost`.
        """
        token = call.token()
        caller = (token and self._machine().caller_of(*token)) or await self._authenticate(call, token)
        if caller is None:
            raise no_session(self._cluster_id)
        if self._has_identities:
            call.login = self._machine().login_of(caller.consumer)
        vhost = call.headers.get(VHOST_KEY)
        return caller if vhost is None else await self.enter_vhost(call, caller, unquote(vhost))

    async def _authenticate(self, call: Call, token: Token | None) -> Caller | None:
        """Authenticate a call that has no token, or whose token matches no session in the local state."""
        if self.identities.should_treat_as_jwt(secret := call.secret()):
            return await self.identities.find_caller(call, secret)
        if token is not None:
            if (caller := await self._look_up_caller(*token)) is not None:
                return caller
            await self.catch_up(call)
            return await self._look_up_caller(*token)
        if isinstance(call.context, HttpContext) and call.context.password is not None:
            return await self.passwords.find_caller(call, *call.context.password)
        return None

    async def enter_vhost(self, call: Call, caller: Caller, name: str) -> Caller:
        """Return the caller, scoped to the named virtual host.

        Raises:
            CallError: NOT_FOUND if it does not exist, and likewise if the user has no role in it (V-3).
        """
        if (entered := self._try_enter_vhost(caller, name)) is None:
            await self.catch_up(call)
            if (entered := self._try_enter_vhost(caller, name)) is None:
                raise vhost_not_found(name)
        return entered

    def _try_enter_vhost(self, caller: Caller, name: str) -> Caller | None:
        machine, number = self._machine(), self._api_context.find_vhost(name)
        if number is None:
            return None
        denied = machine.decide(caller, Connect(number, is_call=True)) if number else machine.authenticate(caller)
        if denied and denied.reason is Reason.UNAUTHENTICATED:
            raise no_session(self._cluster_id)
        return None if denied else caller.in_vhost(number)

    async def read_vhost(self, call: Call) -> VhostReads:
        """Catch up with the leader, check that the session is valid, and return the caller's virtual host."""
        return await self.catch_up_and_authorize(call, HAVE_SESSION)

    async def _look_up_caller(self, token_hash: bytes, user: str | None) -> Caller | None:
        caller = self._machine().caller_of(token_hash, user)
        if caller is None and self._stored is not None:
            caller = await self._stored.caller_of(token_hash, user)
        return caller

    async def token_until_ms(self, call: Call) -> int:
        """Return the log time at which the call's token expires, or 0 if the call has a password instead."""
        token = call.token()
        if token is None:
            return 0
        until_ms = self._machine().token_until_ms(token[0])
        if not until_ms and self._stored is not None:
            until_ms = await self._stored.ends_ms(token[0])
        return until_ms

    async def authorize(self, call: Call, action: Action, names: Sequence[str] = ()) -> None:
        """Like `authorize_operation`, but take a role action instead of an operation."""
        if self._machine().decide(call.caller, operation := PerformAction(action, names)) is not None:
            await self.catch_up_and_authorize(call, operation, names)

    async def authorize_operation(self, call: Call, operation: GuardedOperation, names: Sequence[str] = ()) -> None:
        """Check that the caller may perform an operation, catching up with the leader before a denial."""
        if self._machine().decide(call.caller, operation) is not None:
            await self.catch_up_and_authorize(call, operation, names)

    async def catch_up_and_authorize(
        self, call: Call, operation: GuardedOperation, names: Sequence[str] = ()
    ) -> VhostReads:
        """After a read barrier, check a permission, and return a view of the caller's virtual host.

        The view must not be kept across an await.

        Raises:
            CallError: It is denied, or the caller's session or virtual host has just ended.
        """
        await self.catch_up(call)
        self.check_permission(call, operation, names)
        return self._machine().vhost(call.caller.vhost)

    def check_permission(self, call: Call, operation: GuardedOperation, names: Sequence[str] = ()) -> None:
        """Check a permission in the local state. If a denial names no resource, report the first of `names` (A-2)."""
        if (rejected := self._machine().decide(call.caller, operation)) is not None:
            is_unnamed = names and rejected.reason is Reason.FORBIDDEN and not rejected.subject
            raise rejection_error(Rejected(rejected.reason, names[0], rejected.values) if is_unnamed else rejected)

    async def catch_up(self, call: Call, *, note: bytes = b"") -> bytes:
        """Run a read barrier: wait until this member has applied everything committed so far.

        `note` is an optional request that is piggybacked to the leader. The leader's reply to it is returned.

        Raises:
            NoLeader: no leader confirmed in time (C-2).
        """
        if call.staged is not None:  # It has caught up before its first change.
            return b""
        return await self._log.barrier(deadline_s=call.remaining_s(), note=note)

    async def propose(self, call: Call, command: AnyCommand, scan: ScanAudit | None = None) -> AnyReply:
        """Replicate a command and return the state machine's reply, which may be a rejection.

        Raises:
            NotApplied: the command never entered the log.
            OutcomeUnknown: the command may be applied or not.
        """
        if isinstance(command, Enqueue):
            return await self.publisher.store(command, call.remaining_s())
        if call.staged is not None:
            call.staged.append(command)
            return Done()
        vhost = self._api_context.vhost_name(call.caller.vhost)
        command = fit_to_memory(self._api_context, self.multiplexer.windows, command)
        reply = await self.multiplexer.propose(command, deadline_s=call.remaining_s())
        if self._has_audit_log:
            audit_change(call, command, reply, vhost, scan)
            if type(command) is ChangeBatch:  # A caller that leaves must not cut the audit log short.
                await asyncio.shield(audit_batch(call, command, reply, vhost))
        return reply

    async def execute(self, call: Call, command: AnyCommand, scan: ScanAudit | None = None) -> AnyReply:
        """Like `propose`, but raise a rejection as an error.

        Raises:
            CallError: the command was rejected and changed nothing (G-5).
        """
        reply = await self.propose(call, command, scan)
        if isinstance(reply, Rejected):
            raise rejection_error(reply)
        return reply
