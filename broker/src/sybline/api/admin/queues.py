"""The methods of sybline.v1.Queues that manage queues, their bindings and their access lists."""

from collections.abc import Iterable
from functools import lru_cache, partial
from itertools import chain
from typing import Any

from google.protobuf.message import Message

from sybline.api.admin.option_requests import (
    read_create_queue_limits,
    read_definition,
    read_limits,
    read_requested_options,
    translate_option_errors,
)
from sybline.api.admin.paging import fit_page, paginate_names
from sybline.api.admin.removals import encode_delete_response
from sybline.api.admin.streams import describe_retention_risks
from sybline.api.admin.waits import WaitExplainer
from sybline.conventions.role_names import ROLE_PREFIX
from sybline.limits import LARGE_ANSWER_BYTES, TTL_MS_MAX
from sybline.queue_options import LIMITS, QueueOptions
from sybline.queue_options.advice import find_warnings, pause_warnings, unit_warnings
from sybline.service.call import Call
from sybline.service.declarations import (
    QueueDeclarations,
)
from sybline.service.error_mapping import queue_not_found, rejection_error
from sybline.service.member import MemberServices
from sybline.service.validation import check_queue_name, check_routing_key, check_user_name, invalid
from sybline.state_machine.commands import Bind, ConfigureQueue, DeleteQueue, SetQueueAccess, Unbind
from sybline.state_machine.declared.arguments import list_misspellings
from sybline.state_machine.declared.queue_requests import QueueRequest, definition_to_proto_fields
from sybline.state_machine.declared.stored_options import StoredOptions
from sybline.state_machine.permissions.actions import Action
from sybline.state_machine.permissions.messages import DeclareReplyQueue
from sybline.state_machine.permissions.privileges import LIST_EVERYTHING, SeeInListing
from sybline.state_machine.queues.uniqueness import split_duplicates
from sybline.state_machine.reads.flow import NEW_HOLDING_OPTIONS, SUSPECTS, count_backlog, find_throttling_option
from sybline.state_machine.reads.statistics import QueueStats
from sybline.state_machine.replies import Rejected
from sybline.state_machine.timing.calendar import ToAge
from sybline.state_machine.vhosts.names import QueueKey
from sybline.v1 import queues_pb2 as pb


