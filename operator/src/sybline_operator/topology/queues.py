"""Applies a SyblineQueue. The changes are planned as for a definitions file with just this queue."""

from collections.abc import Iterator

from sybline import limits
from sybline.console.troubles import describe_delivery_throttle
from sybline.conventions.role_names import ROLE_PREFIX
from sybline.definitions.batches import adds_dead_letter_queue
from sybline.definitions.model import (
    DEAD_LETTER_LIMITS,
    SIDES,
    Change,
    Definition,
    Definitions,
    InvalidDefinitions,
    queue_request_from_entry,
)
from sybline.definitions.queues import argument_warnings, plan_queues
from sybline.queue_options import Duration, QueueOptions, check_combination, count_messages
from sybline.queue_options.advice import find_warnings
from sybline.v1 import queues_pb2 as pb
from sybline_operator.crash_points import reach_crash_point
from sybline_operator.json_object import Json
from sybline_operator.resource.topology import (
    QUEUE_OPTIONS,
    QueueSpec,
    TenantScope,
    read_options,
    with_spec_field_names,
)
from sybline_operator.topology.backlog import count_backlog
from sybline_operator.topology.brokers import Rejected
from sybline_operator.topology.observed import Outcome, Topology, Vhost
from sybline_operator.topology.resources import NotReady, Reason, Resource

# The fields of the status that follow the traffic.
COUNTS = (
    "messages",
    "heldBy",
    "backlog",
    "ready",
    "unacked",
    "deadLetters",
    "retained",
    "readerLag",
    "pendingDeletion",
)
# A change that can lose messages, such as a lower limit, follows those that a limit of the broker may reject.
_ORDER = {"Queues.SetQueueAccess": -2, "Queues.BindQueue": -1, "Queues.UnbindQueue": 1}


def check_queue_scope(resource: Resource, scope: TenantScope) -> Iterator[str]:
    """Yield errors for queue names, routing keys and dead-letter targets outside the tenant's prefixes."""
    yield from scope.check("spec.name", [resource.target])
    yield from scope.check("spec.routingKeys", resource.spec.get("routingKeys", ()))
    # Dead letters are published, so a target outside the scope would reach another team's queues.
    field = "deadLetterExchange" if resource.spec.get("deadLetterExchange") else "deadLetterRoutingKey"
    yield from scope.check(f"spec.{field}", filter(None, [resource.spec.get(field)]))
    try:
        named = queue_request_from_entry(_pick_keys(resource.spec, "type", "arguments")).read_arguments()
    except ValueError:
        return  # `_plan_queue_changes` rejects the resource with the cause.
    exchange = resource.spec.get("deadLetterExchange", named.dead_letter_exchange)  # A field overrides its argument.
    target = named.dead_letter_exchange if exchange else named.dead_letter_routing_key
    yield from scope.check("spec.arguments", filter(None, [target]))


def restrict_queue_to_scope(topology: Topology, resource: Resource, scope: TenantScope) -> None:
    """Remove the bindings and the dead-letter target that a queue's namespace may no longer use. Its messages stay."""
    vhost = topology.vhosts.get(topology.vhost_key(resource.vhost))
    queue = vhost.queues.get(resource.target) if vhost else None
    if vhost is None or queue is None or queue.owner.name != resource.owner or not scope.allows(queue.name):
        return  # In the last case, the namespace's users cannot consume from it any more.
    lost = [key for key in queue.routing_keys if not scope.allows(key)]
    if lost and len(lost) == len(queue.routing_keys):  # A queue needs one binding.
        vhost.call("Queues.BindQueue", pb.BindQueueRequest(name=queue.name, routing_key=queue.name))
    for key in lost:
        vhost.call("Queues.UnbindQueue", pb.UnbindQueueRequest(name=queue.name, routing_key=key))
    target = queue.options.dead_letter_exchange or queue.options.dead_letter_routing_key
    if target and not scope.allows(target):
        cleared = pb.QueueOptions(dead_letter_exchange="", dead_letter_routing_key="")
        vhost.call("Queues.ConfigureQueue", pb.ConfigureQueueRequest(name=queue.name, options=cleared))


