"""The listener with the TLS contexts of a member."""

import asyncio
import ssl
from contextlib import AbstractAsyncContextManager
from pathlib import Path

import pytest

from sybline import limits
from sybline.amqp import server
from sybline.clock import SystemClock
from sybline.tls.member_tls import ClientAuth, MemberTls, MemberTlsConfig
from tests.support.amqp import END, Amqp, serving_amqp
from tests.support.certificates import IDENTITY, Authority, client_context, write_material
from tests.support.waiting import HANG_S, wait_for

CA = Authority()


def serving_tls(directory: Path, client_auth: ClientAuth = "none") -> AbstractAsyncContextManager[Amqp]:
    files = write_material(directory / "member", CA.issue(), CA)
    tls = MemberTls(MemberTlsConfig(files, files, client_auth, False, (IDENTITY,), HANG_S), SystemClock())
    return serving_amqp(tls=tls.http_context(), needs_certificate=client_auth == "required")


@pytest.mark.slow
@pytest.mark.parametrize(
    ("client_auth", "has_certificate"), [("none", False), ("optional", False), ("optional", True), ("required", True)]
)
async def test_large_message_round_trips_over_tls(
    tmp_path: Path, client_auth: ClientAuth, has_certificate: bool
) -> None:
    async with serving_tls(tmp_path, client_auth) as amqp:
        client = await amqp.dial(client_context(tmp_path, CA, pair=CA.issue(identity="") if has_certificate else None))
        assert (await client.log_in()).name == "connection.openok"
        channel = await client.channel()
        await channel.call("queue.declare", queue="q")
        channel.publish("q", body := bytes(range(256)) * 12_000)
        assert (await channel.call("basic.get", queue="q")).body == body
        await client.close()


async def test_a_required_certificate_is_checked_before_the_password(tmp_path: Path) -> None:
    async with serving_tls(tmp_path, "required") as amqp:
        close = await (await amqp.dial(client_context(tmp_path, CA))).log_in(password="wrong")
        assert close["reply_code"] == 403
        assert "requires a client certificate" in close["reply_text"]
        assert amqp.api.metrics.failed_logins == 0


async def test_a_certificate_of_another_ca_fails_the_handshake(tmp_path: Path) -> None:
    async with serving_tls(tmp_path, "required") as amqp:
        # With TLS 1.3, a client learns of it only with its first read.
        context = client_context(tmp_path, CA, pair=Authority().issue(identity=""), version=ssl.TLSVersion.TLSv1_3)
        assert (await (await amqp.dial(context)).log_in()).name == END
        await wait_for(lambda: not amqp.server._logging_in, what="the connection is forgotten")


async def test_a_plaintext_client_is_disconnected(tmp_path: Path) -> None:
    async with serving_tls(tmp_path) as amqp:
        assert (await (await amqp.dial()).log_in()).name == END
        await wait_for(lambda: not amqp.server._logging_in, what="the connection is forgotten")
        assert {each["log_level"] for each in amqp.logs if each["event"].startswith("amqp")} <= {"debug"}


async def test_the_login_deadline_covers_the_tls_handshake(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(server, "_TICK_S", 0.005)
    async with serving_tls(tmp_path) as amqp:
        silent, halfway, secured = await amqp.dial(), await amqp.dial(), await amqp.dial(client_context(tmp_path, CA))
        halfway.write(b"\x16\3\1\2\0\1")
        await wait_for(lambda: len(amqp.server._logging_in) == 3, what="all are accepted")
        amqp.api.clock.now_s += limits.AMQP_LOGIN_S_MAX + 1
        async with asyncio.timeout(30):  # The event loop would end a handshake itself after a minute.
            assert [(await each.wait_for_end()).name for each in (silent, halfway, secured)] == [END] * 3


async def test_tls_shutdown_ends_the_session(tmp_path: Path) -> None:
    async with serving_tls(tmp_path) as amqp:
        client = await amqp.dial(client_context(tmp_path, CA))
        await client.log_in()
        await (await client.channel()).call("queue.declare", queue="q", exclusive=True)
        client.writer.close()
        await wait_for(lambda: not amqp.api.log.machine.queue_count(), what="the exclusive queue is deleted")
