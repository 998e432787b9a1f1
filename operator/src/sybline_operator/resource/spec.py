"""The spec of a SyblineCluster as frozen values, from which its CRD is generated."""

from collections.abc import Iterator
from typing import Annotated, Any, Final, Literal

from pydantic import BeforeValidator
from pydantic.alias_generators import to_snake

from sybline.addresses import default_amqp_port, default_management_port
from sybline_operator.json_object import Json
from sybline_operator.names import AMQP_PORT_NAME, MANAGEMENT_PORT_NAME
from sybline_operator.resource.backup import Backup, Bootstrap, JobTemplate, SecretName
from sybline_operator.resource.console import Console
from sybline_operator.resource.logins import (
    LOGIN_DIRECTORY,
    Oidc,
    ServiceAccounts,
    login_settings,
    oidc_secret_values,
)
from sybline_operator.resource.metadata import CommonMetadata, UserEntries
from sybline_operator.resource.part import (
    DnsLabel,
    Name,
    ObjectName,
    Positive,
    SchemaModel,
    SecretKeyRef,
)
from sybline_operator.resource.pods import PodTemplate, Scheduling
from sybline_operator.resource.restarts import Restarts
from sybline_operator.resource.schema import Rule, field
from sybline_operator.resource.services import ExternalService, Service
from sybline_operator.resource.sessions import SecretValue, Sessions, redis_secret_values
from sybline_operator.resource.shapes import Peer, PullSecret, Resources
from sybline_operator.resource.tls import Tls

DEFINITIONS_VOLUME: Final = "definitions"


def _group_by_section(config: Any) -> Any:
    """Return the settings by section, without nulls. The broker also accepts keys such as `log.level`."""
    if not isinstance(config, dict):
        return config
    sections: Json = {}
    for key, value in config.items():
        section, dot, name = key.partition(".")
        keys, known = {name: value} if dot else value, sections.get(section, {})
        if keys is None:
            continue
        if not (isinstance(keys, dict) and isinstance(known, dict)):
            if known:
                raise ValueError(f"{section} is given twice")
        elif twice := keys.keys() & known.keys():
            raise ValueError(f"{section}.{min(twice)} is given twice")
        else:
            keys = {**known, **keys}
        sections[section] = keys
    return sections


class Retention(SchemaModel):
    """The PVC retention policy for cluster deletion and scale-down."""

    on_delete: Literal["Retain", "Delete"] = field(
        "What happens to the claims when the resource is deleted. With Retain, a new resource of the same name "
        "reuses them.",
        "Retain",
    )
    on_scale_down: Literal["Retain", "Delete"] = field(
        "What happens to the claim of a member that is removed by scaling down.", "Retain"
    )


class Definitions(SchemaModel):
    """A reference to the definitions file, which declares queues, roles, users and settings.

    All keys of the ConfigMap and the Secret are mounted as files in one directory.
    """

    config_map_name: ObjectName = field("Name of a ConfigMap in this namespace.", "")
    secret_name: ObjectName = field(
        "Name of a Secret in this namespace. It holds the passwords of new users, each in the key that password_file "
        "names, or the file itself if that contains password hashes. The ConfigMap wins if both have the same key.",
        "",
    )
    key: str = field(
        "Key that holds the definitions file.", "definitions.yaml", max_length=253, pattern="^[A-Za-z0-9._-]+$"
    )
    rules = (
        Rule(
            "has(self.configMapName) || has(self.secretName)",
            "definitions.configMapName or definitions.secretName says where the file is",
        ),
    )


class Storage(SchemaModel):
    """The disk of each member."""

    size: str = field(
        "Size of each volume. It can grow, but cannot be set below status.storageSize.",
        "10Gi",
        max_length=32,
        rules=[
            Rule("isQuantity(self) && quantity(self).isGreaterThan(quantity('0'))", "a size is a quantity such as 10Gi")
        ],
    )
    class_name: str | None = field(
        "StorageClass of the volumes. Defaults to the default StorageClass. After a change, the members' disks are "
        "replaced one at a time, when `restarts` allows it and a trial claim works. That needs three members. Removing "
        "the field moves no disk.",
        None,
    )
    retention: Retention = field(
        "Retention policy of the volume claims. They are retained by default, because they hold the messages.",
        Retention(),
        stored_default={},
    )


