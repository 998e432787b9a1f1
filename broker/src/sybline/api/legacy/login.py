"""Login and LogOut.

A login returns once its session is committed to the Raft log or written to the external session store, so every member
accepts the token (S-1).
"""

from sybline import limits
from sybline.api.dispatch import OK_STATUS
from sybline.auth.tokens import hash_token, new_consumer_id, new_token
from sybline.conventions.identities import CERTIFICATE_LOGIN_KEY
from sybline.service.call import IN_LOG_KEY, TOKEN_KEY, USERNAME_KEY, Call
from sybline.service.context import ApiContext
from sybline.service.credentials import Credentials
from sybline.service.error_mapping import invalid_login, rejection_error
from sybline.service.gate import Gate, require_token
from sybline.service.identity_logins import VerifiedIdentity
from sybline.service.validation import check_credentials, read_flag
from sybline.state_machine.accounts.outside import is_external
from sybline.state_machine.commands import CloseSession, OpenSession
from sybline.state_machine.reads.accounts import Credential
from sybline.state_machine.replies import Reason, Rejected
from sybline.util.text import trim
from sybline.v1 import mq_pb2

_NO_TOKEN = b""


class SessionMethods:
    """The methods Login and LogOut."""

    def __init__(self, api_context: ApiContext, gate: Gate, credentials: Credentials) -> None:
        self._gate = gate
        self._credentials = credentials
        self._token_ms = api_context.settings.token_ms
        self._log = api_context.log
        self._machine = api_context.machine
        self._stored = api_context.stored_sessions

    async def login(self, call: Call, request: mq_pb2.Credentials) -> bytes:
        """Open a session. The response headers carry the user name and the token, and no other key (wire §3)."""
        identities = self._gate.identities
        if identities.should_treat_as_jwt(request.password):
            return await self._open_jwt_or_certificate_session(
                call, await identities.verify_token(call, request.password)
            )
        if read_flag(call.headers, CERTIFICATE_LOGIN_KEY):
            return await self._open_jwt_or_certificate_session(
                call, await identities.verify_certificate(call, call.certificate())
            )
        check_credentials(request)
        is_in_log = read_flag(call.headers, IN_LOG_KEY)
        await self._gate.catch_up(call)  # The password may have just changed.
        self._credentials.check_bootstrapped()
        for _ in range(limits.CREDENTIAL_LOOKS_MAX):
            began_ms = self._machine().next_session_start_ms()
            credential, password = await self._check_password(call, request)
            token = new_token()
            if await self._open_password_session(call, credential, began_ms, token, is_in_log=is_in_log):
                pair = ((USERNAME_KEY, credential.username), (TOKEN_KEY, token))
                await call.context.send_initial_metadata(pair)
                self._credentials.rehash_in_background(credential, password)
                return OK_STATUS
        raise invalid_login()

    async def _open_jwt_or_certificate_session(self, call: Call, proof: VerifiedIdentity) -> bytes:
        """Open or renew the session of a JWT or a certificate. Such sessions are stored in the log, never in Redis."""
        token, older = new_token(), call.headers.get(TOKEN_KEY)
        older_hash = _NO_TOKEN if older is None else hash_token(older)
        caller = await self._gate.identities.open_session(call, proof, hash_token(token), older_hash)
        await call.context.send_initial_metadata(((USERNAME_KEY, caller.account), (TOKEN_KEY, token)))
        return OK_STATUS

    async def log_out(self, call: Call, _: mq_pb2.LogOutRequest) -> bytes:
        """Revoke the session, and requeue its messages without counting a failed attempt (S-5)."""
        token_hash = require_token(call)
        if self._stored is None or not is_external(call.caller.consumer):
            await self._gate.execute(call, CloseSession(call.caller))
            return OK_STATUS
        tokens, last_ms = await self._stored.tokens_of_session(token_hash)
        # A concurrent login may still add a token.
        tokens_ms = max(last_ms - self._log.now_ms(), self._token_ms()) if last_ms else 0
        await self._gate.execute(call, CloseSession(call.caller, tokens_ms=tokens_ms))
        await self._stored.delete(tokens)
        return OK_STATUS

    async def _check_password(self, call: Call, request: mq_pb2.Credentials) -> tuple[Credential, str]:
        """Return the user's credential, and the variant of the password (such as trimmed) that matched its hash."""
        username = trim(request.username)  # User names have no whitespace, but a Secret may end with a newline.
        credential = self._credentials.credential_of(username)
        password = await self._credentials.match_password(call, username, request.password, credential)
        if credential is None or password is None:
            raise self._credentials.record_failure_for_password_variants(call, username, credential, request.password)
        self._credentials.record_success(call, username)
        return credential, password

    async def _open_password_session(
        self, call: Call, credential: Credential, began_ms: int, token: str, *, is_in_log: bool
    ) -> bool:
        """Open a session. Return False if the password has changed in the meantime and must be verified again.

        With `is_in_log`, the session is stored in the Raft log even if an external session store is configured.
        """
        older_hash = _previous_token_hash(call, credential.username)
        if self._stored is not None and not is_in_log:
            return await self._stored.open(
                credential.username, began_ms, hash_token(token), self._token_ms(), older_hash
            )
        command = OpenSession(
            credential.username,
            credential.epoch,
            hash_token(token),
            new_consumer_id(),
            self._token_ms(),
            older_hash,
        )
        reply = await self._gate.propose(call, command)
        if isinstance(reply, Rejected):
            if reply.reason is Reason.INVALID_LOGIN:
                return False
            raise rejection_error(reply)
        return True


def _previous_token_hash(call: Call, username: str) -> bytes:
    """Return the hash of the user's previous token, sent to resume its session, or b"" if there is none (S-6)."""
    if call.headers.get(USERNAME_KEY) != username:
        return _NO_TOKEN
    token = call.headers.get(TOKEN_KEY)
    return _NO_TOKEN if token is None else hash_token(token)
