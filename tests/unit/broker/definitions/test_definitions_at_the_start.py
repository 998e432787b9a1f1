"""Loading and validating the definitions file at startup."""

import hashlib
from pathlib import Path

import pytest

from sybline.cli.main import main
from sybline.definitions import startup as takeover
from sybline.definitions.model import InvalidDefinitions
from sybline.definitions.startup import load_definitions

GOOD = "queues: {orders: {dead_letters: true}}\nroles: {clerk: {GetMessages: {allow: ['orders*']}}}"


@pytest.fixture
def file(tmp_path: Path) -> Path:
    (tmp_path / "empty").touch()
    return tmp_path / "cluster.yaml"


@pytest.mark.parametrize(
    ("content", "text"),
    [
        ('queues: {"a\\tb": {}}', "queue name must not contain control characters"),
        ("queues: {orders: {routing_keys: ['']}}", "routingKey cannot be empty"),
        ("roles: {clerk: {Fetch: {allow: ['*']}}}", "Fetch"),
        ("users: {'a b': {}}", "username must consist of printable ASCII"),
        ("users: {shop: {password_hash: secret}}", "password hash must have the form $scrypt$"),
        ("users: {shop: {password_file: none.txt}}", "users: shop: "),
        ("users: {shop: {password_file: empty}}", "empty"),
        ("queues: {}\nqueues: {}", "the key 'queues' is given twice, again in line 2"),
        ("false", "must be a mapping"),
        ("settings: {queues.lease_s: 9999}", "'9999' is not allowed; allowed: seconds from 0.1 to 3600"),
    ],
)
def test_invalid_definitions_are_rejected_with_their_location(file: Path, content: str, text: str) -> None:
    file.write_text(content)
    with pytest.raises(InvalidDefinitions) as refused:
        load_definitions(file)
    assert str(refused.value).startswith((f"{file}: ", f"{file} line 1: "))
    assert text in str(refused.value)


def test_loaded_definitions_carry_the_sha256_of_the_file(file: Path) -> None:
    file.write_text(GOOD)
    loaded = load_definitions(file)
    assert loaded is not None
    assert loaded.sha256 == hashlib.sha256(GOOD.encode()).hexdigest()
    assert load_definitions(None) is None


def test_comment_only_definitions_file_loads_as_empty(file: Path) -> None:
    file.write_text("# no queues yet\n")
    loaded = load_definitions(file)
    assert loaded is not None
    assert not loaded.wanted.sections


def test_digest_is_of_the_content_read_even_if_the_file_changes_during_loading(
    file: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Recording the digest of the new content would wrongly mark it as applied."""
    file.write_text(GOOD)
    monkeypatch.setattr(takeover, "check_rules", lambda *_: file.write_text("queues: {}"))
    loaded = load_definitions(file)
    assert loaded is not None
    assert loaded.sha256 == hashlib.sha256(GOOD.encode()).hexdigest()


def test_config_check_accepts_a_valid_definitions_file_and_exits_2_for_an_invalid_one(
    file: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setenv("SYBLINE_DEVELOPMENT", "true")
    monkeypatch.setenv("SYBLINE_DEFINITIONS_FILE", str(file))
    file.write_text(GOOD)
    assert main(["config", "check"]) == 0
    file.write_text("queue: {}")
    assert main(["config", "check"]) == 2
    assert f"{file} line 1: 'queue' is unknown; known are queues, exchanges, policies" in capsys.readouterr().err
