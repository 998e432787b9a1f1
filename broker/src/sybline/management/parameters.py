"""Runtime parameters, which are read-only views. RabbitMQ stores limits and operator policies as parameters."""

from starlette.responses import Response

from sybline.management.context import Json, ManagementRequest, collect_from_vhosts
from sybline.management.policies import find_policies, policy_to_json
from sybline.management.responses import respond_with_items
from sybline.management.vhosts import limits_to_json
from sybline.state_machine.permissions.privileges import USE_POLICY_ROUTES


async def list_parameters(request: ManagementRequest) -> Response:
    """List the runtime parameters of one component or of all. Unsupported components, such as shovels, have none."""
    request.check_tag(USE_POLICY_ROUTES)
    found = await collect_from_vhosts(await request.list_vhost_scopes(), _find_parameters)
    return await respond_with_items(request, [each for _, each in found])


async def _find_parameters(scope: ManagementRequest) -> list[Json]:
    found: list[tuple[str, str, Json]] = [("vhost-limits", "limits", limits_to_json(scope))]
    for policy in await find_policies(scope, is_operator=True):
        value = {field: each for field, each in policy_to_json(scope, policy).items() if field not in ("vhost", "name")}
        found.append(("operator_policy", policy.name, value))
    return [
        {"vhost": scope.vhost, "component": component, "name": name, "value": value}
        for component, name, value in found
        if value and scope.path.get("component", component) == component
    ]


async def list_global_parameters(request: ManagementRequest) -> Response:
    """List the global parameters. The only one is `cluster_name`."""
    return await respond_with_items(request, [{"name": "cluster_name", "value": request.api_context.cluster_id}])
