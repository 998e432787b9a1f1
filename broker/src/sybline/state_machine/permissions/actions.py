"""The actions that roles allow or deny, by their names in role documents (wire contract §9).

The values are stored in checkpoints and in users' documents, so their meaning never changes.
"""

from enum import StrEnum
from typing import Final

ANY: Final = "*"  # The entity that matches everything. Nothing else matches a queue or key of this name.


class Action(StrEnum):
    """An action that a role allows or denies."""

    # on a queue
    GET_MESSAGES = "GetMessages"
    ACK = "Ack"  # and Nack
    BATCH_ACK = "BatchAck"  # and BatchNack
    PURGE_QUEUE = "PurgeQueue"
    PEEK_QUEUE = "PeekQueue"
    REDRIVE_QUEUE = "RedriveQueue"
    # on a routing key
    SUBMIT_MESSAGE = "SubmitMessage"
    SUBMIT_BATCHED_MESSAGES = "SubmitBatchedMessages"
    # on nothing in particular, except for NAMED_ACTIONS
    CREATE_QUEUE = "CreateQueue"  # and exchanges
    DELETE_QUEUE = "DeleteQueue"
    CREATE_USER = "CreateUser"
    DELETE_USER = "DeleteUser"
    CREATE_ROLE = "CreateRole"
    DELETE_ROLE = "DeleteRole"
    ASSIGN_ROLE = "AssignRole"
    UNASSIGN_ROLE = "UnassignRole"
    CHANGE_PASSWORD = "ChangePassword"  # noqa: S105 - an action, not a secret
    ADD_ROUTING_KEY = "AddRoutingKey"
    DELETE_ROUTING_KEY = "DeleteRoutingKey"
    LIST_ACCOUNTS = "ListAccounts"
    MANAGE_QUEUE_ACCESS = "ManageQueueAccess"
    MANAGE_CLUSTER = "ManageCluster"


# For `sybline roles --help` and the manual.
OPERATIONS: Final = {
    Action.SUBMIT_BATCHED_MESSAGES: "publish",
    Action.SUBMIT_MESSAGE: "publish one plain message by a unary call, as `sybline publish` does",
    Action.GET_MESSAGES: "consume or fetch",
    Action.BATCH_ACK: "ack or nack",
    Action.ACK: "ack or nack one fetched message by a unary call",
    Action.PEEK_QUEUE: "read messages without consuming them",
    Action.PURGE_QUEUE: "delete messages",
    Action.REDRIVE_QUEUE: "move dead letters back",
    Action.CREATE_QUEUE: "create or change a queue or an exchange",
    Action.DELETE_QUEUE: "delete a queue or an exchange",
    Action.ADD_ROUTING_KEY: "bind",
    Action.DELETE_ROUTING_KEY: "unbind",
    Action.MANAGE_QUEUE_ACCESS: "change the access lists of queues",
    Action.LIST_ACCOUNTS: "list users, roles and sessions",
    Action.CREATE_USER: "create a user",
    Action.DELETE_USER: "delete a user, or end its sessions",
    Action.CREATE_ROLE: "create a role",
    Action.DELETE_ROLE: "delete a role",
    Action.ASSIGN_ROLE: "assign a role, or set tags",
    Action.UNASSIGN_ROLE: "unassign a role, or clear expressions",
    Action.CHANGE_PASSWORD: "change your own password",
    Action.MANAGE_CLUSTER: "manage members, settings, virtual hosts and operator policies",
}
QUEUE_ACTIONS: Final = (
    Action.GET_MESSAGES,
    Action.ACK,
    Action.BATCH_ACK,
    Action.PURGE_QUEUE,
    Action.PEEK_QUEUE,
    Action.REDRIVE_QUEUE,
)
KEY_ACTIONS: Final = (Action.SUBMIT_MESSAGE, Action.SUBMIT_BATCHED_MESSAGES)
ENTITY_ACTIONS: Final = (*QUEUE_ACTIONS, *KEY_ACTIONS)
ADMIN_ACTIONS: Final = tuple(action for action in Action if action not in ENTITY_ACTIONS)
# The admin actions that roles may also allow or deny by name, from versions.TOPOLOGY_PERMISSIONS on.
NAMED_ACTIONS: Final = (Action.CREATE_QUEUE, Action.DELETE_QUEUE, Action.ADD_ROUTING_KEY, Action.DELETE_ROUTING_KEY)
# The actions that concern the whole cluster. Only the roles in the default virtual host allow or deny them (V-3).
CLUSTER_ACTIONS: Final = frozenset(ADMIN_ACTIONS) - {*NAMED_ACTIONS, Action.MANAGE_QUEUE_ACCESS}

# The tags of users that have a meaning.
MANAGEMENT: Final = "management"  # It may use the management API, and list what its virtual hosts have.
POLICYMAKER: Final = "policymaker"  # It may also change the policies of its virtual hosts.
MONITORING: Final = "monitoring"  # It may list what every virtual host has.
ADMINISTRATOR: Final = "administrator"  # It may do all that everywhere, and manage accounts and the cluster.
IMPERSONATOR: Final = "impersonator"  # It may publish with the `user-id` of another user.
MANAGEMENT_TAGS: Final = frozenset({MANAGEMENT, POLICYMAKER, MONITORING, ADMINISTRATOR})


def is_pattern(entity: str) -> bool:
    """Return whether an entity is a prefix pattern such as `a*`."""
    return entity.endswith(ANY) and entity != ANY


def mailbox_pattern(name: str) -> str:
    """Return the pattern that covers a queue of Celery's remote control, such as `*.celery.pidbox`, or "" (A-14).

    These names begin with a host or a random id, so no prefix covers them. The `*` covers no slash, because it would
    then reach the keys of every exchange.
    """
    if not name.endswith(".pidbox"):
        return ""
    start, slash, rest = name.rpartition("/")
    _, *suffix = rest.rsplit(".", 2)
    return ".".join((start + slash + ANY, *suffix)) if len(suffix) == 2 and ANY not in start + suffix[0] else ""