class QueueAdministration:
    """The handlers of the methods that manage queues."""

    def __init__(self, services: MemberServices) -> None:
        self._api_context = api_context = services.api_context
        self._log = api_context.log
        self._machine = api_context.machine
        self._settings = api_context.settings
        self._gate, self._consumers = services.gate, services.directory
        self._waits = WaitExplainer(services)

    # --- reads ---
    async def list_queues(self, call: Call, request: pb.ListQueuesRequest) -> bytes:
        """Return a page of the queues that the caller may see."""
        vhost, user = await self._gate.read_vhost(call), call.caller.user
        names = vhost.queue_names(request.prefix)
        if not vhost.may(user, LIST_EVERYTHING):
            names = [name for name in names if vhost.may(user, SeeInListing("queue", name))]
        page, following = paginate_names(names, request.page_size, request.page_token)
        shown, following = fit_page(
            ((name, self._describe_queue(call, name, is_read=True)) for name in page), following
        )
        if request.with_waits:
            await self._waits.add_to_listing(call, shown)
        return pb.ListQueuesResponse(queues=shown, next_page_token=following, total=len(names)).SerializeToString()

    async def get_queue(self, call: Call, request: pb.GetQueueRequest) -> bytes:
        """Return one queue. A caller that may not see it does not learn whether it exists (A-2)."""
        check_queue_name(request.name, field="name")
        vhost = await self._gate.catch_up_and_authorize(call, SeeInListing("queue", request.name))
        consumers = (
            await self._consumers.list_consumers(call, vhost.queue_key(request.name)) if request.with_consumers else []
        )
        queue = self._describe_queue(call, request.name, is_read=True)
        queue.consumers.extend(consumers)
        if request.with_waits:
            await self._waits.add_to_queue(call, queue, request)
        return pb.GetQueueResponse(queue=queue).SerializeToString()

    def _describe_queue(self, call: Call, name: str, *, is_read: bool = False) -> pb.Queue:
        """Return the current state of a queue.

        Raises:
            CallError: it does not exist.
            Overloaded: there is no memory for its routing keys. A change has passed `_admit_response` instead.
        """
        machine, key = self._machine(), call.caller.queue_key(name)
        stats, access = machine.queue(key), machine.access_list(key)
        if stats is None or access is None:
            raise queue_not_found(name)
        if is_read:
            self._api_context.room.admit_response(sum([len(each.encode()) for each in stats.keys]))
        now_ms = self._log.now_ms()
        age_ms = machine.log_time_converter.ages_at(now_ms)
        shown = queue_to_proto(stats, access, now_ms, age_ms)
        if stats.is_overridden:
            shown.option_sources.update(machine.option_sources(key))
        timeout_ms = min(machine.consumer_timeout_ms(key), TTL_MS_MAX)
        if timeout_ms != stats.options.consumer_timeout_ms:  # It comes from the argument or a policy.
            if not shown.HasField("effective_options"):
                shown.effective_options.CopyFrom(shown.options)
            shown.effective_options.consumer_timeout_ms = timeout_ms
        if (stream := stats.stream) is not None:
            shown.counts.retained, shown.stream.readers, shown.stream.held = (
                stats.retained,
                stream.readers,
                stream.is_held,
            )
            shown.stream.first_offset, shown.stream.next_offset = stream.first_offset, stream.next_offset
            shown.stream.first_ms = (
                0 if stream.first_ms is None else machine.log_time_converter.timer_to_wall(stream.first_ms)
            )
        shown.expiry_suspended = machine.is_affected_by_suspension(stats.number)
        if (view := machine.stream(stats.number)) is not None:
            shown.stream.MergeFrom(describe_retention_risks(view, now_ms, age_ms, self._settings.retention_grace_ms()))
        if (owner := machine.queue_owner(key)) is not None:
            shown.owner.name, shown.owner.data = owner.name, owner.data
        return shown

    def _list_option_warnings(self, call: Call, name: str) -> list[str]:
        """Return the warnings about the options of a queue."""
        machine = self._machine()
        vhost = machine.vhost(call.caller.vhost)

        def has_route(exchange: str, key: str) -> bool:
            return bool(vhost.queues_of(key, exchange) or (not exchange and machine.queue_number(vhost.queue_key(key))))

        options = QueueOptions.from_stored_non_limit_options(machine.queue_options(vhost.queue_key(name)))
        stats = machine.queue(vhost.queue_key(name)) if options.paused else None
        warnings = find_warnings(
            options,
            has_exchange=lambda each: bool(vhost.exchange(each)),
            has_route=has_route,
            expiring=0 if stats is None else stats.expiring,
        )
        arguments = machine.queue_definition(vhost.queue_key(name)).decoded_arguments
        misspelled = list_misspellings(arguments)
        return [
            *warnings,
            *unit_warnings(arguments, "x-"),
            *(f"the argument {each} has no effect; did you mean {meant}?" for each, meant in misspelled),
        ]

    def _declarations(self, call: Call) -> QueueDeclarations:
        return QueueDeclarations(self._api_context, call.caller, partial(self._gate.propose, call))

    # --- changes ---
    async def _admit_response(self, call: Call, name: str, new_keys: Iterable[str] = ()) -> None:
        """Reserve the memory of a change's response before it is proposed, because Overloaded means not applied."""
        context, machine, key = self._api_context, self._machine(), call.caller.queue_key(name)
        keys = stats.keys if (stats := machine.queue(key)) else ()
        texts = chain({*keys, *new_keys}, *machine.access_list(key) or ())
        size = sum([len(each.encode()) + 2 for each in texts])  # Each has a tag and a length.
        if size > LARGE_ANSWER_BYTES and call.staged is None:  # A batch sends none of these responses.
            unread, holder = context.in_flight.unread_listings, context.memory_holder(call.caller)
            call.on_done((await unread.reserve(holder, size, within_s=call.wait_s())).release)
        context.room.admit_response(size)

    async def declare_queue(self, call: Call, request: pb.DeclareQueueRequest) -> bytes:
        """Create a queue with the requested options, or check that the existing queue has them (Q-3)."""
        await self._declare(call, request, _to_queue_request(request, read_requested_options(request.options)))
        return pb.DeclareQueueResponse(
            queue=self._describe_queue(call, request.name), warnings=self._list_option_warnings(call, request.name)
        ).SerializeToString()

    async def create_queue(self, call: Call, request: pb.CreateQueueRequest) -> bytes:
        """Create a queue from a CreateQueue request, which can set limits but no other queue options."""
        await self._declare(call, request, _to_queue_request(request, read_create_queue_limits(request)))
        return pb.CreateQueueResponse(queue=self._describe_queue(call, request.name)).SerializeToString()

    async def define_queue(self, call: Call, request: pb.DefineQueueRequest) -> bytes:
        """Create a queue with a type and arguments, or replace its definition."""
        _require_field(request, "definition")
        if request.replace:
            await self._redefine(call, request)
        else:
            await self._declare(call, request, read_definition(request))
        return pb.DefineQueueResponse(
            queue=self._describe_queue(call, request.name), warnings=self._list_option_warnings(call, request.name)
        ).SerializeToString()

    async def _redefine(self, call: Call, request: pb.DefineQueueRequest) -> None:
        check_queue_name(request.name, field="name")
        if request.routing_keys or request.dead_letters:
            raise invalid("replace", "routing_keys and dead_letters cannot be used with replace")
        requested = read_definition(request)
        await self._gate.authorize(call, Action.CREATE_QUEUE, (request.name,))
        await self._gate.catch_up(call)
        await self._admit_response(call, request.name)
        if (queue := self._machine().queue(call.caller.queue_key(request.name))) is None:
            raise queue_not_found(request.name)
        with translate_option_errors():
            reply = await self._declarations(call).redefine(queue, requested)
        if isinstance(reply, Rejected):
            raise rejection_error(reply)

    async def _declare(
        self,
        call: Call,
        request: pb.DeclareQueueRequest | pb.CreateQueueRequest | pb.DefineQueueRequest,
        requested: QueueRequest,
    ) -> None:
        """Create a queue with its bindings. A retry adds any bindings that are still missing."""
        check_queue_name(request.name, field="name", dead_letter=request.dead_letters)
        keys = request.routing_keys or (request.name,)
        for key in keys:
            check_routing_key(key, field="routing_keys")
        if self._machine().decide(call.caller, DeclareReplyQueue(request.name)):
            await self._gate.authorize(call, Action.CREATE_QUEUE, (request.name,))
        if len(keys) > 1:
            await self._gate.authorize(call, Action.ADD_ROUTING_KEY, (request.name, *keys[1:]))
        await self._gate.catch_up(call)
        await self._admit_response(call, request.name, keys)
        with translate_option_errors():
            reply = await self._declarations(call).declare(request.name, keys[0], requested)
        if isinstance(reply, Rejected):
            raise rejection_error(reply)
        for key in keys[1:]:
            await self._gate.execute(call, Bind(call.caller, request.name, key))

    async def configure_queue(self, call: Call, request: pb.ConfigureQueueRequest) -> bytes:
        """Change the specified options of a queue, and keep the others (Q-9)."""
        check_queue_name(request.name, field="name")
        requested = read_requested_options(request.options)
        for field in ("default_job_history_ms", "job_limits"):
            if request.HasField(field) and not request.job_defaults:
                raise invalid(field, f"{field} needs job_defaults to be true")
        if request.dead_letters or request.HasField("job_defaults"):
            if requested.specified() or call.staged is not None:
                raise invalid("options", "dead_letters and job_defaults cannot be used with options, or in a batch")
            return await self._configure_additions(call, request)
        if not requested.specified():
            raise invalid("options", "options must specify at least one option to change")
        await self._gate.authorize(call, Action.CREATE_QUEUE, (request.name,))
        await self._gate.catch_up(call)
        await self._admit_response(call, request.name)
        with translate_option_errors():
            await self._declarations(call).update(request.name, requested, is_batched=call.staged is not None)
        queue, warnings = self._describe_queue(call, request.name), self._list_option_warnings(call, request.name)
        if requested.paused is False and (source := queue.option_sources.get("paused")):
            warnings.append(f"it is still paused by its {source}; remove the key paused there")
        for name, value in QueueOptions.from_proto(queue.job_defaults.limits).specified().items():
            if value and getattr(requested, name) == 0 and getattr(queue.effective_options, name) == value:
                warnings.append(f"the {name} of the application's code applies now; to lift it, set a high value")
        return pb.ConfigureQueueResponse(queue=queue, warnings=warnings).SerializeToString()

    async def _configure_additions(self, call: Call, request: pb.ConfigureQueueRequest) -> bytes:
        await self._gate.catch_up_and_authorize(call, SeeInListing("queue", request.name))
        await self._admit_response(call, request.name)
        if request.dead_letters:
            with translate_option_errors():
                await self._declarations(call).add_dead_letter_queue(request.name)
        if request.HasField("job_defaults"):
            history_ms = request.default_job_history_ms if request.HasField("default_job_history_ms") else None
            wanted = read_requested_options(request.job_limits).specified() if request.HasField("job_limits") else None
            with translate_option_errors():
                reply = await self._declarations(call).set_job_defaults(
                    request.name,
                    enabled=request.job_defaults,
                    history_ms=history_ms,
                    job_limits=wanted,
                    keeps_limits=request.keep_job_limits,
                )
            if isinstance(reply, Rejected):
                raise rejection_error(reply)
        return pb.ConfigureQueueResponse(queue=self._describe_queue(call, request.name)).SerializeToString()

    async def update_queue(self, call: Call, request: pb.UpdateQueueRequest) -> bytes:
        """Change the limits of a queue (Q-9)."""
        check_queue_name(request.name, field="name")
        _require_field(request, "limits")
        options = read_limits(request.limits).with_defaults(self._settings.queue_defaults())
        await self._gate.authorize(call, Action.CREATE_QUEUE, (request.name,))
        explicit = tuple(each.name for each in LIMITS if each.name in request.explicit)
        if len(explicit) < len(set(request.explicit)):
            raise invalid("explicit", f"the field explicit may list only {', '.join(each.name for each in LIMITS)}")
        await self._admit_response(call, request.name)
        await self._gate.execute(
            call, ConfigureQueue(call.caller, request.name, explicit=explicit, **options.to_stored())
        )
        return pb.UpdateQueueResponse(queue=self._describe_queue(call, request.name)).SerializeToString()

    async def delete_queue(self, call: Call, request: pb.DeleteQueueRequest) -> bytes:
        """Delete a queue and everything in it (Q-4)."""
        check_queue_name(request.name, field="name")
        await self._gate.authorize(call, Action.DELETE_QUEUE, (request.name,))
        reply = await self._gate.execute(call, DeleteQueue(call.caller, request.name))
        return encode_delete_response(pb.DeleteQueueResponse, reply)

    async def bind_queue(self, call: Call, request: pb.BindQueueRequest) -> bytes:
        """Bind a queue to a routing key (R-3)."""
        _check_binding(request)
        await self._gate.authorize(call, Action.ADD_ROUTING_KEY, (request.name, request.routing_key))
        await self._gate.execute(call, Bind(call.caller, request.name, request.routing_key))
        return b""

    async def unbind_queue(self, call: Call, request: pb.UnbindQueueRequest) -> bytes:
        """Unbind a queue from a routing key (R-4)."""
        _check_binding(request)
        await self._gate.authorize(call, Action.DELETE_ROUTING_KEY, (request.name, request.routing_key))
        reply = await self._gate.execute(call, Unbind(call.caller, request.name, request.routing_key))
        return encode_delete_response(pb.UnbindQueueResponse, reply)

    async def set_queue_access(self, call: Call, request: pb.SetQueueAccessRequest) -> bytes:
        """Replace the access list of a queue (A-5)."""
        check_queue_name(request.name, field="name")
        _require_field(request, "access")
        producers = _check_access_entries(request.access.producers, field="access.producers")
        consumers = _check_access_entries(request.access.consumers, field="access.consumers")
        await self._gate.authorize(call, Action.MANAGE_QUEUE_ACCESS)
        await self._gate.catch_up(call)
        self._check_users_and_roles_exist(call.caller.queue_key(request.name), (*producers, *consumers))
        await self._gate.execute(call, SetQueueAccess(call.caller, request.name, producers, consumers))
        return b""

    def _check_users_and_roles_exist(self, queue: QueueKey, entries: Iterable[str]) -> None:
        """Reject new entries that name no user or role, because a typo would silently lock a user out.

        Existing entries are not checked, because their users or roles may have been deleted since.
        """
        machine = self._machine()
        listed = (entry for side in machine.access_list(queue) or () for entry in side)
        known = {*machine.user_names(), *(ROLE_PREFIX + role for role in machine.role_names()), *listed}
        for entry in entries:
            if entry not in known:
                text = "no user has the name {}" if not entry.startswith(ROLE_PREFIX) else "there is no {}"
                raise invalid("access", text, entry)


