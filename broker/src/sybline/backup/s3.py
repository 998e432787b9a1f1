"""The object store on S3 or a compatible server. Credentials and region come from boto3's usual sources."""

import base64
import contextlib
import hashlib
import os
import time
from collections.abc import Callable
from http import HTTPStatus
from typing import Any, Final, TypeVar

import boto3
import botocore.session
from botocore import exceptions
from botocore.config import Config
from botocore.exceptions import BotoCoreError, ClientError
from botocore.parsers import ResponseParserError
from urllib3.exceptions import HTTPError

from sybline import limits
from sybline.backup.credentials import check_credential, clean_variables, cleaned_files, hide_secrets
from sybline.backup.store import BackupError, MissingObject, ObjectInfo, ObjectStore, UnreadableObject, WriteFailed

SCHEME: Final = "s3://"
_CONNECT_S: Final = 10
_READ_S: Final = 30
_ATTEMPTS: Final = 5
_RETRY_S: Final = 0.2  # It doubles with each attempt.
_BODY_ATTEMPTS: Final = 50  # for one object, while each of them gets further
_PART_BYTES: Final = 256 * limits.KIB
_ARCHIVE_CLASSES: Final = ("GLACIER", "DEEP_ARCHIVE", "ARCHIVE", "Archive", "ColdArchive", "DeepColdArchive")
_FILE_SETTINGS: Final = {"AWS_SHARED_CREDENTIALS_FILE": "credentials_file", "AWS_CONFIG_FILE": "config_file"}
# boto3 retries a request until the response begins. It does not retry these.
_CUT: Final = (
    exceptions.IncompleteReadError,
    exceptions.ResponseStreamingError,
    exceptions.ReadTimeoutError,
    ResponseParserError,
    HTTPError,
)
_GARBLED_CODES: Final = ("BadDigest", "IncompleteBody", "XAmzContentSHA256Mismatch")
_ERRORS: Final = (BotoCoreError, ClientError, ResponseParserError, HTTPError, OSError, ValueError)
T = TypeVar("T")


class S3Store(ObjectStore):
    """The objects below a prefix of a bucket."""

    def __init__(self, url: str, endpoint: str | None, addressing_style: str | None = None) -> None:
        """`url` is s3://BUCKET[/PREFIX]. Without `endpoint`, $AWS_ENDPOINT_URL or Amazon's is used."""
        self._bucket, _, prefix = url.removeprefix(SCHEME).partition("/")
        self._prefix = "".join(f"{part}/" for part in prefix.split("/") if part)
        self.location = f"{SCHEME}{self._bucket}/{self._prefix}".rstrip("/")
        self._secrets: tuple[str | None, ...] = ()
        clean_variables(os.environ)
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
            raise BackupError(f"cannot use {self.location}: {self._explain(error)}") from None

    def _connect(self, endpoint: str | None, config: Config) -> Any:
        session = botocore.session.Session()
        with cleaned_files() as copies:
            for variable, path in copies.items():
                session.set_config_variable(_FILE_SETTINGS[variable], path)
            client = boto3.session.Session(botocore_session=session).client("s3", endpoint_url=endpoint, config=config)
            if (credentials := session.get_credentials()) is not None:
                found = credentials.get_frozen_credentials()
                self._secrets = found.access_key, found.secret_key, found.token
                for name, value in zip(("the access key", "the secret key", "the token"), self._secrets, strict=True):
                    check_credential(name, value or "")
        return client

    def put(self, key: str, data: bytes) -> None:
        md5 = base64.b64encode(hashlib.md5(data, usedforsecurity=False).digest()).decode()
        try:
            _retrying(lambda: self._client.put_object(**self._place(key), Body=data, ContentMD5=md5))
        except _ERRORS as error:
            is_answered = isinstance(error, ClientError)
            # A bucket that forbids overwriting rejects the retry of a write whose response was lost.
            with contextlib.suppress(BackupError):
                if is_answered and self.get(key, len(data) + 1) == data:
                    return
            raise (WriteFailed if is_answered else BackupError)(self._failed("write", key, error)) from None

    def get(self, key: str, bytes_max: int) -> bytes:
        parts: list[bytes] = []
        try:
            for _ in range(_BODY_ATTEMPTS):
                if _retrying(lambda: self._read_on(key, parts, bytes_max)):
                    return b"".join(parts)[:bytes_max]
        except _ERRORS as error:
            if _code(error) == "NoSuchKey":
                raise MissingObject(f"{self.location}/{key} is missing") from None
            has_responded = isinstance(error, (ClientError, *_CUT)) and not isinstance(
                error, exceptions.ReadTimeoutError
            )
            kind = UnreadableObject if has_responded else BackupError
            raise kind(self._failed("read", key, error)) from None
        raise UnreadableObject(f"cannot read {self.location}/{key}: the connection was cut {_BODY_ATTEMPTS} times")

    def _read_on(self, key: str, parts: list[bytes], bytes_max: int) -> bool:
        """Append the rest of an object to `parts`. Return False if the connection was cut after some progress."""
        before = size = sum(map(len, parts))
        response = self._client.get_object(**self._place(key), **({"Range": f"bytes={size}-"} if size else {}))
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
            _retrying(lambda: self._client.delete_object(**self._place(key)))
        except _ERRORS as error:
            if _code(error) != "NoSuchKey":  # Google's answer if it is gone already
                raise BackupError(self._failed("delete", key, error)) from None

    def list_objects(self, folder: str) -> dict[str, ObjectInfo]:
        def read_pages() -> dict[str, ObjectInfo]:
            pages = self._client.get_paginator("list_objects_v2").paginate(
                Bucket=self._bucket, Prefix=f"{self._prefix}{folder}/"
            )
            return {
                each["Key"].removeprefix(self._prefix): ObjectInfo(
                    each["Size"], each["LastModified"].timestamp(), each.get("StorageClass") in _ARCHIVE_CLASSES
                )
                for page in pages
                for each in page.get("Contents", ())
            }

        try:
            return _retrying(read_pages)
        except _ERRORS as error:
            raise BackupError(self._failed("list", folder, error)) from None

    def _place(self, key: str) -> dict[str, str]:
        return {"Bucket": self._bucket, "Key": self._prefix + key}

    def _failed(self, verb: str, key: str, error: Exception) -> str:
        return f"cannot {verb} {self.location}/{key}: {self._explain(error)}"

    def _explain(self, error: Exception) -> str:
        text = str(error)
        if isinstance(error, exceptions.NoCredentialsError):
            text = "there are no credentials: set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or give the pod a role"
        elif isinstance(error, exceptions.SSLError):
            text += "; AWS_CA_BUNDLE names the file of a private CA"
        elif "header value" in text:  # It quotes the header, which may be a token that the SDK has read from a file.
            text = "a credential contains a line break"
        return " ".join(hide_secrets(text, self._secrets).split())


def _code(error: Exception) -> str:
    return str(error.response.get("Error", {}).get("Code", "")) if isinstance(error, ClientError) else ""


def _retrying(call: Callable[[], T]) -> T:
    """Retry a call whose data was cut off or garbled on the way."""
    for attempt in range(_ATTEMPTS - 1):
        try:
            return call()
        except (*_CUT, ClientError) as error:
            if isinstance(error, ClientError) and _code(error) not in _GARBLED_CODES:
                raise
            if isinstance(error, exceptions.ReadTimeoutError) and attempt:  # Each of them has taken long.
                raise
        time.sleep(_RETRY_S * 2**attempt)
    return call()
