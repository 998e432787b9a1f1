"""The spec of a SyblineCluster as frozen values, from which its CRD is generated."""

from collections.abc import Iterator
from datetime import timedelta
from typing import Annotated, Any, Final, Literal

from pydantic import BeforeValidator, Field
from pydantic.alias_generators import to_snake

from sybline.addresses import default_amqp_port, default_management_port
from sybline_operator.json_object import Json
from sybline_operator.names import AMQP_PORT_NAME, MANAGEMENT_PORT_NAME
from sybline_operator.resource.backup import Backup, Bootstrap, JobTemplate
from sybline_operator.resource.logins import (
    LOGIN_DIRECTORY,
    ConsoleOidc,
    Oidc,
    ServiceAccounts,
    login_settings,
    oidc_secret_values,
)
from sybline_operator.resource.metadata import CommonMetadata, Entries, PodMetadata, UserEntries
from sybline_operator.resource.part import (
    DnsLabel,
    Duration,
    Name,
    ObjectName,
    Positive,
    SchemaModel,
    SecretKeyRef,
    TimeZone,
)
from sybline_operator.resource.schema import Rule, Schema, field
from sybline_operator.resource.services import ExternalService, Service
from sybline_operator.resource.sessions import CaRef, SecretValue, Sessions, redis_secret_values
from sybline_operator.resource.shapes import Container, EnvVar, Peer, PullSecret, Resources, Volume

DEFINITIONS_VOLUME: Final = "definitions"
_LABEL: Final = "[A-Za-z0-9_]([A-Za-z0-9_-]*[A-Za-z0-9])?"
HOST_NAME: Final = rf"(\*\.)?{_LABEL}(\.{_LABEL})*"
_HEX: Final = "[0-9A-Fa-f]{1,4}"
_IPV4: Final = r"[0-9]{1,3}(\.[0-9]{1,3}){3}"
_IPV6: Final = (
    f"({_HEX}:){{7}}{_HEX}|({_HEX}:){{6}}{_IPV4}|({_HEX}(:{_HEX}){{0,6}})?::({_HEX}:){{0,6}}({_HEX}|{_IPV4})?"
)
HostOrAddress = Annotated[ObjectName, Schema(pattern=f"^({HOST_NAME}|{_IPV6})$")]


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
        "StorageClass of the volumes. Immutable. Defaults to the default StorageClass.", None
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
        "Defaults to 20. Needs release 0.6.0.",
        None,
        minimum=0,
        maximum=86_400,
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


class Scheduling(SchemaModel):
    """Where pods may run. The fields are those of Kubernetes."""

    affinity: Json = field("Node and pod affinity.", {})
    topology_spread_constraints: list[Json] | None = field(
        "By default, members are spread over zones and nodes where possible. An empty list disables this, and also "
        "the Degraded condition for members that share a node.",
        None,
        max_items=16,
    )
    tolerations: list[Json] = field("Tolerations of the pods.", [], max_items=64)
    node_selector: Entries = field("Labels that a node must have.", {})
    priority_class_name: str = field(
        "PriorityClass of the pods, which decides the eviction order under node pressure.", "", max_length=253
    )


class PodTemplate(PodMetadata):
    """Additions to each pod, as far as `pod_rules` allows them."""

    env: list[Json] = field(
        "Environment variables of the broker container, such as a proxy or a time zone. Broker settings are rejected "
        "here; use spec.config.",
        [],
        shape=list[EnvVar],
        max_items=64,
    )
    containers: list[Json] = field(
        "Sidecar containers, such as a log shipper. They run with the broker's restrictions, and cannot mount its "
        "volume or Secrets.",
        [],
        shape=list[Container],
        max_items=8,
    )
    volumes: list[Json] = field(
        "Volumes for the sidecars. They cannot replace the members' own volumes, or use hostPath.",
        [],
        shape=list[Volume],
        max_items=16,
    )
    runtime_class_name: str = field("A RuntimeClass for the pods.", "", max_length=253)


class IssuerRef(SchemaModel):
    """An issuer of cert-manager."""

    name: ObjectName = field("Name of the issuer.")
    kind: str = field("Issuer, ClusterIssuer, or a kind of another group.", "Issuer", max_length=63)
    group: str = field("API group of the kind.", "cert-manager.io", max_length=253)


