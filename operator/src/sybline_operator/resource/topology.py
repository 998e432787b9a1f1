"""The specs of SyblineQueue and SyblineUser, and the rules for tenants."""

import re
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from datetime import timedelta
from typing import Annotated, Any, Final, Literal

from pydantic.alias_generators import to_camel

from sybline.queue_options import FIELDS, Number, QueueField, QueueOptions, RateLimit, expand_rate_limit_text
from sybline.queue_options import Duration as DurationField
from sybline.queue_options.rates import parse_rate
from sybline_operator.json_object import Json
from sybline_operator.kubernetes_values import bytes_of
from sybline_operator.resource.metadata import SecretMetadata
from sybline_operator.resource.part import DnsLabel, Duration, Name, ObjectName, SchemaModel, SecretKeyRef
from sybline_operator.resource.schema import Rule, Schema, field

QUEUE_KIND: Final = "SyblineQueue"
USER_KIND: Final = "SyblineUser"
OnDelete = Literal["Retain", "DeleteIfEmpty", "Delete"]
# The options of a SyblineQueue, by field. An exclusive or auto-delete queue belongs to its consumers instead.
QUEUE_OPTIONS: Final = {
    to_camel(each.name_without_unit): each for each in FIELDS if each.name not in ("exclusive", "auto_delete")
}
Bytes = Annotated[int | str, Schema(minimum=0, max_length=24, pattern="^[0-9]+(k|M|G|T|Ki|Mi|Gi|Ti)?$")]
MessageCount = Annotated[int, Schema(format="int64", minimum=1, maximum=4_294_967_295)]
UnackedCount = Annotated[int, Schema(format="int64", minimum=0, maximum=4_294_967_295)]
RateText = Annotated[int | str, Schema(minimum=0, max_length=32, pattern="^[0-9]+(([.][0-9]+)?/[0-9a-z.]+)?$")]
DurationText = Annotated[
    str, Schema(max_length=32, pattern=r"^(0|([0-9]{1,15}(\.[0-9]{1,15})?(ms|s|min|m|h|d|MS|S|MIN|M|H|D))+)$")
]
AccessList = Annotated[
    list[Annotated[str, Schema(min_length=1, max_length=260)]], Schema(max_items=256, list_type="set")
]
Permissions = Annotated[
    list[Annotated[str, Schema(max_length=255, pattern=r"^(\*|[^*\s]([^*\x00-\x1f]*\S)?)$")]],
    Schema(max_items=64, list_type="set"),
]
SecretName = Annotated[
    str, Schema(max_length=253, pattern=r"^[a-z0-9]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*$")
]


class ClusterRef(SchemaModel):
    """The SyblineCluster of a resource."""

    name: DnsLabel = field("Name of the SyblineCluster.", max_length=52)
    namespace: DnsLabel | None = field(
        "Its namespace. Defaults to this resource's. A cluster in another namespace must list this one in "
        "spec.tenants.",
        None,
    )


class BrokerObjectSpec(SchemaModel):
    """The fields shared by the specs of all broker objects."""

    cluster: ClusterRef = field("The SyblineCluster. It cannot be changed.")


class VhostObjectSpec(BrokerObjectSpec):
    """The fields shared by the specs of objects in a virtual host."""

    vhost: Name = field("Name of the virtual host. Defaults to the cluster's default one. It cannot be changed.", "")


