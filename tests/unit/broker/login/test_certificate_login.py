"""A client certificate as a login, at a real member."""

import asyncio
import json
from pathlib import Path

import pika
import pytest
from pika.credentials import ExternalCredentials
from pika.exceptions import AMQPConnectionError, ConnectionClosedByBroker

import sybline
from sybline.cli.main import main
from sybline.tls.files import TlsFiles
from tests.support.celery_apps import connected_app, take_headers
from tests.support.certificates import IDENTITY, Authority, Pair, client_context, write_material
from tests.support.channels import Trust
from tests.support.cluster import ADMIN, ADMIN_PASSWORD, Cluster
from tests.support.engines import engine_settings

pytestmark = [pytest.mark.slow, pytest.mark.integration]


@pytest.mark.parametrize(
    ("engine", "client_auth", "name_from"),
    [
        ("auto", "required", "none"),
        ("nghttp2", "optional", "common_name"),
        ("grpcio", "optional", "common_name"),
        ("grpcio", "required", "common_name"),
    ],
)
async def test_certificate_login_is_opt_in_and_excludes_member_certificates(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, engine: str, client_auth: str, name_from: str
) -> None:
    authority = Authority()
    own, admin = authority.issue(common_name="member"), authority.issue(identity="", common_name=ADMIN)
    write_material(tmp_path / "tls", own, authority)
    tls = {
        "enabled": "true",
        "directory": str(tmp_path / "tls"),
        "peer_identity": IDENTITY,
        "client_auth": client_auth,
        "client_login": name_from,
    }
    settings = {f"SYBLINE_TLS__{key.upper()}": value for key, value in tls.items()} | engine_settings(engine)
    monkeypatch.delenv("SYB_PASSWORD", raising=False)

    def by_amqp(pair: Pair) -> bool:
        options = pika.SSLOptions(client_context(tmp_path, authority, pair=pair), "127.0.0.1")
        try:
            pika.BlockingConnection(
                pika.ConnectionParameters(
                    "127.0.0.1", cluster[1].amqp_port, "/", ExternalCredentials(), ssl_options=options
                )
            ).close()
        except AMQPConnectionError:
            return False
        return True

    async def by_grpc(files: TlsFiles, password: str = "") -> bool:
        try:
            async with sybline.connect(
                cluster[1].address, password=password, ca=files.ca, certificate=(files.certificate, files.key)
            ):
                return True
        except sybline.AuthenticationError:
            return False

    async def logs_in(pair: Pair) -> set[bool]:
        return {await asyncio.to_thread(by_amqp, pair), await by_grpc(write_material(tmp_path / "c", pair, authority))}

    trust = Trust(authority.pem, admin.certificate, admin.key)
    with Cluster(tmp_path / "cluster", members=1, settings=settings, trust=trust, amqp=True) as cluster:
        await cluster.start_and_wait()
        files = write_material(tmp_path / "admin", admin, authority)
        if (engine, client_auth) == ("grpcio", "optional"):  # It requests no certificate, so a foreign one is harmless.
            assert (await asyncio.to_thread(by_amqp, admin), await by_grpc(files)) == (True, False)
            assert await by_grpc(write_material(tmp_path / "c", Authority().issue(), authority), ADMIN_PASSWORD)
            return
        assert await logs_in(admin) == {name_from != "none"}
        assert [await by_grpc(files, each) for each in (ADMIN_PASSWORD, "wrong")] == [True, False]
        if name_from == "none":
            return
        with connected_app(f"amqps://127.0.0.1:{cluster[1].amqp_port}") as app:
            app.conf.broker_use_ssl = {"ca_certs": files.ca, "certfile": files.certificate, "keyfile": files.key}
            app.conf.broker_login_method = "EXTERNAL"
            await asyncio.to_thread(app.send_task, "note", task_id="by certificate")
            assert (await asyncio.to_thread(take_headers, app))["id"] == "by certificate"
        shop = authority.issue(identity="", common_name="The shop")
        assert await logs_in(shop) == {False}
        connection = (
            f"--server {cluster[1].address} --ca {files.ca} --cert {files.certificate} --key {files.key} --by-cert"
        )
        names = ["--certificate-name", "The shop", "--certificate-name", "member"]
        commands = (
            ["create", "shop", "--without-password"],
            *(["set-identities", each, *names] for each in (ADMIN, "shop")),
        )
        assert [await asyncio.to_thread(main, ["users", *each, *connection.split()]) for each in commands] == [0, 1, 0]
        assert await logs_in(shop) == {True}
        for pair in (own, authority.issue(common_name=ADMIN), authority.issue(identity="", common_name="member")):
            assert await logs_in(pair) == {False}


