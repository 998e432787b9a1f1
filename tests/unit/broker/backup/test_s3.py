"""The S3 store against a local server: retries, credentials, proxies and TLS."""

import itertools
import os
import ssl
from collections.abc import Iterator
from pathlib import Path

import pytest

from sybline.backup import retries
from sybline.backup.manifest import Manifest
from sybline.backup.repository import Repository
from sybline.backup.retries import RetryingStore
from sybline.backup.s3 import S3Store
from sybline.backup.store import BackupError, ObjectStore
from sybline.backup.stored_chunks import StoredChunks
from tests.support import s3_server
from tests.support.certificates import Authority, write_material
from tests.support.faulty_s3 import CUT, FLIP, RESET, ROLE_KEY_ID, ROLE_TOKEN, FaultyS3
from tests.support.ports import free_port

pytestmark = pytest.mark.slow

DATA = os.urandom(4 << 20)
KEYS = ("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY")


@pytest.fixture
def server(monkeypatch: pytest.MonkeyPatch) -> Iterator[FaultyS3]:
    monkeypatch.setattr(os, "environ", dict(s3_server.ENVIRONMENT))
    monkeypatch.setattr(retries, "_FIRST_DELAY_S", 0)
    with FaultyS3() as running:
        yield running


def connect(server: FaultyS3, *without: str, period_s: float = 60, **variables: str) -> ObjectStore:
    for name in without:
        del os.environ[name]
    os.environ.update(variables)
    return RetryingStore(lambda: S3Store("s3://backups/orders", server.endpoint), period_s, print)


def test_interrupted_download_resumes_at_its_offset(server: FaultyS3) -> None:
    store, calls = connect(server), itertools.count()
    store.put("chunk", DATA)
    server.fault = lambda _: CUT if next(calls) < 3 else None
    assert store.get("chunk", len(DATA) + 1) == DATA
    starts = [int(each.headers.get("range", "0").strip("bytes=-")) for each in server.requests[1:]]
    assert starts == sorted(set(starts))
    assert len(starts) == 4


def test_truncated_listing_and_corrupted_upload_are_retried(server: FaultyS3) -> None:
    store, faults = connect(server), iter([FLIP, None, CUT, None])
    server.fault = lambda _: next(faults)
    store.put("chunks/one", DATA)
    assert list(store.list_objects("chunks")) == ["chunks/one"]
    assert server.objects == {"orders/chunks/one": DATA}


def test_directory_bucket_is_written_and_listed_after_one_rejection_of_each(server: FaultyS3) -> None:
    store, server.is_directory_bucket = connect(server), True
    for name in ("backup", "prune"):
        store.put(f"locks/{name}-1", b"held")
    for name in ("backup", "prune"):
        assert list(store.list_objects("locks", f"{name}-")) == [f"locks/{name}-1"]
    assert [each.method for each in server.requests] == ["PUT"] * 3 + ["GET"] * 3


@pytest.mark.parametrize("is_directory_bucket", [False, True])
def test_chunks_are_looked_up_singly_only_where_that_is_cheap(server: FaultyS3, is_directory_bucket: bool) -> None:
    store, uid, server.is_directory_bucket = connect(server), "a" * 16, is_directory_bucket
    for number in range(20):  # All are in the sample, so the store seems to have thousands.
        store.put(f"chunks/{uid}/a5{number:062x}", b"chunk")
    assert StoredChunks(Repository(store), uid, expected=1).is_listed == is_directory_bucket


def test_all_backups_are_listed_even_if_one_manifest_cannot_be_downloaded(server: FaultyS3) -> None:
    repository = Repository(connect(server, period_s=0.01))
    for index in (1, 2):
        repository.save(Manifest(0, "orders", "a" * 16, 1, index, 1, 3, (), ()))
    server.fault = lambda request: CUT if request.key.endswith("-1.json") else None
    assert [(each.index, "cannot read" in each.read().problem) for each in repository.backups()] == [
        (1, True),
        (2, False),
    ]


@pytest.mark.parametrize("fault", [RESET, 404, 408, 429, 500, 502, 503, 504, "SlowDown", "RequestTimeout"])
def test_each_request_is_retried_after_a_transient_error(server: FaultyS3, fault: str | int) -> None:
    store, faults = connect(server, AWS_MAX_ATTEMPTS="1"), itertools.cycle([fault] * 6 + [None])
    server.fault = lambda _: next(faults)
    store.put("chunks/one", b"1")
    assert (store.get("chunks/one", 9), [*store.list_objects("chunks")]) == (b"1", ["chunks/one"])
    store.delete("chunks/one")
    assert not server.objects


@pytest.mark.parametrize("fault", [501, 507, "AccessDenied", "NoSuchBucket"])
def test_permanent_error_is_not_retried(server: FaultyS3, fault: str | int) -> None:
    server.fault = lambda _: fault
    with pytest.raises(BackupError, match=str(fault)):
        connect(server).list_objects("chunks")
    assert len(server.requests) == 1