class SharedOptions(SchemaModel):
    """The options that both a queue and its dead-letter queue support."""

    limits_exclude_unacked: bool | None = field(
        "Does not count unacked messages toward maxMessages and maxBytes. Defaults to false.", None
    )
    retry_delay: DurationText | None = field(
        "Backoff after the first failed attempt, such as 5s; at most 30d. By default, there is none.", None
    )
    retry_delay_max: DurationText | None = field(
        "Longest backoff, from retryDelay to 30d. Defaults to 1h, or to a longer retryDelay.", None
    )
    retry_factor: int | None = field(
        "Multiplies the backoff after each further failed attempt. Defaults to 2.", None, minimum=1, maximum=100
    )
    retry_jitter_percent: int | None = field(
        "Each backoff is longer by up to this many percent. Defaults to 20.", None, minimum=0, maximum=100
    )
    single_active_consumer: bool | None = field(
        "Delivers only to the oldest consumer; the next one takes over when it ends.", None
    )
    paused: bool | None = field(
        "Delivers no messages; publishes and acks go on. Without this field, the queue stays paused or running, so "
        "the operator does not undo `sybline queues pause`.",
        None,
    )
    rate_limit: RateText | None = field(
        "Most deliveries to all consumers together, such as 100/m, or a number per ratePeriod.", None
    )
    rate_period: DurationText | None = field("The period of a rateLimit that is a number. Defaults to 1s.", None)
    rate_burst: int | None = field(
        "Most deliveries at once under rateLimit. Defaults to one second's worth, and at least 2.",
        None,
        minimum=0,
        maximum=1_000_000_000,
    )
    max_unacked: UnackedCount | None = field("Most messages that all consumers together hold; 0 means no limit.", None)
    consumer_timeout: DurationText | None = field(
        "How long a consumer may hold a message before it is requeued, such as 3d; at least 1s. Defaults to an hour "
        "over gRPC, and a day over AMQP.",
        None,
    )


class DeadLetterOptions(SharedOptions):
    """The options of a dead-letter queue."""

    max_messages: MessageCount | None = field("Maximum number of dead letters. Defaults to the queue's limit.", None)
    max_bytes: Bytes | None = field("Maximum total size of dead letters. Defaults to the queue's limit.", None)
    overflow: Literal["reject", "drop_oldest", "drop-oldest"] | None = field(
        "What a full dead-letter queue does. With reject, the default, dead letters stay in their queue until there "
        "is room. drop_oldest deletes the oldest ones.",
        None,
    )
    message_ttl: DurationText | None = field("Time until a dead letter expires. By default it never does.", None)


