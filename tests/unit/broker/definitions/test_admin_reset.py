"""The reset of an administrator's password by a file on a member's disk."""

import asyncio
import json
import signal
import sys
from pathlib import Path

import grpc
import pytest
from structlog.testing import capture_logs

from sybline.cli.main import main
from sybline.definitions.admin_reset import AdminReset
from sybline.errors import SyblineError
from sybline.state_machine.commands import AssignRole, CreateRole, CreateUser, DeleteRole, Permission
from sybline.state_machine.replies import Done
from tests.support.api_server import Api, serving_api
from tests.support.client import logged_in
from tests.support.cluster import ADMIN, ADMIN_PASSWORD, Cluster
from tests.support.waiting import HANG_S


def watch(api: Api, file: Path) -> AdminReset:
    return AdminReset(api.log, machine=lambda: api.log.machine, hasher=api.hasher, file=lambda: file)


def request(file: Path, username: str, password: str = "new") -> Path:
    file.write_text(json.dumps({"username": username, "password": password}))
    return file


def roles(api: Api) -> dict[str, set[str]]:
    return {user.name: set(user.roles) for user in api.log.machine.vhost(0).users()}


async def may_log_in(api: Api, user: str, password: str) -> None:
    await (await logged_in(api.address, user, password)).close()


async def test_reset_changes_only_the_administrator_and_is_audited(tmp_path: Path) -> None:
    async with serving_api() as api:
        await api.add_user("clerk")
        async with api.client("clerk"):
            with capture_logs() as lines:
                await watch(api, request(tmp_path / "reset", ADMIN, " new\n")).check()
            assert [each.user for each in api.log.machine.sessions()] == ["clerk"]
        await may_log_in(api, ADMIN, "new")
        await may_log_in(api, "clerk", "clerk")
        with pytest.raises(grpc.aio.AioRpcError, match="invalid login"):
            await may_log_in(api, ADMIN, ADMIN_PASSWORD)
    [audit] = [each for each in lines if each["event"] == "administered"]
    assert (audit["action"], audit["username"], audit["source"]) == ("SetPassword", ADMIN, "admin.reset_file")
    assert not (tmp_path / "reset").exists()


@pytest.mark.parametrize("user", ["missing", "demoted", "disabled"])
async def test_any_user_becomes_an_unrestricted_administrator(api: Api, tmp_path: Path, user: str) -> None:
    await api.add_user("demoted")
    await api.add_user("disabled", "ROOT")
    api.log.apply(AssignRole(api.admin, "disabled", "DENY"))
    before = roles(api)
    await watch(api, request(tmp_path / "reset", user)).check()
    assert roles(api) == {**before, user: {"ROOT"}}
    await may_log_in(api, user, "new")


def deny_to_the_administrator(api: Api, *actions: str) -> None:
    """Assign a role for each action, with the action's name."""
    for action in actions:
        assert api.log.apply(CreateRole(api.admin, action, "{}", (Permission(action, (), ("*",)),))) == Done()
        assert api.log.apply(AssignRole(api.admin, ADMIN, action)) == Done()


@pytest.mark.parametrize("user", [ADMIN, "missing", "clerk"])
@pytest.mark.parametrize("denied", ["CreateUser ChangePassword", "AssignRole", "DeleteUser", "CreateUser AssignRole"])
async def test_denying_roles_of_the_only_administrator_do_not_prevent_a_reset(
    api: Api, tmp_path: Path, user: str, denied: str
) -> None:
    await api.add_user("clerk")
    deny_to_the_administrator(api, *denied.split())
    before = roles(api)
    await watch(api, request(tmp_path / "reset", user)).check()
    assert roles(api) == {**before, user: {"ROOT"}}
    assert not (tmp_path / "reset").exists()
    await may_log_in(api, user, "new")


