"""Expiry and renewal, and the clients that read a token file."""

import asyncio
import traceback
from pathlib import Path

import grpc
import pytest

import sybline
from sybline.cli.main import main
from sybline.client.connections import login
from sybline.client.connections.access import read_token_file
from sybline.client.errors import TokenExpiredError
from sybline.state_machine.commands import AssignRole, SetClock
from tests.support.amqp import Channel
from tests.support.client import Client
from tests.support.cluster import ADMIN, ADMIN_PASSWORD
from tests.support.examples import receive
from tests.support.waiting import wait_for
from tests.unit.broker.login.login_site import WORKER, Site, serving_logins

pytestmark = pytest.mark.slow


async def hold_message(site: Site, token: str) -> Channel:
    await site.rest.log_in()
    await site.rest.publish("q", "x")
    channel = await site.amqp.channel("", password=token)
    await channel.call("basic.consume", queue="q")
    assert (await channel.receive()).name == "basic.deliver"
    return channel


async def test_amqp_connection_closes_at_token_expiry_which_update_secret_extends(site: Site) -> None:
    channel = await hold_message(site, site.provider.token(2))
    await channel.client.control.call("connection.updatesecret", new_secret=site.provider.token(5), reason="")
    site.api.log.advance(4)
    await channel.call("queue.declare", queue="q", passive=True)
    assert await site.rest.counts("q") == (0, 1)
    site.api.log.advance(1)
    assert await site.rest.counts("q") == (1, 0)
    closed = await channel.client.wait_for_end()
    assert (closed["reply_code"], "has expired" in closed["reply_text"]) == (320, True)


async def test_scopes_from_update_secret_apply_to_the_open_channels_of_only_that_connection(site: Site) -> None:
    channels = [await site.amqp.channel("", password=site.provider.token()) for _ in range(2)]
    for each in channels:
        await each.call("confirm.select")
        each.publish("q")
        await each.receive()
    narrow = site.provider.token(scope="sybline.read:*/*")
    await channels[0].client.control.call("connection.updatesecret", new_secret=narrow, reason="")
    for each in channels:
        each.publish("q")
    assert [(await each.receive()).name for each in channels] == ["channel.close", "basic.ack"]


async def test_update_secret_needs_a_valid_token_of_the_same_subject(site: Site) -> None:
    token = site.provider.token
    for secret in (token(sub="bob"), token(aud="other"), token(0), token(scope=None), ADMIN_PASSWORD):
        client = await site.amqp.connect("", token())
        assert (await client.control.ask("connection.updatesecret", new_secret=secret, reason=""))["reply_code"] == 530


async def test_service_account_session_can_outlive_its_token_but_ends_when_the_user_is_disabled(tmp_path: Path) -> None:
    async with serving_logins(tmp_path, service_accounts={"outlive_token": True}) as site:
        await site.bind("worker", "CONSUMER")
        channel = await hold_message(site, site.kubernetes.token(2, sub=WORKER))
        other = await site.amqp.connect("", site.provider.token(2))
        site.api.log.advance(3)
        assert (await other.wait_for_end())["reply_code"] == 320
        await channel.call("queue.declare", queue="q", passive=True)
        assert await site.rest.counts("q") == (0, 1)
        site.api.log.apply(AssignRole(site.api.admin, "worker", "DENY"))
        assert await site.rest.counts("q") == (1, 0)
        assert (await channel.client.wait_for_end())["reply_code"] == 320


async def test_session_expires_with_its_jwt(site: Site) -> None:
    await site.rest.log_in()
    await site.rest.publish("q", "x", "y")
    token = site.provider.token(5)
    session = (await site.rest.ask("POST", "/login", {"username": "", "password": token})).data["token"]
    for each in (token, session):
        await site.rest.ask("GET", "/queue/fetch?queue=q&amount=1", Authorization=f"Bearer {each}")
        renewed = await site.rest.ask("POST", "/Accounts/RenewSession", {}, Authorization=f"Bearer {each}")
        assert "5000" in renewed.text
    assert await site.rest.counts("q") == (0, 2)
    site.api.log.advance(5)
    assert await site.rest.counts("q") == (2, 0)
    assert (await site.rest.ask("POST", "/Accounts/WhoAmI", {}, Authorization=f"Bearer {session}")).status == 401


async def test_a_jwt_expires_while_the_whole_cluster_is_down(site: Site) -> None:
    async with Client(site.api.address) as client:
        await client.login("", site.provider.token(60))
        site.api.log.apply(SetClock(3_600_000))
        with pytest.raises(grpc.aio.AioRpcError, match="UNAUTHENTICATED"):
            await client.publish("q", b"x")


