"""Writes a SyblineUser's connection Secret and reads its `passwordFrom` Secret, both in the user's namespace."""

import base64
from collections.abc import Callable
from dataclasses import dataclass
from http import HTTPStatus
from typing import Final
from urllib.parse import quote

from sybline.addresses import default_amqp_port, format_amqp_url, join_address
from sybline.client.connections import environment
from sybline.client.connections.url import format_path
from sybline.limits import PASSWORD_BYTES_MAX
from sybline.util.text import trim
from sybline_operator.cluster.idempotent_apply import HASH_ANNOTATION, is_rejection_or_webhook_failure
from sybline_operator.cluster.kubernetes_api import ApiError, KubernetesApi
from sybline_operator.json_object import Json
from sybline_operator.manifests.common import digest
from sybline_operator.manifests.user_metadata import with_user_metadata
from sybline_operator.names import CLIENT_PORT, FIELD_MANAGER, Names
from sybline_operator.resource.spec import Amqp
from sybline_operator.resource.topology import PasswordRef, UserSpec
from sybline_operator.topology.resources import API_VERSION, NotReady, Reason, Resource

USER_ANNOTATION: Final = "sybline.io/user"  # The name of the SyblineUser that writes the Secret.
ROTATION_ANNOTATION: Final = "sybline.io/rotation"  # The spec.rotatePassword for which the password was generated.


@dataclass(frozen=True, slots=True)
class Listeners:
    """The connection details that clients need besides the cluster's name."""

    ca: str  # The CAs that clients must trust; empty without TLS.
    amqp: Amqp


