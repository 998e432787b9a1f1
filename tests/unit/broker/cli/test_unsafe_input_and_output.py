"""What all commands share: empty arguments select nothing, output is safe on a terminal, and errors show no secret."""

import asyncio
import json
import os
import pty
import shlex
import tty
from pathlib import Path

import pytest
import yaml

from sybline.cli.main import main
from sybline.cli.profiles import ProfileError, read_profile
from sybline.config import ConfigError, load_settings
from sybline.definitions.changes import diff_definitions
from sybline.definitions.file import parse_text
from sybline.definitions.model import Definitions, InvalidDefinitions
from tests.support.admin_cli import Typed
from tests.support.api_server import Api
from tests.support.client import logged_in
from tests.support.cluster import ADMIN, SYBLINE
from tests.support.waiting import HANG_S

BODY = "\x1b]0;title\x07\x9b2J\u202eé\tb"


def reject(line: str, capsys: pytest.CaptureFixture[str]) -> str:
    """Return the error for a command line that is rejected before anything is called."""
    with pytest.raises(SystemExit) as exited:
        main(shlex.split(line))
    assert exited.value.code == 2
    return capsys.readouterr().err.splitlines()[-1]


@pytest.mark.parametrize(
    "line",
    [
        "sessions end shop --yes --id ''",
        "sessions end shop --yes --id=",
        "queues redrive orders --reason ' '",
        "queues redrive orders --to ''",
        "queues redrive orders --count 0",
        "queues purge '' --yes",
        "queues list --user ''",
        "roles put clerk --allow GetMessages:",
        "tls init '' --force",
    ],
)
def test_empty_arguments_from_unset_variables_are_rejected(
    line: str, capsys: pytest.CaptureFixture[str], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    assert ": error: argument " in reject(line, capsys)


async def test_conflicting_or_incomplete_cli_arguments_are_rejected(typed: Typed) -> None:
    await typed("queues create orders --dead-letters")
    assert (await typed("queues redrive orders --id 5 --count 1"))[0] == 2
    assert "no user is named" in (await typed("queues disallow orders"))[1]


@pytest.mark.slow
async def test_access_list_stays_restrictive_after_its_last_user_is_deleted(api: Api, typed: Typed) -> None:
    await typed("queues create audit --dead-letters")
    await api.add_user("ann", "CONSUMER")
    await api.add_user("bob", "CONSUMER")
    await typed("queues allow audit --consume ann")
    await typed("users delete ann --yes")
    assert "nobody may consume" in (await typed("queues show audit"))[1]
    assert await typed("queues allow audit --publish bob") == (0, "only bob may publish; nobody may consume")
    assert (await typed("users may bob GetMessages audit"))[0] == 1
    assert "only bob may consume" in (await typed("queues allow audit --consume bob"))[1]


async def test_a_producer_can_change_its_own_password(
    api: Api, typed: Typed, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    password = tmp_path / "password"
    password.write_text("old")
    await typed(f"users create shop --producer orders --new-password-file {password}")
    password.write_text("new")
    monkeypatch.setenv("SYB_PASSWORD", "old")
    line = f"users set-password shop --new-password-file {password} --server {api.address} --user shop"
    assert await asyncio.to_thread(main, line.split()) == 0
    await (await logged_in(api.address, "shop", "new")).close()


# --- terminals ---
@pytest.mark.slow
async def test_control_characters_in_names_and_bodies_are_escaped_in_output(api: Api, typed: Typed) -> None:
    name = "a\u202eb"
    assert "a\\u202eb" in (await typed(f"queues create {name}"))[1]
    assert await asyncio.to_thread(main, ["publish", name, BODY, "--server", api.address]) == 0
    await typed(f"roles put {name} --allow GetMessages:{name}")
    for line in ("queues list", "roles list", f"queues bind {name} k", f"queues peek {name}", f"roles show x{name}"):
        assert (await typed(line))[1].replace("\n", "").isprintable(), line
    for output, load in (("json", json.loads), ("yaml", yaml.safe_load)):
        printed = (await typed(f"queues peek {name} --output {output}"))[1]
        assert printed.replace("\n", "").isprintable()
        assert load(printed)["messages"][0]["body"] == BODY


@pytest.mark.slow
@pytest.mark.parametrize("is_terminal", [True, False])
async def test_consume_escapes_control_characters_on_a_terminal_but_not_in_a_pipe(
    api: Api, typed: Typed, tmp_path: Path, is_terminal: bool
) -> None:
    assert await asyncio.to_thread(main, ["publish", "--create", "q", BODY, "--server", api.address]) == 0
    screen, terminal = pty.openpty()
    tty.setraw(terminal)
    try:
        arguments = ["consume", "q", "--server", api.address, "--user", ADMIN]
        stdout = terminal if is_terminal else asyncio.subprocess.PIPE
        process = await asyncio.create_subprocess_exec(SYBLINE, *arguments, stdout=stdout)
        piped, _ = await asyncio.wait_for(process.communicate(), HANG_S)
        assert process.returncode == 0
        printed = os.read(screen, 1000) if is_terminal else piped
    finally:
        os.close(screen)
        os.close(terminal)
    assert printed.decode() == ("\\x1b]0;title\\x07\\x9b2J\\u202eé\tb" if is_terminal else BODY) + "\n"


# --- secrets ---
@pytest.mark.parametrize(
    "line",
    [
        "queues list --password hunter2",
        "queues list --token=hunter2",
        "--password hunter2 queues list",
        "users create shop --new-password 'é hunter2'",
        "queues list --server sybline://ann:hunter2@localhost",
        "config check --set admin.password:hunter2",
    ],
)
def test_password_on_the_command_line_is_not_echoed(line: str, capsys: pytest.CaptureFixture[str]) -> None:
    assert "hunter2" not in reject(line, capsys)


@pytest.mark.parametrize(
    "user", ["hunter2", "{password: hunter2}", "{password:hunter2}", "{password_hash: [hunter2]}", "{roles: hunter2}"]
)
def test_misplaced_password_in_a_file_is_not_echoed(user: str, tmp_path: Path) -> None:
    with pytest.raises(InvalidDefinitions) as caught:
        parse_text("file", f"users: {{shop: {user}}}".encode(), bytes)
    (tmp_path / "member.yaml").write_text(f"redis: {user.replace('password:', 'pasword:')}")
    with pytest.raises(ConfigError) as caught_too:
        load_settings(tmp_path / "member.yaml", {})
    assert "hunter2" not in f"{caught.value} {caught_too.value}"


def test_definitions_and_their_changes_have_no_password_in_their_repr() -> None:
    wanted = parse_text("file", b"users: {shop: {password_file: f}}", lambda _: b"hunter2")
    plan = diff_definitions(Definitions({}, {}, {}, {}), wanted, delete=False, caller=ADMIN)
    assert plan.changes[0].request.password == "hunter2"
    assert "hunter2" not in f"{wanted!r} {plan!r}"


@pytest.mark.parametrize(
    "content",
    [
        '{"servers": ["a"], "user": "u", "token": "hunter2", "servers": ["b"]}',
        '{"servers": "abc", "user": "u", "token": "hunter2"}',
        '{"servers": ["a"], "user": "u", "token": ["hunter2"]}',
        "[" * 5000,
    ],
    ids=["duplicate", "text for a list", "list for a text", "deep"],
)
def test_corrupt_profile_error_omits_the_token(content: str, tmp_path: Path) -> None:
    (tmp_path / "sybline/logins").mkdir(parents=True)
    (tmp_path / "sybline/logins/default.json").write_text(content)
    with pytest.raises(ProfileError) as caught:
        read_profile("default", {"XDG_CONFIG_HOME": str(tmp_path)})
    assert "hunter2" not in str(caught.value)


@pytest.mark.filterwarnings("default")
def test_warning_about_a_duration_is_one_line_without_source_code(capsys):
    main(["config", "check", "--set", "queues.retention_grace_s=1M"])
    printed = capsys.readouterr().err
    assert printed.startswith("sybline: warning: 1M is read as 1m")
    assert "durations.py" not in printed
