"""Commands that need no cluster, and the format of their errors."""

import gc
import os
import signal
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from charts.generate import VERSION
from sybline.cli.main import build_parser, main
from sybline.cli.runner import NO_READER_STATUS
from tests.support.waiting import HANG_S

MODULES_THAT_TAKE_LONG = ("cryptography", "grpc", "pydantic", "structlog", "uvloop", "yaml")


@pytest.fixture(autouse=True)
def _clean_environment(monkeypatch: pytest.MonkeyPatch) -> None:
    for name in tuple(os.environ):
        if name.startswith("SYBLINE_"):
            monkeypatch.delenv(name)


@pytest.fixture(autouse=True)
def _no_signals_ignored_by_serve() -> Iterator[None]:
    """Undo what `serve` does to its process; processes that later tests start would inherit ignored signals."""
    before = {number: signal.getsignal(number) for number in (signal.SIGHUP, signal.SIGTERM)}
    yield
    gc.enable()
    for number, handler in before.items():
        signal.signal(number, handler)


def write(tmp_path: Path, text: str) -> str:
    path = tmp_path / "member.yaml"
    path.write_text(text)
    return str(path)


def test_version_is_one_line(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["version"]) == 0
    out = capsys.readouterr().out
    assert out.startswith(f"sybline {VERSION} (Python ")
    assert out.count("\n") == 1


def test_cli_can_be_run_as_a_python_module() -> None:
    done = subprocess.run(
        [sys.executable, "-m", "sybline", "version"], capture_output=True, text=True, timeout=HANG_S, check=True
    )
    assert done.stdout.startswith(f"sybline {VERSION}")


def test_each_command_is_parsed_without_the_modules_of_the_others() -> None:
    def list_commands(only: str) -> list[str]:
        return list(build_parser(is_lazy=True, only=only)._actions[-1].choices or ())

    everything = list_commands("--help")
    for name in everything:
        assert name in (found := list_commands(name))
        assert len(found) <= len(("publish", "consume", "request"))


def test_version_imports_no_slow_modules() -> None:
    code = (
        "import sys; from sybline.cli.main import main; main(['version']); "
        f"print([m for m in {MODULES_THAT_TAKE_LONG} if m in sys.modules])"
    )
    done = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, timeout=HANG_S, check=True)
    assert done.stdout.splitlines()[-1] == "[]"


@pytest.mark.slow
@pytest.mark.parametrize(
    "command",
    [
        [],
        ["serve"],
        ["dev"],
        ["config"],
        ["config", "check"],
        ["healthcheck"],
        ["members"],
        ["members", "list"],
        ["members", "add"],
        ["members", "may-stop"],
        ["recover"],
        ["tls"],
        ["tls", "init"],
        ["version"],
    ],
)
def test_every_command_has_help(command: list[str], capsys: pytest.CaptureFixture[str]) -> None:
    with pytest.raises(SystemExit) as ended:
        main([*command, "--help"])
    assert ended.value.code == 0
    assert "usage: sybline" in capsys.readouterr().out


@pytest.mark.parametrize(
    ("arguments", "said"),
    [
        ([], "required: COMMAND"),
        (["config"], "required: COMMAND"),
        (["srve"], "invalid choice: 'srve'"),
        (["serve", "--set", "log.level"], "'log.level' is not KEY=VALUE"),
        (["dev", "--members", "8"], "--members"),
        (["dev", "--grpc-port", "x"], "'x' is not allowed; allowed: a whole number from 0 to 65535"),
        (["dev", "--nix"], "usage: sybline dev"),
        (["members", "list", "nix"], "usage: sybline members list"),
        (["consume", "q", "--count", "0"], "'0' is not allowed; allowed: a whole number from 1"),
        (["consume", "q", "--timeout", "-1"], "'-1' is not allowed; allowed: seconds, more than 0"),
    ],
)
def test_invalid_arguments_exit_with_status_2_and_print_the_cause(
    arguments: list[str], said: str, capsys: pytest.CaptureFixture[str]
) -> None:
    with pytest.raises(SystemExit) as ended:
        main(arguments)
    assert ended.value.code == 2
    assert said in capsys.readouterr().err


