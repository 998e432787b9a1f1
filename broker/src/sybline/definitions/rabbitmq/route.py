"""`POST /api/definitions` of the management API.

It converts a file and makes the same API calls as `sybline definitions import`, with the requesting user's permissions.
To avoid blocking the event loop, it converts one entry at a time, and looks up only the objects that the entry names.

Unlike that command, it follows RabbitMQ's semantics: virtual hosts, users, permissions and policies overwrite existing
ones of the same name. The response cannot list skipped entries, so the import fails at the first unsupported entry.
"""

import asyncio
from collections.abc import Iterable, Iterator
from dataclasses import replace
from functools import partial
from typing import Any, Final

import msgspec
import structlog
from starlette.responses import Response

from sybline import limits
from sybline.api.admin.vhosts import policy_to_proto
from sybline.definitions.batches import build_batch, fits_batch, is_batchable, merge_queue_changes
from sybline.definitions.changes import plan_vhost_contents
from sybline.definitions.execution import make_change
from sybline.definitions.file import FILE_BYTES_MAX
from sybline.definitions.model import Change, InvalidDefinitions
from sybline.definitions.planning import fetch_vhost_contents
from sybline.definitions.rabbitmq.export import (
    ExportReader,
    RabbitExport,
    RabbitQueue,
    RabbitTopicPermission,
    RabbitUser,
    RabbitVhost,
)
from sybline.definitions.rabbitmq.local_state import read_referenced_objects
from sybline.definitions.rabbitmq.omissions import Omission
from sybline.definitions.rabbitmq.topology import RabbitTopology
from sybline.definitions.routes import build_caller_for_request
from sybline.definitions.steps.cleanup import plan_cleanup
from sybline.definitions.steps.order import plan_steps
from sybline.documents.document import Document
from sybline.management import permissions, users, vhosts
from sybline.management.bodies import BODY_BYTES_MAX, decode, read_body, read_table
from sybline.management.context import ManagementRequest
from sybline.management.definitions import authorize_definitions
from sybline.management.errors import ManagementError
from sybline.management.responses import respond_to_change
from sybline.rest.calls import Dispatch
from sybline.service.errors import TrustedText
from sybline.util.text import escape_controls
from sybline.v1 import admin_pb2

log = structlog.get_logger(__name__)

_CONCURRENT_ENTRIES: Final = 20  # They share barriers and log entries.
_LOGGED_NOTES_MAX: Final = 100  # Of one import.
_GUEST: Final = "guest"
_CONTENTS: Final = ("parameters", "policies", "queues", "exchanges", "bindings")
_SECTIONS: Final = ("vhosts", "users", "permissions", "topic_permissions", "global_parameters", *_CONTENTS)
_File: Final = msgspec.defstruct("_File", [(name, list[msgspec.Raw] | None, None) for name in _SECTIONS])
_ADVICE: Final = "`sybline definitions import` imports the rest, and lists what it leaves out"


async def import_definitions(dispatch: Dispatch, request: ManagementRequest) -> Response:
    """Import the definitions in the body. If the path names a virtual host, import only topology and policies there."""
    await authorize_definitions(request)
    try:
        await _Import(dispatch, request).run(await _read_export(request))
    except InvalidDefinitions as error:
        raise ManagementError(400, "{}", TrustedText(escape_controls(str(error)))) from error
    return respond_to_change()


async def _read_export(request: ManagementRequest) -> RabbitExport:
    file = await read_body(request, _File, FILE_BYTES_MAX, limits.IMPORTED_VALUES_MAX)
    is_scoped = "vhost" in request.path

    def load(section: str, number: int, raw: msgspec.Raw) -> dict[str, Any]:
        if len(raw) > BODY_BYTES_MAX:
            raise InvalidDefinitions(f"{section}[{number}] exceeds the limit of {BODY_BYTES_MAX} bytes")
        entry = decode(raw, dict[str, Any], f"{section}[{number}]")
        for key in (key for key in ("arguments", "definition", "value", "sybline") if isinstance(entry.get(key), dict)):
            read_table(entry[key], f"the keys of {section}[{number}].{key}")
        if section not in ("vhosts", "users") and (is_scoped or not entry.get("vhost")):
            entry["vhost"] = request.vhost
        return {"type": "direct", **entry} if section == "exchanges" else entry

    sections = {name: getattr(file, name) or [] for name in (_CONTENTS if is_scoped else _SECTIONS)}
    reader = ExportReader("the body", Document(sections, lambda _: None), load)
    async for _ in request.context.batches(reader.read_incrementally(None)):
        pass
    return reader.export


