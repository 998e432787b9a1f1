"""The operator's client for the API server. Every request has a timeout, and none is retried.

No other module uses the client library. Objects are plain JSON. A missing object is `None`; every other failure is an
`ApiError` with the server's message. Paths are derived from kinds, so no discovery is needed.
"""

import json
import os
import re
import ssl
from collections.abc import Callable, Mapping, Sequence
from http import HTTPStatus
from typing import Any, Final

from kubernetes import client, config
from urllib3 import PoolManager
from urllib3.exceptions import HTTPError

from sybline.tls.outgoing import outgoing_context
from sybline_operator import limits
from sybline_operator.crash_points import reach_crash_point
from sybline_operator.json_object import Json
from sybline_operator.names import FIELD_MANAGER, plural

_JSON: Final = "application/json"
_MERGE: Final = "application/merge-patch+json"
_APPLY: Final = "application/apply-patch+yaml"  # JSON is YAML
_AS_MANAGER: Final = {"fieldManager": FIELD_MANAGER, "force": "true"}
_STRICTLY: Final = {"fieldValidation": "Strict"}
# The API server gets this share of our timeout. It then reports a hanging webhook, which would otherwise look like an
# outage of the API server itself.
_SERVER_TIMEOUT_SHARE: Final = 0.8
# Our port, the time and the remaining timeout differ in every message. They are removed so that the status is stable.
_VARYING: Final = re.compile(r"(?<=:)\d+(?=->)|: current time .*|(?<=timeout=)\w+")


class ApiError(Exception):
    """The API server rejected a request, or did not respond, in which case `status` is 0."""

    def __init__(self, what: str, status: int, reason: str, *, is_read: bool = False) -> None:
        super().__init__(f"{what}: {reason} ({status})")
        self.status = status
        self.is_read = is_read


def new_client() -> client.ApiClient:
    """Return a client that authenticates with the pod's ServiceAccount, or else with KUBECONFIG."""
    settings = client.Configuration()
    try:
        config.load_incluster_config(settings)  # type: ignore[no-untyped-call]  # not annotated
    except config.ConfigException:
        file = os.environ.get("KUBECONFIG") or None  # The library reads the variable only when it is imported.
        config.load_kube_config(file, client_configuration=settings)  # type: ignore[no-untyped-call]  # not annotated
    settings.retries = False  # the next reconcile decides what to do after a failed request
    settings.connection_pool_maxsize = limits.WORKERS_MAX
    found = client.ApiClient(settings)
    found.user_agent = FIELD_MANAGER
    _use_outgoing_contexts(found.rest_client.pool_manager, settings)
    return found


def _use_outgoing_contexts(pools: PoolManager, settings: client.Configuration) -> None:
    """Give each connection a context of its own, in place of urllib3's strict one.

    A shared context would not do: urllib3 loads the files into it for each connection, while other threads use it.
    """
    base: Any = pools.pool_classes_by_scheme["https"]  # A SOCKS proxy has other classes.

    def new_context() -> ssl.SSLContext:
        context = outgoing_context(ca_file=settings.ssl_ca_cert, verify=settings.verify_ssl)
        context.hostname_checks_common_name = False  # As in urllib3's own, and in kubectl.
        return context

    class Connection(base.ConnectionCls):  # type: ignore[misc]  # chosen at run time
        def connect(self) -> None:
            self.ssl_context = new_context()
            if self.proxy is not None and self.proxy.scheme == "https":
                self.proxy_config: Any = self.proxy_config._replace(ssl_context=new_context())
            super().connect()

    pool = type(base.__name__, (base,), {"ConnectionCls": Connection})  # Errors show the name.
    pools.pool_classes_by_scheme = {**pools.pool_classes_by_scheme, "https": pool}


def connect() -> "KubernetesApi":
    """Return an API client without a leadership check before writes and without metrics."""
    return KubernetesApi(new_client())


