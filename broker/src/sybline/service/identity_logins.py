"""Logins by JWT and by client certificate, for all adapters (ADR-0033).

A rejected client gets one error whatever the cause, and the member's log has the cause. Failures are not throttled,
because a signature cannot be guessed.
"""

from collections.abc import Iterator
from typing import TYPE_CHECKING, Final, NamedTuple

from sybline import limits
from sybline.auth.claims import ClaimedPermissions, KeysUnavailableError, LoginRejectedError
from sybline.auth.tokens import hash_token, new_consumer_id
from sybline.conventions.identities import is_jwt
from sybline.service.call import Call
from sybline.service.context import ApiContext
from sybline.service.error_mapping import rejection_error
from sybline.service.errors import CallError, call_error
from sybline.service.growth import admit_session
from sybline.state_machine.commands import (
    Caller,
    CloseSession,
    ConnectionInfo,
    OpenIdentitySession,
    TokenPermissions,
    VerifiedLogin,
)
from sybline.state_machine.reads.accounts import NO_PERMISSION
from sybline.state_machine.replies import Reason, Rejected, SessionOpened
from sybline.util.rate_limited_warnings import RateLimitedWarnings

if TYPE_CHECKING:
    from sybline.auth.issuers import VerifiedToken

_REJECTED: Final = "the token or certificate was not accepted; the member's log has the cause"
_LOGGED_CAUSES_MAX: Final = 100  # In each interval of `RateLimitedWarnings`.
_FOREVER_MS: Final = limits.TTL_MS_MAX


class VerifiedIdentity(NamedTuple):
    """A verified token or certificate."""

    login: VerifiedLogin
    outlives_token: bool = False  # See `TrustedIssuer`.
    comparison: str = ""  # See `ClaimedPermissions`.