async def test_certificate_session_is_capped_at_the_certificate_expiry_and_ends_when_the_user_is_disabled(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    authority, life_s = Authority(), 900  # That is less than the duration of a session.
    admin = authority.issue(identity="", common_name=ADMIN)
    shop = authority.issue(identity="", common_name="shop", ends_s=life_s)
    write_material(tmp_path / "tls", authority.issue(common_name="member"), authority)
    tls = {
        "enabled": "true",
        "directory": str(tmp_path / "tls"),
        "peer_identity": IDENTITY,
        "client_auth": "required",
        "client_login": "common_name",
    }
    settings = {f"SYBLINE_TLS__{key.upper()}": value for key, value in tls.items()}

    async def run(pair: Pair, line: str) -> int:
        files = write_material(tmp_path / "client", pair, authority)
        line += f" --server {cluster[1].address} --ca {files.ca} --cert {files.certificate} --key {files.key} --by-cert"
        capsys.readouterr()
        return await asyncio.to_thread(main, line.split())

    trust = Trust(authority.pem, admin.certificate, admin.key)
    with Cluster(tmp_path / "cluster", members=1, settings=settings, trust=trust, amqp=True) as cluster:
        await cluster.start_and_wait()
        assert await run(admin, "users create shop --without-password --role CONSUMER") == 0
        assert await run(shop, "whoami --output json") == 0
        assert 0 < int(json.loads(capsys.readouterr().out)["token_ends_in_ms"]) <= life_s * 1000
        options = pika.SSLOptions(client_context(tmp_path, authority, pair=shop), "127.0.0.1")
        parameters = pika.ConnectionParameters(
            "127.0.0.1", cluster[1].amqp_port, "/", ExternalCredentials(), ssl_options=options
        )
        connection = await asyncio.to_thread(pika.BlockingConnection, parameters)
        assert await run(admin, "users disable shop --yes") == 0
        with pytest.raises(ConnectionClosedByBroker, match="320"):
            await asyncio.to_thread(connection.sleep, 60)  # It returns early, when the connection is closed.
        with pytest.raises(AMQPConnectionError, match="ACCESS_REFUSED"):
            await asyncio.to_thread(pika.BlockingConnection, parameters)
        assert await run(shop, "whoami") == 1


async def test_only_a_certificate_of_the_login_ca_with_one_common_name_logs_in(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    shared, clients = Authority(), Authority()
    write_material(tmp_path / "tls", own := shared.issue(common_name="member"), shared)
    (login_ca := tmp_path / "clients.pem").write_bytes(clients.pem)
    tls = {"enabled": "true", "directory": tmp_path / "tls", "peer_identity": IDENTITY, "login_ca_file": login_ca}
    tls |= {"client_auth": "required", "client_login": "common_name"}
    settings = {f"SYBLINE_TLS__{key.upper()}": str(value) for key, value in tls.items()}
    monkeypatch.delenv("SYB_PASSWORD", raising=False)

    async def log_in(authority: Authority, name: str, password: str = "") -> None:
        files = write_material(tmp_path / "client", authority.issue(identity="", common_name=name), shared)
        pair = files.certificate, files.key
        async with sybline.connect(cluster[1].address, password=password, ca=files.ca, certificate=pair):
            pass

    trust = Trust(shared.pem, own.certificate, own.key)
    with Cluster(tmp_path / "cluster", members=1, settings=settings, trust=trust) as cluster:
        await cluster.start_and_wait()
        await log_in(clients, ADMIN)
        await log_in(shared, "operator", ADMIN_PASSWORD)
        for authority, name in ((shared, ADMIN), (clients, f"intern,CN={ADMIN}"), (clients, f"{ADMIN},CN=Users")):
            with pytest.raises(sybline.AuthenticationError):
                await log_in(authority, name)