class PepperRef(SecretKeyRef):
    """A reference to the Secret value with the pepper for password hashes."""

    key: ObjectName = field("Key of the pepper in the Secret.", "pepper")


class Tls(SchemaModel):
    """Where certificates come from."""

    mode: Literal["SelfSigned", "CertManager", "Secret", "Disabled"] = field(
        "Source of the certificates. SelfSigned uses the operator's own CA, CertManager uses issuerRef, and Secret "
        "uses secretName. Disabled turns TLS off. TLS cannot be enabled or disabled later.",
        "SelfSigned",
    )
    issuer_ref: IssuerRef | None = field("The issuer of cert-manager that signs the certificates.", None)
    secret_name: ObjectName = field(
        "A Secret with tls.crt, tls.key and ca.crt. The certificate needs the names that "
        "docs/operations/certificates.md lists.",
        "",
    )
    client_auth: Literal["Required", "None"] = field(
        "With Required, every client needs a certificate of the same CA, or of clientCASecretRef.", "None"
    )
    client_login: Literal["CommonName", "DistinguishedName", "DNS", "Email", "URI"] | None = field(
        "The name in a client certificate that logs in as a user. Whoever gets a certificate of the CA can then "
        "choose a user. By default, a certificate is no login.",
        None,
    )
    client_ca_secret_ref: CaRef | None = field(
        "Secret with the CAs that sign the certificates of clients. Only those can then log in by clientLogin.",
        None,
        alias="clientCASecretRef",
    )
    extra_names: list[HostOrAddress] = field(
        "Additional host names or addresses, without ports, at which clients reach the Service.", [], max_items=32
    )
    duration: Duration = field(
        "How long a certificate is valid, as in 2160h.", timedelta(hours=2160), pattern="^[0-9]{1,6}(h|m|s)$"
    )
    renew_before: Duration = field(
        "How long before expiry a certificate is renewed; at least 5m.",
        timedelta(hours=720),
        pattern="^[0-9]{1,6}(h|m|s)$",
    )
    ca_duration: Duration = field(
        "How long a CA of the operator is valid. The operator replaces it in two phases, before a certificate could "
        "be valid for longer than the CA.",
        timedelta(hours=87600),
        pattern="^[0-9]{1,6}(h|m|s)$",
    )
    rotate_ca: str = field(
        "Set a new value to rotate the CA. Only with SelfSigned.", "", alias="rotateCA", max_length=63
    )
    rules = (
        Rule("self.mode != 'CertManager' || has(self.issuerRef)", "the mode CertManager needs tls.issuerRef"),
        Rule("self.mode != 'Secret' || has(self.secretName)", "the mode Secret needs tls.secretName"),
        Rule("self.mode == 'CertManager' || !has(self.issuerRef)", "tls.issuerRef is only for the mode CertManager"),
        Rule("self.mode == 'Secret' || !has(self.secretName)", "tls.secretName is only for the mode Secret"),
        Rule("duration(self.renewBefore) < duration(self.duration)", "tls.renewBefore must be less than tls.duration"),
        Rule(
            "duration(self.renewBefore) >= duration('5m')",
            "tls.renewBefore must be at least 5m, because members and clients need some minutes to get a new "
            "certificate",
        ),
        Rule("duration(self.duration) < duration(self.caDuration)", "tls.duration must be less than tls.caDuration"),
    )

    @property
    def enabled(self) -> bool:
        return self.mode != "Disabled"

    @property
    def client_ca(self) -> SecretValue | None:
        if (ca := self.client_ca_secret_ref) is None:
            return None
        return SecretValue("spec.tls.clientCASecretRef", ca.name, ca.key, "login_ca_file", is_pem=True)


class Window(SchemaModel):
    """A maintenance window in which members may be restarted."""

    days: list[Literal["Mon", "Tue", "Wed", "Thu", "Fri", "Sat", "Sun"]] = field(
        "Days on which the window opens. Defaults to every day.", [], max_items=7
    )
    start: str = field(
        "Local time at which the window opens, such as 02:30.", pattern="^([01][0-9]|2[0-3]):[0-5][0-9]$"
    )
    hours: Annotated[Positive, Field(le=24)] = field("Length of the window in hours.", maximum=24)
    time_zone: TimeZone = field(
        "Time zone of start, such as Europe/Berlin. Defaults to UTC.", "UTC", max_length=63, stored_default=None
    )


