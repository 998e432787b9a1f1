"""The methods of sybline.v1.Queues for the groups that are paused or have limits of their own (F-21)."""

from collections.abc import Iterable
from typing import Any

from sybline import limits
from sybline.api.admin.option_requests import read_requested_options
from sybline.api.admin.paging import paginate_names
from sybline.queue_options import GROUP_EXCEPTION_OPTIONS, QueueOptions
from sybline.queue_options.advice import group_change_warnings, group_warnings
from sybline.service.call import Call
from sybline.service.context import ApiContext
from sybline.service.declarations import list_option_changes
from sybline.service.error_mapping import queue_not_found
from sybline.service.gate import Gate
from sybline.service.validation import check_known_fields, check_queue_name, invalid
from sybline.state_machine.commands import ChangeGroups, OptionChanges
from sybline.state_machine.permissions.actions import Action
from sybline.state_machine.permissions.messages import PerformAction
from sybline.state_machine.permissions.privileges import SeeInListing
from sybline.state_machine.replies import Done
from sybline.v1 import queues_pb2 as pb


class GroupAdministration:
    """The handlers of ConfigureGroups and ListGroupExceptions."""

    def __init__(self, api_context: ApiContext, gate: Gate) -> None:
        self._log = api_context.log
        self._machine = api_context.machine
        self._gate = gate

    async def configure_groups(self, call: Call, request: pb.ConfigureGroupsRequest) -> bytes:
        """Change the specified options of some groups, and keep their others."""
        check_known_fields(request, "request")
        check_queue_name(request.name, field="name")
        if not 0 < len(request.groups) <= limits.GROUPS_PER_CHANGE_MAX:
            text = "groups must have 1 to {} entries, not {}"
            raise invalid("groups", text, limits.GROUPS_PER_CHANGE_MAX, len(request.groups))
        changes = tuple(map(_read_change, request.groups))
        await self._gate.authorize(call, Action.CREATE_QUEUE, (request.name,))
        reply = await self._gate.execute(call, ChangeGroups(call.caller, request.name, changes))
        groups = self._describe_groups(call, request.name, (name for name, _ in changes))
        stats = self._machine().queue(call.caller.queue_key(request.name))
        assert stats is not None, "nothing was awaited since its groups were read"
        own = [QueueOptions.from_proto(each.options) for each in groups]
        options, cap = QueueOptions.from_stored_non_limit_options(stats.options), stats.policies.operator_flow_options()
        warnings = [*group_warnings(options, own, stats.expiring)]
        for _, change in changes:
            warnings += group_change_warnings(options, QueueOptions(**cap), QueueOptions(**dict[str, Any](change)))
        return pb.ConfigureGroupsResponse(
            groups=groups, warnings=dict.fromkeys(warnings), unchanged=reply == Done(changed=False) or None
        ).SerializeToString()

    async def list_group_exceptions(self, call: Call, request: pb.ListGroupExceptionsRequest) -> bytes:
        """Return a page of the groups that are paused or have limits of their own."""
        check_queue_name(request.name, field="name")
        await self._gate.catch_up_and_authorize(call, SeeInListing("queue", request.name))
        names = self._machine().group_exception_names(call.caller.queue_key(request.name))
        page, following = paginate_names(names, request.page_size, request.page_token)
        return pb.ListGroupExceptionsResponse(
            groups=self._describe_groups(call, request.name, page), next_page_token=following, total=len(names)
        ).SerializeToString()

    def _describe_groups(self, call: Call, queue: str, names: Iterable[str]) -> list[pb.GroupException]:
        found = self._machine().group_exceptions(call.caller.queue_key(queue), names)
        if found is None:
            raise queue_not_found(queue)
        age_ms = self._machine().log_time_converter.ages_at(self._log.now_ms())
        may_count = self._machine().decide(call.caller, PerformAction(Action.PEEK_QUEUE, (queue,))) is None
        return [
            pb.GroupException(
                group=each.name,
                options=each.options,
                paused_ms=each.paused_at_ms and max(1, age_ms(each.paused_at_ms)),
                messages=messages if may_count else None,
            )
            for each, messages in found
        ]


def _read_change(group: pb.GroupException) -> tuple[str, OptionChanges]:
    check_known_fields(group, "groups")
    if not 0 < (size := len(group.group.encode())) <= limits.GROUP_BYTES_MAX:
        raise invalid(
            "groups.group", "the name of a group must have 1 to {} bytes, not {}", limits.GROUP_BYTES_MAX, size
        )
    options = read_requested_options(group.options)
    allowed = ", ".join(GROUP_EXCEPTION_OPTIONS)
    for name in (name for name in options.specified() if name not in GROUP_EXCEPTION_OPTIONS):
        raise invalid(f"groups.options.{name}", f"{name} cannot be set on a group, which supports only {allowed}")
    if not options.specified():
        raise invalid("groups.options", f"options must specify at least one of {allowed}")
    return group.group, list_option_changes(options)