class JwtAndCertificateLogins:
    """Authenticates JWTs and certificates.

    Unless stated otherwise, a method raises CallError if the client is rejected.
    """

    def __init__(self, api_context: ApiContext) -> None:
        self._api_context = api_context
        self._log = api_context.log
        self._machine = api_context.machine
        self._warnings = RateLimitedWarnings(lines_max=_LOGGED_CAUSES_MAX)
        self._mapping_warnings = RateLimitedWarnings()

    def should_treat_as_jwt(self, secret: str) -> bool:
        """Return whether to treat a secret as a JWT. With no issuer configured, it is always a password."""
        return self._api_context.tokens is not None and is_jwt(secret)

    # --- verification ---
    async def verify_token(self, call: Call, token: str) -> VerifiedIdentity:
        """Verify a JWT, and check that its subject may log in."""
        return await self._authorize_token(call, await self._verify(call, token))

    async def _verify(self, call: Call, token: str) -> "VerifiedToken":
        try:
            return await self.read_token(token)
        except LoginRejectedError as error:
            raise self._reject(call, error) from None

    async def read_token(self, token: str) -> "VerifiedToken":
        """Return the verified content of a JWT, or raise LoginRejectedError."""
        if self._api_context.tokens is None:
            raise LoginRejectedError("this member trusts no token issuer: set oidc.issuer or service_accounts.audience")
        return await self._api_context.tokens.verify(token.strip())

    async def _authorize_token(self, call: Call, token: "VerifiedToken") -> VerifiedIdentity:
        if token.claimed is not None and any(each.vhost for each in token.claimed.roles):
            await self._log.barrier(deadline_s=call.remaining_s())  # The virtual host may have just been created.
        if token.claimed is not None and token.claimed.roles:
            for each in self.list_unresolved_groups(
                token.claimed
            ):  # `config check` cannot know which roles will exist.
                self._mapping_warnings.warn("role_mapping_ignored", address=call.source(), reason=f"oidc.roles: {each}")
        return await self._authorize_login(
            call,
            VerifiedIdentity(
                self.to_verified_login(token),
                token.issuer.outlives_token,
                self.describe_actual_and_expected_claims(token),
            ),
        )

    def describe_actual_and_expected_claims(self, token: "VerifiedToken") -> str:
        """Describe a JWT's actual and expected permission claims, for diagnostics. This never raises.

        Return "" if the token's permissions do not come from its claims, as when its identity is mapped to a user.
        """
        if (claimed := token.claimed) is None or self._machine().is_bound(token.identity):
            return ""
        return "; ".join((claimed.comparison, *(self.list_unresolved_groups(claimed) if claimed.roles else ())))

    def list_unresolved_groups(self, claimed: ClaimedPermissions) -> Iterator[str]:
        """Yield the groups of a token whose role or virtual host does not exist. This raises nothing."""
        roles = self._machine().role_names()
        for each in claimed.roles:
            if each.role not in roles:
                yield f"{each.value} (there is no role {each.role})"
            elif self._api_context.find_vhost(each.vhost) is None:
                yield f"{each.value} (there is no virtual host {each.vhost})"

    def to_verified_login(self, token: "VerifiedToken") -> VerifiedLogin:
        """Return the fields of a token that are stored in the replicated log. This never raises."""
        context, permissions = self._api_context, None
        if (claimed := token.claimed) is not None:
            found = ((context.find_vhost(each.vhost), each.role) for each in claimed.roles)
            roles = tuple((vhost, role) for vhost, role in found if vhost is not None)
            permissions = TokenPermissions(claimed.account, claimed.scopes, claimed.tags, roles, context.default_vhost)
        return VerifiedLogin(token.identity, token.expires_at_ms, permissions)

    async def verify_certificate(self, call: Call, pem: bytes) -> VerifiedIdentity:
        """Return the identity in a TLS client certificate. `pem` is b"" if the client sent none."""
        try:
            if self._api_context.certificates is None:
                raise LoginRejectedError("client certificate login is disabled: set tls.client_login")
            if not pem:
                raise LoginRejectedError(
                    "no client certificate was received; "
                    "the grpcio engine requests one only with tls.client_auth: required"
                )
            login = self._api_context.certificates.read(pem)
            if login.expires_at_ms <= self._api_context.clock.wall_ms():  # A connection may be older than that.
                raise LoginRejectedError(f"the certificate of {login.identity.subject!a} has expired")
        except LoginRejectedError as error:
            raise self._reject(call, error) from None
        return await self._authorize_login(call, VerifiedIdentity(login))

    async def _authorize_login(
        self, call: Call, proof: VerifiedIdentity, *, needs_permissions: bool = False
    ) -> VerifiedIdentity:
        """Return `proof` if its identity may log in, and otherwise raise CallError.

        A valid signature is not enough: the issuer also signs tokens for other applications, whose clients must not
        exhaust the session limit.
        """
        if self._machine().check_login(proof.login, needs_permissions=needs_permissions) is not None:
            await self._log.barrier(deadline_s=call.remaining_s())
            if (rejected := self._machine().check_login(proof.login, needs_permissions=needs_permissions)) is not None:
                raise self.report_rejected_login(call, proof, rejected)
        return proof

    # --- sessions ---
    async def find_caller(self, call: Call, token: str) -> Caller:
        """Authenticate a call that carries a JWT. All calls with one JWT share a session, which the first one opens."""
        verified = await self._verify(call, token)
        # No client can send a token with this hash, so every call is verified, and notices a withdrawn key.
        token_hash = b"jwt" + hash_token(token.strip())
        call.session_token = token_hash, None
        caller = self._machine().caller_of(token_hash, None)
        return caller or await self.open_session(
            call, await self._authorize_token(call, verified), token_hash, token_hash
        )

    async def open_session(
        self, call: Call, proof: VerifiedIdentity, token_hash: bytes, resume_token_hash: bytes
    ) -> Caller:
        """Open a session for a verified identity, or renew the session of `resume_token_hash` (J-4)."""
        try:
            await self._authorize_login(
                call, proof, needs_permissions=True
            )  # For a connection, its virtual host decides that.
        except CallError:
            await self._end_session_without_permissions(call, proof, resume_token_hash)
            raise
        token_ms, left_ms = self._api_context.settings.token_ms(), self._remaining_validity_ms(proof)
        command = OpenIdentitySession(proof.login, left_ms, token_hash, new_consumer_id(), token_ms, resume_token_hash)
        return await self._propose(call, proof, command)

    async def _end_session_without_permissions(self, call: Call, proof: VerifiedIdentity, token_hash: bytes) -> None:
        """End a session whose renewal token has no permissions, so that it does not keep its old ones."""
        caller = self._machine().caller_of(token_hash, None)
        login = None if caller is None else self._machine().login_of(caller.consumer)
        if caller is not None and login is not None and login.identity == proof.login.identity:
            await self._log.propose(CloseSession(caller), deadline_s=call.remaining_s())

    def build_open_session_command(
        self, proof: VerifiedIdentity, info: ConnectionInfo, vhost: int, consumer: bytes, own: bytes
    ) -> OpenIdentitySession:
        """Return the command that opens a connection's session. `own` is stored in place of a token hash."""
        valid_ms = _FOREVER_MS if proof.outlives_token else self._remaining_validity_ms(proof)
        return OpenIdentitySession(proof.login, valid_ms, own, consumer, _FOREVER_MS, b"", info, vhost)

    async def renew_connection_token(self, call: Call, token: str, own: bytes) -> VerifiedIdentity:
        """Give the caller's connection the expiry and the permissions of a newer JWT of its subject (J-4)."""
        proof = await self.verify_token(call, token)
        valid_ms = _FOREVER_MS if proof.outlives_token else self._remaining_validity_ms(proof)
        await self._propose(call, proof, OpenIdentitySession(proof.login, valid_ms, own, b"", _FOREVER_MS, own))
        return proof

    def has_expired(self, proof: VerifiedIdentity) -> bool:
        """Return whether a connection's token or certificate has expired."""
        return not (proof.outlives_token or self._remaining_validity_ms(proof))

    def _remaining_validity_ms(self, proof: VerifiedIdentity) -> int:
        return max(0, min(_FOREVER_MS, proof.login.expires_at_ms - self._api_context.clock.wall_ms()))

    async def _propose(self, call: Call, proof: VerifiedIdentity, command: OpenIdentitySession) -> Caller:
        admit_session(self._api_context, command)
        reply = await self._log.propose(command, deadline_s=call.remaining_s())
        if isinstance(reply, Rejected):
            raise self.report_rejected_login(call, proof, reply)
        assert isinstance(reply, SessionOpened)
        if (caller := self._machine().session_caller(reply.consumer)) is None:
            raise self.report_rejected_login(
                call, proof, Rejected(Reason.INVALID_LOGIN, "the session ended immediately after the login")
            )
        return caller

    # --- rejections ---
    def report_rejected_login(self, call: Call, proof: VerifiedIdentity, rejected: Rejected) -> CallError:
        """Log why the state machine has rejected a login, and return the error for the client."""
        if rejected.reason not in (Reason.INVALID_LOGIN, Reason.VHOST_NOT_FOUND):
            return rejection_error(rejected)
        identity, why = proof.login.identity, rejected.subject or "it has no scope or role in the virtual host"
        if proof.comparison and (rejected == NO_PERMISSION or not rejected.subject):
            why += f": {proof.comparison}"
        return self._reject(call, LoginRejectedError(f"{identity.subject!a} of {identity.issuer}: {why}"))

    def report_token_like_password(self, call: Call, username: str, secret: str) -> None:
        """Log a rejected password that may have been meant as a token. This raises nothing."""
        scheme, _, rest = secret.strip().partition(" ")
        if scheme.lower() == "bearer" and self.should_treat_as_jwt(rest):
            why = 'the password is a JWT with "Bearer " in front; send the token alone'
        elif self._api_context.tokens is not None and self._machine().credential(username) is None:
            why = "there is no such user, and the password is not a JWT; an opaque token cannot be verified"
        else:
            return
        self._warnings.warn("login_rejected", address=call.source(), reason=why)

    def _reject(self, call: Call, error: LoginRejectedError) -> CallError:
        self._warnings.warn("login_rejected", address=call.source(), reason=str(error))
        self._api_context.metrics.login_failed()
        if isinstance(error, KeysUnavailableError):
            return call_error(
                "UNAVAILABLE", "this member cannot verify tokens now", reason="NOT_APPLIED", retry_after_s=1.0
            )
        return call_error("UNAUTHENTICATED", _REJECTED, reason="INVALID_LOGIN")
