"""An admission webhook on this machine that changes the pods of Jobs, as a service mesh and EKS do."""

import base64
import http.server
import json
import ssl
import tempfile
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final

from tests.e2e.kube import Json, Kube
from tests.support.certificates import Authority, write_material

OPT_OUT: Final = "mesh.example/inject"  # an annotation
ACCOUNT: Final = "backups"  # Its pods get a role.


def _changes(pod: Json, sts: str) -> Iterator[tuple[str, Json]]:
    """Yield the lists to append to, and their new items."""
    main = pod["spec"]["containers"][0]
    if pod["metadata"].get("annotations", {}).get(OPT_OUT) != "false":
        own = {key: main[key] for key in ("image", "imagePullPolicy", "securityContext", "resources")}
        yield "containers", {**own, "name": "proxy", "command": ["sh", "-c", "trap exit TERM; sleep 3600 & wait"]}
    if pod["spec"].get("serviceAccountName") == ACCOUNT:
        token = {"serviceAccountToken": {"audience": "sts.amazonaws.com", "path": "token"}}
        yield "volumes", {"name": "role", "projected": {"sources": [token]}}
        yield "containers/0/volumeMounts", {"name": "role", "mountPath": "/role"}
        for name, value in (
            ("AWS_ROLE_ARN", "arn:aws:iam::123456789012:role/backups"),
            ("AWS_WEB_IDENTITY_TOKEN_FILE", "/role/token"),
            ("AWS_ENDPOINT_URL_STS", sts),
        ):
            yield "containers/0/env", {"name": name, "value": value}


@contextmanager
def pod_webhook(kube: Kube, host: str, sts: str) -> Iterator[None]:
    """Serve at `host` for the Jobs of one namespace. `sts` is the URL where tokens are exchanged."""

    class Handler(http.server.BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            review = json.loads(self.rfile.read(int(self.headers["content-length"])))
            request = review.pop("request")
            changes = _changes(request["object"], sts)
            patch = json.dumps([{"op": "add", "path": f"/spec/{path}/-", "value": item} for path, item in changes])
            response = {"uid": request["uid"], "allowed": True, "patchType": "JSONPatch"}
            body = json.dumps({**review, "response": {**response, "patch": base64.b64encode(patch.encode()).decode()}})
            self.send_response(200)
            self.send_header("content-type", "application/json")
            self.send_header("content-length", str(len(body)))
            self.end_headers()
            self.wfile.write(body.encode())

        def log_message(self, *_: object) -> None:
            pass

    authority, context = Authority(), ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    with tempfile.TemporaryDirectory() as directory:
        files = write_material(Path(directory), authority.issue(hosts=[host]), authority)
        context.load_cert_chain(files.certificate, files.key)
    with http.server.ThreadingHTTPServer((host, 0), Handler) as server:
        server.socket = context.wrap_socket(server.socket, server_side=True)
        threading.Thread(target=server.serve_forever, daemon=True).start()
        hook = {
            "name": "pods.mesh.example",
            "clientConfig": {
                "url": f"https://{host}:{server.server_port}",
                "caBundle": base64.b64encode(authority.pem).decode(),
            },
            "rules": [{"operations": ["CREATE"], "apiGroups": [""], "apiVersions": ["v1"], "resources": ["pods"]}],
            "namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": kube.namespace}},
            "objectSelector": {"matchExpressions": [{"key": "job-name", "operator": "Exists"}]},
            "admissionReviewVersions": ["v1"],
            "sideEffects": "None",
        }
        about = {"apiVersion": "admissionregistration.k8s.io/v1", "metadata": {"name": kube.namespace}}
        kube.apply({**about, "kind": "MutatingWebhookConfiguration", "webhooks": [hook]})
        try:
            yield
        finally:
            kube.kubectl("delete", "mutatingwebhookconfiguration", kube.namespace)
            server.shutdown()