@pytest.mark.parametrize("command", ['"{}"', '"{}"  # of Ann', '"{}" --role "a b"', '"sh {plain}"'])
def test_a_credential_process_may_be_quoted(server: FaultyS3, tmp_path: Path, command: str) -> None:
    program = tmp_path / "my tool"
    program.write_text("""#!/bin/sh\necho '{"Version": 1, "AccessKeyId": "the-id", "SecretAccessKey": "a secret"}'""")
    program.chmod(0o700)
    (plain := tmp_path / "tool").symlink_to(program)
    (tmp_path / "config").write_text(f"[default]\ncredential_process = {command.format(program, plain=plain)}\n")
    connect(server, *KEYS, AWS_CONFIG_FILE=str(tmp_path / "config")).put("one", b"")
    assert "Credential=the-id/" in server.requests[0].headers["authorization"]


def test_object_locked_bucket_accepts_only_an_identical_reupload(server: FaultyS3) -> None:
    store, server.is_locked = connect(server), True
    for _ in range(2):
        store.put("one", b"first")
    with pytest.raises(BackupError, match="AccessDenied"):
        store.put("one", b"second")


@pytest.mark.parametrize("saved", ["{}\n", "{}\r\n", "\ufeff{}", ' "{}" ', "'{}'", "{}\xa0"])
def test_aws_variables_tolerate_quotes_whitespace_and_a_byte_order_mark(server: FaultyS3, saved: str) -> None:
    values = {"AWS_ACCESS_KEY_ID": "the-id", "AWS_SESSION_TOKEN": "the-token", "AWS_REGION": "eu-west-1"}
    variables = {name: saved.format(value) for name, value in values.items()}
    connect(server, "AWS_DEFAULT_REGION", AWS_PROFILE="", **variables).put("one", b"")
    headers = server.requests[0].headers
    assert "Credential=the-id/" in headers["authorization"]
    assert ("/eu-west-1/" in headers["authorization"], headers["x-amz-security-token"]) == (True, "the-token")


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16", "cp1252"])
def test_a_credentials_file_from_windows_is_read(server: FaultyS3, tmp_path: Path, encoding: str) -> None:
    text = (
        '# Zoë\r\n[default]\r\naws_access_key_id = "the-id"  # of Ann\r\naws_secret_access_key = the-secret ; new\r\n'
    )
    (tmp_path / "credentials").write_bytes(text.encode(encoding))
    connect(server, *KEYS, AWS_SHARED_CREDENTIALS_FILE=str(tmp_path / "credentials")).put("one", b"")
    assert "Credential=the-id/" in server.requests[0].headers["authorization"]


def test_no_error_prints_a_credential(server: FaultyS3) -> None:
    server.fault = lambda _: "InvalidToken"
    with pytest.raises(BackupError, match="InvalidToken") as rejected:
        connect(server, AWS_SESSION_TOKEN="hush-hush").list_objects("backups")
    with pytest.raises(BackupError, match="AWS_SESSION_TOKEN contains a line break") as malformed:
        connect(server, AWS_SESSION_TOKEN="hush\nhush")
    os.environ.update(AWS_ENDPOINT_URL=f"http://ann:hush-hush@127.0.0.1:{free_port()}", AWS_MAX_ATTEMPTS="1")
    with pytest.raises(BackupError, match="Could not connect") as unreachable:
        S3Store("s3://backups/orders", None).list_objects("backups")
    for error in (rejected.value, malformed.value, unreachable.value):
        assert not any(secret in str(error) for secret in ("hush", s3_server.KEY_ID))


@pytest.mark.parametrize("kind", ["IRSA", "pod identity"])
def test_service_account_token_is_exchanged_for_temporary_aws_credentials(
    server: FaultyS3, tmp_path: Path, kind: str
) -> None:
    (token := tmp_path / "token").write_text("of-the-account")
    variables = {
        "IRSA": {
            "AWS_ROLE_ARN": "arn:aws:iam::123456789012:role/backups",
            "AWS_WEB_IDENTITY_TOKEN_FILE": str(token),
            "AWS_ENDPOINT_URL_STS": server.endpoint,
        },
        "pod identity": {
            "AWS_CONTAINER_CREDENTIALS_FULL_URI": f"{server.endpoint}/credentials",
            "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE": str(token),
        },
    }
    server.fault = lambda _: 503 if len(server.requests) <= 3 else None
    connect(server, *KEYS, AWS_MAX_ATTEMPTS="1", **variables[kind]).put("one", b"")
    *_, exchange, write = server.requests
    assert "of-the-account" in f"{exchange.body} {exchange.headers}"
    assert (ROLE_KEY_ID in write.headers["authorization"], write.headers["x-amz-security-token"]) == (True, ROLE_TOKEN)


def test_virtual_hosted_addressing_and_proxy_settings_are_used(server: FaultyS3) -> None:
    os.environ["HTTP_PROXY"] = f"{server.endpoint}\n"
    S3Store("s3://backups/orders", f"http://localhost:{server.server_port}", "virtual").put("one", b"")
    assert server.requests[0].headers["host"] == f"backups.localhost:{server.server_port}"
    assert "orders/one" in server.objects


@pytest.mark.usefixtures("server")
def test_private_ca_is_trusted_only_if_configured(tmp_path: Path) -> None:
    authority = Authority()
    files = write_material(tmp_path, authority.issue(hosts=["127.0.0.1"]), authority)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(files.certificate, files.key)
    with FaultyS3(tls=context) as secure:
        with pytest.raises(BackupError, match="AWS_CA_BUNDLE names"):
            connect(secure, AWS_MAX_ATTEMPTS="1").put("one", b"")
        connect(secure, AWS_CA_BUNDLE=f"{files.ca}\n").put("one", b"")
        assert "orders/one" in secure.objects