class QueueSpec(SharedOptions, VhostObjectSpec):
    """The spec of a SyblineQueue. `read_options` converts its options."""

    name: Name | None = field(
        "Name of the queue in the broker. Defaults to the resource's name. It cannot be changed.", None
    )
    routing_keys: list[Name] = field(
        "The routing keys whose messages the queue receives. Defaults to the queue's name.",
        [],
        min_items=1,
        max_items=256,
        list_type="set",
    )
    type: Literal["classic", "quorum", "stream"] | None = field(
        "Gives the queue RabbitMQ's defaults, as a declaration over AMQP does: it has no default limits, and "
        "x-max-length or a policy's max-length drops its oldest messages. A stream keeps its messages after they are "
        "read. A queue cannot become a stream, nor the reverse.",
        None,
    )
    arguments: Json = field(
        "RabbitMQ's arguments, such as x-max-length: 1000. They need a type, and the other fields override them.", {}
    )
    durable: bool | None = field(
        "The flag that AMQP declarations must repeat. It needs a type, and defaults to true. The queue is durable "
        "either way.",
        None,
    )
    max_messages: MessageCount | None = field(
        "Maximum queue length, including scheduled messages, and by default unacked ones. Defaults to the cluster "
        "setting queues.max_messages.",
        None,
    )
    max_bytes: Bytes | None = field(
        "Maximum total size of the message bodies, such as 1Gi; 0 means no limit. Defaults to the cluster setting "
        "queues.max_bytes.",
        None,
    )
    max_attempts: int | None = field(
        "Failed attempts until a message is dead-lettered; 0 means no limit. "
        "Defaults to the cluster setting queues.max_attempts.",
        None,
        format="int64",
        minimum=0,
        maximum=4_294_967_295,
    )
    overflow: Literal["reject", "skip", "drop_oldest", "drop-oldest"] | None = field(
        "What a full queue does. reject fails the publish, skip lets only this queue miss the message, and "
        "drop_oldest drops the oldest ready messages. Defaults to reject.",
        None,
    )
    message_ttl: DurationText | None = field(
        "Time from when a message is first ready until it expires, such as 30s or 7d; at least 50ms. A change "
        "applies to later messages. By default, messages do not expire.",
        None,
    )
    max_priority: int | None = field(
        "Highest priority level. Defaults to 0, which means no priorities. It cannot be changed.",
        None,
        minimum=0,
        maximum=255,
    )
    dead_letter_exchange: Name | None = field(
        "The exchange that receives the dead letters, in place of a dead-letter queue of its own.", None
    )
    dead_letter_routing_key: Name | None = field(
        "Routing key of the dead letters, which otherwise keep theirs. Without deadLetterExchange, they go to the "
        "queues that are bound to this key.",
        None,
    )
    empty_dead_letter_routing_key: bool | None = field(
        "Sends dead letters to deadLetterExchange with the empty routing key, instead of their own.", None
    )
    drop_unroutable_dead_letters: bool | None = field(
        "Drops a dead letter whose exchange or routing key leads to no queue. By default, it stays in this queue "
        "until it has a route, and later ones with its key wait too.",
        None,
    )
    expires: DurationText | None = field(
        "Deletes the queue and its messages after this long without a consumer, fetch or declaration; at least 1s. "
        "The operator then creates it again, empty. By default, it never expires.",
        None,
    )
    retention: DurationText | None = field(
        "Streams only. Deletes the messages that are older than this, such as 7d, or 6M for months; at least 1s.", None
    )
    retention_bytes: Bytes | None = field(
        "Streams only. Keeps this many bytes of the newest messages, such as 5Gi, and deletes older ones.", None
    )
    group_max_unacked: UnackedCount | None = field(
        "Most messages of one group that consumers hold. With it, groups take turns. By default, consumers get one "
        "message of each group, the oldest first.",
        None,
    )
    group_rate_limit: RateText | None = field(
        "Most deliveries of each group, such as 100/m, or a number per groupRatePeriod. With it, groups take turns. "
        "What `sybline queues` has set for a single group stays.",
        None,
    )
    group_rate_period: DurationText | None = field(
        "The period of a groupRateLimit that is a number. Defaults to 1s.", None
    )
    group_rate_burst: int | None = field(
        "Most deliveries of one group at once under groupRateLimit. Defaults to one second's worth, and at least 2.",
        None,
        minimum=0,
        maximum=1_000_000_000,
    )
    unique_until: Literal["delivery", "ack", "none"] | None = field(
        "Drops a publish while a message with the same unique key, the header x-deduplication-header, awaits its first "
        "delivery, or its ack.",
        None,
    )
    unique_for: DurationText | None = field(
        "Drops a publish for this long after a message with the same unique key was stored, such as 50s; at most 30d.",
        None,
    )
    job_figures: Literal["always", "never", "auto"] | None = field(
        "Counts outcomes, wait and run time for each job name. With auto, the default, Celery's setup turns that on.",
        None,
    )
    job_history: DurationText | None = field(
        "Keeps a record of each finished run for this long, such as 7d; at most 366d. Turning it off deletes them.",
        None,
    )
    dead_letters: bool = field(
        "Gives it the dead-letter queue NAME-dlq, or adopts the one that a worker has created. It cannot change back "
        "to false. Without it, an existing dead-letter queue stays.",
        False,
    )
    dead_letter_queue: Json = field("Options of the dead-letter queue.", {}, shape=DeadLetterOptions)
    producers: AccessList | None = field(
        "Restricts publishing to these users, or to role:NAME. An empty list lifts the restriction. Without this "
        "field, the access list stays as it is.",
        None,
    )
    consumers: AccessList | None = field(
        "Like producers, for consuming from the queue and from its dead-letter queue.", None
    )
    on_delete: OnDelete = field(
        "What happens to the queue when this resource is deleted. Retain keeps it with its messages. DeleteIfEmpty "
        "deletes it as soon as it and its dead-letter queue are empty. Delete also deletes the messages, provided "
        "that the operator runs at that moment; otherwise it acts like DeleteIfEmpty.",
        "Retain",
    )
    rules = (
        Rule(
            "self.deadLetters || !oldSelf.deadLetters", "deadLetters cannot be changed to false; create another queue"
        ),
        Rule("self.deadLetters || !has(self.deadLetterQueue)", "deadLetterQueue needs deadLetters to be true"),
        Rule(
            "!self.deadLetters || !(has(self.deadLetterExchange) || has(self.deadLetterRoutingKey))",
            "deadLetterExchange and deadLetterRoutingKey need deadLetters to be false",
        ),
        Rule(
            "(has(self.maxPriority) ? self.maxPriority : 0) == (has(oldSelf.maxPriority) ? oldSelf.maxPriority : 0)",
            "maxPriority cannot be changed; create another queue",
        ),
    )