async def test_token_login_cannot_set_user_id_to_the_name_of_a_stored_user(site: Site) -> None:
    for subject, reply in (("ann", "basic.ack"), (ADMIN, "channel.close")):
        channel = await site.amqp.channel("", password=site.provider.token(sub=subject))
        await channel.call("confirm.select")
        channel.publish("q", user_id=subject)
        assert (await channel.receive()).name == reply


async def test_an_administrator_sees_and_ends_the_sessions_of_a_subject(site: Site) -> None:
    channel = await hold_message(site, site.provider.token())
    assert [each["user"] for each in await site.management.get("/connections")] == ["oidc:ann"]
    assert await site.management.names("/users") == [ADMIN]
    assert (await site.rest.ask("POST", "/Accounts/EndSessions", {"username": "oidc:ann"})).status == 200
    assert (await channel.client.wait_for_end())["reply_code"] == 320
    assert site.counts()[1] == 0


async def rotate(site: Site, path: Path, life_s: int) -> None:
    path.write_text(site.provider.token(life_s))
    until_ms, machine = site.api.log.now_ms() + life_s * 1000, site.api.log.machine
    await wait_for(lambda: any(each.live_until_ms == until_ms for each in machine.sessions()), what="the renewal")


async def test_python_client_keeps_unacked_messages_across_token_rotation(
    site: Site, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(login, "TOKEN_POLL_S", 0.02)
    await site.rest.log_in()
    (path := tmp_path / "token").write_text(site.provider.token(2))
    async with sybline.connect(site.api.address, token_file=path) as broker:
        await broker.publish("q", b"x")
        async with broker.consume("q") as consumer:
            message = await receive(consumer)
            await rotate(site, path, 5)
            site.api.log.advance(3)
            await message.ack()
            await broker.publish("q", b"y")
            assert (await receive(consumer)).body == b"y"
            site.api.log.advance(2)
            assert await site.rest.counts("q") == (1, 0)
            with pytest.raises(sybline.AuthenticationError):
                await broker.queue_info("q")
            path.write_text(site.provider.token())
            await broker.publish("q", b"z")


async def test_consumer_waits_for_a_token_refresh_and_fails_on_a_token_without_permissions(
    site: Site, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(login, "TOKEN_POLL_S", 0.02)
    monkeypatch.setattr(login, "SystemClock", lambda: site.api.clock)
    (path := tmp_path / "token").write_text(site.provider.token(2))
    async with sybline.connect(site.api.address, token_file=path) as broker, broker.consume("q") as consumer:
        await broker.publish("q", b"x")
        await (await receive(consumer)).ack()
        site.api.log.advance(3)
        await wait_for(lambda: site.api.metrics.failed_logins > 1, what="the consumer retries")
        with pytest.raises(TokenExpiredError, match="has expired"):
            await broker.queue_info("q")
        path.write_text(site.provider.token())
        await broker.publish("q", b"y")
        assert (await receive(consumer)).body == b"y"
        path.write_text(site.provider.token(scope="openid"))
        with pytest.raises(sybline.AuthenticationError):
            await receive(consumer)
        assert site.counts()[1] == 0


async def test_cli_supports_token_login_and_explain_token(
    site: Site, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    (own := tmp_path / "own").write_text(site.provider.token(groups=["ops"]))
    monkeypatch.setenv("SYB_TOKEN_FILE", str(own))
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path))

    async def run(line: str, status: int = 0) -> str:
        assert await asyncio.to_thread(main, [*line.split(), "--server", site.api.address]) == status
        return "".join(capsys.readouterr())

    (path := tmp_path / "token").write_text(site.kubernetes.token(sub=WORKER))
    assert "rejected: it is bound to no user" in await run(f"users explain-token {path}", 1)
    await run("users create worker --without-password --role PRODUCER")
    await run("users set-identities worker --service-account shop/worker")
    assert "is bound to user 'worker'" in await run(f"users set-identities {ADMIN} --service-account shop/worker", 1)
    (exported := tmp_path / "definitions.yaml").write_text(await run("definitions export"))
    await run("users delete worker --yes")
    assert "without a password" in await run(f"definitions apply {exported}")
    assert "identities" not in await run(f"definitions apply {exported}")
    assert WORKER in await run("users list")
    assert "vhost /: roles PRODUCER" in await run(f"users explain-token {path}")
    assert "FORBIDDEN" in await run(f"users explain-token {own} --token-file {path}", 1)
    assert "worker is logged in" in await run(f"login --token-file {path}")
    path.write_text(site.provider.token(scope="sybline.read:%2F/a* sybline.reed:*/*", groups=["eu"]))
    shown = await run(f"users explain-token {path}")
    assert "read '^(?:a.*)$'" in shown
    assert "ignored: sybline.reed:*/*, eu (there is no virtual host eu)" in shown


async def test_a_token_that_allows_nothing_gets_no_session(site: Site) -> None:
    before, token = site.counts(), site.provider.token(scope="openid", groups=["own"])
    assert (await (await site.amqp.dial()).log_in("", token))["reply_code"] == 530
    assert (await site.rest.ask("POST", "/login", {"username": "", "password": token})).status == 401
    assert (await site.management.ask("/whoami", authorization=f"Bearer {token}")).status == 401
    assert site.counts() == before


async def test_username_claim_cannot_impersonate_another_subject(tmp_path: Path) -> None:
    async with serving_logins(tmp_path, oidc={"username_claim": "name"}) as site:
        tokens = site.provider.token(name="billing"), site.provider.token(sub="billing")
        names = [(await site.management.get("/whoami", f":{each}"))["name"] for each in tokens]
        assert names == ["oidc:billing", "oidc:billing!sub"]


async def test_token_passed_as_a_path_is_not_echoed_in_the_error(
    site: Site, capsys: pytest.CaptureFixture[str]
) -> None:
    token, address = site.provider.token(), site.api.address
    for command in ("whoami", "login"):
        assert await asyncio.to_thread(main, [command, "--server", address, "--token-file", token]) == 2
    shown = "".join(capsys.readouterr())
    with pytest.raises(ValueError, match="not the token itself") as raised:
        sybline.connect(address, token_file=token)
    shown += "".join(traceback.format_exception(raised.value))
    assert token.split(".")[1] not in shown


async def test_api_errors_and_connection_logs_name_a_jwt_user_by_its_oidc_prefixed_subject(site: Site) -> None:
    for scope, path in (("", "/whoami"), ("management", "/queues/other"), ("management", "/parameters")):
        token = site.provider.token(scope=f"sybline.read:%2F/q sybline.tag:{scope}")
        assert "'oidc:ann'" in (await site.management.ask(path, authorization=f"Bearer {token}")).text
    client = await site.amqp.connect("", site.provider.token())
    await client.control.ask("connection.updatesecret", new_secret="wrong", reason="")
    assert [each["user"] for each in site.amqp.logs if each["event"] == "amqp_connection_closed"] == ["oidc:ann"]


async def test_a_group_whose_role_does_not_exist_is_logged(site: Site) -> None:
    for _ in range(2):
        await site.amqp.connect("", site.provider.token(groups=["own", "senders"]))
    logged = [each["reason"] for each in site.amqp.logs if each["event"] == "role_mapping_ignored"]
    assert logged == ["oidc.roles: own (there is no role late)"]


async def test_token_file_with_a_bearer_prefix_is_rejected_with_advice_to_remove_it(
    site: Site, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setenv("SYB_PASSWORD", ADMIN_PASSWORD)
    (path := tmp_path / "token").write_text(f"Bearer {site.provider.token()}\n")
    for command in ("whoami --token-file", "login --token-file", "users explain-token"):
        assert await asyncio.to_thread(main, [*command.split(), str(path), "--server", site.api.address]) == 2
        assert 'remove "Bearer "' in capsys.readouterr().err
    with pytest.raises(ValueError, match='remove "Bearer "'):
        await asyncio.to_thread(lambda: sybline.connect(site.api.address, token_file=path))


async def test_an_expired_saved_login_asks_for_a_new_token(
    site: Site, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path))
    (path := tmp_path / "token").write_text(site.provider.token(60))
    assert await asyncio.to_thread(main, ["login", "--server", site.api.address, "--token-file", str(path)]) == 0
    site.api.log.advance(61)
    assert await asyncio.to_thread(main, ["whoami", "--profile", "default"]) == 1
    assert "get a new token, and run `sybline login --token-file FILE`" in capsys.readouterr().err


async def test_consumer_waits_for_a_token_refresh_unless_it_never_logged_in(
    site: Site, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    monkeypatch.setattr(login, "TOKEN_POLL_S", 0.02)
    (path := tmp_path / "token").write_text(site.provider.token(2))
    async with (
        sybline.connect(site.api.address, token_file=path) as broker,
        broker.consume("q", prefetch=1) as consumer,
    ):
        await broker.publish("q", b"x")
        message = await receive(consumer)
        site.api.log.advance(3)
        message.ack()
        await wait_for(lambda: f"waiting for a renewal of {path}" in caplog.text, what="it logs why")
        with pytest.raises(sybline.UnavailableError, match="renewal"):
            await consumer.receive(0)
        new = sybline.connect(site.api.address, token_file=path)
        with pytest.raises(sybline.AuthenticationError):
            await anext(new.consume("q"))
        await new.close()
        path.write_text(site.provider.token())
        assert (await anext(consumer)).failures == 0


def test_token_file_without_a_jwt_is_rejected_by_the_client(tmp_path: Path) -> None:
    (path := tmp_path / "token").write_text("a-password\n")
    with pytest.raises(ValueError, match="JWT") as raised:
        read_token_file(path)
    assert "a-password" not in str(raised.value)
