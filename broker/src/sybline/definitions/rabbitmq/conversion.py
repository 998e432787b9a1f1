"""Converts a RabbitMQ export to Sybline definitions, and plans the import like applying a definitions file."""

from collections import Counter
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, replace
from typing import Final

from sybline import limits
from sybline.definitions.changes import ChangePlan
from sybline.definitions.model import (
    Definition,
    Definitions,
    InvalidDefinitions,
    VhostApiCall,
    format_differences,
)
from sybline.definitions.planning import fetch_definitions, plan_changes_from
from sybline.definitions.rabbitmq.accounts import ConvertedVhost, RabbitAccounts, UserImportOptions
from sybline.definitions.rabbitmq.export import RabbitExport, RabbitVhost
from sybline.definitions.rabbitmq.omissions import Omission
from sybline.definitions.rabbitmq.topology import RabbitTopology
from sybline.definitions.rules import check_rules
from sybline.definitions.vhosts import flatten_vhost_options

_LIMITS: Final = {"max-connections": "max_connections", "max-queues": "max_queues"}
_NOTHING: Final = Definitions({}, {}, {}, {})


@dataclass(frozen=True, slots=True)
class Conversion:
    """The result of converting a RabbitMQ export: the definitions to apply, and the items that are not imported."""

    wanted: Definitions
    omissions: list[Omission]
    queues: dict[str, list[str]]  # those of the export that the cluster has afterwards, by the export's virtual host
    counts: Mapping[str, int]  # of its other objects that the cluster has afterwards


def convert(export: RabbitExport, current: Definitions, logins: UserImportOptions) -> Conversion:
    """Convert a RabbitMQ export to the definitions to add to the cluster `current`."""
    vhosts: dict[str, ConvertedVhost] = {}  # The default one has the empty name.
    entries: dict[str, Definitions] = {}
    omissions: list[Omission] = []
    for vhost in export.vhosts:
        name = vhost.name or current.default_vhost
        is_new = name != current.default_vhost and name not in current.vhosts
        if export.is_selected and is_new:
            omissions += _list_lost_vhost_options(vhost)
            name = current.default_vhost
        else:
            options = _VhostOptions(vhost, name, current)
            omissions += options.omissions
            if options.wanted is None:
                continue
            entries[name] = replace(_NOTHING, options=options.wanted)
        key = name if name != current.default_vhost else ""
        has = current.vhosts.get(key, _NOTHING) if key else current
        topology = RabbitTopology(vhost, has)
        vhosts[key] = ConvertedVhost(vhost, has, topology)
        omissions += (
            each.in_vhost(key) for each in (*topology.omissions, *topology.find_missing_targets(), *vhost.omissions)
        )
    accounts = RabbitAccounts(export.users, vhosts, current, logins)
    contents = {key: replace(each.topology.wanted, users=accounts.assignments[key]) for key, each in vhosts.items()}
    wanted = replace(
        contents.pop("", _NOTHING),
        users=accounts.users,
        vhosts=entries | {name: replace(each, options=entries[name].options) for name, each in contents.items()},
    )
    queues = {each.export.name: sorted(each.topology.queue_names) for each in vhosts.values()}
    counts: Counter[str] = Counter()
    for converted in vhosts.values():
        counts.update(converted.topology.counts)
    return Conversion(wanted, [*dict.fromkeys((*omissions, *accounts.omissions, *export.omissions))], queues, counts)


def _list_lost_vhost_options(vhost: RabbitVhost) -> Iterator[Omission]:
    """Yield the options that are lost if a virtual host is imported into the default one."""
    remedy = "create it first, or use --all-vhosts"
    if vhost.name not in ("", "/"):
        reason = f"it goes into the default virtual host; set amqp.virtual_host to its name, or {remedy}"
        yield Omission(f"virtual host {vhost.name}", reason, is_partial=True)
    if vhost.limits:
        yield Omission(f"limits of virtual host {vhost.name}", f"it goes into the default virtual host; {remedy}")


class _VhostOptions:
    """Merges a virtual host's exported options with its existing ones. `wanted` is None if it cannot be imported."""

    def __init__(self, vhost: RabbitVhost, name: str, current: Definitions) -> None:
        self.omissions: list[Omission] = []
        self.wanted: Definition | None = None
        self._item = f"virtual host {name}"
        exported = self._convert(vhost)
        try:
            check_rules(
                "change it in the export", replace(_NOTHING, vhosts={name: replace(_NOTHING, options=exported)})
            )
        except InvalidDefinitions as error:
            self.omissions = [Omission(f"{self._item}, with all its contents", str(error))]
            return
        has = current.vhosts.get(name, _NOTHING).options
        self.wanted = has
        if ("vhosts", name) not in current.managers:
            self.wanted = exported | has
            if merged := exported.get("limits", {}) | has.get("limits", {}):
                self.wanted["limits"] = merged
        kept, asked = flatten_vhost_options(self.wanted), flatten_vhost_options(exported)
        if differences := format_differences({key: kept[key] for key in asked if key in kept}, asked):
            self._note_partial_import(f"it already exists with different options, and was not changed ({differences})")

    def _note_partial_import(self, reason: str) -> None:
        self.omissions.append(Omission(self._item, reason, is_partial=True))

    def _convert(self, vhost: RabbitVhost) -> Definition:
        options: Definition = {"description": vhost.description, "tags": vhost.tags, "limits": {}}
        if vhost.default_queue_type in ("classic", "quorum"):
            options["default_queue_type"] = vhost.default_queue_type
        elif vhost.default_queue_type not in ("", "undefined"):
            self._note_partial_import(
                f"its default queue type {vhost.default_queue_type} is left out; it must be classic or quorum"
            )
        for key, value in vhost.limits.items():
            if key not in _LIMITS or type(value) is not int:
                self._note_partial_import(f"its limit {key} is left out; {' and '.join(_LIMITS)} can be whole numbers")
            elif value >= 0:  # Every negative number means no limit.
                options["limits"][_LIMITS[key]] = min(value, limits.QUEUE_NUMBER_MAX)
        return {key: value for key, value in options.items() if value}


async def plan_import(
    call: VhostApiCall, export: RabbitExport, logins: UserImportOptions, *, is_dry_run: bool
) -> tuple[ChangePlan, Conversion]:
    """Return an import's change plan and its conversion, after a successful dry run on a copy of the cluster.

    Raises:
        InvalidDefinitions: the cluster would reject a change, or the caller may not make it.
    """
    current = await fetch_definitions(call)
    converted = convert(export, current, logins)
    # The plan's warnings are about what the conversion has already ruled out or listed.
    plan = await plan_changes_from(call, current, converted.wanted, delete=False, is_dry_run=is_dry_run)
    return replace(plan, warnings=[]), converted
