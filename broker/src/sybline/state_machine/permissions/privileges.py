"""The operations that no role names: connecting, listing, and what tags allow (A-2, A-10, V-3)."""

from collections.abc import Callable, Mapping
from enum import StrEnum
from typing import Final, Literal

from msgspec import Struct

from sybline import limits
from sybline.state_machine.accounts.roles import DENY, ROOT
from sybline.state_machine.accounts.users import TokenUser
from sybline.state_machine.permissions.actions import (
    ADMINISTRATOR,
    ENTITY_ACTIONS,
    IMPERSONATOR,
    MANAGEMENT_TAGS,
    MONITORING,
    NAMED_ACTIONS,
    POLICYMAKER,
    Action,
)
from sybline.state_machine.permissions.subject import Subject, Verdict, destination_entity, forbidden
from sybline.state_machine.replies import Reason, Rejected

_MANAGING: Final = (Action.CREATE_QUEUE, Action.DELETE_QUEUE, Action.MANAGE_QUEUE_ACCESS, Action.MANAGE_CLUSTER)
_USING: Final = (Action.GET_MESSAGES, Action.PURGE_QUEUE, Action.PEEK_QUEUE, Action.REDRIVE_QUEUE)
_MESSAGING: Final = (Action.SUBMIT_BATCHED_MESSAGES, Action.GET_MESSAGES)
_UNGUESSABLE: Final = (limits.SERVER_NAMED_PREFIX, limits.DIRECT_REPLY_TO + ".")  # F-12


class Connect(Struct):
    """Open a connection to a virtual host. A user that was never given anything may use the default one."""

    vhost: int
    is_call: bool = False  # Only name it in a call, and so learn that it exists.

    def check(self, who: Subject) -> Verdict:
        user, found = who.user, who.state.vhosts.get(self.vhost)
        if self.is_call and (_is_monitor(who) or who.may(Action.MANAGE_CLUSTER, Action.ASSIGN_ROLE)):
            return None
        if found is not None and not found.is_deleted:
            is_new = not (self.vhost or user.other_roles or user.is_provisioned)
            if is_new or who.has_role_in(self.vhost) or user.permissions_in(self.vhost).expressions is not None:
                return None
        return Rejected(Reason.VHOST_NOT_FOUND)


class PerformSomewhere(Struct):
    """An action on at least one name."""

    action: Action

    def check(self, who: Subject) -> Verdict:
        return None if who.may(self.action) else forbidden(self.action, "")


class See(Struct):
    """See a queue, an exchange, or all bindings of an exchange in a listing."""

    kind: Literal["queue", "exchange", "bindings"]
    name: str

    def check(self, who: Subject) -> Verdict:
        if _lists_everything(who) or who.may(*_MANAGING, *(_USING if self.kind == "queue" else ()), on=self.name):
            return None
        rejected = forbidden(Action.PEEK_QUEUE if self.kind == "queue" else Action.CREATE_QUEUE, self.name)
        if self.kind != "exchange":
            return rejected
        grant, prefix = who.grants.get(Action.ADD_ROUTING_KEY), destination_entity(self.name, "")
        by_roles = None if grant and grant.allows_some(prefix) else rejected
        return who.check(Action.ADD_ROUTING_KEY, prefix, (("read", self.name),), by_roles) and rejected


class DeclarePassively(Struct):
    """Learn over AMQP whether something exists. Clients declare their exchanges at every start."""

    kind: Literal["queue", "exchange"]
    name: str

    def check(self, who: Subject) -> Verdict:
        name, queue = self.name, who.vhost.queues.get(self.name)
        if _has_expressions(who) or who.may(Action.CREATE_QUEUE, Action.ADD_ROUTING_KEY, on=name):
            return None
        if (self.kind == "exchange" or name.startswith(_UNGUESSABLE)) and who.may(*_MESSAGING):
            return None
        if self.kind == "queue":
            keys = (name,) if queue is None or not queue.keys else queue.keys
            if not See("queue", name).check(who) or any(who.may(Action.SUBMIT_BATCHED_MESSAGES, on=k) for k in keys):
                return None
        return forbidden(Action.CREATE_QUEUE, name)


