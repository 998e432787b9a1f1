"""The methods of sybline.v1.Accounts for RabbitMQ-style permission patterns and topic permissions."""

from typing import Any

from msgspec import structs

from sybline.service.call import Call
from sybline.service.permissions import PermissionOperations
from sybline.service.validation import invalid
from sybline.state_machine.accounts.expressions import VhostPermissions
from sybline.state_machine.commands import Expressions
from sybline.v1 import accounts_pb2 as pb


class PermissionMethods:
    """The handlers for permission patterns and topic permissions."""

    def __init__(self, changes: PermissionOperations) -> None:
        self._changes = changes

    async def set_permissions(self, call: Call, request: pb.SetPermissionsRequest) -> bytes:
        """Replace a user's configure, write and read patterns."""
        _require_permissions_field(request)
        given = request.permissions
        expressions = Expressions(given.configure, given.write, given.read)
        await self._changes.set_permissions(call, request.username, expressions, keeps_roles=request.keep_roles)
        return b""

    async def clear_permissions(self, call: Call, request: pb.ClearPermissionsRequest) -> bytes:
        """Remove a user's configure, write and read patterns."""
        had_some = await self._changes.set_permissions(call, request.username, None, keeps_roles=request.keep_roles)
        return pb.ClearPermissionsResponse(unchanged=not had_some).SerializeToString()

    async def set_topic_permissions(self, call: Call, request: pb.SetTopicPermissionsRequest) -> bytes:
        """Replace the topic permissions of a user on an exchange."""
        _require_permissions_field(request)
        given = request.permissions
        await self._changes.set_topic_permissions(call, request.username, given.exchange, (given.write, given.read))
        return b""

    async def clear_topic_permissions(self, call: Call, request: pb.ClearTopicPermissionsRequest) -> bytes:
        """Remove the topic permissions of a user on an exchange."""
        had_some = await self._changes.set_topic_permissions(call, request.username, request.exchange, None)
        return pb.ClearTopicPermissionsResponse(unchanged=not had_some).SerializeToString()


def _require_permissions_field(request: pb.SetPermissionsRequest | pb.SetTopicPermissionsRequest) -> None:
    if not request.HasField("permissions"):
        raise invalid("permissions", "permissions is required")


def permissions_to_proto_fields(stored: VhostPermissions) -> dict[str, Any]:
    """Return the permission fields that `User` and `WhoAmIResponse` share."""
    return {
        "permissions": stored.expressions and pb.Permissions(**structs.asdict(stored.expressions)),
        "topic_permissions": [
            pb.TopicPermissions(exchange=exchange, write=each.write, read=each.read)
            for exchange, each in sorted(stored.topics.items())
        ],
    }