def plan_queue(topology: Topology, vhost: Vhost, resource: Resource) -> list[Change]:
    """Return the changes that make the broker's queue match its SyblineQueue, or raise NotReady."""
    name = resource.target
    found = vhost.queues.get(name)
    if found is not None and found.dead_letters_of:
        remedy = "set deadLetters and deadLetterQueue in the resource of that queue"
        raise NotReady(Reason.CONFLICT, f"{name} is the dead-letter queue of {found.dead_letters_of}; {remedy}")
    if found is not None and QueueOptions.from_queue(found).is_exclusive_or_auto_delete:
        raise NotReady(
            Reason.CONFLICT, f"{name} is an exclusive or auto-delete queue, which the operator cannot manage"
        )
    topology.check_owner(resource, found.owner.name if found else "")
    is_for_jobs = found is not None and found.HasField("job_defaults")
    changes = _plan_queue_changes(topology.definitions(vhost), resource, is_for_jobs=is_for_jobs)
    _check_access_lists(topology, vhost, resource)
    return changes


def apply_queue(topology: Topology, resource: Resource, outcome: Outcome) -> None:
    """Make the broker's queue match a SyblineQueue. Progress is recorded in `outcome`, even if a later step fails.

    Raises:
        NotReady: it cannot be applied.
    """
    name, vhost = resource.target, topology.find_vhost(resource.vhost)
    found = vhost.queues.get(name)
    changes = plan_queue(topology, vhost, resource)
    is_adopting = found is not None and (
        found.owner.name != resource.owner or "appliedGeneration" not in resource.status
    )
    if found is None:
        creation = changes.pop(0)
        found = vhost.queues[name] = vhost.call(creation.method, creation.request).queue
        reach_crash_point("after-queue-created")
        if "appliedGeneration" in resource.status:
            outcome.drift.append(f"queue {name} was missing and is created again; its messages are gone")
    else:
        if not found.owner.name and resource.was_applied:
            outcome.drift.append(f"queue {name} had no owner, so it may have been deleted and created again")
        elif found.owner.name != resource.owner:
            outcome.events.append(("Normal", "Adopted", f"Adopted the existing queue {name}"))
    if found.owner.name != resource.owner:
        _record_queue_owner(topology, vhost, resource)
    outcome.status |= _message_counts(vhost, found)
    _apply_changes_or_roll_back(topology, vhost, name, changes)
    _record_queue_owner(topology, vhost, resource)  # A new `onDelete` applies only with the rest of its edit.
    if resource.was_applied:
        outcome.drift += (change.text for change in changes)
    elif is_adopting:
        outcome.adoption += (change.text for change in changes)
    _report_option_warnings(vhost, resource, outcome)


def _record_queue_owner(topology: Topology, vhost: Vhost, resource: Resource) -> None:
    queue, owner = vhost.queues[resource.target], topology.build_owner(resource)
    if queue.owner != owner:
        request = pb.SetQueueOwnerRequest(name=queue.name, owner=owner, expected_owner=queue.owner.name)
        vhost.call("Queues.SetQueueOwner", request)
        reach_crash_point("after-queue-claimed")
        queue.owner.CopyFrom(owner)  # A later resource of this reconcile may name the same queue.


def _order_of(change: Change) -> int:
    return min(_ORDER.values()) - 1 if adds_dead_letter_queue(change.request) else _ORDER.get(change.method, 0)


def _apply_changes_or_roll_back(topology: Topology, vhost: Vhost, name: str, changes: list[Change]) -> None:
    """Make all changes of a queue. If the broker rejects one, undo those before it, and raise that error."""
    for done, change in enumerate(sorted(changes, key=_order_of)):
        try:
            vhost.call(change.method, change.request)
        except Rejected:
            if done and name in topology.definitions(vhost).queues:
                _roll_back_queue(topology, vhost, name)
            raise


def _roll_back_queue(topology: Topology, vhost: Vhost, name: str) -> None:
    """Roll back a queue and its dead-letter queue to their definitions from the start of the reconcile."""
    names = filter(None, (name, vhost.queues[name].dead_letter_queue))
    before = {each: entry for each in names if (entry := topology.definitions(vhost).find_queue(each))}
    now = topology.definitions_of_queues(
        [vhost.call("Queues.GetQueue", pb.GetQueueRequest(name=each)).queue for each in before]
    )
    for change in plan_queues(now, Definitions(before, {}, {}, {})):
        vhost.call(change.method, change.request)


