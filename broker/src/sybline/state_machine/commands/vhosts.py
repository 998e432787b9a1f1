"""Commands that manage virtual hosts and their policies (V-1 to V-7). Their msgpack tags are 112 to 127."""

from typing import ClassVar, TypeAlias

from sybline.state_machine.commands.base import Caller, Command, Owner
from sybline.state_machine.declared.flow_keys import (
    FLOW_KEYS,
)
from sybline.state_machine.declared.policy_keys import parse_validated_definition
from sybline.state_machine.versions import FIRST, FLOW_CONTROL, SHARES, Stored


class VhostSettings(Stored, frozen=True):
    """The settings of a virtual host. A limit of None means no limit."""

    description: str = ""
    tags: tuple[str, ...] = ()
    default_queue_type: str = ""
    max_connections: int | None = None
    max_queues: int | None = None
    max_bytes: int | None = None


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


class PutPolicy(Command, frozen=True, tag=114):
    caller: Caller
    policy: Policy
    since = 4

    def min_version_for_values(self) -> int:
        return (
            FIRST if FLOW_KEYS.keys().isdisjoint(parse_validated_definition(self.policy.definition)) else FLOW_CONTROL
        )


class DeletePolicy(Command, frozen=True, tag=115):
    caller: Caller
    name: str
    is_operator: bool = False
    since = 4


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