class KubernetesApi:
    """A thread-safe connection to the API server."""

    def __init__(
        self,
        api_client: client.ApiClient,
        *,
        before_write: Callable[[], None] = lambda: None,
        on_response: Callable[[str, int], None] = lambda _verb, _status: None,
        timeout_s: float = limits.API_TIMEOUT_S,
    ) -> None:
        """`before_write` may veto a write by raising. `on_response` gets the verb and status of each request."""
        self._client = api_client
        self._before_write = before_write
        self._on_answer = on_response
        self._timeout_s = timeout_s
        self._server_timeout = f"{timeout_s * 1_000 * _SERVER_TIMEOUT_SHARE:.0f}ms"
        self.writes = 0  # Counts mutating requests, and stays constant while the cluster is idle.

    # --- reads ---
    def get(self, api_version: str, kind: str, namespace: str, name: str) -> Json | None:
        """Return an object, or None if it does not exist. Pass an empty namespace for cluster-scoped kinds."""
        try:
            return self._call("get", _api_path(api_version, kind, namespace, name))
        except _NotFoundError:
            return None

    def list(
        self,
        api_version: str,
        kind: str,
        namespace: str,
        labels: Mapping[str, str],
        *,
        fields: Mapping[str, str] | None = None,
    ) -> Sequence[Json]:
        """Return the objects with these labels and field values."""
        query = {
            "labelSelector": _format_selector(labels),
            **({"fieldSelector": _format_selector(fields)} if fields else {}),
        }
        found = self._call("list", _api_path(api_version, kind, namespace), query=query)
        return list(found["items"])

    def read_verbs(self, api_version: str) -> Json:
        """Return the verbs of each resource that an API group serves. Every account may read this discovery."""
        try:
            return {each["name"]: each["verbs"] for each in self._call("get", f"/apis/{api_version}")["resources"]}
        except _NotFoundError:
            return {}

    def can_watch_from(self, api_version: str, kind: str, namespace: str, version: str) -> bool:
        """Return whether the API server still has all events of a kind since a resourceVersion."""
        # No object has an empty name, so the only possible event is the error that the version is too old.
        query = {"watch": "true", "resourceVersion": version, "timeoutSeconds": "1", "fieldSelector": "metadata.name="}
        return not self._call("list", _api_path(api_version, kind, namespace), query=query)

    def preview_apply(self, body: Json) -> Json:
        """Return the object as `apply` would store it, with the changes of mutating webhooks. Nothing is written."""
        return self._call("dry-run", _path_of(body), query={**_AS_MANAGER, "dryRun": "All"}, body=body, content=_APPLY)

    # --- writes ---
    def apply(self, body: Json) -> Json:
        """Apply an object (server-side apply). It removes fields that we no longer send, and keeps those of others."""
        return self._write("apply", _path_of(body), body, query=_AS_MANAGER, content=_APPLY)

    def create(self, body: Json, *, strictly: bool = False, dry_run: bool = False) -> bool:
        """Create an object, and return False if it already exists.

        With `strictly`, unknown fields are rejected instead of dropped. `dry_run` only checks admission, even if the
        object exists.
        """
        metadata = body["metadata"]
        path = _api_path(body["apiVersion"], body["kind"], metadata.get("namespace", ""))
        try:
            if dry_run:
                self._call("dry-create", path, query={"dryRun": "All"}, body=body)
            else:
                self._write("create", path, body, query=_STRICTLY if strictly else None)
        except ApiError as error:
            if error.status == HTTPStatus.CONFLICT:
                return False
            raise
        return True

    def replace(self, body: Json, *, strictly: bool = False) -> Json:
        """Replace a whole object if it still has the resourceVersion in `body`; otherwise raise ApiError 409.

        With `strictly`, unknown fields are rejected instead of dropped.
        """
        return self._write("update", _path_of(body), body, query=_STRICTLY if strictly else None)

    def patch(
        self, api_version: str, kind: str, namespace: str, name: str, body: Json, *, dry_run: bool = False
    ) -> None:
        """Apply a JSON merge patch. With `dry_run`, only check that the API server would accept it."""
        path = _api_path(api_version, kind, namespace, name)
        if dry_run:
            self._call("dry-run", path, query={"dryRun": "All"}, body=body, content=_MERGE)
        else:
            self._write("patch", path, body, content=_MERGE)

    def patch_status(
        self, api_version: str, kind: str, namespace: str, name: str, status: Json, *, version: str = ""
    ) -> str:
        """Replace the status, field by field (merge patch), and return the object's new resourceVersion.

        Raises:
            ApiError: as for any request; with status 409 if the object has another version than the given one.
        """
        path = f"{_api_path(api_version, kind, namespace, name)}/status"
        condition = {"metadata": {"resourceVersion": version}} if version else {}
        body = {**condition, "status": status}
        written = self._write("patch", path, body, content=_MERGE)
        return str(written["metadata"]["resourceVersion"])

    def delete(
        self, api_version: str, kind: str, namespace: str, name: str, *, uid: str | None = None, orphan: bool = False
    ) -> bool:
        """Delete an object, and return False if it is already gone.

        `uid` is a precondition. With `orphan`, its dependents are kept.
        """
        options: Json = {"apiVersion": "v1", "kind": "DeleteOptions"}
        if uid is not None:
            options["preconditions"] = {"uid": uid}
        if orphan:
            options["propagationPolicy"] = "Orphan"
        elif kind == "Job":  # the only kind whose dependents are kept by default
            options["propagationPolicy"] = "Background"
        try:
            self._write("delete", _api_path(api_version, kind, namespace, name), options)
        except _NotFoundError:
            return False
        except ApiError as error:
            if error.status == HTTPStatus.CONFLICT and uid is not None:  # the object with this name has another uid
                return False
            raise
        return True

    def evict(self, namespace: str, pod: str, *, uid: str) -> bool:
        """Evict the pod with this uid, and return False if its disruption budget does not allow that now.

        An eviction counts against the budget immediately, before the pod terminates.
        """
        body = {
            "apiVersion": "policy/v1",
            "kind": "Eviction",
            "metadata": {"name": pod, "namespace": namespace},
            "deleteOptions": {"preconditions": {"uid": uid}},
        }
        try:
            self._write("create", f"{_api_path('v1', 'Pod', namespace, pod)}/eviction", body)
        except _NotFoundError:
            return True  # it is gone already
        except ApiError as error:
            if error.status == HTTPStatus.TOO_MANY_REQUESTS:
                return False
            raise
        return True

    # --- requests ---
    def _write(
        self, verb: str, path: str, body: Json, *, query: Mapping[str, str] | None = None, content: str = _JSON
    ) -> Json:
        self._before_write()
        reach_crash_point("before-write")
        self.writes += 1
        answer = self._call(verb, path, query=query, body=body, content=content)
        reach_crash_point("after-write")
        return answer

    def read_schemas(self, api_version: str) -> tuple[Json, ...]:
        """Return an API group's OpenAPI schemas. Unlike reading its CRDs, this needs no extra RBAC permission."""
        document = self._call("get", f"/openapi/v3/apis/{api_version}")
        return tuple(document.get("components", {}).get("schemas", {}).values())

    def _call(
        self,
        verb: str,
        path: str,
        *,
        query: Mapping[str, str] | None = None,
        body: Json | None = None,
        content: str = _JSON,
    ) -> Json:
        what = f"{verb} {path}"
        status = 0
        try:
            method, url, headers, sent, _ = self._client.param_serialize(
                _METHODS[verb],
                path,
                query_params=[*(query or {}).items(), ("timeout", self._server_timeout)],
                header_params={"Accept": _JSON, "Content-Type": content},
                body=body,
                auth_settings=["BearerToken"],
            )
            response = self._client.call_api(method, url, headers, sent, _request_timeout=self._timeout_s)
            status = response.status
            text = response.read()  # type: ignore[no-untyped-call]  # not annotated
        except (HTTPError, OSError, client.ApiException, config.ConfigException) as error:
            raise ApiError(what, 0, _one_line(error)) from error
        finally:
            self._on_answer(verb, status)
        if status == HTTPStatus.OK and not text and "watch" in (query or {}):
            return {}
        return _parse_response(what, status, text, is_read=method == "GET")


