"""Permission checks that do not map to a single `Action` (A-2, A-10, V-3).

They cover connecting, listing, and privileges from user tags.
"""

from collections.abc import Callable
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
from sybline.state_machine.permissions.subject import Subject, Verdict, destination_resource_name, forbidden
from sybline.state_machine.replies import Reason, Rejected

_MANAGING: Final = (Action.CREATE_QUEUE, Action.DELETE_QUEUE, Action.MANAGE_QUEUE_ACCESS, Action.MANAGE_CLUSTER)
_ADMINISTERING: Final = frozenset((Action.MANAGE_CLUSTER, Action.ASSIGN_ROLE))
_USING: Final = (Action.GET_MESSAGES, Action.PURGE_QUEUE, Action.PEEK_QUEUE, Action.REDRIVE_QUEUE)
_IN_VHOST: Final = (*_MANAGING, *ENTITY_ACTIONS, *NAMED_ACTIONS)
_MESSAGING: Final = (Action.SUBMIT_BATCHED_MESSAGES, Action.GET_MESSAGES)
# The prefixes of reply queues, whose names are random (F-12).
_UNGUESSABLE: Final = (limits.SERVER_NAMED_PREFIX, limits.DIRECT_REPLY_TO + ".")


class Connect(Struct):
    """The permission check for connecting to a virtual host.

    A new, unconfigured user may connect to the default virtual host.
    """

    vhost: int
    is_call: bool = False  # Only name it in a call, and so learn that it exists.

    def check(self, who: Subject) -> Verdict:
        user, found = who.user, who.state.vhosts.get(self.vhost)
        if self.is_call and (not _ADMINISTERING.isdisjoint(who.grants) or _is_monitor(who)):
            return None
        if found is not None and not found.is_deleted:
            is_new = not (self.vhost or user.other_roles or user.is_provisioned)
            if is_new or who.has_role_in(self.vhost) or user.permissions_in(self.vhost).expressions is not None:
                return None
        return Rejected(Reason.VHOST_NOT_FOUND)


class SeeInListing(Struct):
    """The permission check for seeing a queue, an exchange, or an exchange's bindings in a listing."""

    kind: Literal["queue", "exchange", "bindings"]
    name: str

    def check(self, who: Subject) -> Verdict:
        if _may_list_all(who) or who.may(*_MANAGING, *(_USING if self.kind == "queue" else ()), on=self.name):
            return None
        rejected = forbidden(Action.PEEK_QUEUE if self.kind == "queue" else Action.CREATE_QUEUE, self.name)
        if self.kind != "exchange":
            return rejected
        grant, prefix = who.grants.get(Action.ADD_ROUTING_KEY), destination_resource_name(self.name, "")
        by_roles = None if grant and grant.allows_any_with_prefix(prefix) else rejected
        return who.check(Action.ADD_ROUTING_KEY, prefix, (("read", self.name),), by_roles) and rejected


class DeclarePassively(Struct):
    """The permission check for a passive AMQP declare.

    Permission to use the object is enough, because clients routinely check at startup that it exists.
    """

    kind: Literal["queue", "exchange"]
    name: str

    def check(self, who: Subject) -> Verdict:
        name, queue = self.name, who.vhost.queues.get(self.name)
        if _has_regex_permissions(who) or who.may(Action.CREATE_QUEUE, Action.ADD_ROUTING_KEY, on=name):
            return None
        if (self.kind == "exchange" or name.startswith(_UNGUESSABLE)) and who.may(*_MESSAGING):
            return None
        if self.kind == "queue":
            keys = (name,) if queue is None or not queue.keys else queue.keys
            if not SeeInListing("queue", name).check(who) or any(
                who.may(Action.SUBMIT_BATCHED_MESSAGES, on=k) for k in keys
            ):
                return None
        return forbidden(Action.CREATE_QUEUE, name)


class Privilege(Struct, frozen=True):
    """A permission check that takes no arguments."""

    name: str  # What a denial reports as missing.
    rule: Callable[[Subject], object]

    def check(self, who: Subject) -> Verdict:
        return None if self.rule(who) else Rejected(Reason.FORBIDDEN, "", (self.name,))


def may_connect(who: Subject) -> bool:
    """Return whether the user `who.user` may connect to the virtual host `who.vhost`."""
    return Connect(who.vhost.number).check(who) is None


def _is_monitor(who: Subject) -> bool:
    return MONITORING in who.grants.tags or ADMINISTRATOR in who.grants.tags


def _has_regex_permissions(who: Subject) -> bool:
    return who.grants.expressions is not None and DENY not in (*who.user.roles, *who.user.roles_in(who.vhost.number))


def _may_list_all(who: Subject) -> bool:
    return _is_monitor(who) or (_has_regex_permissions(who) and not MANAGEMENT_TAGS.isdisjoint(who.grants.tags))


def _may_use_management_route(who: Subject, *tags: str) -> bool:
    """Return whether the user has one of the `tags` that a management API route needs, or is exempt from tags.

    Users with a role are exempt, and so are users whose tags have not been set since tag enforcement was introduced.
    """
    return who.has_role or not who.user.has_active_tags or not who.grants.tags.isdisjoint(tags)


HAVE_SESSION: Final = Privilege("", lambda _: True)
LOG_IN: Final = Privilege("LogIn", lambda who: type(who.user) is not TokenUser or who.user.has_scopes or who.has_role)
USE_MESSAGES: Final = Privilege("SubmitBatchedMessages", lambda who: who.may(*_MESSAGING))
SEE_JOB_FIGURES: Final = Privilege("PeekQueue", _is_monitor)  # Of all queues, which the metrics show too.
LIST_EVERYTHING: Final = Privilege("ListEverything", lambda who: who.may(Action.MANAGE_CLUSTER) or _may_list_all(who))
SEE_POLICIES: Final = Privilege("PeekQueue", lambda who: _may_list_all(who) or who.may(*_IN_VHOST))
SEE_CLUSTER: Final = Privilege("ManageCluster", lambda who: _is_monitor(who) or who.may(Action.MANAGE_CLUSTER))
SEE_CLIENTS: Final = Privilege("ListAccounts", lambda who: _is_monitor(who) or who.may(Action.LIST_ACCOUNTS))
IMPERSONATE: Final = Privilege("Impersonate", lambda who: IMPERSONATOR in who.grants.tags)
MOVE_MESSAGES: Final = Privilege("MoveMessages", lambda who: IMPERSONATOR in who.grants.tags or ROOT in who.user.roles)
ACT_AS_ROOT: Final = Privilege("ActAsRoot", lambda who: ROOT in who.user.roles)

# --- the management API ---
USE_MANAGEMENT: Final = Privilege(
    "UseManagement", lambda who: who.has_role or not who.user.is_provisioned or MANAGEMENT_TAGS & {*who.user.tags}
)
USE_VHOST_ROUTES: Final = Privilege(
    "UseVhost", lambda who: _may_use_management_route(who, ADMINISTRATOR) or may_connect(who)
)
USE_POLICY_ROUTES: Final = Privilege(
    POLICYMAKER, lambda who: _may_use_management_route(who, ADMINISTRATOR, POLICYMAKER)
)
USE_ADMIN_ROUTES: Final = Privilege(ADMINISTRATOR, lambda who: _may_use_management_route(who, ADMINISTRATOR))
CHECK_ALIVENESS: Final = Privilege(  # As in RabbitMQ, the tag `administrator` does not replace permissions here.
    "CheckAliveness",
    lambda who: (
        may_connect(who)
        or (_may_use_management_route(who) if who.has_monotonic_denies else ADMINISTRATOR not in who.grants.tags)
    ),
)
