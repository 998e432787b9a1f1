"""Plans the calls that make a virtual host's queues match a file or a Kubernetes resource. No I/O."""

import json
from collections.abc import Iterable, Iterator

from sybline import limits
from sybline.definitions.groups import plan_groups
from sybline.definitions.model import (
    DEAD_LETTER_LIMITS,
    GROUPS,
    LIMIT_NAMES,
    OWNER_LIMITS,
    SIDES,
    Change,
    Definition,
    Definitions,
    InvalidDefinitions,
    format_differences,
    format_names,
    queue_request_from_entry,
)
from sybline.queue_options import FEATURE_FIELDS, LIMITS, InvalidOption, QueueOptions, check_dead_letter_queue
from sybline.queue_options.advice import unit_warnings
from sybline.state_machine.declared.arguments import STREAM, list_misspellings
from sybline.state_machine.declared.queue_definition import BUILT_IN, QueueDefinition, derive_options
from sybline.state_machine.declared.queue_requests import definition_to_proto_fields
from sybline.state_machine.permissions.access import NOBODY
from sybline.v1 import queues_pb2


def plan_queues(current: Definitions, wanted: Definitions) -> Iterator[Change]:
    """Yield the changes that create or update the wanted queues, regardless of who manages them.

    Raises:
        InvalidDefinitions: a definition is invalid, or changes an immutable property.
    """
    defaults = QueueOptions.from_settings({**current.settings, **wanted.settings})
    for name, given in wanted.queues.items():
        has = current.queues.get(name)
        if wanted.find_dead_letter_source(name) is not None:
            _check_dead_letter_queue(name, given)  # its changes follow those of its queue
        elif (letters := current.job_dead_letters.get(name)) is not None:
            _check_dead_letter_queue(name, given)
            source = current.queues.get(name.removesuffix(limits.DEAD_LETTER_SUFFIX), letters)
            yield from _plan_dead_letter_queue_update(name, letters, given, source)
        elif has is not None and ((owner := current.find_dead_letter_source(name)) or not has["routing_keys"]):
            # Only a dead-letter queue can be without routing keys. Without an owner, it has outlived its queue.
            _check_dead_letter_queue(name, given)
            yield from _plan_dead_letter_queue_update(
                name, has, given, current.queues[owner] if owner else defaults.to_keys()
            )
        else:
            yield from _plan_ordinary_queue(name, current, wanted, defaults)


def _plan_ordinary_queue(
    name: str, current: Definitions, wanted: Definitions, defaults: QueueOptions
) -> Iterator[Change]:
    has, given = current.queues.get(name), wanted.queues[name]
    if has is not None and has.get("dead_letters"):
        given = {"dead_letters": True, **given}  # A command may have added it.
    elif has is not None and given.get("dead_letters"):
        request = queues_pb2.ConfigureQueueRequest(name=name, dead_letters=True)
        yield Change(f"dead-letter queue of queue {name}", "Queues.ConfigureQueue", request)
        has = {**has, "dead_letters": True}
    definition = _desired_definition(name, given, has or {}, defaults)
    queue = {**given, **QueueOptions(**derive_options(definition, {})).to_keys()}
    queue["routing_keys"] = [*dict.fromkeys(given.get("routing_keys") or [name])]
    if has is None:
        yield from _plan_queue_creation(name, queue, definition)
    else:
        keeps_pause = not queue_request_from_entry(given).specifies_paused
        yield from _plan_queue_update(name, has, queue, definition, keeps_pause=keeps_pause)
    yield from plan_groups(name, has or {}, queue)
    if wanted.queues[name].get("dead_letters"):
        yield from _plan_dead_letter_queue(name + limits.DEAD_LETTER_SUFFIX, queue, current, wanted)


def _desired_definition(name: str, given: Definition, has: Definition, defaults: QueueOptions) -> QueueDefinition:
    """Return the desired definition of a queue.

    An entry without `type` replaces all of the queue's options. The queue still keeps its type and arguments,
    because policies and client redeclarations depend on them.
    """
    try:
        wanted = queue_request_from_entry(given).to_definition(defaults)
    except InvalidOption as error:
        raise InvalidDefinitions(f"queue {name}: {error}") from error
    if has and (wanted.type == STREAM) != (has.get("type") == STREAM):
        raise InvalidDefinitions(
            f"queue {name}: its type cannot change to or from stream; make another queue, or delete this one first"
        )
    if wanted.type or "type" not in has:
        return wanted
    kept: Definition = {key: has[key] for key in ("type", "durable", "arguments", "dead_letters") if key in has}
    definition = queue_request_from_entry(kept).to_definition(defaults).with_defaults(dict(wanted.defaults))
    own = derive_options(wanted, {})
    if (
        "paused" not in given and "x-paused" in definition.decoded_arguments
    ):  # The kept argument must not change the pause.
        own["paused"] = bool(has.get("paused"))
    return definition.with_options(dict(wanted.options)).with_effective_options(own)


