"""Compares a cluster with a definitions file, and plans the calls that make the cluster match the file. No I/O."""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import cache

from sybline.definitions.exchanges import check_destinations, plan_bindings, plan_exchange_deletions, plan_exchanges
from sybline.definitions.model import (
    CONTENT_SECTIONS,
    EXPRESSIONS,
    SECTIONS,
    SIDES,
    VHOST_SECTIONS,
    Change,
    Definition,
    Definitions,
    InvalidDefinitions,
    describe_object,
    format_differences,
    format_names,
)
from sybline.definitions.queues import argument_warnings, plan_queues
from sybline.definitions.steps.cleanup import plan_cleanup
from sybline.definitions.users import (
    plan_user,
    plan_vhost_access,
    restricts_user,
    role_of,
    self_revocation_sort_key,
    warn_of_disabled_users,
)
from sybline.definitions.vhosts import check_vhosts, plan_policies, plan_vhost_deletions, plan_vhost_options
from sybline.queue_options import QueueOptions
from sybline.queue_options.advice import find_warnings
from sybline.queue_options.setting_names import documented_setting_name
from sybline.state_machine.permissions.access import NOBODY
from sybline.v1 import accounts_pb2, admin_pb2, queues_pb2


@dataclass(frozen=True, slots=True)
class ChangePlan:
    """The changes in dependency order, and warnings about parts of the file that may not work as intended."""

    changes: list[Change]
    warnings: list[str]
    # Only `plan_changes_from` fills these; see `batches.py`.
    calls: Sequence[Change] = ()  # They make the changes.
    previews: Sequence[Change] = ()


def diff_definitions(current: Definitions, wanted: Definitions, *, delete: bool, caller: str) -> ChangePlan:
    """Return the plan that makes a cluster match a file.

    Args:
        current: The cluster.
        wanted: The file.
        delete: Also delete the objects that the file does not name, in the sections that it has.
        caller: The user that makes the changes. It is not deleted.

    Raises:
        InvalidDefinitions: a definition is invalid, or changes an immutable property.
    """
    check_vhosts(current, wanted)
    current = current.with_auto_delete_objects_adopted(wanted)
    whole, warnings = current, [*_warn_of_managed_objects(current, wanted)]
    managed_users = [name for name in current.users if ("users", name) in current.managers]
    levels = (current, *current.vhosts.values())
    held_roles = {
        role for each in levels for name in managed_users for role in each.users.get(name, {}).get("roles", ())
    }
    if delete:
        check_destinations(current, wanted)
    current, wanted = current.without(current.managers), wanted.without(current.managers)
    users = {name: [*plan_user(name, current.users.get(name), user)] for name, user in wanted.users.items()}
    own = users.pop(caller, [])
    warnings += _warn_of_omitted_sections(current, wanted, SECTIONS) if delete else ()
    warnings += (*warn_of_disabled_users(current, wanted), *_queue_definition_warnings(current, wanted))
    # The entry of the default virtual host has only its options, which must fit the queues at the top level.
    first, later = plan_vhost_options(whole, wanted, whole.default_vhost)
    changes = [
        *_plan_settings(current.settings, wanted.settings),
        *_plan_roles(current, wanted),
        *(change for each in users.values() for change in each),
        *(change for change in own if not restricts_user(change)),
        *first,
        *_plan_contents_and_cleanup(current, wanted, delete=delete),
        *later,
    ]
    for name in (name for name in wanted.vhosts if name != whole.default_vhost):
        plan = _diff_vhost(whole, wanted, name, delete=delete)
        changes += plan.changes
        warnings += plan.warnings
    if delete:
        changes += (*plan_vhost_deletions(whole, wanted), *_plan_user_deletions(current, wanted, caller))
        changes += _plan_setting_resets(current, wanted)
    # The caller keeps its permissions for as long as it can. It must give up a role before that can be deleted.
    last = sorted(filter(restricts_user, own), key=self_revocation_sort_key)
    roles = [*_plan_role_deletions(current, wanted, held_roles)] if delete else []
    early = [change for change in last if roles and role_of(change) in current.roles.keys() - wanted.roles.keys()]
    changes += [*early, *roles, *(change for change in last if change not in early)]
    return ChangePlan(changes, warnings)


