"""Policies and operator policies."""

import json
from typing import Annotated, Final

import msgspec
from starlette.responses import Response

from sybline.management.bodies import Table, read_body, read_table
from sybline.management.context import Json, ManagementRequest, collect_from_vhosts
from sybline.management.errors import not_found
from sybline.management.responses import respond, respond_to_change, respond_with_list
from sybline.state_machine.commands import Policy
from sybline.state_machine.permissions.privileges import SEE_POLICIES, USE_ADMIN_ROUTES, USE_POLICY_ROUTES

KINDS: Final = ("policies", "operator-policies")  # The first segment of the path.


class PolicyBody(msgspec.Struct, kw_only=True):
    """The JSON body of a request that creates or replaces a policy."""

    pattern: str
    definition: Table
    priority: Annotated[int, msgspec.Meta(ge=-(1 << 31), lt=1 << 31)] = 0
    apply_to: str = msgspec.field(default="all", name="apply-to")

    def build(self, name: str, *, is_operator: bool) -> Policy:
        """Build the policy with this name from the request body."""
        definition = json.dumps(read_table(self.definition, "the keys of the definition"))
        return Policy(name, self.pattern, definition, self.apply_to or "all", self.priority, is_operator)


def _is_operator_policy_route(request: ManagementRequest) -> bool:
    return bool(request.http.scope["path"].startswith(f"/api/{KINDS[1]}"))


def policy_to_json(request: ManagementRequest, policy: Policy) -> Json:
    """Return a policy in RabbitMQ's JSON format."""
    return {
        "vhost": request.vhost,
        "name": policy.name,
        "pattern": policy.pattern,
        "apply-to": policy.apply_to,
        "definition": json.loads(policy.definition),
        "priority": policy.priority,
    }


async def find_policies(request: ManagementRequest, *, is_operator: bool) -> list[Policy]:
    """Return either the policies or the operator policies, if the user may see them."""
    found = await request.filter_in_batches(request.names.policies(), lambda each: each.is_operator == is_operator)
    return found if request.may(SEE_POLICIES) else []


async def list_policies(request: ManagementRequest) -> Response:
    """List the policies or the operator policies, depending on the path."""
    is_operator = _is_operator_policy_route(request)
    found = await collect_from_vhosts(
        await request.list_vhost_scopes(), lambda scope: find_policies(scope, is_operator=is_operator)
    )
    return await respond_with_list(request, found, lambda each: policy_to_json(*each))


async def _find_policy_in_path(request: ManagementRequest) -> Policy:
    request.check_tag(USE_ADMIN_ROUTES if _is_operator_policy_route(request) else USE_POLICY_ROUTES)
    wanted = request.path["policy"], _is_operator_policy_route(request)
    for policy in await request.vhosts.list_policies(request.call):
        if (policy.name, policy.is_operator) == wanted:
            return policy
    raise not_found("policy", request.path["policy"])


async def get_policy(request: ManagementRequest) -> Response:
    """Return one policy."""
    return respond(request, policy_to_json(request, await _find_policy_in_path(request)))


async def put_policy(request: ManagementRequest) -> Response:
    """Create or replace a policy."""
    policy = (await read_body(request, PolicyBody)).build(
        request.path["policy"], is_operator=_is_operator_policy_route(request)
    )
    is_created = request.names.policy(policy.name, is_operator=policy.is_operator) is None
    await request.vhosts.put_policy(request.call, policy)
    return respond_to_change(is_created=is_created)


async def delete_policy(request: ManagementRequest) -> Response:
    """Delete a policy."""
    policy = await _find_policy_in_path(request)
    await request.vhosts.delete_policy(request.call, policy.name, is_operator=policy.is_operator)
    return respond_to_change()