def read_options(section: Json, where: str) -> QueueOptions:
    """Return the queue options in a section of a spec.

    Raises:
        ValueError: an option is malformed or out of range.
    """
    given = ((key, option) for key, option in QUEUE_OPTIONS.items() if section.get(key) is not None)
    return QueueOptions(
        **expand_rate_limit_text({each.name: _read_option(each, section[key], f"{where}.{key}") for key, each in given})
    )


def _read_option(option: QueueField, value: Any, where: str) -> Any:
    if isinstance(option, DurationField):
        if (milliseconds := option.parse(str(value))) is None:
            raise ValueError(f"{where} must be {option.allowed_duration_syntax}")
        return milliseconds
    if isinstance(option, RateLimit) and "/" in str(value):
        if parse_rate(value):
            return value
    elif isinstance(option, Number) and isinstance(value, str):
        value = bytes_of(value)
    value = option.normalize(value)
    if not option.allows(value):
        raise ValueError(f"{where} must be {option.allowed}")
    return value


def with_spec_field_names(error: Exception | str) -> str:
    """Return a broker error about queue options, reworded with the field names of a SyblineQueue."""
    text = str(error)
    for key, option in QUEUE_OPTIONS.items():
        if "_" in option.name:
            text = re.sub(rf"(?<![\w.-]){option.name}(?![\w.:-])", f"spec.{key}", text)
    return text


class PasswordRef(SecretKeyRef):
    """A password that the user provides."""

    name: SecretName = field("Name of the Secret.")
    key: ObjectName = field("Key of the password.", "password")


