"""The specs of SyblineVhost, SyblineExchange, SyblineBinding and SyblinePolicy. Pure."""

from typing import Annotated, Final, Literal

from sybline.conventions.exchange_kinds import HASH_PROPERTIES
from sybline_operator.json_object import Json
from sybline_operator.resource.part import Int64, Name, SchemaModel
from sybline_operator.resource.schema import Rule, Schema, field
from sybline_operator.resource.topology import BrokerObjectSpec, Bytes, OnDelete, VhostObjectSpec

VHOST_KIND: Final = "SyblineVhost"
EXCHANGE_KIND: Final = "SyblineExchange"
BINDING_KIND: Final = "SyblineBinding"
POLICY_KIND: Final = "SyblinePolicy"
_UINT32_MAX: Final = 2**32 - 1
_INT32_MAX: Final = 2**31 - 1
ExchangeName = Annotated[str, Schema(max_length=255, pattern=r"^[^/\x00-\x1f]+$")]
Percent = Annotated[Int64, Schema(minimum=1, maximum=100)]
Count = Annotated[Int64, Schema(minimum=0, maximum=_UINT32_MAX)]


def _immutable_rules(kind: str, *names: str) -> tuple[Rule, ...]:
    """Return CEL validation rules that forbid adding, changing or removing the fields `names`."""
    return tuple(
        Rule(
            f"has(self.{name}) == has(oldSelf.{name}) && (!has(self.{name}) || self.{name} == oldSelf.{name})",
            f"{name} cannot be changed; create another {kind}",
        )
        for name in names
    )


class VhostLimits(SchemaModel):
    """The limits of a virtual host."""

    max_connections: Count | None = field("Maximum number of AMQP connections.", None)
    max_queues: Count | None = field("Maximum number of queues, including dead-letter queues.", None)
    max_bytes: Bytes | None = field("Maximum total size of the messages in all queues, such as 10Gi.", None)
    max_share: Percent | None = field(
        "Percentage that it may use of each maximum that virtual hosts share, such as exchanges and consumers.", None
    )


class VhostSpec(BrokerObjectSpec):
    """The spec of a SyblineVhost."""

    name: Name = field("Name of the virtual host. Defaults to the resource's name. It cannot be changed.", "")
    description: str = field("A description for administrators.", "", max_length=1024)
    tags: list[Name] = field("Tags, which are only stored.", [], max_items=32, list_type="set")
    default_queue_type: Literal["", "classic", "quorum"] = field(
        "The x-queue-type of durable AMQP queues that are declared without one.", ""
    )
    limits: VhostLimits = field(
        "Limits of the virtual host. An absent one is no limit, and 0 allows nothing.", VhostLimits()
    )
    on_delete: OnDelete = field(
        "What happens to the virtual host when this resource is deleted. DeleteIfEmpty deletes it once it has no "
        "queues and no connections. Delete also deletes its queues and messages. Without a running operator, it is "
        "retained.",
        "Retain",
    )


class ExchangeSpec(VhostObjectSpec):
    """The spec of a SyblineExchange."""

    name: ExchangeName = field("Name of the exchange. Defaults to the resource's name. It cannot be changed.", "")
    type: Literal["direct", "fanout", "topic", "headers", "consistent_hash", "x-consistent-hash"] = field(
        "How it routes. It cannot be changed.", "direct"
    )
    alternate: ExchangeName = field("The exchange that receives the messages which match no binding.", "")
    internal: bool = field(
        "Accepts messages only from other exchanges and from dead-lettering. It cannot be changed.", False
    )
    hash_header: Name = field(
        "The header that consistent_hash hashes instead of the routing key. It cannot be changed.", ""
    )
    hash_property: str = field(
        "The AMQP property that consistent_hash hashes instead of the routing key. It cannot be changed.",
        "",
        enum=list(HASH_PROPERTIES),
    )
    on_delete: OnDelete = field(
        "What happens to the exchange when this resource is deleted. DeleteIfEmpty deletes it once it is the source "
        "of no binding. Delete also deletes its bindings, provided that the operator runs at that moment; otherwise "
        "it acts like DeleteIfEmpty.",
        "Retain",
    )
    rules = _immutable_rules(EXCHANGE_KIND, "type", "internal", "hashHeader", "hashProperty")


class BindingSpec(VhostObjectSpec):
    """The spec of a SyblineBinding."""

    source: ExchangeName = field("The exchange whose messages are routed.")
    destination: Name = field("The queue or exchange that receives them.")
    destination_type: Literal["queue", "exchange"] = field("What the destination is.", "queue")
    routing_key: str = field(
        "The routing key, the pattern for a topic exchange, or the weight for a consistent-hash exchange.",
        "",
        max_length=255,
    )
    arguments: Json = field("The headers to match and x-match, for a headers exchange.", {})
    on_delete: Literal["Delete", "Retain"] = field(
        "Whether the binding is removed together with this resource.", "Delete"
    )
    # CEL cannot read the arguments, whose values have any type. If they change, the operator replaces the binding.
    rules = _immutable_rules(BINDING_KIND, "source", "destination", "destinationType", "routingKey")


class PolicySpec(VhostObjectSpec):
    """The spec of a SyblinePolicy."""

    name: Name = field("Name of the policy. Defaults to the resource's name. It cannot be changed.", "")
    pattern: str = field("A regular expression that is searched in the names of queues and exchanges.", max_length=1024)
    apply_to: Literal["all", "queues", "classic_queues", "quorum_queues", "streams", "exchanges"] = field(
        "What the policy may match.", "all"
    )
    priority: int = field(
        "Of the policies that match, only the one with the highest priority applies.",
        0,
        minimum=-_INT32_MAX,
        maximum=_INT32_MAX,
    )
    definition: Json = field("RabbitMQ's policy keys with their values, such as max-length: 1000.")
    operator: bool = field(
        "Makes it an operator policy, which applies in addition to a policy. It is allowed only in the cluster's own "
        "namespace, and cannot be changed.",
        False,
    )
    on_delete: Literal["Delete", "Retain"] = field(
        "Whether the policy is deleted together with this resource. Without a running operator, an operator policy "
        "is retained.",
        "Delete",
    )
    rules = _immutable_rules(POLICY_KIND, "operator")