def argument_warnings(queue: Definition) -> Iterator[str]:
    """Yield warnings for queue arguments that are misspelled, lack a unit, or are overridden by an explicit option.

    Also warn if an option was deleted from an exported file, but an argument still sets it.
    """
    request = queue_request_from_entry(queue)
    is_exported = "routing_keys" in queue and request.options.max_messages is not None  # Then it had every option.
    for name, value in request.read_arguments().specified().items():
        if getattr(request.options, name) not in (None, value):
            yield f"{name} overrides its arguments, which would give {str(value).lower()}; remove it to use them"
        elif is_exported and getattr(request.options, name) is None and value != BUILT_IN[name]:
            yield f"{name} is left out, but its arguments still give {str(value).lower()}; change them to remove it"
    yield from unit_warnings(request.arguments, "x-")
    for name, meant in list_misspellings(request.arguments):
        yield f"the argument {name} has no effect; did you mean {meant}?"


def _build_definition(definition: QueueDefinition) -> queues_pb2.QueueDefinition:
    """Convert a queue definition to its protobuf message.

    Limits at their built-in value are sent explicitly, so that the member does not apply the cluster's default.
    """
    fields, own = definition_to_proto_fields(definition), derive_options(definition, {})
    fields["options"] |= {each.name: own[each.name] for each in LIMITS if own[each.name] == BUILT_IN[each.name]}
    if fields["options"].get("max_messages") == 0:  # It is valid only in this combination.
        fields["options"]["limits_exclude_unacked"] = True
    return queues_pb2.QueueDefinition(**fields)


def build_redefinition(name: str, definition: QueueDefinition) -> queues_pb2.DefineQueueRequest:
    """Return the request that replaces the definition of a queue."""
    return queues_pb2.DefineQueueRequest(name=name, definition=_build_definition(definition), replace=True)


def _plan_queue_creation(name: str, queue: Definition, definition: QueueDefinition) -> Iterator[Change]:
    request = queues_pb2.DefineQueueRequest(
        name=name,
        routing_keys=queue["routing_keys"][: limits.LIST_ENTRIES_MAX],
        dead_letters=queue.get("dead_letters"),
        definition=_build_definition(definition),
    )
    yield Change(f"create queue {name}", "Queues.DefineQueue", request)
    yield from _plan_access_lists(name, {}, queue)
    yield from _plan_bindings(name, queue["routing_keys"][limits.LIST_ENTRIES_MAX :])


def _plan_bindings(name: str, keys: Iterable[str]) -> Iterator[Change]:
    for key in keys:
        yield Change(
            f"bind queue {name} to {key}", "Queues.BindQueue", queues_pb2.BindQueueRequest(name=name, routing_key=key)
        )


def _plan_dead_letter_queue(
    name: str, owner: Definition, current: Definitions, wanted: Definitions
) -> Iterator[Change]:
    """Yield the changes to the dead-letter queue of `owner`. An existing one that the file omits is unchanged."""
    has, given = current.find_queue(name) or {}, wanted.queues.get(name)
    if not has and given is None:
        # Dead letters have the content of the queue's messages, so a new dead-letter queue is as restricted.
        given = {"consumers": owner.get("consumers", [])}
    source = current.queues.get(name.removesuffix(limits.DEAD_LETTER_SUFFIX))
    if source is None:  # DefineQueue creates or adopts it, and gives it the limits of its queue.
        has = {"routing_keys": [], **has, **_inherit_limits(owner)}
    elif not has:  # It is added before its queue changes.
        has = {"routing_keys": [], "consumers": source.get("consumers", []), **_inherit_limits(source)}
    if given is not None:
        yield from _plan_dead_letter_queue_update(name, has, given, owner)


def _inherit_limits(owner: Definition) -> Definition:
    return {key: owner[key] for key in DEAD_LETTER_LIMITS}


def _check_dead_letter_queue(name: str, given: Definition) -> None:
    if any(map(given.get, (*OWNER_LIMITS, "dead_letters"))):
        raise InvalidDefinitions(f"queue {name} is a dead-letter queue, which cannot have max_attempts or dead_letters")
    for key in (key for key in ("type", "durable", "arguments", "defaults", GROUPS) if key in given):
        raise InvalidDefinitions(f"queue {name} is a dead-letter queue, which cannot have {key}")
    try:
        check_dead_letter_queue(QueueOptions.from_keys(given))
    except InvalidOption as error:
        raise InvalidDefinitions(f"queue {name}: {error}") from error


def _plan_dead_letter_queue_update(
    name: str, has: Definition, given: Definition, defaults: Definition
) -> Iterator[Change]:
    keys = [*dict.fromkeys(given.get("routing_keys", ()))]
    queue = {**_inherit_limits(defaults), **given, "routing_keys": keys}
    return _plan_queue_update(name, has, queue, None, keeps_pause="paused" not in given)