def _diff_vhost(cluster: Definitions, file: Definitions, name: str, *, delete: bool) -> ChangePlan:
    """Return the change plan for a non-default virtual host."""
    current = cluster.vhosts.get(name, Definitions({}, {}, {}, {})).with_auto_delete_objects_adopted(file.vhosts[name])
    managed_users = {key: manager for key, manager in cluster.managers.items() if key[0] == "users"}
    settings = {**cluster.settings, **file.settings}
    current, wanted = (
        replace(current, settings=settings, managers={**current.managers, **managed_users}),
        file.vhosts[name],
    )
    warnings = [*_warn_of_managed_objects(current, wanted)]
    try:
        if delete:
            check_destinations(current, wanted)
        current, wanted = current.without(current.managers), wanted.without(current.managers)
        assigned, unassigned = plan_vhost_access(current, wanted, delete=delete)
        inside = [*assigned, *_plan_contents_and_cleanup(current, wanted, delete=delete), *unassigned]
    except InvalidDefinitions as error:
        raise InvalidDefinitions(f"vhost {name}: {error}") from error
    warnings += _warn_of_omitted_sections(current, wanted, VHOST_SECTIONS) if delete else ()
    warnings += _queue_definition_warnings(current, wanted)
    first, later = plan_vhost_options(cluster, file, name)
    changes = [*first, *(change.in_vhost(name) for change in inside), *later]
    return ChangePlan(changes, [f"vhost {name}: {warning}" for warning in warnings])


def _plan_contents_and_cleanup(current: Definitions, wanted: Definitions, *, delete: bool) -> list[Change]:
    changes = [*plan_vhost_contents(current, wanted, delete=delete)]
    has_contents = changes or any(getattr(wanted, section) for section in CONTENT_SECTIONS)
    # The cleanup comes first, because a deletion may take a temporary binding with it.
    return plan_cleanup(current, changes) + changes if has_contents else []


def plan_vhost_contents(current: Definitions, wanted: Definitions, *, delete: bool) -> Iterator[Change]:
    """Yield the changes inside one virtual host. Policies come first, so that they apply to new queues at once."""
    yield from plan_policies(current, wanted, delete=delete)
    yield from plan_exchanges(current, wanted)
    yield from plan_queues(current, wanted)
    yield from plan_bindings(current, wanted, delete=delete)
    if delete:
        yield from plan_exchange_deletions(current, wanted)
        yield from _plan_queue_deletions(current, wanted)


def _warn_of_managed_objects(current: Definitions, wanted: Definitions) -> Iterator[str]:
    for (section, name), manager in current.managers.items():
        if name in getattr(wanted, section, ()):
            what = f"the options of vhost {name} are" if section == "vhosts" else f"{describe_object(section, name)} is"
            yield f"{what} left alone, because it belongs to {manager}"


def _warn_of_omitted_sections(current: Definitions, wanted: Definitions, sections: Iterable[str]) -> Iterator[str]:
    # An export has the other sections only if there is something in them.
    expected = {"queues", "roles", "users", "settings"} | {each for each in CONTENT_SECTIONS if getattr(current, each)}
    if current.vhosts.keys() - {current.default_vhost}:
        expected.add("vhosts")
    if left_out := [section for section in sections if section in expected - wanted.sections]:
        yield f"nothing is deleted in the sections that the file leaves out or leaves blank: {', '.join(left_out)}"


def _queue_definition_warnings(current: Definitions, wanted: Definitions) -> Iterator[str]:
    def has_exchange(name: str) -> bool:
        return name in wanted.exchanges or name in current.exchanges

    @cache
    def list_keys() -> set[str]:
        queues = (*current.queues.items(), *wanted.queues.items())
        return {key for name, queue in queues for key in (name, *queue.get("routing_keys", ()))}

    def has_route(exchange: str, key: str) -> bool:
        return bool(exchange) or key in list_keys()  # Only a member can route through exchanges.

    for name, queue in wanted.queues.items():
        if (
            queue.get("routing_keys") == []
            and current.find_queue(name) is None
            and wanted.find_dead_letter_source(name) is None
        ):
            yield f"queue {name} has no routing key, but a new queue needs one: it gets its name"
        if "dead_letters" not in queue and current.queues.get(name, {}).get("dead_letters"):
            yield f"queue {name} keeps its dead-letter queue; add `dead_letters: true` to its entry"
        for side in (side for side in SIDES if queue.get(side) == []):
            yield f"queue {name}: `{side}: []` is no restriction; `{side}: ['{NOBODY}']` admits nobody"
        warnings = find_warnings(QueueOptions.from_keys(queue), has_exchange=has_exchange, has_route=has_route)
        yield from (f"queue {name}: {warning}" for warning in (*warnings, *argument_warnings(queue)))


