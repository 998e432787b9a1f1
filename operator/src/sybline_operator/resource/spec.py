"""The spec of a SyblineCluster as frozen values, with the defaults of the CRD (`crd.yaml`)."""

from collections.abc import Iterator
from datetime import timedelta
from typing import Annotated, Any, Final, Literal

from pydantic import BeforeValidator, Field

from sybline.addresses import default_amqp_port, default_management_port
from sybline_operator.json_object import Json
from sybline_operator.names import AMQP_PORT_NAME, MANAGEMENT_PORT_NAME
from sybline_operator.resource.backup import Backup, Bootstrap, JobTemplate
from sybline_operator.resource.metadata import Metadata
from sybline_operator.resource.part import Duration, Part, SecretKeyRef, TimeZone
from sybline_operator.resource.sessions import SecretValue, Sessions, redis_values

DEFINITIONS_VOLUME: Final = "definitions"


def _in_sections(config: Any) -> Any:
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


class Retention(Part):
    """What happens to the disks, which contain the messages."""

    on_delete: Literal["Retain", "Delete"] = "Retain"
    on_scale_down: Literal["Retain", "Delete"] = "Retain"


class Definitions(Part):
    """The file with the queues, roles, users and settings that the cluster is to have.

    Members find all keys of the ConfigMap and of the Secret as files in one directory.
    """

    config_map_name: str = ""
    secret_name: str = ""
    key: str = "definitions.yaml"  # the others may be passwords that this file names


class Storage(Part):
    """The disk of each member."""

    size: str = "10Gi"
    class_name: str | None = None  # None means the default StorageClass.
    retention: Retention = Retention()


class Service(Part):
    """How clients reach the members."""

    type: Literal["ClusterIP", "NodePort", "LoadBalancer"] = "ClusterIP"
    ip_family_policy: Literal["", "SingleStack", "PreferDualStack", "RequireDualStack"] = ""
    external_traffic_policy: Literal["", "Cluster", "Local"] = ""  # Empty means Cluster.
    load_balancer_source_ranges: list[str] = []  # Empty allows all addresses.
    rest: bool | None = None  # None means true for ClusterIP only.
    annotations: dict[str, str] = {}


class Amqp(Part):
    """The AMQP 0-9-1 listener. The fields are the broker's settings of the same names."""

    enabled: bool = False
    virtual_host: str = "/"
    max_connections: int | None = None  # None means the broker's default.


class Management(Part):
    """RabbitMQ's management API. The fields are the broker's settings of the same names."""

    enabled: bool = False


class Scheduling(Part):
    """Where pods may run. The fields are those of Kubernetes."""

    affinity: Json = {}
    topology_spread_constraints: list[Json] | None = None  # None spreads over zones and nodes.
    tolerations: list[Json] = []
    node_selector: dict[str, str] = {}
    priority_class_name: str = ""


class PodTemplate(Metadata):
    """Additions to each pod, as far as `pod_rules` allows them."""

    env: list[Json] = []
    containers: list[Json] = []
    volumes: list[Json] = []
    runtime_class_name: str = ""


class IssuerRef(Part):
    """An issuer of cert-manager."""

    name: str
    kind: str = "Issuer"
    group: str = "cert-manager.io"


class PepperRef(SecretKeyRef):
    """The secret key for all password hashes."""

    key: str = "pepper"


class Tls(Part):
    """Where certificates come from."""

    mode: Literal["SelfSigned", "CertManager", "Secret", "Disabled"] = "SelfSigned"
    issuer_ref: IssuerRef | None = None
    secret_name: str = ""
    client_auth: Literal["Required", "None"] = "None"
    extra_names: list[str] = []
    duration: Duration = timedelta(hours=2160)
    renew_before: Duration = timedelta(hours=720)
    ca_duration: Duration = timedelta(hours=87600)
    rotate_ca: str = Field(default="", alias="rotateCA")

    @property
    def enabled(self) -> bool:
        return self.mode != "Disabled"


class Window(Part):
    """A maintenance window in which members may be restarted."""

    days: list[Literal["Mon", "Tue", "Wed", "Thu", "Fri", "Sat", "Sun"]] = []  # Empty means every day.
    start: str  # "HH:MM"
    hours: int = Field(ge=1, le=24)
    time_zone: TimeZone = "UTC"


class Restarts(Part):
    """When members may be restarted for a change."""

    policy: Literal["Automatic", "Approval"] = "Automatic"
    windows: list[Window] = []


class Monitoring(Part):
    """The PodMonitor for the Prometheus operator."""

    pod_monitor: bool = False
    secret_name: str = ""  # The Secret with Prometheus's client certificate, if any.
    labels: dict[str, str] = {}
    interval: str = "30s"


class ConsoleIngress(Part):
    """How browsers reach the console from outside."""

    host: str = ""  # Empty means no Ingress.
    path: str = "/"
    https: bool = False  # TLS terminates in front of the console, although there is no Secret.
    class_name: str = ""
    tls_secret_name: str = ""  # Empty for plain HTTP, or if a proxy terminates TLS.
    annotations: dict[str, str] = {}


class Console(Part):
    """The web console."""

    enabled: bool = False
    secret_name: str = ""  # The Secret with the console's client certificate, if any.
    resources: Json = {}
    ingress: ConsoleIngress = ConsoleIngress()


class NetworkPolicy(Part):
    """The clients and peers that may reach the members."""

    enabled: bool = True
    clients: list[Json] | None = None  # None allows all peers, and an empty list none.
    metrics: list[Json] | None = None


class Tenant(Part):
    """Another namespace that may declare queues and users, within a prefix."""

    namespace: str
    prefix: str


class ClusterSpec(Part):
    """The whole spec."""

    replicas: int = Field(default=3, ge=1)
    allow_even_replicas: bool = False
    image: str = ""  # Empty means the operator's default image.
    image_pull_policy: Literal["Always", "IfNotPresent", "Never"] = "IfNotPresent"
    image_pull_secrets: list[Json] = []
    common_metadata: Metadata = Metadata()
    resources: Json = {}
    storage: Storage = Storage()
    config: Annotated[Json, BeforeValidator(_in_sections)] = {}  # the broker's YAML
    definitions: Definitions | None = None
    pepper_secret_ref: PepperRef | None = None
    sessions: Sessions = Sessions()
    service: Service = Service()
    amqp: Amqp = Amqp()
    management: Management = Management()
    scheduling: Scheduling = Scheduling()
    pod_template: PodTemplate = PodTemplate()
    tls: Tls = Tls()
    restarts: Restarts = Restarts()
    monitoring: Monitoring = Monitoring()
    network_policy: NetworkPolicy = NetworkPolicy()
    console: Console = Console()
    tenants: list[Tenant] = []
    backup: Backup | None = None
    bootstrap: Bootstrap = Bootstrap()
    job_template: JobTemplate = JobTemplate()
    paused: bool = False

    @property
    def optional_ports(self) -> dict[str, int]:
        """Return the enabled ports of members and Services, by name. Each name is also that of a field."""
        has_tls = self.tls.enabled
        return {
            **({AMQP_PORT_NAME: default_amqp_port(has_tls=has_tls)} if self.amqp.enabled else {}),
            **({MANAGEMENT_PORT_NAME: default_management_port(has_tls=has_tls)} if self.management.enabled else {}),
        }


def needed_values(spec: ClusterSpec) -> Iterator[SecretValue]:
    """Yield the values in Secrets of the user without which no member starts."""
    if (pepper := spec.pepper_secret_ref) is not None:
        yield SecretValue("spec.pepperSecretRef", pepper.name, pepper.key)
    yield from redis_values(spec.sessions)