class Amqp(SchemaModel):
    """The AMQP 0-9-1 listener. The fields are the broker's settings of the same names."""

    enabled: bool = field(
        "Serves AMQP on port 5671, or on 5672 if TLS is disabled. Adds the port to the Services and the "
        "NetworkPolicy, and SYB_AMQP_URL to the Secret of each SyblineUser.",
        False,
    )
    virtual_host: str = field("Name of the default virtual host, while AMQP is enabled.", "/", pattern="^[!-~]{1,255}$")
    max_connections: int | None = field(
        "Maximum open AMQP connections of each member. Defaults to 10000.", None, minimum=1, maximum=50_000
    )
    drain_seconds: int | None = field(
        "How long a terminating member waits for the acks of AMQP consumers. The pods' grace period grows with it. "
        "Defaults to 20.",
        None,
        minimum=0,
        maximum=86_400,
    )
    drain_turns: int | None = field(
        "In how many turns a terminating member pauses its busy workers, while the others keep working. Each turn has "
        "an equal share of drainSeconds. Defaults to 1.",
        None,
        minimum=1,
        maximum=10,
    )

    def settings(self) -> Json:
        """Return the broker's section `amqp`."""
        chosen = self.model_dump(exclude_defaults=True)
        return {"drain_s" if key == "drain_seconds" else key: value for key, value in chosen.items()}

    def to_status(self) -> Json:
        """Return `status.amqp`."""
        return {"enabled": self.enabled, "virtualHost": self.virtual_host}


class Management(SchemaModel):
    """RabbitMQ's management API. The fields are the broker's settings of the same names."""

    enabled: bool = field(
        "Serves it on port 15671, or on 15672 if TLS is disabled. Adds the port to the NetworkPolicy, and to each "
        "Service that has the REST port.",
        False,
    )


class PepperRef(SecretKeyRef):
    """A reference to the Secret value with the pepper for password hashes."""

    key: ObjectName = field("Key of the pepper in the Secret.", "pepper")


class Monitoring(SchemaModel):
    """The PodMonitor for the Prometheus operator."""

    pod_monitor: bool = field("Creates a PodMonitor. The Monitored condition reports if its CRD is missing.", False)
    secret_name: ObjectName = field(
        "A Secret with the certificate that Prometheus presents to members, as tls.crt and tls.key. Members must "
        "trust its CA. Needed with config.metrics.require_client_cert.",
        "",
    )
    labels: UserEntries = field("Labels of the PodMonitor, by which Prometheus selects it.", {})
    interval: str = field("Scrape interval.", "30s", pattern="^[1-9][0-9]{0,3}(s|m)$")


class NetworkPolicy(SchemaModel):
    """The clients and peers that may reach the members."""

    enabled: bool = field(
        "Creates a NetworkPolicy. Without it, every pod can reach every port, including the peer port.", True
    )
    clients: list[Json] | None = field(
        "NetworkPolicy peers that may reach the gRPC, REST, AMQP and management ports. If absent, all are allowed; "
        "an empty list allows none.",
        None,
        shape=list[Peer],
        max_items=32,
    )
    metrics: list[Json] | None = field(
        "NetworkPolicy peers that may scrape the metrics. If absent, all are allowed; an empty list allows none. The "
        "metrics port also serves REST if clients is absent or includes all of these peers.",
        None,
        shape=list[Peer],
        max_items=32,
    )


class Tenant(SchemaModel):
    """Grants another namespace the right to declare objects with a given name prefix in a virtual host."""

    namespace: DnsLabel = field("Name of the namespace.")
    vhost: Name = field("The virtual host in which the entry applies. Defaults to the default one.", "")
    prefix: str = field(
        'Its queues, routing keys and permissions must begin with this text. End it with a separator, as in "shop.", '
        'because "shop" also matches "shopping". An empty prefix allows every name.',
        max_length=128,
        pattern=r"^[^,*\s]*$",
    )


