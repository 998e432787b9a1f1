"""The object store on S3 or a compatible server. Credentials and region come from boto3's usual sources."""

import base64
import contextlib
import hashlib
import os
import zlib
from http import HTTPStatus
from typing import Any, Final

import boto3
import botocore.session
from botocore import exceptions
from botocore.config import Config
from botocore.exceptions import BotoCoreError, ClientError
from botocore.httpsession import get_cert_path
from botocore.parsers import ResponseParserError
from urllib3.exceptions import HTTPError

from sybline import limits
from sybline.backup.credentials import check_credential, normalize_aws_variables, normalized_aws_files, redact_secrets
from sybline.backup.store import (
    AmbiguousWriteError,
    BackupError,
    MissingObject,
    ObjectInfo,
    ObjectStore,
    StoreUnavailable,
    UnreadableObject,
    WriteFailed,
)

SCHEME: Final = "s3://"
_CONNECT_S: Final = 10
_READ_S: Final = 30
_ATTEMPTS: Final = 2  # of the SDK, which saves a long listing from starting again. `retries.py` does the rest.
_BODY_ATTEMPTS: Final = 50  # for one object, while each of them gets further
_PART_BYTES: Final = 256 * limits.KIB
_ARCHIVE_CLASSES: Final = ("GLACIER", "DEEP_ARCHIVE", "ARCHIVE", "Archive", "ColdArchive", "DeepColdArchive")
_FILE_SETTINGS: Final = {"AWS_SHARED_CREDENTIALS_FILE": "credentials_file", "AWS_CONFIG_FILE": "config_file"}
_CUT: Final = (
    exceptions.IncompleteReadError,
    exceptions.ResponseStreamingError,
    exceptions.ReadTimeoutError,
    ResponseParserError,
    HTTPError,
)
_UNREACHABLE: Final = (exceptions.ConnectionError, exceptions.HTTPClientError, ConnectionError, TimeoutError)
_TEMPORARY_CODES: Final = (
    *("BadDigest", "IncompleteBody", "XAmzContentSHA256Mismatch"),  # The data was garbled on the way.
    *("RequestTimeout", "OperationAborted", "SlowDown", "Throttling", "IDPCommunicationError"),
    "404",  # It has no error document, so it comes from a gateway that has lost its route.
)
_LASTING_STATUSES: Final = (HTTPStatus.NOT_IMPLEMENTED, HTTPStatus.INSUFFICIENT_STORAGE)
_TEMPORARY_STATUSES: Final = {HTTPStatus.REQUEST_TIMEOUT, HTTPStatus.TOO_MANY_REQUESTS, *range(500, 600)} - {
    *_LASTING_STATUSES
}
_ERRORS: Final = (BotoCoreError, ClientError, ResponseParserError, HTTPError, OSError, ValueError)


