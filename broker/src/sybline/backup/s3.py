"""The object store on S3 or a compatible server. Credentials and region come from boto3's usual sources."""

import base64
import contextlib
import hashlib
from collections.abc import Iterator
from typing import Final

import boto3
from botocore.config import Config
from botocore.exceptions import BotoCoreError, ClientError

from sybline.backup.store import BackupError, MissingObject, ObjectInfo, ObjectStore

SCHEME: Final = "s3://"
_CONNECT_S: Final = 10
_READ_S: Final = 30
_ATTEMPTS: Final = 4


class S3Store(ObjectStore):
    """The objects below a prefix of a bucket."""

    def __init__(self, url: str, endpoint: str | None) -> None:
        """`url` is s3://BUCKET[/PREFIX]. Without `endpoint`, $AWS_ENDPOINT_URL or Amazon's is used."""
        self._bucket, _, prefix = url.removeprefix(SCHEME).partition("/")
        self._prefix = "".join(f"{part}/" for part in prefix.split("/") if part)
        self.location = f"{SCHEME}{self._bucket}/{self._prefix}".rstrip("/")
        config = Config(
            connect_timeout=_CONNECT_S,
            read_timeout=_READ_S,
            retries={"mode": "standard", "total_max_attempts": _ATTEMPTS},
            # Many compatible servers reject the trailing checksums that boto3 sends by default.
            request_checksum_calculation="when_required",
            response_checksum_validation="when_required",
        )
        try:
            self._client = boto3.session.Session().client("s3", endpoint_url=endpoint, config=config)
        except (BotoCoreError, ValueError) as error:
            raise BackupError(f"cannot use {self.location}: {error}") from error

    def put(self, key: str, data: bytes) -> None:
        md5 = base64.b64encode(hashlib.md5(data, usedforsecurity=False).digest()).decode()
        with self._reporting("write", key):
            self._client.put_object(Bucket=self._bucket, Key=self._prefix + key, Body=data, ContentMD5=md5)

    def get(self, key: str, bytes_max: int) -> bytes:
        with self._reporting("read", key):
            response = self._client.get_object(Bucket=self._bucket, Key=self._prefix + key)
            with contextlib.closing(response["Body"]) as body:
                # Only a read to the end detects a connection that was cut, which must not look like damage.
                return bytes(body.read(None if response["ContentLength"] <= bytes_max else bytes_max))

    def delete(self, key: str) -> None:
        with self._reporting("delete", key):
            self._client.delete_object(Bucket=self._bucket, Key=self._prefix + key)

    def list_objects(self, folder: str) -> dict[str, ObjectInfo]:
        with self._reporting("list", folder):
            pages = self._client.get_paginator("list_objects_v2").paginate(
                Bucket=self._bucket, Prefix=f"{self._prefix}{folder}/"
            )
            return {
                each["Key"].removeprefix(self._prefix): ObjectInfo(each["Size"], each["LastModified"].timestamp())
                for page in pages
                for each in page.get("Contents", ())
            }

    @contextlib.contextmanager
    def _reporting(self, verb: str, key: str) -> Iterator[None]:
        try:
            yield
        except (BotoCoreError, ClientError) as error:
            if isinstance(error, ClientError) and error.response.get("Error", {}).get("Code") == "NoSuchKey":
                raise MissingObject(f"{self.location}/{key} is missing") from None
            raise BackupError(f"cannot {verb} {self.location}/{key}: {' '.join(str(error).split())}") from error