class ClusterSpec(SchemaModel):
    """The spec of a SyblineCluster."""

    replicas: Positive = field(
        "Number of members. Three members tolerate the loss of one, five members the loss of two.",
        3,
        maximum=31,
    )
    allow_even_replicas: bool = field(
        "Allows an even number of members, which tolerates no more failures than the odd number below it.", False
    )
    image: str = field("Broker image. Defaults to the operator's brokerImage.", "", stored_default="")
    max_state_version: int | None = field(
        "Holds the state version and the disk format, so that the image can be rolled back. Set it to "
        "status.stateVersion before an upgrade, and remove it to finish. It restarts no member. A value below the "
        "state version of the last release makes the spec invalid.",
        None,
        minimum=5,  # Stored resources may have such a value. `parse_spec` reports it.
        maximum=1_000,
    )
    run_as_platform_user: bool | None = field(
        "Leaves the user and the groups of all pods to the platform, as OpenShift requires. The platform must assign "
        "an fsGroup. By default, they are 10001.",
        None,
    )
    image_pull_policy: Literal["Always", "IfNotPresent", "Never"] = field(
        "Pull policy of the broker image.", "IfNotPresent"
    )
    image_pull_secrets: list[Json] = field(
        "Secrets in this namespace for pulling the image.", [], shape=list[PullSecret], max_items=16
    )
    common_metadata: CommonMetadata = field(
        "Labels and annotations of every object that the operator creates for this cluster, including pods, claims "
        "and Secrets. A change restarts no member. More specific fields, such as podTemplate.labels, override them.",
        CommonMetadata(),
    )
    resources: Json = field(
        "Compute resources of each member. Messages are stored on disk, so little memory is needed. Defaults to "
        "requests of 100m CPU and 128Mi memory, where the namespace's LimitRange allows them. A memory limit should "
        "be at least 256Mi.",
        {},
        shape=Resources,
    )
    storage: Storage = field("Persistent volume of each member.", Storage(), stored_default={})
    config: Annotated[Json, BeforeValidator(_group_by_section)] = field(
        "Broker configuration (docs/configuration.md), except for the settings that the operator manages.", {}
    )
    definitions: Definitions | None = field(
        "A definitions file that declares queues, roles, users and settings. All keys of the ConfigMap and the "
        "Secret are mounted in one directory. A change triggers a rolling restart, and the next leader applies the "
        "file. Nothing is deleted.",
        None,
    )
    admin_secret_name: SecretName = field(
        "Secret in this namespace with the username and the password of the administrator. The operator waits for it, "
        "and never writes it. By default, it generates the Secret NAME-admin. A change triggers a rolling restart.",
        "",
    )
    pepper_secret_ref: PepperRef | None = field(
        "Secret in this namespace that holds the pepper, a secret key for all password hashes (SALT in the original "
        "Sybline). Members do not start with a different pepper than the stored passwords use. Defaults to no "
        "pepper.",
        None,
    )
    sessions: Sessions = field(
        "Session store. See docs/operations/redis.md.", Sessions(), stored_default={"store": "Log"}
    )
    oidc: Oidc | None = field(
        "Logins with the JWTs of an OpenID Connect provider. A change triggers a rolling restart.",
        None,
    )
    service_accounts: ServiceAccounts = field(
        "Logins of pods without a password. A change triggers a rolling restart.",
        ServiceAccounts(),
    )
    service: Service = field("The Service that clients connect to.", Service(), stored_default={})
    external_service: ExternalService | None = field(
        "A second Service, NAME-external, for clients outside Kubernetes. Add the names or addresses that they dial "
        "to tls.extraNames.",
        None,
    )
    amqp: Amqp = field(
        "The AMQP 0-9-1 listener, for RabbitMQ clients. A change triggers a rolling restart.",
        Amqp(),
    )
    management: Management = field(
        "RabbitMQ's management HTTP API, for its monitors and autoscalers. A change triggers a rolling restart.",
        Management(),
    )
    scheduling: Scheduling = field("Scheduling constraints of the members, as in a pod spec.", Scheduling())
    pod_template: PodTemplate = field(
        "Additions to each pod. Additions that could endanger a member are rejected.", PodTemplate(), stored_default={}
    )
    tls: Tls = field(
        "TLS for all listeners. Certificates are renewed and rotated without a restart.",
        Tls(),
        # The rules need these.
        stored_default={"mode": "SelfSigned", "duration": "2160h", "renewBefore": "720h", "caDuration": "87600h"},
    )
    restarts: Restarts = field(
        "When rolling restarts may run. Restarts caused by an operator upgrade always wait for an approval or a "
        "maintenance window.",
        Restarts(),
        stored_default={},
    )
    monitoring: Monitoring = field("Settings for the Prometheus operator.", Monitoring(), stored_default={})
    network_policy: NetworkPolicy = field(
        "Restricts who may connect to the members. Members and the operator are always allowed.",
        NetworkPolicy(),
        stored_default={},
    )
    console: Console = field(
        "The web console. It is stateless, and may restart at any time.", Console(), stored_default={}
    )
    tenants: list[Tenant] = field(
        "Other namespaces whose resources this cluster accepts. A namespace may have several "
        "entries. A change restarts no member.",
        [],
        max_items=1000,
    )
    backup: Backup | None = field(
        "Online backups to S3, on a schedule and for each SyblineBackup. Changing it restarts no member.", None
    )
    bootstrap: Bootstrap = field("How a new cluster begins. It has no effect on a cluster that has disks.", Bootstrap())
    job_template: JobTemplate = field(
        "Additions to the pods that take, verify and restore backups. They also get the annotations of podTemplate, "
        "and its labels that control sidecar injection.",
        JobTemplate(),
    )
    paused: bool = field("Pauses reconciliation. Members keep serving.", False)
    hibernate: bool | None = field("Stops all pods and suspends the backups. The disks stay, with all messages.", None)
    rules = (
        Rule(
            "self.replicas % 2 == 1 || self.allowEvenReplicas",
            "an even number of members tolerates no more failures than one less; set allowEvenReplicas to have it "
            "all the same",
        ),
        Rule(
            "(self.tls.mode == 'Disabled') == (oldSelf.tls.mode == 'Disabled')",
            "TLS cannot be switched on or off later, because members could not talk to each other meanwhile",
        ),
    )

    @property
    def logins(self) -> dict[str, str]:
        """Return the broker's settings for tokens and certificates, by "section.key"."""
        settings = login_settings(self.oidc, self.service_accounts)
        if self.tls.client_login:
            settings["tls.client_login"] = to_snake(self.tls.client_login)
            settings["tls.client_auth"] = "required" if self.tls.client_auth == "Required" else "optional"
        if (ca := self.tls.client_ca) is not None:
            settings[f"tls.{ca.setting}"] = f"{LOGIN_DIRECTORY}/{ca.file}"
        return settings

    @property
    def login_secret_values(self) -> list[SecretValue]:
        """Return the Secret values that members mount for token and certificate logins."""
        return [*oidc_secret_values(self.oidc), *filter(None, [self.tls.client_ca])]

    @property
    def optional_ports(self) -> dict[str, int]:
        """Return the enabled AMQP and management ports by port name, which is also the name of their spec field."""
        has_tls = self.tls.enabled
        return {
            **({AMQP_PORT_NAME: default_amqp_port(has_tls=has_tls)} if self.amqp.enabled else {}),
            **({MANAGEMENT_PORT_NAME: default_management_port(has_tls=has_tls)} if self.management.enabled else {}),
        }


class AdminLoginValue(SecretValue):
    """The name or the password with which the operator logs in."""


def required_secret_values(spec: ClusterSpec) -> Iterator[SecretValue]:
    """Yield the values from user-provided Secrets that members need in order to start."""
    if spec.admin_secret_name:
        yield from (
            AdminLoginValue("spec.adminSecretName", spec.admin_secret_name, key) for key in ("username", "password")
        )
    if (pepper := spec.pepper_secret_ref) is not None:
        yield SecretValue("spec.pepperSecretRef", pepper.name, pepper.key)
    yield from redis_secret_values(spec.sessions)
    yield from spec.login_secret_values