# --- settings and roles ---
def _plan_settings(current: Mapping[str, str], wanted: Mapping[str, str]) -> Iterator[Change]:
    for name, value in wanted.items():
        if current.get(name) != value:
            text = f"set {documented_setting_name(name)} to {value or 'none'} (now {current.get(name) or 'none'})"
            yield Change(text, "UpdateSettings", admin_pb2.UpdateSettingsRequest(values={name: value}))


def _plan_roles(current: Definitions, wanted: Definitions) -> Iterator[Change]:
    for name, rights in wanted.roles.items():
        asked = [accounts_pb2.Right(action=action, **right) for action, right in rights.items()]
        expressions = wanted.expressions.get(name, {})
        listed = [expressions[key] for key in EXPRESSIONS if expressions]
        request = accounts_pb2.PutRoleRequest(name=name, rights=asked, expressions=listed)
        if name not in current.roles:
            yield Change(f"create role {name}", "Accounts.PutRole", request)
        elif differences := format_differences(
            _normalize_permissions(current.roles[name]), _normalize_permissions(rights)
        ) or (format_differences(current.expressions.get(name, {}), expressions) if expressions else ""):
            yield Change(f"replace role {name}", "Accounts.PutRole", request, differences)


def _normalize_permissions(rights: Definition) -> dict[str, str]:
    """Return permissions in a normal form that ignores order, duplicates and empty lists."""
    return {
        f"{action} {verdict}": format_names(names)
        for action, right in rights.items()
        for verdict, names in right.items()
        if names
    }


# --- what the file does not name ---
def _plan_queue_deletions(current: Definitions, wanted: Definitions) -> Iterator[Change]:
    if "queues" not in wanted.sections:
        return
    for name in sorted(current.queues):  # so a queue comes before its dead-letter queue
        owner = current.find_dead_letter_source(name)
        if name in wanted.queues and owner is not None and owner not in wanted.queues:
            raise InvalidDefinitions(
                f"the file defines the dead-letter queue {name}, so it must define its source queue {owner} too"
            )
        if name not in wanted.queues and (owner or wanted.find_dead_letter_source(name)) not in wanted.queues:
            stored = current.stored.get(name)
            held = f"with {stored:,} message{'s' * (stored > 1)}" if stored else ""
            yield Change(f"delete queue {name}", "Queues.DeleteQueue", queues_pb2.DeleteQueueRequest(name=name), held)


def _plan_user_deletions(current: Definitions, wanted: Definitions, caller: str) -> Iterator[Change]:
    for name in sorted(current.users.keys() - wanted.users.keys() - {caller}) if "users" in wanted.sections else ():
        request = accounts_pb2.DeleteUserRequest(username=name)
        yield Change(f"delete user {name}", "Accounts.DeleteUser", request)


def _plan_role_deletions(current: Definitions, wanted: Definitions, spared: set[str]) -> Iterator[Change]:
    for name in sorted(current.roles.keys() - wanted.roles.keys() - spared) if "roles" in wanted.sections else ():
        request = accounts_pb2.DeleteRoleRequest(name=name)
        yield Change(f"delete role {name}", "Accounts.DeleteRole", request)


def _plan_setting_resets(current: Definitions, wanted: Definitions) -> Iterator[Change]:
    for name in sorted(current.chosen - wanted.settings.keys()) if "settings" in wanted.sections else ():
        reset = admin_pb2.UpdateSettingsRequest(reset=[name])
        yield Change(
            f"reset {documented_setting_name(name)}, so that the members' configuration applies",
            "UpdateSettings",
            reset,
        )
