"""Warns that a change concerns an object which a controller, such as the operator, manages and will restore.

The command line and the console pass every call through `ManagedObjects.warnings_for`, so no command needs to know.
"""

from collections.abc import Awaitable, Callable, Iterator, Mapping
from typing import Any, Final, NamedTuple

import grpc

from sybline import limits
from sybline.client.listing import list_all
from sybline.conventions.claims import BindingKey, ClaimKind, build_claim
from sybline.conventions.role_names import per_user_role_name
from sybline.v1 import accounts_pb2, queues_pb2, vhosts_pb2

Call = Callable[[str, Any, bool], Awaitable[Any]]  # The last argument selects the default virtual host.
_QUEUE: Final = "queue"
_USER: Final = "user"
_DISABLING_ROLE: Final = "DENY"  # The operator leaves a disabled user disabled.
_SINGLE_LOOKUPS_MAX: Final = 5  # A command that changes more queues lists them all once.
_OF_QUEUES: Final = ("DefineQueue", "ConfigureQueue", "DeleteQueue", "BindQueue", "UnbindQueue")
_OF_USERS: Final = (
    "SetPassword",
    "DeleteUser",
    "AssignRole",
    "UnassignRole",
    "ChangeRoles",
    "SetUserTags",
    "SetIdentities",
    "SetPermissions",
    "ClearPermissions",
    "SetTopicPermissions",
    "ClearTopicPermissions",
)


class _Target(NamedTuple):
    kind: str
    name: str
    optional: str = ""  # The field without which the resource leaves this change alone.


def _list_targets(request: Any) -> Iterator[_Target]:
    """Yield the objects whose definitions a request changes."""
    method = request.DESCRIPTOR.name.removesuffix("Request")
    if method == "ApplyChanges" and not request.dry_run:
        for change in request.changes:
            for _, inner in change.ListFields():
                yield from _list_targets(inner)
    elif method == "ConfigureQueue" and [field.name for field, _ in request.options.ListFields()] == ["paused"]:
        yield _Target(_QUEUE, request.name, "`paused`")
    elif method == "ConfigureQueue" and not request.options.ListFields():
        return  # A resource takes away neither a dead-letter queue nor the job defaults.
    elif method == "SetQueueAccess":
        yield _Target(_QUEUE, request.name, "that access list")
    elif method in _OF_QUEUES and (method != "DefineQueue" or request.replace):
        yield _Target(_QUEUE, request.name)
    elif method in _OF_USERS and getattr(request, "role", "") != _DISABLING_ROLE:
        yield _Target(_USER, request.username)
    elif method == "PutRole" and request.name.startswith(prefix := per_user_role_name("")):
        yield _Target(_USER, request.name.removeprefix(prefix).partition("/")[0])
    elif method in ("UpdateExchange", "DeleteExchange"):
        yield _Target(ClaimKind.EXCHANGE, request.name)
    elif method in ("PutVhost", "DeleteVhost"):
        yield _Target(ClaimKind.VHOST, request.name)
    elif method in ("PutPolicy", "DeletePolicy"):
        policy = request.policy if method == "PutPolicy" else request
        yield _Target(ClaimKind.OPERATOR_POLICY if policy.operator else ClaimKind.POLICY, policy.name)
    elif method == "Unbind":
        try:
            yield _Target(ClaimKind.BINDING, str(BindingKey.from_binding(request)))
        except ValueError, RecursionError:
            return  # The member rejects these arguments, and says why.


class ManagedObjects:
    """Finds the owners of the objects in one virtual host. It remembers them, so it serves one command."""

    def __init__(self, call: Call) -> None:
        self._call = call
        self._listed: dict[str, Mapping[str, str]] = {}  # The owners' names, by kind and name.
        self._queue_lookups = 0

    async def warnings_for(self, request: Any) -> list[str]:
        """Return what to tell the user if the request succeeds. Call this first, because a deletion drops the owner."""
        owned = [(target, owner) for target in _list_targets(request) if (owner := await self._owner_of(target))]
        return [_describe(await self._add_condition(target), owner) for target, owner in owned]

    async def _add_condition(self, target: _Target) -> _Target:
        """A resource leaves the options of a dead-letter queue alone unless it has a field for it."""
        name = target.name.removesuffix(limits.DEAD_LETTER_SUFFIX)
        if target.kind != _QUEUE or target.optional or name == target.name:
            return target
        try:
            source = (await self._call("Queues.GetQueue", queues_pb2.GetQueueRequest(name=name), False)).queue
        except grpc.aio.AioRpcError:  # Only its name looks like that of a dead-letter queue.
            return target
        field = "`deadLetterQueue`" if source.HasField("job_defaults") else "`deadLetters`"
        return target._replace(optional=field) if source.dead_letter_queue == target.name else target

    async def _owner_of(self, target: _Target) -> str:
        try:
            if target.kind == _QUEUE and (lookups := self._queue_lookups) < _SINGLE_LOOKUPS_MAX:
                self._queue_lookups = lookups + 1
                found = await self._call("Queues.GetQueue", queues_pb2.GetQueueRequest(name=target.name), False)
                return str(found.queue.owner.name)
            if target.kind not in self._listed:
                self._listed[target.kind] = {}
                self._listed[target.kind] = await self._list_owners(target.kind)
        except grpc.aio.AioRpcError:
            # The object is missing, or the user may not see owners. The change may still work.
            return ""
        is_claimed = isinstance(target.kind, ClaimKind)
        return self._listed[target.kind].get(build_claim(target.kind, target.name) if is_claimed else target.name, "")

    async def _list_owners(self, kind: str) -> dict[str, str]:
        service, messages, noun = {
            _QUEUE: ("Queues", queues_pb2, "Queues"),
            _USER: ("Accounts", accounts_pb2, "Users"),
        }.get(kind, ("Vhosts", vhosts_pb2, "Claims"))
        found = await list_all(
            lambda method, request: self._call(method, request, kind in (_USER, ClaimKind.VHOST)),
            f"{service}.List{noun}",
            getattr(messages, f"List{noun}Request")(),
            getattr(messages, f"List{noun}Response")(),
        )
        return {each.name: each.owner.name for each in getattr(found, noun.lower())}


def _describe(target: _Target, owner: str) -> str:
    subject = "this binding" if target.kind == ClaimKind.BINDING else f"{target.kind.replace('-', ' ')} {target.name}"
    if not owner.startswith("Sybline"):
        return f"{subject} is managed by {owner}, which may undo this change"
    condition = f"if that resource sets {target.optional}" if target.optional else "unless you make it in that resource"
    return f"{subject} is managed by {owner}: the operator will undo this change {condition}"