class S3Store(ObjectStore):
    """The objects below a prefix of a bucket."""

    def __init__(self, url: str, endpoint: str | None, addressing_style: str | None = None) -> None:
        """`url` is s3://BUCKET[/PREFIX]. Without `endpoint`, $AWS_ENDPOINT_URL or Amazon's is used."""
        self._bucket, _, prefix = url.removeprefix(SCHEME).partition("/")
        self._prefix = "".join(f"{part}/" for part in prefix.split("/") if part)
        self.location = f"{SCHEME}{self._bucket}/{self._prefix}".rstrip("/")
        self._secrets: tuple[str | None, ...] = ()
        # The limits of directory buckets (S3 Express) show in responses, whatever name or gateway leads to them.
        self._lists_only_folders = self._rejects_md5 = False
        normalize_aws_variables(os.environ)
        attempts = {} if "AWS_MAX_ATTEMPTS" in os.environ else {"total_max_attempts": _ATTEMPTS}
        config = Config(
            connect_timeout=_CONNECT_S,
            read_timeout=_READ_S,
            retries={"mode": "standard", **attempts},
            s3={"addressing_style": addressing_style} if addressing_style else None,
            # Many compatible servers reject the trailing checksums that boto3 sends by default.
            request_checksum_calculation="when_required",
            response_checksum_validation="when_required",
        )
        try:
            self._client = self._connect(endpoint, config)
        except _ERRORS as error:
            raise _error_class_for(error)(f"cannot use {self.location}: {self._format_redacted_error(error)}") from None

    def _connect(self, endpoint: str | None, config: Config) -> Any:
        session = botocore.session.Session()
        with normalized_aws_files() as copies:
            for variable, path in copies.items():
                session.set_config_variable(_FILE_SETTINGS[variable], path)
            # Without CAs of its own, an HTTPS proxy would get Python's strict context; see `outgoing_context`.
            trusted = session.get_config_variable("ca_bundle") or os.environ.get("REQUESTS_CA_BUNDLE") or True
            session.set_default_client_config(Config(proxies_config={"proxy_ca_bundle": get_cert_path(trusted)}))
            client = boto3.session.Session(botocore_session=session).client("s3", endpoint_url=endpoint, config=config)
            if (credentials := session.get_credentials()) is not None:
                found = credentials.get_frozen_credentials()
                self._secrets = found.access_key, found.secret_key, found.token
                for name, value in zip(("the access key", "the secret key", "the token"), self._secrets, strict=True):
                    check_credential(name, value or "")
        return client

    def put(self, key: str, data: bytes) -> None:
        try:
            self._put_with_checksum(key, data)
        except _ERRORS as error:
            kind = _error_class_for(error, WriteFailed if isinstance(error, ClientError) else BackupError)
            if _http_status(error) == HTTPStatus.INTERNAL_SERVER_ERROR:  # A full SeaweedFS responds so.
                kind = AmbiguousWriteError
            # A bucket that forbids overwriting rejects the retry of a write whose response was lost.
            if not (issubclass(kind, WriteFailed) and self._has_content(key, data)):
                raise kind(self._describe_failure("write", key, error)) from None

    def _put_with_checksum(self, key: str, data: bytes) -> None:
        if not self._rejects_md5:
            md5 = base64.b64encode(hashlib.md5(data, usedforsecurity=False).digest()).decode()
            try:
                self._client.put_object(**self._bucket_and_key(key), Body=data, ContentMD5=md5)
                return
            except ClientError as error:
                if _error_code(error) != "NotImplemented":
                    raise
        crc32 = base64.b64encode(zlib.crc32(data).to_bytes(4)).decode()
        self._client.put_object(**self._bucket_and_key(key), Body=data, ChecksumCRC32=crc32)
        self._rejects_md5 = True

    def _has_content(self, key: str, data: bytes) -> bool:
        try:
            return self.get(key, len(data) + 1) == data
        except StoreUnavailable:
            raise
        except BackupError:
            return False

    def get(self, key: str, bytes_max: int) -> bytes:
        parts: list[bytes] = []
        try:
            for _ in range(_BODY_ATTEMPTS):
                if self._resume_read(key, parts, bytes_max):
                    return b"".join(parts)[:bytes_max]
        except _ERRORS as error:
            if _error_code(error) == "NoSuchKey":
                raise MissingObject(f"{self.location}/{key} is missing") from None
            kind = UnreadableObject if _error_code(error) == "InvalidObjectState" else _error_class_for(error)
            raise kind(self._describe_failure("read", key, error)) from None
        raise StoreUnavailable(
            f"cannot read {self.location}/{key}: the connection was interrupted {_BODY_ATTEMPTS} times"
        )

    def _resume_read(self, key: str, parts: list[bytes], bytes_max: int) -> bool:
        """Append the rest of an object to `parts`. Return False if the connection was cut after some progress."""
        before = size = sum(map(len, parts))
        response = self._client.get_object(**self._bucket_and_key(key), **({"Range": f"bytes={size}-"} if size else {}))
        if response["ResponseMetadata"]["HTTPStatusCode"] != HTTPStatus.PARTIAL_CONTENT:
            parts.clear()
            size = 0
        with contextlib.closing(response["Body"]) as body:
            try:
                while size < bytes_max and (part := body.read(_PART_BYTES)):
                    parts.append(part)
                    size += len(part)
            except _CUT:
                if size <= before:
                    raise
                return False
        return True

    def delete(self, key: str) -> None:
        try:
            self._client.delete_object(**self._bucket_and_key(key))
        except _ERRORS as error:
            if _error_code(error) != "NoSuchKey":  # Google's answer if it is gone already
                raise _error_class_for(error)(self._describe_failure("delete", key, error)) from None

    def list_objects(self, folder: str, prefix: str = "") -> dict[str, ObjectInfo]:
        whole = f"{self._prefix}{folder}/"
        try:
            return self._list(whole if self._lists_only_folders else whole + prefix, kept=whole + prefix)
        except _ERRORS as error:
            if not prefix or _error_code(error) != "InvalidRequest":
                raise _error_class_for(error)(self._describe_failure("list", folder, error)) from None
        found = self.list_objects(folder)
        self._lists_only_folders = True
        return {key: info for key, info in found.items() if key.startswith(f"{folder}/{prefix}")}

    def lists_only_folders(self) -> bool:
        return self._lists_only_folders

    def _list(self, requested: str, *, kept: str) -> dict[str, ObjectInfo]:
        """Request the keys with one prefix, and return those that also have another."""
        pages = self._client.get_paginator("list_objects_v2").paginate(Bucket=self._bucket, Prefix=requested)
        return {
            each["Key"].removeprefix(self._prefix): ObjectInfo(
                each["Size"], each["LastModified"].timestamp(), each.get("StorageClass") in _ARCHIVE_CLASSES
            )
            for page in pages
            for each in page.get("Contents", ())
            if each["Key"].startswith(kept)
        }

    def _bucket_and_key(self, key: str) -> dict[str, str]:
        return {"Bucket": self._bucket, "Key": self._prefix + key}

    def _describe_failure(self, verb: str, key: str, error: Exception) -> str:
        return f"cannot {verb} {self.location}/{key}: {self._format_redacted_error(error)}"

    def _format_redacted_error(self, error: Exception) -> str:
        text = str(error)
        if isinstance(error, exceptions.NoCredentialsError):
            text = "there are no credentials: set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or give the pod a role"
        elif isinstance(error, exceptions.SSLError):
            text += "; AWS_CA_BUNDLE names the file of a private CA"
        elif "header value" in text:  # It quotes the header, which may be a token that the SDK has read from a file.
            text = "a credential contains a line break"
        return " ".join(redact_secrets(text, self._secrets).split())


def _error_code(error: Exception) -> str:
    return str(error.response.get("Error", {}).get("Code", "")) if isinstance(error, ClientError) else ""


def _http_status(error: Exception) -> int | None:
    return error.response.get("ResponseMetadata", {}).get("HTTPStatusCode") if isinstance(error, ClientError) else None


def _error_class_for(error: Exception, otherwise: type[BackupError] = BackupError) -> type[BackupError]:
    """Return StoreUnavailable if a retry may succeed, else `otherwise`."""
    if isinstance(error, ClientError):
        is_temporary = _http_status(error) in _TEMPORARY_STATUSES or _error_code(error) in _TEMPORARY_CODES
    elif isinstance(error, exceptions.CredentialRetrievalError):
        is_temporary = error.kwargs["provider"] == "container-role"
    elif isinstance(error, exceptions.SSLError):  # The others are mistakes, such as an unknown CA.
        is_temporary = "EOF" in str(error)
    else:
        is_temporary = isinstance(error, (*_CUT, *_UNREACHABLE)) and "header value" not in str(error)
    return StoreUnavailable if is_temporary else otherwise
