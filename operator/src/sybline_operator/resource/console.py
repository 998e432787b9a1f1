"""The web console of a cluster: `spec.console`."""

from sybline_operator.json_object import Json
from sybline_operator.resource.logins import (
    ConsoleOidc,
)
from sybline_operator.resource.metadata import Entries
from sybline_operator.resource.part import (
    ObjectName,
    SchemaModel,
)
from sybline_operator.resource.schema import field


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
        "Accepts logins over HTTPS only. Defaults to true, which tlsSecretName enforces. Set it to false only on a "
        "network that you trust.",
        True,
        stored_default=None,
    )
    class_name: ObjectName = field("IngressClass. Defaults to the default class.", "")
    tls_secret_name: ObjectName = field("Secret with the certificate for the host.", "")
    annotations: Entries = field("Annotations of the Ingress, for its controller.", {})


class Console(SchemaModel):
    """The web console."""

    enabled: bool = field("Deploys the console. Reach it with `kubectl port-forward svc/<name>-console 8080`.", False)
    secret_name: ObjectName = field(
        "Secret with the client certificate that the console presents to members, in tls.crt and tls.key. Required "
        "if tls.clientAuth is Required.",
        "",
    )
    resources: Json = field(
        "Compute resources of the console. Defaults to the members' limits, and requests of 20m CPU and 64Mi memory.",
        {},
    )
    oidc: ConsoleOidc | None = field("Single sign-on with the provider in spec.oidc.", None)
    ingress: ConsoleIngress = field(
        "An Ingress for browsers outside of the cluster.", ConsoleIngress(), stored_default={}
    )
