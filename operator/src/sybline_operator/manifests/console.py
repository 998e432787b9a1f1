"""Builds the Deployment, the Service and the Ingress of the web console."""

from collections.abc import Iterator
from typing import Final

from sybline_operator.json_object import Json
from sybline_operator.manifests.common import Wanted, metadata, pod_metadata
from sybline_operator.manifests.resources import console_resources
from sybline_operator.manifests.workload import RESTRICTED, pod_security
from sybline_operator.names import CLIENT_PORT
from sybline_operator.resource.part import SecretKeyRef

DEPLOYMENT: Final = ("apps/v1", "Deployment")
SERVICE: Final = ("v1", "Service")
INGRESS: Final = ("networking.k8s.io/v1", "Ingress")
PORT: Final = 8080
COMPONENT: Final = "console"
_DEFAULT_REQUESTS: Final = {"cpu": "20m", "memory": "64Mi"}
# The startup probe waits until the console listens. A failing readiness probe would record Warnings at every start.
_LISTENS: Final = f"""
import socket, time
while socket.socket().connect_ex(("127.0.0.1", {PORT})):
    time.sleep(0.2)
"""
_STARTUP_PROBE: Final = {"exec": {"command": ["python3", "-c", _LISTENS]}, "periodSeconds": 2, "timeoutSeconds": 120}
_MOUNTED: Final = "/etc/sybline"  # each volume under its name


def deployment(wanted: Wanted) -> Json:
    """Return the Deployment. One replica is enough, because the console is stateless."""
    spec, names = wanted.spec, wanted.names
    return {
        "apiVersion": DEPLOYMENT[0],
        "kind": DEPLOYMENT[1],
        "metadata": metadata(wanted, names.console),
        "spec": {
            "replicas": 0 if spec.hibernate else 1,
            "selector": {"matchLabels": names.console_selector},
            "template": {
                "metadata": pod_metadata(wanted, COMPONENT),
                "spec": {
                    "automountServiceAccountToken": False,
                    "enableServiceLinks": False,
                    "imagePullSecrets": spec.image_pull_secrets,
                    "tolerations": spec.scheduling.tolerations,
                    **({"nodeSelector": selector} if (selector := spec.scheduling.node_selector) else {}),
                    "securityContext": pod_security(wanted),
                    "containers": [_container(wanted)],
                    "volumes": _volumes(wanted),
                },
            },
        },
    }


def _container(wanted: Wanted) -> Json:
    spec = wanted.spec
    certificates = []
    if spec.tls.enabled:
        certificates += ["--ca", f"{_MOUNTED}/ca/ca.crt"]
    if spec.console.secret_name:
        certificates += ["--cert", f"{_MOUNTED}/proof/tls.crt", "--key", f"{_MOUNTED}/proof/tls.key"]
    return {
        "name": COMPONENT,
        "image": wanted.image,
        "imagePullPolicy": spec.image_pull_policy,
        "args": [
            "console",
            f"--listen=0.0.0.0:{PORT}",
            f"--server={wanted.names.client_host}:{CLIENT_PORT}",
            *certificates,
            *_sso_arguments(wanted),
            "--https" if spec.console.ingress.https or spec.console.ingress.tls_secret_name else "--no-https",
        ],
        **_proxy_environment(wanted),
        "ports": [{"name": "http", "containerPort": PORT, "protocol": "TCP"}],
        "resources": console_resources(wanted, _DEFAULT_REQUESTS),
        "startupProbe": _STARTUP_PROBE,
        "readinessProbe": {"httpGet": {"path": "/", "port": "http"}, "timeoutSeconds": 3},
        "securityContext": RESTRICTED,
        "volumeMounts": [
            {"name": volume["name"], "mountPath": f"{_MOUNTED}/{volume['name']}", "readOnly": True}
            for volume in _volumes(wanted)
        ],
    }


def _proxy_environment(wanted: Wanted) -> Json:
    if (client := wanted.spec.console.oidc) is None or not client.proxy_url:
        return {}
    variables = {"https_proxy": client.proxy_url, "no_proxy": wanted.names.client_host}
    return {"env": [{"name": name, "value": value} for name, value in variables.items()]}


def _sso_arguments(wanted: Wanted) -> Iterator[str]:
    provider, client = wanted.spec.oidc, wanted.spec.console.oidc
    if provider is not None and client is not None:
        yield from (f"--oidc-issuer={client.issuer or provider.issuer}", f"--oidc-client-id={client.client_id}")
        yield f"--oidc-token={client.token.lower()}"
        yield from (f"--oidc-scope={each}" for each in client.scopes)
        yield from (f"--oidc-parameter={name}={value}" for name, value in sorted(client.parameters.items()))
        yield from (f"--{name}={_MOUNTED}/{name}/value" for name in _sso_files(wanted))


def _sso_files(wanted: Wanted) -> dict[str, SecretKeyRef]:
    """Return the Secret values for single sign-on, keyed by the name of their flag and volume."""
    provider, client = wanted.spec.oidc, wanted.spec.console.oidc
    if provider is None or client is None:
        return {}
    given = {"oidc-ca": provider.ca_secret_ref, "oidc-client-secret-file": client.client_secret_ref}
    return {name: each for name, each in given.items() if each is not None}


def _volumes(wanted: Wanted) -> list[Json]:
    """Return the certificates and the client secret as volumes."""
    volumes: list[Json] = []
    if wanted.spec.tls.enabled:
        volumes.append({"name": "ca", "configMap": {"name": wanted.names.client_ca_config_map}})
    if secret := wanted.spec.console.secret_name:
        volumes.append({"name": "proof", "secret": {"secretName": secret, "defaultMode": 0o440}})
    for name, each in _sso_files(wanted).items():
        items = [{"key": each.key, "path": "value"}]
        volumes.append({"name": name, "secret": {"secretName": each.name, "defaultMode": 0o440, "items": items}})
    return volumes


def service(wanted: Wanted) -> Json:
    """Return the Service behind `kubectl port-forward` and the Ingress."""
    return {
        "apiVersion": SERVICE[0],
        "kind": SERVICE[1],
        "metadata": metadata(wanted, wanted.names.console),
        "spec": {
            "selector": wanted.names.console_selector,
            "ports": [{"name": "http", "port": PORT, "targetPort": "http", "protocol": "TCP", "appProtocol": "http"}],
        },
    }


def ingress(wanted: Wanted) -> Json:
    """Return the console's Ingress for `spec.console.ingress`."""
    asked, name = wanted.spec.console.ingress, wanted.names.console
    backend = {"service": {"name": name, "port": {"name": "http"}}}
    secret, path = asked.tls_secret_name, asked.path.rstrip("/") or "/"
    return {
        "apiVersion": INGRESS[0],
        "kind": INGRESS[1],
        "metadata": metadata(wanted, name, annotations=asked.annotations or None),
        "spec": {
            **({"ingressClassName": asked.class_name} if asked.class_name else {}),
            **({"tls": [{"hosts": [asked.host], "secretName": secret}]} if secret else {}),
            "rules": [
                {"host": asked.host, "http": {"paths": [{"path": path, "pathType": "Prefix", "backend": backend}]}}
            ],
        },
    }
