"""Commands that manage virtual hosts and their policies (V-1 to V-7). Their msgpack tags are 112 to 127."""

from typing import ClassVar, TypeAlias

from sybline.state_machine.commands.base import Caller, Command, Owner
from sybline.state_machine.versions import SHARES, Stored


class VhostSettings(Stored, frozen=True):
    """The settings of a virtual host. A limit of None means no limit."""

    description: str = ""
    tags: tuple[str, ...] = ()
    default_queue_type: str = ""
    max_connections: int | None = None
    max_queues: int | None = None
    max_bytes: int | None = None
    since = 4
    fields_since: ClassVar = {
        "description": 4,
        "tags": 4,
        "default_queue_type": 4,
        "max_connections": 4,
        "max_queues": 4,
        "max_bytes": 4,
    }


class PutVhost(Command, frozen=True, tag=112):
    """Create a virtual host, or replace its settings."""

    caller: Caller
    name: str  # It is empty for the default one, whose name is a setting of the members.
    settings: VhostSettings
    max_share: int | None = None  # In percent. It is not among the settings, because nested structures do not grow.
    since = 4
    fields_since: ClassVar = {"max_share": SHARES}


class DeleteVhost(Command, frozen=True, tag=113):
    caller: Caller
    name: str
    since = 4


class Policy(Stored, frozen=True):
    """Options for the queues and exchanges whose names match a pattern, with RabbitMQ's keys."""

    name: str
    pattern: str
    definition: str  # A JSON object.
    apply_to: str = "all"
    priority: int = 0
    is_operator: bool = False
    since = 4
    fields_since: ClassVar = {"apply_to": 4, "priority": 4, "is_operator": 4}


class PutPolicy(Command, frozen=True, tag=114):
    caller: Caller
    policy: Policy
    since = 4


class DeletePolicy(Command, frozen=True, tag=115):
    caller: Caller
    name: str
    is_operator: bool = False
    since = 4
    fields_since: ClassVar = {"is_operator": 4}


class SetClaim(Command, frozen=True, tag=116):
    """Record which controller, such as the operator, manages a named object in a virtual host (M-7).

    An owner with an empty name removes the record.
    """

    caller: Caller
    name: str
    owner: Owner
    expected_owner: str
    since = 4


VhostCommand: TypeAlias = PutVhost | DeleteVhost | PutPolicy | DeletePolicy | SetClaim
