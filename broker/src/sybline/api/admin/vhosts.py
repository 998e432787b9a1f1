"""The methods of sybline.v1.Vhosts: virtual hosts, policies, and the ownership claims of controllers."""

from sybline.api.admin.owned import read_owner
from sybline.api.admin.paging import fit_page, paginate_names
from sybline.api.admin.removals import encode_delete_response
from sybline.service.call import Call
from sybline.service.context import ApiContext
from sybline.service.gate import Gate
from sybline.service.validation import check_known_fields, check_metadata_size, invalid
from sybline.service.vhosts import VhostOperations
from sybline.state_machine.commands import Policy, SetClaim, VhostSettings
from sybline.state_machine.permissions.privileges import SEE_POLICIES
from sybline.state_machine.permissions.topology import ManageAllQueues
from sybline.state_machine.replies import Done
from sybline.state_machine.vhosts.names import DEFAULT_VHOST
from sybline.v1 import vhosts_pb2 as pb


class VhostAdministration:
    """The handlers for virtual hosts, policies and claims."""

    def __init__(self, api_context: ApiContext, gate: Gate) -> None:
        self._machine = api_context.machine
        self._gate, self._room = gate, api_context.room
        self._operations = VhostOperations(api_context, gate)

    async def list_vhosts(self, call: Call, _: pb.ListVhostsRequest) -> bytes:
        """Return the virtual hosts that the caller may access."""
        await self._gate.catch_up(call)
        visible = self._operations.list_visible(call).items()
        return pb.ListVhostsResponse(vhosts=(self._vhost_to_proto(call, *each) for each in visible)).SerializeToString()

    def _vhost_to_proto(self, call: Call, name: str, number: int) -> pb.Vhost:
        """Convert a virtual host to protobuf.

        All users see the default one, but its settings and usage need a permission.
        """
        vhost = self._machine().vhost(number)
        if not vhost.may(call.caller.user, SEE_POLICIES):
            return pb.Vhost(name=name, is_default=number == DEFAULT_VHOST)
        settings, usage = vhost.settings, vhost.usage()
        return pb.Vhost(
            name=name,
            is_default=number == DEFAULT_VHOST,
            description=settings.description,
            tags=settings.tags,
            default_queue_type=settings.default_queue_type,
            limits=vhost.limits(),
            connections=usage.connections,
            queues=usage.queues,
            bytes=usage.body_bytes,
            share=usage.share,
        )

    async def put_vhost(self, call: Call, request: pb.PutVhostRequest) -> bytes:
        """Create a virtual host, or replace its settings."""
        check_known_fields(request, "request")
        check_known_fields(request.limits, "limits")
        limits = {each.name: value for each, value in request.limits.ListFields()}
        max_share = limits.pop("max_share", None)
        settings = VhostSettings(request.description, tuple(request.tags), request.default_queue_type, **limits)
        await self._operations.put_vhost(call, request.name, settings, max_share)
        return b""

    async def delete_vhost(self, call: Call, request: pb.DeleteVhostRequest) -> bytes:
        """Delete a virtual host."""
        reply = await self._operations.delete_vhost(call, request.name)
        return encode_delete_response(pb.DeleteVhostResponse, reply)

    async def list_policies(self, call: Call, _: pb.ListPoliciesRequest) -> bytes:
        """Return the policies and the operator policies."""
        policies = await self._operations.list_policies(call)
        self._room.admit_response(
            sum([len(f"{each.name}{each.pattern}{each.definition}".encode()) for each in policies])
        )
        return pb.ListPoliciesResponse(policies=map(policy_to_proto, policies)).SerializeToString()

    async def put_policy(self, call: Call, request: pb.PutPolicyRequest) -> bytes:
        """Create or replace a policy."""
        given = request.policy
        check_known_fields(given, "policy")
        apply_to = given.apply_to.replace("-", "_") or "all"
        policy = Policy(given.name, given.pattern, given.definition, apply_to, given.priority, given.operator)
        await self._operations.put_policy(call, policy)
        return pb.PutPolicyResponse(pending=self._operations.has_pending_policies(call) or None).SerializeToString()

    async def delete_policy(self, call: Call, request: pb.DeletePolicyRequest) -> bytes:
        """Delete a policy."""
        reply = await self._operations.delete_policy(call, request.name, is_operator=request.operator)
        is_unchanged, is_pending = reply == Done(changed=False), self._operations.has_pending_policies(call)
        return pb.DeletePolicyResponse(unchanged=is_unchanged or None, pending=is_pending or None).SerializeToString()

    async def list_claims(self, call: Call, request: pb.ListClaimsRequest) -> bytes:
        """Return a page of the claims, which record the controller that owns a name."""
        claims = (await self._gate.catch_up_and_authorize(call, ManageAllQueues())).owners()
        page, following = paginate_names(sorted(claims), request.page_size, request.page_token)
        described = (pb.Claim(name=name, owner={"name": claims[name].name, "data": claims[name].data}) for name in page)
        shown, following = fit_page(((each.name, each) for each in described), following)
        return pb.ListClaimsResponse(claims=shown, next_page_token=following).SerializeToString()

    async def set_claim(self, call: Call, request: pb.SetClaimRequest) -> bytes:
        """Set the controller that owns an object name, provided that the current owner is `expected_owner` (M-7)."""
        if not request.name:
            raise invalid("name", "the name of an ownership claim cannot be empty")
        check_metadata_size((request.name,), what="name", field="name")
        check_metadata_size((request.expected_owner,), what="expected_owner", field="expected_owner")
        owner = read_owner(request.owner)
        await self._gate.authorize_operation(call, ManageAllQueues())
        await self._gate.execute(call, SetClaim(call.caller, request.name, owner, request.expected_owner))
        return b""


def policy_to_proto(policy: Policy) -> pb.Policy:
    """Convert a stored policy to its protobuf message."""
    return pb.Policy(
        name=policy.name,
        pattern=policy.pattern,
        apply_to=policy.apply_to,
        priority=policy.priority,
        definition=policy.definition,
        operator=policy.is_operator,
    )