def queue_to_proto(
    stats: QueueStats, access: tuple[Iterable[str], Iterable[str]], now_ms: int, age_ms: ToAge
) -> pb.Queue:
    """Return the proto message of a queue.

    It is built from dicts, which takes half the time of nested message objects; a listing has thousands of queues.
    """
    producers, consumers = access
    counters = stats.counters
    refused, duplicates = split_duplicates(counters)
    limits, options = _options_to_proto_fields(stats.declared.own)
    policy, operator_policy = stats.policies
    job_defaults = {
        "dead_letter_queue": stats.has_default_dead_letter_queue,
        "limits": dict(stats.job_limits or ()) or None,
    }
    return pb.Queue(
        name=stats.name,
        routing_keys=stats.keys,
        delayed_exchange=stats.delays_for,
        limits=limits,
        options=options,
        policy=policy.name if policy else None,
        operator_policy=operator_policy.name if operator_policy else None,
        effective_options=_options_to_proto_fields(stats.effective_options)[1] if stats.is_overridden else None,
        job_defaults=job_defaults if stats.has_job_defaults else None,
        definition=definition_to_proto_fields(stats.declared.definition),
        dead_letter_queue=stats.dead_letters,
        keeps_only_failures=stats.keeps_only_failures,
        dead_letters_of=stats.source,
        access={"producers": producers, "consumers": consumers},
        flow=_flow_status_to_proto(stats, now_ms, age_ms),
        counts={
            "ready": stats.ready,
            "leased": stats.leased,
            "delayed": stats.delayed,
            "waiting": stats.parked,
            "scheduled": stats.scheduled,
            "blocked": stats.blocked,
            "dead_letters": stats.dead_letters_held,
            "bytes": stats.bytes,
            "excluded_bytes": stats.excluded_bytes,
            "consumers": stats.consumers,
            "oldest_ms": _ms_ago(stats.oldest_ms, age_ms),
            "oldest_unacked_ms": _ms_ago(stats.oldest_unacked_ms, age_ms),
            "last_rejected_ms_ago": _ms_ago(stats.last_rejected_ms, age_ms),
            "last_vhost_full_ms_ago": _ms_ago(stats.last_vhost_full_ms, age_ms) or None,
            "unique_keys": stats.unique_keys if stats.has_unique_jobs else None,
            "max_unique_keys": stats.unique_keys_max if stats.has_unique_jobs else None,
            "error_text_bytes": stats.error_text_bytes or None,
        },
        totals={
            "published": counters.published,
            "moved_in": counters.moved_in,
            "delivered": counters.delivered,
            "redelivered": counters.redelivered,
            "acked": counters.settled,
            "returned": counters.returned,
            "redriven": counters.redriven,
            "dead_lettered": counters.dead_lettered or None,
            "removed": counters.removed or None,
            "refused": refused or None,
            "trimmed_error_texts": stats.trimmed_error_texts or None,
            "duplicates": duplicates if stats.has_unique_jobs else None,
        },
    )


