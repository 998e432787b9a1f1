"""The methods of sybline.v1.Accounts that map JWT or certificate identities to users, and explain a JWT's access."""

from collections.abc import Mapping, Sequence

from sybline.api.admin.permissions import permissions_to_proto_fields
from sybline.auth.claims import ClaimedPermissions, LoginRejectedError
from sybline.conventions.identities import KUBERNETES
from sybline.service.call import Call
from sybline.service.context import ApiContext
from sybline.service.member import MemberServices
from sybline.service.validation import check_identities, check_user_name, invalid
from sybline.state_machine.accounts.admin import SET_PASSWORD_NEEDS
from sybline.state_machine.accounts.listing import ListedUser
from sybline.state_machine.commands import ClientIdentity, SetIdentities
from sybline.state_machine.permissions.actions import Action
from sybline.state_machine.permissions.messages import PerformAction
from sybline.state_machine.replies import Rejected
from sybline.state_machine.vhosts.names import DEFAULT_VHOST
from sybline.v1 import accounts_pb2 as pb


class IdentityMethods:
    """The handlers of SetIdentities and ExplainToken."""

    def __init__(self, services: MemberServices) -> None:
        self._api_context, self._gate, self._accounts = services.api_context, services.gate, services.accounts

    async def set_identities(self, call: Call, request: pb.SetIdentitiesRequest) -> bytes:
        """Replace the external identities (issuer and subject) that may log in as a user (J-1)."""
        check_user_name(request.username)
        command = SetIdentities(call.caller, request.username, read_identities(self._api_context, request.identities))
        if request.username == call.caller.user:  # A stolen session must not suffice to take over the account.
            own = (await self._gate.read_vhost(call)).user(request.username)
            if own is None or not {*command.identities} <= {*own.identities}:
                raise invalid("username", "a user cannot add an identity to itself; let another administrator do it")
        await self._accounts.change_user(call, command, *SET_PASSWORD_NEEDS)
        return b""

    async def explain_token(self, call: Call, request: pb.ExplainTokenRequest) -> bytes:
        """Return the permissions that a token would get, or why it is rejected."""
        await self._gate.catch_up_and_authorize(call, PerformAction(Action.LIST_ACCOUNTS))
        try:
            token = await self._gate.identities.read_token(request.token)
        except LoginRejectedError as error:
            return pb.ExplainTokenResponse(reason=str(error)).SerializeToString()
        left_ms = max(0, token.expires_at_ms - self._api_context.clock.wall_ms())
        response = pb.ExplainTokenResponse(identity=identity_to_proto(token.identity), expires_in_ms=left_ms)
        machine, login = self._api_context.machine(), self._gate.identities.to_verified_login(token)
        found = machine.preview_login(login)
        rejected = machine.check_login(login, needs_permissions=True)
        response.accepted, response.reason = (True, "") if rejected is None else (False, rejected.subject)
        if rejected is not None and (comparison := self._gate.identities.describe_actual_and_expected_claims(token)):
            response.reason += f": {comparison}"
        if not isinstance(found, Rejected):
            self._add_permissions(response, found, token.claimed)
        return response.SerializeToString()

    def _add_permissions(
        self,
        response: pb.ExplainTokenResponse,
        found: Mapping[int, tuple[ListedUser, list[str]]],
        claimed: ClaimedPermissions | None,
    ) -> None:
        user, names = found[DEFAULT_VHOST][0], self._api_context.vhost_names()
        response.username = user.name
        response.tags.extend(each for each in user.tags if each not in user.inactive_tags)
        for number in sorted(found, key=names.__getitem__):
            there, allowed = found[number]
            if allowed or there.roles or there.permissions.expressions:
                response.vhosts.add(
                    vhost=names[number],
                    roles=there.roles,
                    allowed=allowed,
                    **permissions_to_proto_fields(there.permissions),
                )
        if claimed is not None and user.identities:  # A bound subject has only the permissions of its user.
            response.ignored.extend((*claimed.used, *claimed.ignored, *(each.value for each in claimed.roles)))
        elif claimed is not None:
            response.scopes.extend(claimed.used)
            response.ignored.extend((*claimed.ignored, *self._gate.identities.list_unresolved_groups(claimed)))


def identity_to_proto(identity: ClientIdentity) -> pb.Identity:
    """Convert an identity to protobuf."""
    return pb.Identity(issuer=identity.issuer, subject=identity.subject)


def read_identities(api_context: ApiContext, given: Sequence[pb.Identity]) -> tuple[ClientIdentity, ...]:
    """Validate the identities in a request."""
    trusted = () if api_context.tokens is None else api_context.tokens.issuers
    default = next((each.keys.name for each in trusted if each.keys.name != KUBERNETES), "")
    identities = tuple(ClientIdentity(each.issuer or default, each.subject) for each in given)
    check_identities(identities)
    return identities