def _report_option_warnings(vhost: Vhost, resource: Resource, outcome: Outcome) -> None:
    """Add queue option warnings to the status, and emit an event for each new one."""

    def has_exchange(name: str) -> bool:
        return name in vhost.exchanges or name in vhost.created_exchanges

    def has_route(exchange: str, key: str) -> bool:  # Only a member can route through exchanges.
        queues = vhost.queues.copy()  # Other threads may add to them.
        return bool(exchange) or key in queues or any(key in each.routing_keys for each in queues.values())

    fields, typed = read_options(resource.spec, "spec"), _pick_keys(resource.spec, "type", "arguments")
    options = QueueOptions(**queue_request_from_entry(typed).read_arguments().specified() | fields.specified())
    misread: list[str] = []
    for key, option in QUEUE_OPTIONS.items():
        if isinstance(option, Duration) and key in resource.spec:
            option.parse(str(resource.spec[key]), misread.append)
    found = (
        *misread,
        *find_warnings(options, has_exchange=has_exchange, has_route=has_route),
        *argument_warnings(typed | fields.to_keys()),
    )
    warnings, known = [*map(with_spec_field_names, found)], resource.status.get("warnings", ())
    outcome.status["warnings"] = warnings or None
    outcome.events += (("Warning", "OptionWarning", each) for each in warnings if each not in known)


def _check_access_lists(topology: Topology, vhost: Vhost, resource: Resource) -> None:
    """Raise NotReady if an access list names an unknown user or role.

    This is checked up front, because the broker would reject only the list and leave a new queue unrestricted.
    """
    has = topology.definitions(vhost).queues.get(resource.target, {})
    known = {
        *topology.users,
        *(ROLE_PREFIX + role for role in topology.roles),
        *(each for side in SIDES for each in has.get(side, ())),
    }
    for side in SIDES:
        if unknown := [entry for entry in resource.spec.get(side) or () if entry not in known]:
            raise NotReady(Reason.REJECTED, f"spec.{side}: there is no user or role {unknown[0]!r}")


def _plan_queue_changes(current: Definitions, resource: Resource, *, is_for_jobs: bool) -> list[Change]:
    name, spec = resource.target, QueueSpec.model_validate(resource.spec)
    try:
        options = read_options(resource.spec, "spec")
        letters_options = read_options(spec.dead_letter_queue, "spec.deadLetterQueue")
        check_combination(options, dead_letters=spec.dead_letters)
    except ValueError as error:
        raise NotReady(Reason.INVALID_SPEC, with_spec_field_names(error)) from error
    has = current.queues.get(name, {})
    lists = {side: entries for side in SIDES if (entries := getattr(spec, side)) is not None}
    queue = {**_pick_keys(has, *SIDES), **lists, **options.to_keys(), **options.non_limit_options()}
    queue |= _pick_keys(resource.spec, "type", "arguments", "durable")
    wanted = {name: {**queue, "routing_keys": spec.routing_keys}}
    letters = name + limits.DEAD_LETTER_SUFFIX
    kept = current.find_queue(letters) or _pick_keys(has, "consumers")
    if spec.dead_letters:
        wanted[name]["dead_letters"] = True
        # A worker or a command has chosen the limits of the failed jobs. Only `deadLetterQueue` overrides that.
        is_inherited = not QueueOptions.from_keys(kept).non_limit_options() and all(
            kept.get(key) == has.get(key) for key in DEAD_LETTER_LIMITS
        )
        if spec.dead_letter_queue or is_inherited or not is_for_jobs:
            kept = _pick_keys(kept, "routing_keys", *SIDES) | letters_options.to_keys()
            kept |= letters_options.non_limit_options()
    if spec.dead_letters or has.get("dead_letters") or letters in current.job_dead_letters:
        # An administrator may have restricted the failed jobs further, if the resource does not ask for their queue.
        follows = spec.dead_letters or set(kept.get("consumers", ())) in (set(), set(has.get("consumers", ())))
        wanted[letters] = kept | (_pick_keys(lists, "consumers") if follows else {})
    try:
        return list(plan_queues(current, Definitions(wanted, {}, {}, {})))
    except InvalidDefinitions as error:
        raise NotReady(Reason.INVALID_SPEC, with_spec_field_names(error)) from error


def _pick_keys(definition: Definition, *keys: str) -> Definition:
    return {key: definition[key] for key in keys if key in definition}


def _message_counts(vhost: Vhost, queue: pb.Queue) -> Json:
    letters = vhost.queues.get(queue.dead_letter_queue, pb.Queue())
    dead_letters = count_messages(letters.counts) + queue.counts.waiting
    return {
        "messages": count_messages(queue.counts),
        "heldBy": describe_delivery_throttle(queue) or None,
        "backlog": count_backlog(queue),
        "ready": queue.counts.ready,
        "unacked": queue.counts.leased,
        "deadLetters": dead_letters if queue.dead_letter_queue else None,
        "retained": queue.counts.retained if queue.HasField("stream") else None,
        "readerLag": queue.stream.slowest_reader.lag if queue.stream.HasField("slowest_reader") else None,
        "pendingDeletion": queue.stream.pending_deletion.messages or None,
    }
