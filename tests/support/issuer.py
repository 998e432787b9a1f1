"""A token issuer on loopback, which serves its keys as an OpenID Connect provider and as Kubernetes do."""

import json
import secrets
import ssl
import threading
from collections.abc import Callable, Mapping
from functools import partial
from http.server import BaseHTTPRequestHandler
from pathlib import Path
from typing import Any

import jwt
from cryptography.hazmat.primitives.asymmetric import ec

from tests.support.certificates import Authority, write_material
from tests.support.stub_server import StubServer
from tests.support.waiting import wall_clock_s

AUDIENCE = "sybline"
ALL_SCOPES = "sybline.configure:*/* sybline.write:*/* sybline.read:*/* sybline.tag:management"


class Issuer:
    """Use it as a context."""

    def __init__(self, directory: Path, authority: Authority | None = None) -> None:
        authority = authority or Authority()
        files = write_material(directory, authority.issue(identity=""), authority)
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(files.certificate, files.key)
        self._server = StubServer(("127.0.0.1", 0), partial(_Handler, self))
        self._server.socket = context.wrap_socket(self._server.socket, server_side=True)
        self.directory, self.ca_file = directory, files.ca
        self.url = f"https://127.0.0.1:{self._server.server_port}"
        self.discovery = {"issuer": self.url, "jwks_uri": f"{self.url}/keys"}
        self.now_s: Callable[[], float] = wall_clock_s
        self.keys: dict[str, tuple[Any, str]] = {}  # The published ones with their algorithms, by id.
        self.requests: list[str] = []
        self.status = 200
        self.required_token = ""
        self.token_response: dict[str, str] = {}
        self.rotate()

    def __enter__(self) -> "Issuer":
        threading.Thread(target=self._server.serve_forever, args=(0.01,), daemon=True).start()
        return self

    def __exit__(self, *_: object) -> None:
        self._server.shutdown()
        self._server.server_close()

    def rotate(self, key: Any = None, algorithm: str = "ES256") -> None:
        """Publish a further key, and sign with it."""
        self.kid = secrets.token_hex(4)
        self.keys[self.kid] = key or ec.generate_private_key(ec.SECP256R1()), algorithm

    @property
    def jwks(self) -> dict[str, Any]:
        return {
            "keys": [
                {**jwt.get_algorithm_by_name(algorithm).to_jwk(key.public_key(), as_dict=True), "kid": kid}
                for kid, (key, algorithm) in self.keys.items()
            ]
        }

    def claims(self, life_s: float = 600, **given: Any) -> dict[str, Any]:
        """Return the claims of a valid token. A value of None removes one."""
        usual = {"iss": self.url, "aud": AUDIENCE, "sub": "ann", "exp": int(self.now_s() + life_s), "scope": ALL_SCOPES}
        return {name: value for name, value in (usual | given).items() if value is not None}

    def token(self, life_s: float = 600, headers: Mapping[str, Any] = {}, **given: Any) -> str:
        payload = json.dumps(self.claims(life_s, **given)).encode()
        return jwt.api_jws.encode(payload, jwt.Key.load(*self.keys[self.kid]), headers={"kid": self.kid, **headers})

    def as_provider(self) -> dict[str, str]:
        """Return the section `oidc` of a member that trusts it and its scopes."""
        return {"issuer": self.url, "audience": AUDIENCE, "ca_file": str(self.ca_file), "scope_permissions": "true"}

    def environment(self) -> dict[str, str]:
        """Return the same as variables."""
        return {f"SYBLINE_OIDC__{key.upper()}": value for key, value in self.as_provider().items()}

    def as_kubernetes(self) -> dict[str, str]:
        """Demand a member's own token from now on, and return the section `service_accounts`."""
        self.required_token = self.token(aud=["api"], sub="system:serviceaccount:brokers:orders")
        (self.directory / "token").write_text(self.required_token)
        (self.directory / "ca.crt").write_bytes(self.ca_file.read_bytes())
        return {"audience": AUDIENCE, "api_url": self.url, "directory": str(self.directory)}


class _Handler(BaseHTTPRequestHandler):
    def __init__(self, issuer: Issuer, *arguments: Any) -> None:
        self._issuer = issuer
        super().__init__(*arguments)

    def do_GET(self) -> None:
        self._respond(self._issuer.discovery if "well-known" in self.path else self._issuer.jwks)

    def do_POST(self) -> None:
        self.path += "?" + self.rfile.read(int(self.headers["content-length"])).decode()
        self._respond(self._issuer.token_response)

    def _respond(self, document: object) -> None:
        issuer, body = self._issuer, json.dumps(document).encode()
        issuer.requests.append(self.path)
        is_denied = issuer.required_token and self.headers["authorization"] != f"Bearer {issuer.required_token}"
        self.send_response(403 if is_denied else issuer.status)
        self.send_header("content-length", str(len(body)))
        self.send_header("location", f"{issuer.url}/redirected")
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_: Any) -> None:
        pass