class UserSpec(VhostObjectSpec):
    """The spec of a SyblineUser."""

    username: str | None = field(
        "Name of the user in the broker. Defaults to NAMESPACE.NAME. It cannot be changed.",
        None,
        max_length=128,
        pattern=r"^[!-$&-+\-.0-9;-~]+$",
    )
    publish: Permissions = field(
        "The routing keys, or EXCHANGE/KEY, to which the user may publish. A trailing * matches a prefix.", []
    )
    consume: Permissions = field("The queues from which the user may consume. A trailing * matches a prefix.", [])
    manage: Permissions = field(
        "The queues that the user may peek at, purge and redrive. A trailing * matches a prefix.", []
    )
    configure: Permissions = field(
        "The queues and exchanges that the user may create and delete, and the routing keys to which it may bind "
        "them. A key of a named exchange is EXCHANGE/KEY. A trailing * matches a prefix.",
        [],
    )
    celery: Permissions = field(
        "The queues on which the user may send and run Celery tasks, with remote control and events. It may neither "
        "delete nor purge them. A trailing * matches a prefix. Another namespace than the cluster's needs an empty "
        "prefix in spec.tenants.",
        [],
    )
    celery_extras: list[Literal["rpc", "delayed-delivery"]] = field(
        "Adds to celery: the queues of rpc:// results, or Celery's delay queues for quorum queues. All applications "
        "of the virtual host share them.",
        [],
        max_items=2,
    )
    celery_direct: Permissions = field(
        "Adds to celery: the node names of the workers that have worker_direct, such as shop@*.", []
    )
    dramatiq: Permissions = field(
        "The queues on which the user may send and run dramatiq jobs. It may neither delete nor purge them. "
        "A trailing * matches a prefix.",
        [],
    )
    roles: list[Annotated[str, Schema(min_length=2, max_length=255)]] = field(
        "Existing roles to assign as well, except ROOT. Roles are not confined to a prefix, so this is allowed only "
        "in the cluster's own namespace.",
        [],
        max_items=16,
        list_type="set",
        rules=[Rule("!('ROOT' in self)", "the role ROOT cannot be assigned by a resource")],
    )
    tags: list[Literal["management", "policymaker", "monitoring", "impersonator"]] = field(
        "RabbitMQ's user tags. monitoring and impersonator are allowed only in the cluster's own namespace; another "
        "namespace needs an empty prefix for the others.",
        [],
        max_items=4,
        list_type="set",
    )
    secret_name: SecretName = field(
        "The Secret that the operator writes, with the keys SYBLINE_URL, SYB_USER, SYB_PASSWORD and SYB_CA, "
        "SYB_VHOST outside the default virtual host, and SYB_AMQP_URL "
        "if the cluster has spec.amqp.enabled. Defaults to the resource's name.",
        "",
    )
    service_account_name: str = field(
        "A ServiceAccount of this namespace, whose pods log in as this user with a projected token. The user and its "
        "Secret then have no password. The cluster needs spec.serviceAccounts.enabled.",
        "",
        max_length=253,
        pattern="^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$",
    )
    password_from: PasswordRef | None = field(
        "A Secret in this namespace that has the password. A change there rotates it. Without this field, the "
        "password is generated.",
        None,
    )
    rotate_password: str = field(
        "Set this to any new text, such as the date, to generate a new password.", "", max_length=63
    )
    password_grace_period: Duration = field(
        "How long the previous password is still accepted after a rotation, such as 0s, 30m or 24h. Restart the pods "
        "that use the Secret within this time.",
        timedelta(hours=24),
        max_length=9,
        pattern="^[0-9]+[hms]$",
        rules=[
            Rule(
                "!self.matches('^[0-9]+[hms]$') || duration(self) <= duration('8760h')",
                "the grace period is at most 8760h",
            )
        ],
    )
    common_metadata: SecretMetadata = field("Labels and annotations of the Secret.", SecretMetadata())
    on_delete: Literal["Delete", "Retain"] = field(
        "Whether the user and its Secret are deleted together with this resource.", "Delete"
    )
    rules = (
        Rule(
            "!has(self.passwordFrom) || !has(self.rotatePassword)",
            "rotatePassword is for generated passwords; with passwordFrom, change that Secret",
        ),
        Rule(
            "!has(self.serviceAccountName) || (!has(self.passwordFrom) && !has(self.rotatePassword))",
            "a user with serviceAccountName has no password; remove passwordFrom and rotatePassword",
        ),
    )


def default_vhost(cluster: Json) -> str:
    """Return the default virtual host's name: `spec.amqp.virtualHost` if AMQP is enabled, otherwise "/"."""
    amqp = cluster.get("spec", {}).get("amqp", {})
    return str(amqp.get("virtualHost", "/")) if amqp.get("enabled") else "/"


def resolve_vhost(cluster: Json, name: str) -> str:
    """Return "" for the default virtual host of a SyblineCluster, and the name of any other."""
    return "" if name == default_vhost(cluster) else name


@dataclass(frozen=True, slots=True)
class TenantScope:
    """The name prefixes that a Kubernetes namespace may use in one virtual host, according to `spec.tenants`."""

    prefixes: tuple[str, ...]  # Empty if the namespace is not a tenant there.
    is_own: bool = False  # It is the cluster's namespace.

    @classmethod
    def of(cls, cluster: Json, namespace: str, vhost: str) -> "TenantScope":
        """Return a namespace's scope in a virtual host. It reads raw JSON, so it works even if the spec is invalid."""
        if namespace == cluster["metadata"]["namespace"]:
            return cls(("",), is_own=True)
        entries = (each for each in cluster.get("spec", {}).get("tenants", ()) if each["namespace"] == namespace)
        here = resolve_vhost(cluster, vhost)
        return cls(tuple(each["prefix"] for each in entries if resolve_vhost(cluster, each.get("vhost", "")) == here))

    def allows(self, name: str) -> bool:
        """Return whether a name, or every name that a pattern matches, is within the scope."""
        return name.startswith(self.prefixes)  # No prefix contains "*".

    def check(self, where: str, names: Iterable[str]) -> Iterator[str]:
        """Yield a problem for each name that is outside the scope."""
        for name in names:
            if not self.allows(name):
                yield f"{where}: {name!r} must begin with {' or '.join(map(repr, self.prefixes))}"