class UserSecret:
    """A SyblineUser's connection Secret, with the broker's URL, the credentials and the CAs."""

    def __init__(self, api: KubernetesApi, resource: Resource, spec: UserSpec, vhost: str) -> None:
        """Read the Secret. `vhost` is "" for the default virtual host.

        Raises:
            NotReady: the name is taken.
            ApiError: the API server does not respond.
        """
        self._api, self._resource, self._spec, self._vhost = api, resource, spec, vhost
        self._cluster = Names(*resource.cluster)
        self.name = spec.secret_name or resource.name
        self._found = api.get("v1", "Secret", resource.namespace, self.name)
        is_reserved = resource.namespace == self._cluster.namespace and self.name in self._cluster.secrets
        is_source = spec.password_from is not None and spec.password_from.name == self.name
        if is_reserved or is_source or (self._found and self._annotation(USER_ANNOTATION) != resource.name):
            text = (
                f"the Secret {self.name} is reserved or not managed by this SyblineUser; choose another spec.secretName"
            )
            raise NotReady(Reason.SECRET_CONFLICT, text)

    @property
    def password(self) -> str:
        """Return the stored password, or "" if there is none."""
        return _read_text(self._found, environment.PASSWORD_VARIABLE)

    @property
    def ca(self) -> str:
        """Return the stored CAs, or "" if there are none."""
        return _read_text(self._found, environment.CA_VARIABLE)

    @property
    def resource_version(self) -> str:
        return str(self._found["metadata"]["resourceVersion"]) if self._found else ""

    @property
    def version(self) -> str:
        """Return an identifier that changes with the password: the Secret's UID and resourceVersion.

        A hash of the password is not used, because it could be brute-forced.
        """
        if self._spec.service_account_name:
            return "no password"
        return f"{self._found['metadata']['uid']}/{self.resource_version}" if self._found else ""

    @property
    def is_rotation_due(self) -> bool:
        """Return whether `spec.rotatePassword` is set to a value that has not been applied yet."""
        return self._spec.rotate_password not in ("", self._annotation(ROTATION_ANNOTATION))

    def write(self, password: str, listeners: Listeners) -> bool:
        """Write the Secret unless it is up to date, and return whether it was written.

        Raises:
            NotReady: the API server rejects it.
            ApiError: the API server does not respond, or the Secret has changed since it was read.
        """
        written = self._apply_if_outdated(self._api.apply, password, listeners)
        self._found = written or self._found
        return written is not None

    def dry_run_write(self, password: str, listeners: Listeners) -> None:
        """Dry-run `write`, raising the same errors."""
        self._apply_if_outdated(self._api.preview_apply, password, listeners)

    def _apply_if_outdated(self, apply: Callable[[Json], Json], password: str, listeners: Listeners) -> Json | None:
        body = self._build_secret(password, listeners)
        if self._found is not None:
            if _is_up_to_date(self._found, body):
                return None
            body["metadata"]["resourceVersion"] = self.resource_version
        try:
            return apply(body)
        except ApiError as error:
            if is_rejection_or_webhook_failure(error) or error.status == HTTPStatus.NOT_FOUND:
                raise NotReady(Reason.SECRET_NOT_WRITTEN, str(error)) from error
            raise

    def _annotation(self, key: str) -> str:
        return str(self._found["metadata"].get("annotations", {}).get(key, "")) if self._found else ""

    def _amqp_url(self, password: str, listeners: Listeners) -> str:
        has_tls = bool(listeners.ca)
        address = join_address(self._cluster.client_host, default_amqp_port(has_tls=has_tls))
        virtual_host = self._vhost or listeners.amqp.virtual_host
        return format_amqp_url(address, self._resource.target, password, has_tls=has_tls, virtual_host=virtual_host)

    def _build_secret(self, password: str, listeners: Listeners) -> Json:
        resource, spec, ca = self._resource, self._spec, listeners.ca
        amqp = {environment.AMQP_URL_VARIABLE: self._amqp_url(password, listeners)} if listeners.amqp.enabled else {}
        vhost = {environment.VHOST_VARIABLE: self._vhost} if self._vhost else {}
        address = f"{self._cluster.client_host}:{CLIENT_PORT}"
        login = f"{quote(resource.target, safe='')}:{quote(password, safe='')}@" if password else ""
        values = {
            environment.URL_VARIABLE: f"sybline://{login}{address}{format_path(self._vhost)}",
            environment.USER_VARIABLE: resource.target,
            **({environment.PASSWORD_VARIABLE: password} if password else {}),
            **({environment.CA_VARIABLE: ca} if ca else {}),
            **amqp,
            **vhost,
        }
        owner = {"apiVersion": API_VERSION, "kind": resource.kind, "name": resource.name, "controller": True}
        about: Json = {
            "name": self.name,
            "namespace": resource.namespace,
            "labels": {"app.kubernetes.io/managed-by": FIELD_MANAGER},
            "annotations": {
                USER_ANNOTATION: resource.name,
                ROTATION_ANNOTATION: spec.rotate_password or self._annotation(ROTATION_ANNOTATION),
            },
            "ownerReferences": [{**owner, "uid": resource.metadata["uid"]}] if spec.on_delete == "Delete" else [],
        }
        about = with_user_metadata(about, spec.common_metadata)
        # It reveals entries that were removed from the spec, and a key that is no longer needed.
        about["annotations"][HASH_ANNOTATION] = digest({**about, **dict.fromkeys(amqp | vhost)})
        data = {key: base64.b64encode(value.encode()).decode() for key, value in values.items()}
        return {"apiVersion": "v1", "kind": "Secret", "metadata": about, "data": data}


def read_referenced_password(api: KubernetesApi, namespace: str, source: PasswordRef) -> str:
    """Return the password that spec.passwordFrom names.

    Raises:
        NotReady: the password is missing or too long.
        ApiError: the API server does not respond.
    """
    secret = api.get("v1", "Secret", namespace, source.name)
    password = _read_text(secret, source.key)
    if len(password.encode()) > PASSWORD_BYTES_MAX:
        text = f"spec.passwordFrom: the password in the Secret {source.name} exceeds {PASSWORD_BYTES_MAX} bytes"
        raise NotReady(Reason.REJECTED, text)
    if password:
        return password
    problem = "does not exist" if secret is None else f"has no UTF-8 text in the key {source.key}"
    raise NotReady(Reason.PASSWORD_MISSING, f"spec.passwordFrom: the Secret {source.name} {problem}")


def _read_text(secret: Json | None, key: str) -> str:
    """Return a value without surrounding whitespace, as clients send it, or "" if it is missing or not text."""
    try:
        return trim(base64.b64decode(((secret or {}).get("data") or {}).get(key, "")).decode())
    except UnicodeDecodeError:
        return ""


def _is_up_to_date(found: Json, body: Json) -> bool:
    has, wanted = found["metadata"], body["metadata"]
    return (
        body["data"].items() <= (found.get("data") or {}).items()
        and all(wanted[section].items() <= has.get(section, {}).items() for section in ("labels", "annotations"))
        and all(each in has.get("ownerReferences", ()) for each in wanted["ownerReferences"])
    )
