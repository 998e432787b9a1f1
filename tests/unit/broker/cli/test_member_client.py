"""The client that administrative commands share: credentials, connection and session."""

import asyncio
from pathlib import Path

import pytest

from sybline import connect
from sybline.cli.commands.members import run_command
from sybline.cli.main import main
from sybline.cli.member_client import CallFailed, CommandFailed, connected
from sybline.client.connections import connection, floor
from sybline.client.connections.access import Access, Certificates
from sybline.errors import (
    Behind,
    NoLeader,
    OutcomeUnknown,
    SyblineError,
)
from sybline.state_machine import versions
from sybline.v1 import mq_pb2
from tests.support.admin_cli import Run, parse
from tests.support.api_server import TOKEN_S, Api, serving_api
from tests.support.certificates import Authority, server_credentials
from tests.support.cluster import ADMIN, ADMIN_PASSWORD
from tests.support.memory_membership import JOINER
from tests.support.ports import free_port
from tests.support.waiting import HANG_S, wait_for


def test_missing_credentials_error_explains_the_options(
    capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.delenv("SYB_PASSWORD", raising=False)
    monkeypatch.delenv("SYB_TOKEN", raising=False)
    monkeypatch.setattr("sys.stdin.isatty", lambda: False, raising=False)
    assert main(["members", "list"]) == 2
    [line] = capsys.readouterr().err.splitlines()
    assert line.startswith("sybline: no password for sybline: give --password-file, SYB_PASSWORD")
    assert "SYB_TOKEN_FILE" in line
    with pytest.raises(ValueError, match="SYB_TOKEN_FILE"):
        connect("localhost:1")


def test_file_path_in_syb_token_suggests_syb_token_file(
    capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("SYB_TOKEN", __file__)
    assert main(["whoami", "--server", "localhost:1"]) == 2
    assert "set SYB_TOKEN_FILE instead" in capsys.readouterr().err


@pytest.mark.parametrize("content", [None, b"", b"\n", b"\xff"])
@pytest.mark.parametrize("option", ["--password-file", "--token-file"])
def test_missing_empty_or_non_utf8_secret_file_is_reported(
    option: str, content: bytes | None, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    path = tmp_path / "secret"
    if content is not None:
        path.write_bytes(content)
    assert main(["members", "list", option, str(path)]) == 2
    [line] = capsys.readouterr().err.splitlines()
    assert line.startswith(f"sybline: {path}: ")


@pytest.mark.slow
def test_unreachable_member_exits_with_status_1_and_one_error_line(
    capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("SYB_PASSWORD", "p")
    server = f"127.0.0.1:{free_port()}"
    assert main(["members", "list", "--server", server, "--timeout", "2"]) == 1
    [line] = capsys.readouterr().err.splitlines()
    assert line.startswith(f"sybline: {server}, without TLS: ")


# --- sessions ---
async def test_password_session_is_logged_out_after_the_command(
    api: Api, run: Run, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(connection, "LOG_OUT_S", HANG_S)  # it tries once
    before = api.log.machine.session_count()
    assert await run("list") == 0
    assert api.log.machine.session_count() == before


async def test_a_wrong_password_fails_the_command(api: Api) -> None:
    with pytest.raises(CallFailed, match="invalid login details"):
        await run_command(parse("list"), Access((api.address,), ADMIN, "wrong", ""))


@pytest.mark.parametrize("by_token", [False, True])
async def test_cluster_below_the_floor_fails_a_command_unless_that_needs_no_leader(
    api: Api, monkeypatch: pytest.MonkeyPatch, by_token: bool
) -> None:
    monkeypatch.setattr(floor, "FLOOR", versions.KNOWN + 1)
    async with api.client() as client:
        access = Access((api.address,), ADMIN, ADMIN_PASSWORD, dict(client.metadata)["syb-token"] * by_token)
        with pytest.raises(CommandFailed, match=r"upgrade the members first.*\(MEMBERS_TOO_OLD\)"):
            await run_command(parse("list"), access)
        assert await run_command(parse("list", "--own-view"), access) == 0


async def test_token_stays_valid_after_the_command(api: Api) -> None:
    async with api.client() as client:
        token = dict(client.metadata)["syb-token"]
        before = api.log.machine.session_count()
        assert await run_command(parse("list"), Access((api.address,), ADMIN, "", token)) == 0
        assert api.log.machine.session_count() == before


@pytest.mark.slow
async def test_ca_option_enables_tls_and_the_client_certificate_is_presented() -> None:
    authority = Authority()
    server, own = authority.issue(), authority.issue(identity="")
    credentials = server_credentials(server, authority, is_mutual=True)
    async with serving_api(credentials=credentials) as api:
        trusting = Certificates(authority.pem, own.certificate, own.key)
        for tls, may in (
            (trusting, True),
            (Certificates(authority.pem), False),
            (Certificates(Authority().pem, own.certificate, own.key), False),
            (None, False),
        ):
            access = Access((api.address,), ADMIN, ADMIN_PASSWORD, "", tls)
            if may:
                assert await run_command(parse("list", "--timeout", "60"), access) == 0
            else:
                with pytest.raises(CallFailed, match=api.address):
                    await run_command(parse("list", "--timeout", "1"), access)


@pytest.mark.parametrize("options", [["--cert", "c"], ["--key", "k"], ["--cert", "c", "--key", "k"]])
def test_incomplete_tls_options_are_rejected(
    options: list[str], capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("SYB_PASSWORD", "p")
    assert main(["members", "list", *options]) == 2
    assert "--cert and --key must be given together, and need --ca" in capsys.readouterr().err


async def test_command_logs_in_again_when_its_session_expires(api: Api, capsys: pytest.CaptureFixture[str]) -> None:
    api.log.lags = {JOINER: 9_000}
    access = Access((api.address,), ADMIN, ADMIN_PASSWORD, "")
    adding = asyncio.create_task(run_command(parse("add", "host-9:1111", "--timeout", "60"), access))
    await wait_for(lambda: api.log.changes, what="the learner is added")
    api.log.advance(TOKEN_S + 1)
    api.log.lags = {}
    assert await adding == 0
    assert "is a voter" in capsys.readouterr().out


async def test_after_session_expiry_the_client_can_still_ack_its_leased_messages(api: Api) -> None:
    access = Access((api.address,), ADMIN, ADMIN_PASSWORD, "")
    async with api.client() as other, connected(access, timeout_s=60) as client:
        await other.create_queue("orders")
        await other.publish("orders", b"held")
        api.log.advance(TOKEN_S - 1)
        wanted = mq_pb2.RequestMessageData(queueName="orders", amount=1)
        [held] = (await client.call("GetMessages", wanted)).messages
        api.log.advance(2)
        settled = mq_pb2.BatchAckUpdate(queueName="orders", id=[held.id])
        assert (await client.call("BatchAck", settled)).status


@pytest.mark.slow
@pytest.mark.parametrize("passing", [NoLeader("x"), Behind("x"), OutcomeUnknown("x")])
async def test_login_is_retried_after_transient_errors(api: Api, run: Run, passing: SyblineError) -> None:
    api.log.error = passing
    listing = asyncio.create_task(run("list"))
    await wait_for(lambda: api.log.barriers > 1, what="it is repeated")
    api.log.error = None
    assert await listing == 0