def test_config_check_prints_effective_values_and_sources_without_secrets(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    path = write(tmp_path, "member: {id: 7, bootstrap: true}\nadmin: {password: hunter2}\n")
    monkeypatch.setenv("SERVER_PORT", "3221")
    assert main(["config", "check", "--config", path, "--set", "log.level=debug"]) == 0
    shown = capsys.readouterr()
    rows = [" ".join(line.split()) for line in shown.out.splitlines()]
    assert f"member.id = 7 # member.id ({path} line 1)" in rows
    assert "listen.grpc_port = 3221 # SERVER_PORT" in rows
    assert "log.level = debug # --set log.level" in rows
    assert "queues.lease_s = 300 # default" in rows
    assert f"admin.password = (set) # admin.password ({path} line 2)" in rows
    assert "hunter2" not in shown.out + shown.err
    assert "sybline: warning: TLS is off" in shown.err


def test_config_check_fails_for_missing_tls_files_and_passes_with_valid_ones(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    settings = "member: {id: 1, bootstrap: true}\nadmin: {password: hunter2}\n"
    path = write(tmp_path, f"{settings}tls: {{enabled: true, directory: {tmp_path}/tls}}\n")
    assert main(["config", "check", "--config", path]) == 2
    shown = capsys.readouterr()
    assert shown.out == ""
    assert f"sybline: {tmp_path}/tls" in shown.err

    assert main(["tls", "init", f"{tmp_path}/made", "--members", "1"]) == 0
    made = f"{tmp_path}/made/member-1"
    path = write(tmp_path, f"{settings}tls: {{enabled: true, directory: {made}}}\n")
    assert main(["config", "check", "--config", path]) == 0


def test_config_check_reports_file_errors_together_with_other_errors(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    for name in ("cert.pem", "key.pem", "ca-cert.pem"):
        (tmp_path / name).write_text("no PEM")
    tls = f"tls: {{enabled: true, directory: {tmp_path}, peer_ca_file: {tmp_path}/peers}}"
    path = write(tmp_path, f"member: {{id: 0}}\ndefinitions_file: {tmp_path}/missing\n{tls}\n")
    assert main(["config", "check", "--config", path]) == 2
    told = capsys.readouterr().err
    assert "member.id" in told
    for name in ("cert.pem", "key.pem", "ca-cert.pem", "peers", "missing"):
        assert told.count(f"sybline: {tmp_path}/{name}: ") == 1


@pytest.mark.parametrize("command", [["config", "check"], ["serve"]])
def test_invalid_settings_exit_with_status_2_and_one_line_each(
    command: list[str], tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    path = write(tmp_path, "member: {id: 7, bootstrap: true}\nlisten: {grpc_port: 70000}\nlg: {}\n")
    assert main([*command, "--config", path]) == 2
    shown = capsys.readouterr()
    assert shown.out == ""
    lines = shown.err.splitlines()
    if command != ["serve"]:
        assert lines.pop().startswith("sybline: warning: TLS is off")
    assert lines == [
        f"sybline: lg ({path} line 3): unknown key; did you mean log?",
        f"sybline: listen.grpc_port ({path} line 2): '70000' is not allowed; allowed: a port from 1 to 65535",
        "sybline: admin.password (SYBLINE_ADMIN_PASSWORD): missing; "
        "the first administrator needs a password: set it, or admin.password_file "
        "(SYBLINE_ADMIN_PASSWORD_FILE), or admin.generate_password",
    ]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("typed", "offered"),
    [
        ("sybline que", "queues"),
        ("sybline members list --wa", "--watch"),
        ("sybline queues list --output ''", "table json yaml"),
        ("sybline log verify /et", "/etc"),
    ],
)
def test_bash_completes_commands_options_and_paths(
    typed: str, offered: str, capsys: pytest.CaptureFixture[str]
) -> None:
    assert main(["completion", "bash"]) == 0
    script = f"""{capsys.readouterr().out}
        COMP_WORDS=({typed}) COMP_CWORD=$((${{#COMP_WORDS[@]}} - 1))
        _shtab_sybline
        echo "${{COMPREPLY[*]}}"
    """
    done = subprocess.run(["bash", "-c", script], capture_output=True, text=True, timeout=HANG_S, check=True)
    assert (done.stdout, done.stderr) == (f"{offered}\n", "")


@pytest.mark.slow
def test_broken_pipe_ends_any_command_silently(tmp_path: Path) -> None:
    (tmp_path / "data").mkdir()
    for command in ("config check --set development=true", "version"):
        reading, writing = os.pipe()
        os.close(reading)
        with os.fdopen(writing, "wb") as pipe:
            done = subprocess.run(
                [sys.executable, "-m", "sybline", *command.split()],
                stdout=pipe,
                stderr=subprocess.PIPE,
                text=True,
                timeout=HANG_S,
                check=False,
                cwd=tmp_path,
            )
        assert (done.returncode, done.stderr) == (NO_READER_STATUS, "")


@pytest.fixture
def forced_colours(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PYTHON_COLORS", "1")  # It overrides NO_COLOR and the kind of terminal.


@pytest.mark.usefixtures("forced_colours")
@pytest.mark.parametrize("shell", ["bash", "zsh", "fish"])
def test_completion_script_has_no_colours(shell: str, capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["completion", shell]) == 0
    assert capsys.readouterr().out.count("\x1b") == 0


@pytest.mark.usefixtures("forced_colours")
@pytest.mark.parametrize(
    ("line", "error"),
    [
        ("queus", "sybline: error: argument COMMAND: invalid choice: 'queus', maybe you meant 'queues'?"),
        ("zzz", "sybline: error: argument COMMAND: invalid choice: 'zzz'"),
        ("members list nix", "sybline members list: error: unrecognized arguments: nix"),
    ],
)
def test_usage_error_has_no_colours_and_no_long_list_of_commands(
    line: str, error: str, capsys: pytest.CaptureFixture[str]
) -> None:
    with pytest.raises(SystemExit, match="2"):
        main(line.split())
    usage, found = capsys.readouterr().err.splitlines()
    assert usage.startswith(f"usage: {error.partition(':')[0]} [OPTIONS]")
    assert ("\x1b" in usage, found) == (False, error)