async def test_withdrawn_reset_restores_the_lifted_roles_that_still_exist(
    api: Api, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    propose = api.log.propose

    async def fail_to_create(command: object, **options: float) -> object:
        if isinstance(command, CreateUser):
            raise SyblineError("no leader")
        return await propose(command, **options)

    deny_to_the_administrator(api, "ChangePassword", "CreateUser")
    monkeypatch.setattr(api.log, "propose", fail_to_create)
    reset = watch(api, request(tmp_path / "reset", "rescue"))
    await reset.check()
    assert api.log.apply(DeleteRole(api.admin, "ChangePassword")) == Done()
    (tmp_path / "reset").unlink()
    await reset.check()
    assert roles(api) == {ADMIN: {"ROOT", "CreateUser"}}


async def test_a_file_that_stays_is_carried_out_once(api: Api, tmp_path: Path) -> None:
    """A mounted Secret cannot be deleted, and every member reads it."""
    first = watch(api, tmp_path / "mounted")
    request(tmp_path / "mounted", ADMIN)
    await first.check()
    epoch = api.log.machine.credential(ADMIN).epoch
    await watch(api, request(tmp_path / "second", ADMIN)).check()
    assert api.log.machine.credential(ADMIN).epoch == epoch
    await watch(api, request(tmp_path / "later", ADMIN, "changed since")).check()
    request(tmp_path / "mounted", ADMIN)
    await first.check()
    await may_log_in(api, ADMIN, "changed since")


async def test_reset_is_retried_after_an_election(api: Api, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async def fail(**_: object) -> None:
        raise SyblineError("no leader")

    reset = watch(api, request(tmp_path / "reset", ADMIN))
    with monkeypatch.context() as patch:
        patch.setattr(api.log, "barrier", fail)
        await reset.check()
    assert (tmp_path / "reset").exists()
    await reset.check()
    await may_log_in(api, ADMIN, "new")


@pytest.mark.parametrize(
    "content", [b"\xff", b"{}", b'{"username": "a b", "password": "x"}', b'{"username": "sybline", "password": " "}']
)
async def test_invalid_request_is_logged_once_and_changes_nothing(api: Api, tmp_path: Path, content: bytes) -> None:
    (tmp_path / "reset").write_bytes(content)
    reset = watch(api, tmp_path / "reset")
    with capture_logs() as lines:
        await reset.check()
        await reset.check()
    assert [each["event"] for each in lines] == ["administrator_not_reset"]
    assert roles(api) == {ADMIN: {"ROOT"}}
    await may_log_in(api, ADMIN, ADMIN_PASSWORD)


def command(directory: Path, timeout_s: float) -> list[str]:
    (directory / "password").write_text("new\n")
    settings = ["--set", f"admin.password_file={directory}/lost", "--set", f"member.data_dir={directory}"]
    return ["reset-admin", *settings, f"--new-password-file={directory}/password", f"--timeout={timeout_s}"]


async def test_command_waits_until_the_member_has_reset_the_password(api: Api, tmp_path: Path) -> None:
    following = asyncio.create_task(watch(api, tmp_path / "RESET_ADMIN").follow())
    try:
        assert await asyncio.to_thread(main, [*command(tmp_path, HANG_S), "--user", "rescue"]) == 0
    finally:
        following.cancel()
    await may_log_in(api, "rescue", "new")


def test_command_rejects_a_misspelled_setting(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    assert main([*command(tmp_path, 0.1), "--set", "admin.usernam=rescue"]) == 2
    assert "admin.usernam" in capsys.readouterr().err


def test_command_withdraws_a_request_that_no_member_takes(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    assert main(command(tmp_path, 0.1)) == 1
    assert "the request is withdrawn" in capsys.readouterr().err
    assert [each.name for each in tmp_path.iterdir()] == ["password"]


@pytest.mark.slow
@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGHUP])
async def test_a_signal_withdraws_the_request(tmp_path: Path, number: int) -> None:
    process = await asyncio.create_subprocess_exec(sys.executable, "-m", "sybline", *command(tmp_path, HANG_S))
    while process.returncode is None and not (tmp_path / "RESET_ADMIN").exists():
        await asyncio.sleep(0.05)
    process.send_signal(number)
    await process.wait()
    assert not (tmp_path / "RESET_ADMIN").exists()


@pytest.mark.integration
async def test_a_follower_resets_the_password_for_the_whole_cluster(tmp_path: Path) -> None:
    with Cluster(tmp_path / "cluster") as cluster:
        leader = await cluster.start_and_wait()
        follower = next(each for each in cluster.members.values() if each.id != leader)
        (tmp_path / "password").write_text("new")
        reset = ["reset-admin", f"--new-password-file={tmp_path}/password", f"--timeout={HANG_S}"]
        process = await asyncio.create_subprocess_exec(
            sys.executable, "-m", "sybline", *reset, env=follower.environment
        )
        assert await process.wait() == 0
        await (await logged_in(cluster[leader].address, ADMIN, "new")).close()
        assert '"source": "admin.reset_file"' in follower.log_text()