def _flow_status_to_proto(stats: QueueStats, now_ms: int, age_ms: ToAge) -> pb.FlowStatus | None:
    if stats.throttle is None and not stats.suspects:
        return None
    held_by, groups = find_throttling_option(stats, now_ms), stats.groups
    return pb.FlowStatus(
        held_by="" if held_by in (*NEW_HOLDING_OPTIONS, SUSPECTS) else held_by,
        held_by_suspects=held_by == SUSPECTS or None,
        suspects=stats.suspects or None,
        groups_held_by=held_by if held_by in NEW_HOLDING_OPTIONS else None,
        group_exceptions=groups.exceptions or None,
        paused_groups=groups.paused or None,
        group_paused_ms=_ms_ago(groups.paused_at_ms, age_ms) or None,
        backlog=count_backlog(stats),
        paused_ms=0 if stats.throttle is None else _ms_ago(stats.throttle.paused_at_ms, age_ms),
        warnings=pause_warnings(QueueOptions.from_stored_non_limit_options(stats.options), stats.expiring),
    )


@lru_cache(maxsize=256)  # Most queues are alike.
def _options_to_proto_fields(stored: StoredOptions) -> tuple[dict[str, Any], dict[str, Any]]:
    """Return the fields of the proto messages QueueLimits and QueueOptions."""
    options = QueueOptions(**stored.by_name())
    return options.to_limits(), options.limits() | options.non_default_non_limit_options()


def _to_queue_request(request: pb.DeclareQueueRequest | pb.CreateQueueRequest, options: QueueOptions) -> QueueRequest:
    return QueueRequest(
        dead_letters=request.dead_letters, options=options, defaults=read_requested_options(request.defaults)
    )


def _ms_ago(at_ms: int | None, age_ms: ToAge) -> int:
    """Return the milliseconds since `at_ms`, at least 1, or 0 if the event never happened."""
    return 0 if at_ms is None else max(1, age_ms(at_ms))


def _require_field(request: Message, field: str) -> None:
    """Reject a request that omits `field`, so that a forgotten field cannot remove a limit or a restriction."""
    if not request.HasField(field):
        raise invalid(field, f"{field} is required")


def _check_binding(request: pb.BindQueueRequest | pb.UnbindQueueRequest) -> None:
    check_queue_name(request.name, field="name")
    check_routing_key(request.routing_key, field="routing_key")


def _check_access_entries(entries: Iterable[str], *, field: str) -> tuple[str, ...]:
    """Validate the producer or consumer entries of an access list, and return them without duplicates."""
    for entry in entries:
        if not entry.startswith(ROLE_PREFIX):
            check_user_name(entry, field=field)
    return tuple(dict.fromkeys(entries))
