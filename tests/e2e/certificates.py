"""Certificates from outside the operator: a user's Secret, and cert-manager's answer to the operator's order.

cert-manager itself does not run, because its images need a registry. Its resource definition comes from its Go module,
and this module signs in its place.
"""

import base64
import fcntl
import json
import os
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import IO, Final

import yaml

from tests.e2e.definitions import define, foreign_definition, is_defined
from tests.e2e.kube import Json, Kube, run, wait_for
from tests.support.certificates import Authority, Pair

MODULE: Final = "github.com/cert-manager/cert-manager@v1.18.2"
ORDERS: Final = "certificates.cert-manager.io"
ISSUER: Final = "house"  # no issuer has this name, and `sign` needs none
RESERVED_S: Final = 480.0  # Below the timeout of a test.


# --- a Secret of the user ---
def issue(authority: Authority, namespace: str, cluster: str) -> Pair:
    """Return a certificate with the names that docs/operations/certificates.md asks for."""
    return authority.issue(
        hosts=[cluster, f"{cluster}.{namespace}.svc", f"*.{cluster}-peers.{namespace}.svc"],
        identity=f"sybline://{namespace}.{cluster}/peer",
    )


def secret(name: str, authority: Authority, pair: Pair, annotations: dict[str, str] | None = None) -> Json:
    """Return the Secret that has a certificate, its key and its CA."""
    values = {"tls.crt": pair.certificate, "tls.key": pair.key, "ca.crt": authority.pem}
    return {
        "apiVersion": "v1",
        "kind": "Secret",
        "type": "kubernetes.io/tls",
        "metadata": {"name": name, "annotations": annotations or {}},
        "data": {key: base64.b64encode(value).decode() for key, value in values.items()},
    }


# --- cert-manager ---
@contextmanager
def cert_manager_reserved() -> Iterator[None]:
    """Keep tests that run in parallel from creating or deleting cert-manager's definition, which is cluster-wide."""
    with (Path(tempfile.gettempdir()) / f"sybline-e2e-cert-manager-{os.getuid()}.lock").open("w") as lock:
        wait_for("other tests are done with cert-manager", lambda: _try_lock(lock), deadline_s=RESERVED_S)
        yield


def _try_lock(file: IO[str]) -> bool:
    try:
        fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        return False
    return True


@contextmanager
def cert_manager_defined() -> Iterator[None]:
    """Define cert-manager's Certificates for a while. If they are defined already, nothing changes.

    Raises:
        Failed: the definition is rejected.
    """
    with cert_manager_reserved():
        if is_defined(ORDERS):
            yield
            return
        text = foreign_definition(MODULE, "deploy/crds/crd-certificates.yaml", ORDERS, "Certificate")
        definition = yaml.safe_load(text)
        definition["metadata"] = {"name": ORDERS}  # the labels are a chart's template
        define(json.dumps(definition), ORDERS)
        try:
            yield
        finally:
            run(["kubectl", "delete", "crd", ORDERS, "--timeout=60s"])


def sign(kube: Kube, cluster: str, authority: Authority) -> Pair:
    """Handle a cluster's order like cert-manager: sign the certificate, store it, and set the status.

    Raises:
        Failed: there is no order.
    """
    spec = kube.get(ORDERS, cluster)["spec"]
    assert spec["issuerRef"] == {"name": ISSUER, "kind": "Issuer", "group": "cert-manager.io"}
    assert set(spec["usages"]) == {"digital signature", "server auth", "client auth"}
    [identity] = spec["uris"]
    pair = authority.issue(
        hosts=[*spec["dnsNames"], *spec.get("ipAddresses", [])],
        identity=identity,
        ends_s=float(spec["duration"].removesuffix("s")),
    )
    made = {"cert-manager.io/certificate-name": cluster, "cert-manager.io/issuer-name": spec["issuerRef"]["name"]}
    kube.apply(secret(spec["secretName"], authority, pair, made))
    said = {"type": "Ready", "status": "True", "lastTransitionTime": "2026-01-01T00:00:00Z"}
    status = json.dumps({"status": {"conditions": [said]}})
    kube.kubectl("patch", ORDERS, cluster, "--subresource=status", "--type=merge", "-p", status)
    return pair
