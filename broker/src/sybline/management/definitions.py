"""Exports definitions in RabbitMQ's format, for the cluster or for one virtual host.

RabbitMQ ignores the two keys that are added: `sybline` has the options of a queue that its arguments do not express,
and `sybline_omissions` says what the file lacks. `definitions/rabbitmq/` imports such files.
"""

import math
from collections.abc import Iterable, Iterator, Sequence
from functools import partial
from typing import Final

from starlette.responses import Response

from sybline.conventions.exchange_kinds import PREDECLARED, ROUTING_KEYS_ALIAS
from sybline.management import bindings, exchanges, permissions, policies, queues, users, vhosts
from sybline.management.bodies import DeclarationBody
from sybline.management.context import Json, ManagementRequest, Scoped, collect_from_vhosts
from sybline.management.overview import COMPATIBLE_VERSION
from sybline.management.responses import respond_with_sections
from sybline.queue_options import LIMITS
from sybline.state_machine.declared.arguments import MAX_AGE
from sybline.state_machine.declared.queue_definition import derive_options_without_policy
from sybline.state_machine.permissions.actions import Action
from sybline.state_machine.permissions.topology import ManageAllQueues
from sybline.state_machine.queues.routing.exchanges import Binding
from sybline.state_machine.reads.statistics import QueueStats

_OPERATOR_POLICY: Final = "operator_policy"
_VHOST_LIMITS: Final = "vhost-limits"
_USE_OWN_EXPORT: Final = "`sybline definitions export` has them"
_OMISSIONS: Final = {
    "passwords": "no hash is exported; `sybline definitions export --password-hashes` has them",
    "roles": f"RabbitMQ has no roles, no bound identities, and no disabled users; {_USE_OWN_EXPORT}",
    "settings": f"RabbitMQ has other settings; {_USE_OWN_EXPORT}",
    "max_bytes and max_share of virtual hosts": f"RabbitMQ has none; {_USE_OWN_EXPORT}",
    "access lists of queues": f"RabbitMQ has none, so a copy admits more users; {_USE_OWN_EXPORT}",
    "exclusive queues": "they end with their connections",
    "alternates of built-in exchanges": f"RabbitMQ sets them only by a policy; {_USE_OWN_EXPORT}",
    "options of queues, for RabbitMQ": "only Sybline reads the key `sybline`; RabbitMQ gets the closest arguments",
}


async def authorize_definitions(request: ManagementRequest) -> None:
    """Check the permission to export or import."""
    if "vhost" in request.path:
        await request.gate.authorize_operation(request.call, ManageAllQueues())
    else:
        await request.authorize(Action.MANAGE_CLUSTER)


async def export_definitions(request: ManagementRequest) -> Response:
    """Return the definitions, without password hashes and exclusive queues."""
    await authorize_definitions(request)
    scopes = await request.list_vhost_scopes()
    head: Json = dict.fromkeys(("rabbit_version", "rabbitmq_version"), COMPATIBLE_VERSION)
    head |= {"product_name": "Sybline", "product_version": request.context.version}
    omitted = {item for scope in scopes for item in _find_unexportable_settings(scope)}
    lists = await _export_contents(scopes, omitted)
    # This list is built while it is sent, after the queues have added to the set.
    lists["sybline_omissions"] = ({"item": item, "reason": why} for item, why in _OMISSIONS.items() if item in omitted)
    if "vhost" in request.path:
        head |= {"rabbitmq_definition_format": "single_virtual_host", "original_vhost_name": request.vhost}
        head |= {"metadata": vhosts.vhost_to_json(request)["metadata"], "limits": vhosts.limits_to_json(request)}
        return respond_with_sections(
            request, head, {name: map(_without_vhost_field, items) for name, items in lists.items()}
        )
    await request.authorize(Action.LIST_ACCOUNTS)
    names = request.machine.user_names()
    omitted |= {"passwords", "roles", "settings"}
    head |= {"rabbitmq_definition_format": "cluster"}
    head["global_parameters"] = [{"name": "cluster_name", "value": request.api_context.cluster_id}]
    lists["vhosts"] = map(vhosts.vhost_to_json, scopes)
    lists["users"] = filter(None, map(partial(users.export_user, request), names))
    lists["permissions"] = permissions.iterate_permissions(request, scopes, names)
    lists["topic_permissions"] = permissions.iterate_topic_permissions(request, scopes, names)
    return respond_with_sections(request, head, lists)


def _find_unexportable_settings(scope: ManagementRequest) -> Iterator[str]:
    if scope.names.settings.max_bytes is not None or scope.names.max_share is not None:
        yield "max_bytes and max_share of virtual hosts"
    if any(each and each.alternate for each in map(scope.names.exchange, PREDECLARED)):
        yield "alternates of built-in exchanges"


def _without_vhost_field(item: Json) -> Json:
    return {name: value for name, value in item.items() if name != "vhost"}