def _plan_queue_update(
    name: str, has: Definition, queue: Definition, definition: QueueDefinition | None, *, keeps_pause: bool
) -> Iterator[Change]:
    """Yield the changes to an existing queue. A dead-letter queue has no `definition`, so its options are set."""
    if keeps_pause and not queue.get("paused") and has.get("paused"):  # The member keeps a pause that is not named.
        has = {**has, "paused": False}
    if has.get("dead_letters") and not queue.get("dead_letters"):
        raise InvalidDefinitions(
            f"queue {name}: dead_letters cannot change to false; make another queue, or delete this one first"
        )
    yield from _plan_access_lists(name, has, queue)  # before a new routing key brings messages
    changes = [*_plan_limits(name, has, queue), *_plan_non_limit_options(name, has, queue)]
    yield from changes if definition is None else _plan_redefinition(name, has, definition, changes)
    bound, keys = {*has["routing_keys"]}, {*queue["routing_keys"]}
    yield from _plan_bindings(name, (key for key in queue["routing_keys"] if key not in bound))
    for key in (key for key in has["routing_keys"] if key not in keys):
        unbind = queues_pb2.UnbindQueueRequest(name=name, routing_key=key)
        yield Change(f"unbind queue {name} from {key}", "Queues.UnbindQueue", unbind)


def _plan_redefinition(name: str, has: Definition, wanted: QueueDefinition, changes: list[Change]) -> Iterator[Change]:
    """Yield one call that replaces the queue's whole definition, so that old and new options are never mixed."""
    current = queue_request_from_entry(has).to_definition(QueueOptions())
    if current == wanted:
        return
    old, new = (derive_options(each, {}) for each in (current, wanted))
    unchanged = {option for option in old if old[option] == new[option]}
    origins = format_differences(_format_option_sources(current, unchanged), _format_option_sources(wanted, unchanged))
    action = changes[-1].action if changes and not origins else f"definition of queue {name}"
    request = build_redefinition(name, wanted)
    if old["paused"] and not new["paused"]:
        request.definition.options.paused = False
    details = "; ".join(filter(None, (origins, *(each.details for each in changes))))
    yield Change(action, "Queues.DefineQueue", request, details)


def _format_option_sources(definition: QueueDefinition, options: set[str]) -> dict[str, str]:
    """Return the type, durability, arguments and whether each option is explicit or implied, for a diff."""
    explicit = dict(definition.options)
    return {
        "type": definition.type or "none",
        "durable": str(definition.durable).lower(),
        **{f"argument {name}": json.dumps(value) for name, value in definition.decoded_arguments.items()},
        **{name: "explicit" if name in explicit else "implied" for name in sorted(options)},
    }


def _plan_limits(name: str, has: Definition, queue: Definition) -> Iterator[Change]:
    old, new = ({named: str(each[key]) for key, named in LIMIT_NAMES.items() if each.get(key)} for each in (has, queue))
    if differences := format_differences(old, new):
        options: Definition = {named: queue.get(key) or 0 for key, named in LIMIT_NAMES.items()}
        if QueueOptions.from_keys(queue).has_zero_length_limit:  # It is valid only in this combination.
            options["limits_exclude_unacked"] = True
        request = queues_pb2.ConfigureQueueRequest(name=name, options=options)
        yield Change(f"limits of queue {name}", "Queues.ConfigureQueue", request, differences)


def _plan_non_limit_options(name: str, has: Definition, queue: Definition) -> Iterator[Change]:
    """Yield the change to a queue's options other than limits. Omitted options are reset to their defaults."""
    old, new = (QueueOptions.from_keys(each).completed().non_limit_options() for each in (has, queue))
    changed = [each for each in FEATURE_FIELDS if old[each.name] != new[each.name]]
    for each in (each for each in changed if each.is_fixed):
        raise InvalidDefinitions(
            f"queue {name}: {each.name} is {each.format_value(old[each.name])} and cannot change; make another queue, "
            "or delete this one first"
        )
    if changed:
        shown = ({each.name: each.format_value(side[each.name]) or "none" for each in changed} for side in (old, new))
        request = queues_pb2.ConfigureQueueRequest(name=name, options={each.name: new[each.name] for each in changed})
        yield Change(f"options of queue {name}", "Queues.ConfigureQueue", request, format_differences(*shown))


def _plan_access_lists(name: str, has: Definition, queue: Definition) -> Iterator[Change]:
    old, new = ({side: sorted({*each.get(side, ())}) for side in SIDES} for each in (has, queue))
    if old != new:
        differences = format_differences(
            *({side: _format_access_entries(each[side]) for side in SIDES} for each in (old, new))
        )
        request = queues_pb2.SetQueueAccessRequest(name=name, access=queues_pb2.QueueAccess(**new))
        yield Change(f"access list of queue {name}", "Queues.SetQueueAccess", request, differences)


def _format_access_entries(entries: list[str]) -> str:
    if not entries:
        return "unrestricted"
    return "nobody" if entries == [NOBODY] else format_names(entries)
