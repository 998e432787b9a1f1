"""Secrets in settings: their sources, their redaction, and when they are optional."""

from collections.abc import Mapping
from pathlib import Path

import pytest

from sybline.config import ConfigError, LoadedSettings, load_settings

ENOUGH = {"RAFT_NODE_ID": "3", "SYBLINE_ADMIN_PASSWORD": "password"}
WITH_PEERS = {**ENOUGH, "NODES": "1,2", "ADDRESSES": "one:1111,two", "CLUSTER_SECRET": "s"}


def load(environment: Mapping[str, str] = ENOUGH) -> LoadedSettings:
    return load_settings(None, environment)


def problems(environment: Mapping[str, str], path: Path | None = None) -> tuple[str, ...]:
    with pytest.raises(ConfigError) as error:
        load_settings(path, environment)
    return error.value.problems


def test_secrets_are_never_printed(tmp_path: Path) -> None:
    loaded = load({**WITH_PEERS, "SALT": "hunter2", "CLUSTER_SECRET": "hunter2"})
    assert "hunter2" not in repr(loaded)
    too_long = "hunter2" * 200
    environment = {**WITH_PEERS, "SALT": too_long, "CLUSTER_SECRET": too_long, "SYBLINE_ADMIN_PASWORD": "hunter2"}
    path = tmp_path / "member.yaml"
    path.write_text("admin: {pasword: hunter2}")
    said = problems(environment, path)
    assert len(said) == 4
    assert "hunter2" not in "".join(said)
    assert "SALT: (not shown) is not allowed; allowed: 1 to 1024 bytes of UTF-8" in said


def test_trailing_newline_of_a_secret_file_is_stripped(tmp_path: Path) -> None:
    for name in ("secret", "password", "pepper"):
        (tmp_path / name).write_text(f"the {name}\n")
    settings = load(
        {
            **WITH_PEERS,
            "CLUSTER_SECRET": "",
            "CLUSTER_SECRET_FILE": str(tmp_path / "secret"),
            "SYBLINE_ADMIN_PASSWORD": "",
            "SYBLINE_ADMIN_PASSWORD_FILE": str(tmp_path / "password"),
            "SALT_FILE": str(tmp_path / "pepper"),
        }
    ).settings
    assert settings.peer.secret.get_secret_value() == "the secret"
    assert settings.admin.password.get_secret_value() == "the password"
    assert settings.passwords.pepper.get_secret_value() == "the pepper"


@pytest.mark.parametrize(
    ("content", "said"),
    [
        (None, "No such file"),
        (b"", "the secret is empty"),
        (b"\n", "the secret is empty"),
        (b"\xff", "the secret is not UTF-8"),
        (b"x" * 1025, "the secret exceeds 1024 bytes"),
    ],
)
def test_a_bad_secret_file_is_reported_with_the_reason(tmp_path: Path, content: bytes | None, said: str) -> None:
    path = tmp_path / "secret"
    if content is not None:
        path.write_bytes(content)
    environment = {**WITH_PEERS, "CLUSTER_SECRET": "", "CLUSTER_SECRET_FILE": str(path)}
    assert problems(environment) == (
        next(line for line in problems(environment) if line.startswith("CLUSTER_SECRET_FILE: ")),
    )
    assert said in problems(environment)[0]


def test_setting_both_the_password_and_the_password_file_env_vars_is_an_error() -> None:
    said = problems({**ENOUGH, "SYBLINE_ADMIN_PASSWORD_FILE": "/nowhere"})
    assert "SYBLINE_ADMIN_PASSWORD, SYBLINE_ADMIN_PASSWORD_FILE: give only one of the two" in said


def test_password_env_var_overrides_the_password_file_named_in_the_config_file(tmp_path: Path) -> None:
    path = tmp_path / "member.yaml"
    path.write_text("admin: {password_file: /nowhere}")
    settings = load_settings(path, ENOUGH).settings
    assert settings.admin.password.get_secret_value() == "password"
    assert settings.admin.password_file is None


def test_a_secret_on_the_command_line_is_rejected() -> None:
    with pytest.raises(ConfigError) as error:
        load_settings(None, ENOUGH, {"peer.secret": "hunter2"})
    assert error.value.problems == (
        "--set peer.secret: a secret on the command line shows in the process list; use peer.secret_file",
    )


def test_development_mode_needs_no_secrets() -> None:
    environment = {"RAFT_NODE_ID": "3", "NODES": "1", "ADDRESSES": "one"}
    loaded = load({**environment, "SYBLINE_DEVELOPMENT": "true"})
    assert loaded.settings.development
    assert loaded.warnings == ()


def test_password_generation_needs_a_file_path_that_need_not_exist_yet(tmp_path: Path) -> None:
    environment = {"RAFT_NODE_ID": "1", "CLUSTER_SECRET": "s", "SYBLINE_ADMIN__GENERATE_PASSWORD": "true"}
    assert "admin.password_file (SYBLINE_ADMIN_PASSWORD_FILE): missing" in problems(environment)[0]
    later = str(tmp_path / "later")
    settings = load({**environment, "SYBLINE_ADMIN_PASSWORD_FILE": later}).settings
    assert settings.admin.password.get_secret_value() == ""


def test_plaintext_outside_development_logs_a_warning() -> None:
    assert load().warnings == ("TLS is off: clients and members communicate in plaintext",)
    assert load({**ENOUGH, "TLS_ENABLED": "true"}).warnings == ()


def test_peers_need_tls_or_a_shared_secret() -> None:
    without = {name: value for name, value in WITH_PEERS.items() if name != "CLUSTER_SECRET"}
    assert load({**without, "TLS_ENABLED": "true"}).settings.tls.enabled
    assert problems(without)[0].startswith("peer.secret (CLUSTER_SECRET): missing; a shared secret")


@pytest.mark.parametrize(
    ("given", "said"),
    [
        ({"SYBLINE_TLS__PEER_CERT_FILE": "/c"}, "tls.peer_key_file (SYBLINE_TLS__PEER_KEY_FILE): m"),
        ({"SYBLINE_TLS__PEER_KEY_FILE": "/k"}, "tls.peer_cert_file (SYBLINE_TLS__PEER_CERT_FILE):"),
        (
            {"SYBLINE_METRICS__REQUIRE_CLIENT_CERT": "true"},
            "SYBLINE_METRICS__REQUIRE_CLIENT_CERT: true is not allowed without TLS",
        ),
        ({"SYBLINE_TLS__PEER_IDENTITY": "no uri"}, "SYBLINE_TLS__PEER_IDENTITY: 'no uri' is not"),
    ],
)
def test_incomplete_tls_settings_fail_startup(given: dict[str, str], said: str) -> None:
    (line,) = problems({**ENOUGH, **given})
    assert line.startswith(said)