async def _export_contents(scopes: Sequence[ManagementRequest], omitted: set[str]) -> dict[str, Iterable[Json]]:
    bound = await collect_from_vhosts(scopes, _find_bindings)
    # RabbitMQ lacks the exchange with the routing keys of queues, so it is exported where it has bindings.
    aliased = {scope for scope, each in bound if each.binding.exchange == ROUTING_KEYS_ALIAS}
    declared = [
        each
        for each in await collect_from_vhosts(scopes, exchanges.list_exchange_names)
        if each[1] not in exchanges.BUILT_IN
    ]
    declared += [(scope, ROUTING_KEYS_ALIAS) for scope in scopes if scope in aliased]
    ruling = await collect_from_vhosts(scopes, partial(policies.find_policies, is_operator=False))
    operators = await collect_from_vhosts(scopes, partial(policies.find_policies, is_operator=True))
    return {
        "parameters": _export_parameters(scopes, (policies.policy_to_json(*each) for each in operators)),
        "policies": (policies.policy_to_json(*each) for each in ruling),
        "queues": _export_queues(await collect_from_vhosts(scopes, queues.list_queue_names), omitted),
        "exchanges": filter(None, (exchanges.exchange_to_json(*each) for each in declared)),
        "bindings": (_export_binding(*each) for each in bound),
    }


async def _find_bindings(request: ManagementRequest) -> list[bindings.BindingWithArguments]:
    def is_exportable(binding: Binding) -> bool:
        key = request.call.caller.queue_key(binding.destination)
        return binding.to_exchange or not request.machine.queue_options(key).exclusive

    found = await bindings.find_bindings_from(request, filter(None, exchanges.list_all_exchange_names(request)))
    return await request.filter_in_batches(found, lambda each: is_exportable(each.binding))


def _export_binding(request: ManagementRequest, variant: bindings.BindingWithArguments) -> Json:
    shown = bindings.binding_to_json(request, variant)
    del shown["properties_key"]
    return shown


def _export_queues(names: Iterable[Scoped[str]], omitted: set[str]) -> Iterator[Json]:
    for scope, name in names:
        if (queue := scope.machine.queue(scope.call.caller.queue_key(name))) is None:
            continue
        if queue.options.exclusive:
            omitted.add("exclusive queues")
            continue
        source = scope.machine.queue(scope.call.caller.queue_key(queue.source)) if queue.source else None
        if source is not None and source.has_default_dead_letter_queue:  # Workers create it again.
            continue
        if any(scope.machine.access_list(queue.key) or ()):
            omitted.add("access lists of queues")
        shown = queues.declaration_to_json(queue)
        entry = {
            "name": name,
            "vhost": scope.vhost,
            **{each: shown[each] for each in DeclarationBody.__struct_fields__},
        }
        entry["arguments"] = shown["arguments"] | {"x-queue-type": shown["type"]}
        if queue.declared.is_stream:
            entry["arguments"] = _with_retention(entry["arguments"], dict(queue.declared.definition.options))
        if own := _export_sybline_options(queue, entry["arguments"]):
            entry["sybline"] = own
            omitted.add("options of queues, for RabbitMQ")
        yield entry


def _with_retention(arguments: Json, options: Json) -> Json:
    """Return a stream's arguments, overridden by its explicit retention options. Ages are rounded up to seconds."""
    changes: Json = {}
    if (age_ms := options.get("retention_ms")) is not None:
        changes[MAX_AGE] = f"{math.ceil(age_ms / 1000)}s" if age_ms else None
    if (body_bytes := options.get("retention_bytes")) is not None:
        changes["x-max-length-bytes"] = body_bytes or None
    return {name: value for name, value in (arguments | changes).items() if value is not None}


def _export_sybline_options(queue: QueueStats, arguments: Json) -> Json:
    """Return the queue options that RabbitMQ's format cannot express, keyed as in Sybline's definitions files."""
    definition = queue.declared.definition
    own: Json = {name: value for name, value in definition.options if name != "auto_delete"}
    if not definition.type:  # Its arguments only stand in for options. An import notices if they were edited.
        values = derive_options_without_policy(definition).by_name()
        own |= {each.name: values[each.name] for each in LIMITS} | {"exported_arguments": arguments}
    elif queue.declared.is_stream and own:  # Likewise for its retention.
        own |= {"arguments": definition.decoded_arguments, "exported_arguments": arguments}
    if definition.defaults and not queue.source:
        own["defaults"] = dict(definition.defaults)
    if definition.dead_letters:
        own["dead_letters"] = True
    if queue.name not in queue.keys:
        own["routing_keys"] = queue.keys
    return own


def _export_parameters(scopes: Iterable[ManagementRequest], operator_policies: Iterable[Json]) -> Iterator[Json]:
    for scope in scopes:
        if value := vhosts.limits_to_json(scope):
            yield {"vhost": scope.vhost, "component": _VHOST_LIMITS, "name": "limits", "value": value}
    for each in operator_policies:
        yield {"vhost": each.pop("vhost"), "component": _OPERATOR_POLICY, "name": each.pop("name"), "value": each}
