"""The settings and the limits of virtual hosts."""

from collections.abc import Mapping
from typing import Final

import msgspec
from starlette.responses import Response

from sybline import limits
from sybline.management.bodies import Tags, read_body, read_tags
from sybline.management.context import Json, ManagementRequest
from sybline.management.errors import ManagementError
from sybline.management.responses import respond_to_change, respond_with_items
from sybline.service.errors import TrustedText
from sybline.state_machine.accounts.expressions import EVERYTHING
from sybline.state_machine.commands import Expressions, VhostSettings
from sybline.state_machine.permissions.actions import ADMINISTRATOR, Action
from sybline.state_machine.permissions.privileges import ACT_AS_ROOT

_LIMITS: Final = {"max-connections": "max_connections", "max-queues": "max_queues"}


class VhostBody(msgspec.Struct, kw_only=True):
    """The JSON body that creates or updates a virtual host. As in RabbitMQ, it leaves the limits unchanged."""

    description: str | None = None
    tags: Tags = None
    default_queue_type: str | None = None
    tracing: bool = False


class _LimitBody(msgspec.Struct):
    value: int


def vhost_to_json(request: ManagementRequest) -> Json:
    """Return the settings of the request's virtual host."""
    settings = request.names.settings
    metadata = {
        "description": settings.description,
        "tags": settings.tags,
        "default_queue_type": settings.default_queue_type or "classic",
    }
    return {"name": request.vhost, **metadata, "metadata": metadata}


async def set_vhost(request: ManagementRequest, name: str, body: VhostBody) -> bool:
    """Create a virtual host or change its settings, and return whether it is new."""
    if body.tracing:
        raise ManagementError(400, "Sybline does not trace messages; set tracing to false")
    await request.authorize(Action.MANAGE_CLUSTER)
    async with request.context.changing_vhosts:
        await request.catch_up()
        number = request.api_context.find_vhost(name) if name else None
        settings = msgspec.structs.replace(
            VhostSettings() if number is None else request.machine.vhost(number).settings,
            description=body.description or "",
            tags=read_tags(body.tags),
            default_queue_type="" if body.default_queue_type == "undefined" else body.default_queue_type or "",
        )
        max_share = None if number is None else request.machine.vhost(number).max_share
        await request.vhosts.put_vhost(request.call, name, settings, max_share)
    return number is None


async def put_vhost(request: ManagementRequest) -> Response:
    """Create or change a virtual host. As in RabbitMQ, an administrator gets all permissions in a new one."""
    name, user = request.path["name"], request.user
    is_created = await set_vhost(request, name, await read_body(request, VhostBody))
    is_stored = request.machine.credential(user) is not None  # Otherwise only the scopes of its token count.
    if is_created and is_stored and request.machine.has_tag(user, ADMINISTRATOR) and not request.may(ACT_AS_ROOT):
        inside = await request.enter_vhost(name)
        await request.permissions.set_permissions(inside.call, user, Expressions(EVERYTHING, EVERYTHING, EVERYTHING))
    return respond_to_change(is_created=is_created)


async def delete_vhost(request: ManagementRequest) -> Response:
    """Delete a virtual host with everything in it."""
    await request.vhosts.delete_vhost(request.call, request.vhost)
    await request.permissions.delete_unused_roles(request.call)
    return respond_to_change()


# --- limits ---
def limits_to_json(request: ManagementRequest) -> dict[str, int]:
    """Return the limits of the request's virtual host that are set."""
    settings = request.names.settings
    return {name: value for name, field in _LIMITS.items() if (value := getattr(settings, field)) is not None}


async def list_limits(request: ManagementRequest) -> Response:
    """List the virtual hosts that have limits."""
    shown = [
        {"vhost": each.vhost, "value": limits_to_json(each)}
        for each in await request.list_vhost_scopes(are_monitored=True)
    ]
    return await respond_with_items(request, [each for each in shown if each["value"]])


async def set_limits(request: ManagementRequest, values: Mapping[str, int]) -> None:
    """Set the named limits of the request's virtual host. A negative value removes that limit."""
    for name, value in values.items():
        if name not in _LIMITS:
            raise ManagementError(
                400, "there is no limit {}; the supported limits are {}", name, TrustedText(" and ".join(_LIMITS))
            )
        if value > limits.QUEUE_NUMBER_MAX:
            raise ManagementError(400, "{} must be at most {}", TrustedText(name), limits.QUEUE_NUMBER_MAX)
    await request.authorize(Action.MANAGE_CLUSTER)
    changes = {_LIMITS[name]: None if value < 0 else value for name, value in values.items()}
    async with request.context.changing_vhosts:
        await request.catch_up()
        request = await request.enter_vhost(request.vhost)  # Otherwise this would create one that was just deleted.
        settings = msgspec.structs.replace(request.names.settings, **changes)
        await request.vhosts.put_vhost(request.call, request.vhost, settings, request.names.max_share)


async def put_limit(request: ManagementRequest) -> Response:
    """Set one limit."""
    await set_limits(request, {request.path["limit"]: (await read_body(request, _LimitBody)).value})
    return respond_to_change()


async def delete_limit(request: ManagementRequest) -> Response:
    """Remove one limit."""
    await set_limits(request, {request.path["limit"]: -1})
    return respond_to_change()