class _NotFoundError(ApiError):
    """The object or its kind does not exist."""


_METHODS: Final = {
    "get": "GET",
    "list": "GET",
    "create": "POST",
    "update": "PUT",
    "apply": "PATCH",
    "patch": "PATCH",
    "dry-run": "PATCH",
    "dry-create": "POST",
    "delete": "DELETE",
}


def _api_path(api_version: str, kind: str, namespace: str, name: str = "") -> str:
    root = f"/apis/{api_version}" if "/" in api_version else f"/api/{api_version}"
    scope = f"/namespaces/{namespace}" if namespace else ""
    return f"{root}{scope}/{plural(kind)}" + (f"/{name}" if name else "")


def _format_selector(values: Mapping[str, str]) -> str:
    return ",".join(f"{key}={value}" for key, value in sorted(values.items()))


def _path_of(body: Json) -> str:
    metadata = body["metadata"]
    return _api_path(body["apiVersion"], body["kind"], metadata.get("namespace", ""), metadata["name"])


def _parse_response(what: str, status: int, text: bytes, *, is_read: bool) -> Json:
    try:
        answer: Json = json.loads(text)
    except ValueError:
        answer = {}
    if answer.get("status") == "Failure":  # a rejected eviction may have the status 201
        status = int(answer.get("code") or status)
    if 200 <= status < 300 and answer:
        return answer
    reason = str(answer.get("message") or text[: limits.STATUS_TEXT_CHARACTERS_MAX])
    reason = _VARYING.sub("", reason)
    raise (_NotFoundError if status == HTTPStatus.NOT_FOUND else ApiError)(what, status, reason, is_read=is_read)


def _one_line(error: Exception) -> str:
    return " ".join(str(error).split()) or type(error).__name__
