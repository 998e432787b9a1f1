"""As much of S3 as backups need, in memory and on loopback, with the faults and rules that a test gives it."""

import base64
import hashlib
import http.server
import ssl
import threading
import time
import zlib
from collections.abc import Callable
from dataclasses import dataclass
from email.message import Message
from urllib.parse import parse_qsl, urlsplit

from tests.support.stub_server import StubServer

CUT, FLIP = "cut", "flip"  # The connection ends in the middle of the body; one bit of the body changes on the way.
RESET = "reset"  # The connection ends without a response.
KEYS_PER_PAGE = 1_000
ROLE_KEY_ID, ROLE_TOKEN = "ASIA-OF-THE-ROLE", "the-token-of-the-role"
_ROLE = f"""<AssumeRoleWithWebIdentityResponse><AssumeRoleWithWebIdentityResult><Credentials>
<AccessKeyId>{ROLE_KEY_ID}</AccessKeyId><SecretAccessKey>of-the-role</SecretAccessKey>
<SessionToken>{ROLE_TOKEN}</SessionToken><Expiration>2100-01-01T00:00:00Z</Expiration>
</Credentials></AssumeRoleWithWebIdentityResult></AssumeRoleWithWebIdentityResponse>"""
_POD_IDENTITY = f"""{{"AccessKeyId": "{ROLE_KEY_ID}", "SecretAccessKey": "of-the-role", "Token": "{ROLE_TOKEN}",
"Expiration": "2100-01-01T00:00:00Z"}}"""


@dataclass(frozen=True)
class Request:
    """A request. `key` is without the bucket, and empty for a listing."""

    method: str
    key: str
    headers: Message
    body: bytes


class FaultyS3(StubServer):
    """The bucket `backups`. It also is its own proxy, STS, and agent for pod identities at /credentials."""

    def __init__(self, host: str = "127.0.0.1", tls: ssl.SSLContext | None = None) -> None:
        super().__init__((host, 0), _Handler)
        if tls is not None:
            self.socket = tls.wrap_socket(self.socket, server_side=True)
        self.endpoint = f"http{'s' * bool(tls)}://{host}:{self.server_port}"
        self.objects: dict[str, bytes] = {}
        self.modified: dict[str, str] = {}
        self.archived: set[str] = set()
        self.is_locked = False  # Nothing is overwritten or deleted.
        self.is_directory_bucket = False  # It lists only whole folders, and rejects Content-MD5.
        self.requests: list[Request] = []
        self.fault: Callable[[Request], str | int | None] = lambda _: None  # One of the above, a status or a code.

    def __enter__(self) -> "FaultyS3":
        threading.Thread(target=self.serve_forever, args=(0.01,), daemon=True).start()
        return self

    def __exit__(self, *_: object) -> None:
        self.shutdown()
        self.server_close()

    def keys(self, folder: str) -> list[str]:
        """Return the keys that have this folder in their path, the largest object first."""
        return sorted((key for key in self.objects if f"{folder}/" in key), key=lambda key: -len(self.objects[key]))


def flipped(data: bytes, at: int | None = None) -> bytes:
    """Return the data with one bit changed, by default in the middle."""
    at = len(data) // 2 if at is None else at
    return data[:at] + bytes([data[at] ^ 1]) + data[at + 1 :] if data else data


class _Handler(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True
    server: FaultyS3

    def log_message(self, *_: object) -> None:
        pass

    def _serve(self) -> None:
        server, url = self.server, urlsplit(self.path)
        is_virtual = self.headers["host"].startswith("backups.")
        key = (url.path if is_virtual else url.path.removeprefix("/backups")).lstrip("/")
        body = self.rfile.read(int(self.headers.get("content-length", 0)))
        server.requests.append(Request(self.command, key, self.headers, body if self.command == "POST" else b""))
        self._fault = server.fault(Request(self.command, key, self.headers, body))
        if self._fault == RESET:
            self.close_connection = True
        elif isinstance(self._fault, int):
            self._respond(self._fault, b"from a gateway")
        elif self._fault not in (None, CUT, FLIP):
            self._fail(403, self._fault)
        elif self.command == "POST" or key == "credentials":
            self._respond(200, (_POD_IDENTITY if key else _ROLE).encode())
        elif self.command == "GET":
            self._get(key) if key else self._list(dict(parse_qsl(url.query)))
        elif server.is_locked and key in server.objects:
            self._fail(403, "AccessDenied")
        elif self.command == "DELETE":
            server.objects.pop(key, None)
            self._respond(204, b"")
        else:
            self._put(key, flipped(body) if self._fault == FLIP else body)

    do_GET = do_PUT = do_POST = do_DELETE = _serve

    def _put(self, key: str, data: bytes) -> None:
        header, checksum = "content-md5", hashlib.md5(data, usedforsecurity=False).digest()
        if self.server.is_directory_bucket:
            if header in self.headers:
                self._fail(501, "NotImplemented")
                return
            header, checksum = "x-amz-checksum-crc32", zlib.crc32(data).to_bytes(4, "big")
        if base64.b64decode(self.headers[header]) != checksum:
            self._fail(400, "BadDigest")
            return
        self.server.modified[key] = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())
        self.server.objects[key] = data
        self.server.archived.discard(key)
        if self._fault == CUT:  # The object is stored, and the response is lost.
            self.close_connection = True
        else:
            self._respond(200, b"")

    def _get(self, key: str) -> None:
        if key not in self.server.objects:
            self._fail(404, "NoSuchKey")
        elif key in self.server.archived:
            self._fail(403, "InvalidObjectState")
        else:
            start = int(self.headers.get("range", "0").removeprefix("bytes=").rstrip("-"))
            data = self.server.objects[key][start:]
            self._respond(206 if start else 200, flipped(data) if self._fault == FLIP else data)

    def _list(self, query: dict[str, str]) -> None:
        objects, prefix, after = self.server.objects.copy(), query["prefix"], query.get("continuation-token", "")
        if self.server.is_directory_bucket and not prefix.endswith("/"):
            self._fail(400, "InvalidRequest")
            return
        keys = sorted(key for key in objects if key.startswith(prefix) and key > after)
        page = keys[:KEYS_PER_PAGE]
        rows = (
            f"<Contents><Key>{key}</Key><Size>{len(objects[key])}</Size>"
            f"<LastModified>{self.server.modified[key]}</LastModified>"
            f"<StorageClass>{'GLACIER' if key in self.server.archived else 'STANDARD'}</StorageClass></Contents>"
            for key in page
        )
        more = "<IsTruncated>true</IsTruncated><NextContinuationToken>{}</NextContinuationToken>"
        end = more.format(page[-1]) if page != keys else ""
        self._respond(200, f"<ListBucketResult>{''.join(rows)}{end}</ListBucketResult>".encode())

    def _fail(self, status: int, code: str) -> None:
        text = f"{code} for {self.headers['authorization']} {self.headers['x-amz-security-token']}"  # as some do
        self._respond(status, f"<Error><Code>{code}</Code><Message>{text}</Message></Error>".encode())

    def _respond(self, status: int, body: bytes) -> None:
        self.send_response(status)
        self.send_header("content-length", str(len(body)))
        self.end_headers()
        self.close_connection = self._fault == CUT
        self.wfile.write(body[: len(body) // 2] if self._fault == CUT else body)