def _to_body(user: RabbitUser) -> users.UserBody:
    return msgspec.convert(user, users.UserBody, from_attributes=True)


class _Import:
    """The state and the steps of one import request."""

    def __init__(self, dispatch: Dispatch, request: ManagementRequest) -> None:
        self._request = request
        self._call = build_caller_for_request(dispatch, request.http)
        self._logged_notes = 0

    async def run(self, export: RabbitExport) -> None:
        request, accounts, skipped = self._request, export.users, None
        if request.names.user(_GUEST) is None and any(each.name == _GUEST for each in accounts):
            # RabbitMQ admits it only from localhost, and its password is known.
            log.warning("definitions_user_skipped", username=_GUEST, advice="PUT /api/users/guest creates it")
            accounts, skipped = [each for each in accounts if each.name != _GUEST], _GUEST
        await self._reject_unsupported(export, accounts)
        for vhost in (each for each in export.vhosts if each.is_listed):
            body = msgspec.convert(vhost, vhosts.VhostBody, from_attributes=True)
            await vhosts.set_vhost(await request.enter_vhost(request.vhost), vhost.name, body)
        await self._set_users(each for each in accounts if each.name != request.user)
        for vhost in (each for each in export.vhosts if each.name):
            await self._set_permissions(vhost, skipped)
            await self._add_contents(vhost)
            if vhost.limits:  # They come last, because a virtual host may have more queues than its limit.
                values = decode(msgspec.json.encode(vhost.limits), dict[str, int], "the value of vhost-limits")
                await vhosts.set_limits(await request.enter_vhost(vhost.name), values)
        await self._set_users(each for each in accounts if each.name == request.user)  # This may end the session.

    async def _reject_unsupported(self, export: RabbitExport, accounts: list[RabbitUser]) -> None:
        """Reject an export that uses unsupported features, before anything is changed."""
        self._raise_or_log_omissions(
            (*export.omissions, *(each for vhost in export.vhosts for each in vhost.omissions))
        )
        for user in await self._request.filter_in_batches(accounts, lambda each: each.limits):
            raise InvalidDefinitions(
                f"Sybline does not support per-user limits, such as those of {user.name}; {_ADVICE}"
            )
        await self._request.filter_in_batches(accounts, lambda each: _to_body(each).check(each.name))

    def _raise_or_log_omissions(self, omissions: Iterable[Omission]) -> None:
        for each in omissions:
            if each.fault:
                text = escape_controls(f"{each.item}: {each.reason}; {_ADVICE}")
                raise ManagementError(404 if each.fault == "missing" else 400, "{}", TrustedText(text))
            self._logged_notes += 1
            if self._logged_notes <= _LOGGED_NOTES_MAX:
                log.warning("definitions_import_note", item=each.item, reason=each.reason)

    async def _set_users(self, accounts: Iterable[RabbitUser]) -> None:
        async for [user] in self._request.context.batches(accounts, 1):
            await users.set_user(await self._request.enter_vhost(self._request.vhost), user.name, _to_body(user))

    async def _set_permissions(self, vhost: RabbitVhost, skipped: str | None) -> None:
        """Set a virtual host's permissions. Topic permissions come first, because they narrow the user's access."""
        listed = vhost.topic_permissions + vhost.permissions
        async for [each] in self._request.context.batches((each for each in listed if each.user != skipped), 1):
            scope = await self._request.enter_vhost(vhost.name)
            await scope.catch_up()
            if scope.names.user(each.user) is None:
                raise ManagementError(400, "user {} does not exist", each.user)
            if isinstance(each, RabbitTopicPermission):
                await scope.permissions.set_topic_permissions(
                    scope.call, each.user, each.exchange, (each.write, each.read)
                )
            else:
                body = permissions.PermissionsBody(configure=each.configure, write=each.write, read=each.read)
                await permissions.set_permissions(scope, each.user, body)

    async def _add_contents(self, vhost: RabbitVhost) -> None:
        request = self._request
        scope = await request.enter_vhost(vhost.name)
        await scope.catch_up()
        settings = scope.names.settings
        # Where there may be messages, the policies and bindings are applied together, at the end.
        batched: dict[str, Change] | None = {} if scope.names.usage().queues else None
        # Queues get what a declaration would give them here, so there is no default delivery limit.
        empty = RabbitVhost(vhost.name, default_queue_type=settings.default_queue_type)
        stages: Iterable[tuple[Iterator[RabbitVhost], int]] = (
            ((replace(empty, policies=[each]) for each in vhost.policies), 1),
            ((replace(empty, operator_policies=[each]) for each in vhost.operator_policies), 1),
            ((replace(empty, exchanges=[each]) for each in vhost.exchanges), _CONCURRENT_ENTRIES),
            ((replace(empty, queues=each) for each in _pair_dead_letter_queues(vhost.queues)), _CONCURRENT_ENTRIES),
            ((replace(empty, bindings=[each]) for each in vhost.bindings), _CONCURRENT_ENTRIES),
        )
        for parts, at_once in stages:
            async for batch in request.context.batches(parts, at_once):
                scope = await request.enter_vhost(vhost.name)
                await scope.catch_up()
                for outcome in await asyncio.gather(
                    *(self._import_entry(scope, each, batched) for each in batch), return_exceptions=True
                ):
                    if outcome is not None:
                        raise outcome
        if batched or (batched is not None and vhost.bindings):  # Then only temporary bindings may be left to remove.
            await self._apply_together(await request.enter_vhost(vhost.name), merge_queue_changes(batched.values()))

    async def _apply_together(self, scope: ManagementRequest, changes: list[Change]) -> None:
        vhost = "" if scope.vhost == scope.api_context.default_vhost else scope.vhost
        call = partial(self._call, vhost=vhost)
        queues, max_share = scope.names.queue_names(), scope.names.max_share
        policies = map(policy_to_proto, scope.names.policies())
        if await fits_batch(changes, queues, policies, max_share):
            calls = [build_batch(changes)] if changes else []
        else:
            current = await fetch_vhost_contents(call, admin_pb2.ListSettingsResponse())
            changes += plan_cleanup(current, changes)
            calls = await plan_steps(current, changes)
            calls += (each for each in changes if not is_batchable(each.method, each.request))
        for each in calls:
            await make_change(self._call, replace(each, vhost=vhost))

    async def _import_entry(
        self, scope: ManagementRequest, part: RabbitVhost, batched: dict[str, Change] | None
    ) -> None:
        current = read_referenced_objects(scope.machine, scope.call.caller.vhost, part)
        topology = RabbitTopology(part, current, is_in_member=True)
        self._raise_or_log_omissions(each.in_vhost(scope.vhost) for each in topology.omissions)
        vhost = "" if scope.vhost == scope.api_context.default_vhost else scope.vhost
        for change in list(plan_vhost_contents(current, topology.wanted, delete=False)):
            is_new_queue = bool(part.queues) and not current.queues
            if batched is not None and not is_new_queue and is_batchable(change.method, change.request):
                batched[change.action] = change  # Of two policies with one name, the last counts.
            else:
                await self._call(change.method, change.request, vhost=vhost)


def _pair_dead_letter_queues(queues: list[RabbitQueue]) -> Iterator[list[RabbitQueue]]:
    """Yield [queue], or [queue, its dead-letter queue] if it has `dead_letters`, so both are imported together."""
    owners = {each.name for each in queues if each.sybline and each.sybline.get("dead_letters")}
    owned = {name + limits.DEAD_LETTER_SUFFIX for name in owners}
    letters = {each.name.removesuffix(limits.DEAD_LETTER_SUFFIX): [each] for each in queues if each.name in owned}
    return ([each, *letters.get(each.name, ())] for each in queues if each.name not in owned)