class Privilege(StrEnum):
    """An operation without arguments."""

    LOG_IN = "LogIn"
    USE_MESSAGES = "UseMessages"  # Publish or consume anything.
    LIST_EVERYTHING = "ListEverything"  # In one virtual host.
    SEE_POLICIES = "SeePolicies"  # And the settings of the virtual host.
    SEE_CLUSTER = "SeeCluster"  # The members, and all virtual hosts.
    SEE_CLIENTS = "SeeClients"  # Those of other users.
    IMPERSONATE = "Impersonate"
    MOVE_MESSAGES = "MoveMessages"
    ACT_AS_ROOT = "ActAsRoot"
    USE_MANAGEMENT = "UseManagement"  # This and the following ones concern the management API.
    USE_VHOST_ROUTES = "UseVhostRoutes"
    USE_POLICY_ROUTES = "UsePolicyRoutes"
    USE_ADMIN_ROUTES = "UseAdminRoutes"
    CHECK_ALIVENESS = "CheckAliveness"

    def check(self, who: Subject) -> Verdict:
        return None if _RULES[self](who) else Rejected(Reason.FORBIDDEN, "", (_MISSING.get(self, self).value,))


def _is_monitor(who: Subject) -> bool:
    return MONITORING in who.grants.tags or ADMINISTRATOR in who.grants.tags


def _has_expressions(who: Subject) -> bool:
    is_disabled = DENY in who.user.roles or DENY in who.user.roles_in(who.vhost.number)
    return who.grants.expressions is not None and not is_disabled


def _lists_everything(who: Subject) -> bool:
    return not MANAGEMENT_TAGS.isdisjoint(who.grants.tags) and (_is_monitor(who) or _has_expressions(who))


def _may_use_route(who: Subject, *tags: str) -> bool:
    """RabbitMQ requires a tag for some routes. A user with a role needs none."""
    return who.has_role or not who.user.has_active_tags or not who.grants.tags.isdisjoint(tags)


_P: Final = Privilege
_MISSING: Final = {_P.SEE_CLUSTER: Action.MANAGE_CLUSTER, _P.SEE_CLIENTS: Action.LIST_ACCOUNTS}  # For the error.
_RULES: Final[Mapping[Privilege, Callable[[Subject], object]]] = {
    _P.LOG_IN: lambda who: not isinstance(who.user, TokenUser) or who.user.has_scopes or who.has_role,
    _P.USE_MESSAGES: lambda who: who.may(*_MESSAGING),
    _P.LIST_EVERYTHING: lambda who: who.may(Action.MANAGE_CLUSTER) or _lists_everything(who),
    _P.SEE_POLICIES: lambda who: _lists_everything(who) or who.may(*_MANAGING, *ENTITY_ACTIONS, *NAMED_ACTIONS),
    _P.SEE_CLUSTER: lambda who: _is_monitor(who) or who.may(Action.MANAGE_CLUSTER),
    _P.SEE_CLIENTS: lambda who: _is_monitor(who) or who.may(Action.LIST_ACCOUNTS),
    _P.IMPERSONATE: lambda who: IMPERSONATOR in who.grants.tags,
    _P.MOVE_MESSAGES: lambda who: IMPERSONATOR in who.grants.tags or ROOT in who.user.roles,
    _P.ACT_AS_ROOT: lambda who: ROOT in who.user.roles,
    _P.USE_MANAGEMENT: lambda who: who.has_role or not who.user.is_provisioned or MANAGEMENT_TAGS & {*who.user.tags},
    _P.USE_VHOST_ROUTES: lambda who: _may_use_route(who, ADMINISTRATOR) or not Connect(who.vhost.number).check(who),
    _P.USE_POLICY_ROUTES: lambda who: _may_use_route(who, ADMINISTRATOR, POLICYMAKER),
    _P.USE_ADMIN_ROUTES: lambda who: _may_use_route(who, ADMINISTRATOR),
    # As in RabbitMQ, the tag `administrator` does not replace permissions here.
    _P.CHECK_ALIVENESS: lambda who: (
        (_may_use_route(who) if who.is_monotonic else ADMINISTRATOR not in who.grants.tags)
        or not Connect(who.vhost.number).check(who)
    ),
}