class Restarts(SchemaModel):
    """When members may be restarted for a change."""

    policy: Literal["Automatic", "Approval"] = field(
        "With Automatic, a spec change restarts members at once, or in the next window if windows are set. With "
        "Approval, the restart waits for the annotation sybline.io/approve-restart, or for a window.",
        "Automatic",
    )
    windows: list[Window] = field(
        "Weekly maintenance windows for pending restarts. Members that remain when a window closes wait for the next "
        "one, or for an approval.",
        [],
        max_items=16,
    )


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


class ConsoleIngress(SchemaModel):
    """How browsers reach the console from outside."""

    host: ObjectName = field("Host name, such as console.example.com. Without it, no Ingress is created.", "")
    path: str = field(
        "Path prefix of the console, such as /sybline. The controller need not strip it. Defaults to /.",
        "/",
        pattern="^(/[A-Za-z0-9_~-][A-Za-z0-9._~-]*)*/?$",
        min_length=1,
        max_length=253,
        stored_default=None,
    )
    https: bool = field(
        "Accepts logins over HTTPS only. Set it if the certificate comes from an annotation or a load balancer; "
        "tlsSecretName implies it.",
        False,
        stored_default=None,
    )
    class_name: ObjectName = field("IngressClass. Defaults to the default class.", "")
    tls_secret_name: ObjectName = field(
        "Secret with the certificate for the host. The console then accepts logins over HTTPS only.", ""
    )
    annotations: Entries = field("Annotations of the Ingress, for its controller.", {})


class Console(SchemaModel):
    """The web console."""

    enabled: bool = field("Deploys the console. Reach it with `kubectl port-forward svc/<name>-console 8080`.", False)
    secret_name: ObjectName = field(
        "Secret with the client certificate that the console presents to members, in tls.crt and tls.key. Required "
        "if tls.clientAuth is Required.",
        "",
    )
    resources: Json = field("Compute resources of the console. Defaults to requests of 20m CPU and 64Mi memory.", {})
    oidc: ConsoleOidc | None = field("Single sign-on with the provider in spec.oidc.", None)
    ingress: ConsoleIngress = field(
        "An Ingress for browsers outside of the cluster.", ConsoleIngress(), stored_default={}
    )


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
        "status.stateVersion before an upgrade, and remove it to finish. It restarts no member.",
        None,
        minimum=5,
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
        "Logins with the JWTs of an OpenID Connect provider. It needs Sybline 0.5.0 or newer. A change triggers a "
        "rolling restart.",
        None,
    )
    service_accounts: ServiceAccounts = field(
        "Logins of pods without a password. It needs Sybline 0.5.0 or newer. A change triggers a rolling restart.",
        ServiceAccounts(),
    )
    service: Service = field("The Service that clients connect to.", Service(), stored_default={})
    external_service: ExternalService | None = field(
        "A second Service, NAME-external, for clients outside Kubernetes. Add the names or addresses that they dial "
        "to tls.extraNames.",
        None,
    )
    amqp: Amqp = field(
        "The AMQP 0-9-1 listener, for RabbitMQ clients. It needs Sybline 0.3.0 or newer. A change triggers a rolling "
        "restart.",
        Amqp(),
    )
    management: Management = field(
        "RabbitMQ's management HTTP API, for its monitors and autoscalers. Members of a release before 0.4.0 ignore "
        "it. A change triggers a rolling restart.",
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
        Rule(
            "has(self.storage.className) == has(oldSelf.storage.className) && (!has(self.storage.className) || "
            "self.storage.className == oldSelf.storage.className)",
            "storage.className cannot be changed; for another class, delete the resource and its claims, which "
            "deletes the messages, then apply it again",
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


def required_secret_values(spec: ClusterSpec) -> Iterator[SecretValue]:
    """Yield the values from user-provided Secrets that members need in order to start."""
    if (pepper := spec.pepper_secret_ref) is not None:
        yield SecretValue("spec.pepperSecretRef", pepper.name, pepper.key)
    yield from redis_secret_values(spec.sessions)
    yield from spec.login_secret_values
