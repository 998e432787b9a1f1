"""An invalid argument, variable or file gives a one-line error before any connection is made."""

import asyncio
from pathlib import Path

import pytest

from sybline.cli.main import build_parser, main
from sybline.v1 import mq_pb2
from tests.support.api_server import serving_api
from tests.support.certificates import Authority
from tests.support.cluster import ADMIN, ADMIN_PASSWORD

CA = Authority()
OWN, OTHER = CA.issue(), CA.issue()


@pytest.mark.parametrize(
    ("ca", "pair", "words"),
    [
        (b"", None, "ca: does not hold PEM certificates"),
        (b"\x30\x82\x01\x0a", None, "ca: does not hold PEM certificates"),
        (OWN.key, None, "ca: does not hold PEM certificates"),
        (CA.pem, (OWN.certificate, OTHER.key), "key: the private key does not match the certificate"),
        (CA.pem, (OWN.key, OWN.key), "cert: does not hold PEM certificates"),
    ],
    ids=["empty", "DER", "a key as CA", "the key of another one", "a key as certificate"],
)
def test_invalid_ca_certificate_or_key_file_is_reported(
    ca: bytes,
    pair: tuple[bytes, bytes] | None,
    words: str,
    tmp_path: Path,
    capfd: pytest.CaptureFixture[str],
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setenv("SYB_PASSWORD", "p")
    options = []
    for name, content in zip(("ca", "cert", "key"), (ca, *(pair or ())), strict=False):
        (tmp_path / name).write_bytes(content)
        options += [f"--{name}", str(tmp_path / name)]
    assert main(["members", "list", *options]) == 2
    [line] = capfd.readouterr().err.splitlines()
    assert words in line


LATIN_1 = b"M\xfcller".decode(errors="surrogateescape")  # as Python hands on bytes that are not UTF-8


@pytest.mark.parametrize(
    ("arguments", "named"),
    [
        (["publish", LATIN_1, "text"], "argument KEY"),
        (["consume", LATIN_1], "argument QUEUE"),
        (["consume", "orders", "--user", LATIN_1], "argument --user"),
        (["consume", "orders", "--server", LATIN_1], "argument --server"),
        (["members", "add", LATIN_1], "argument HOST:PORT"),
        (["members", "add", "broker-4:1111", "--name", LATIN_1], "argument --name"),
        (["settings", "set", f"queues.lease_s={LATIN_1}"], "argument NAME=VALUE"),
    ],
)
def test_an_argument_that_is_not_utf_8_is_reported(
    arguments: list[str], named: str, capsys: pytest.CaptureFixture[str]
) -> None:
    with pytest.raises(SystemExit) as ended:
        main(arguments)
    assert ended.value.code == 2
    assert f"error: {named}: " in capsys.readouterr().err.splitlines()[-1]


@pytest.mark.slow
@pytest.mark.parametrize(
    "command",
    [
        "queues create|orders|--routing-key|key|--max-messages|5",
        "members add|broker-4:1111|--name|four|--server|one|--user|root|--ca|ca.pem|--profile|work",
        "users create|shop|--producer|orders|--password-file|password",
        "login|--timeout|5",
        "settings set|queues.lease_s=5",
        "bench latency|--rate|5|--size|8,9",
        "console|--listen|localhost:8080",
        "tls init|directory|--hosts|a,b|--cluster-id|orders|--days|5",
        "recover|one|two|--make-sole-voter|one",
        "serve|--config|member.yaml",
    ],
)
def test_whitespace_around_an_argument_is_stripped(command: str) -> None:
    names, *arguments = command.split("|")
    around = [each if each.startswith("--") else f" {each}\r\n" for each in arguments]
    parse = build_parser().parse_args
    assert parse([*names.split(), *around]) == parse([*names.split(), *arguments])


@pytest.mark.parametrize(
    ("variable", "value", "words"),
    [
        ("SYB_PASSWORD", LATIN_1, "SYB_PASSWORD: not UTF-8 text"),
        ("SYB_TOKEN", LATIN_1, "SYB_TOKEN: not UTF-8 text"),
        ("SYB_TOKEN", "t\u00f6ken", "SYB_TOKEN: not a token: it must be printable ASCII"),
        ("SYB_TOKEN", "two\nlines", "SYB_TOKEN: not a token: it must be printable ASCII"),
    ],
)
def test_invalid_environment_variable_is_reported(
    variable: str, value: str, words: str, capfd: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv(variable, value)
    assert main(["consume", "orders", "--server", "localhost"]) == 2
    assert capfd.readouterr().err == f"sybline: {words}\n"


@pytest.mark.slow
async def test_whitespace_around_a_secret_is_ignored_unless_it_is_part_of_the_stored_password(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with serving_api() as api:
        await api.add_user("padded", "ROOT")
        async with api.client("padded") as client:
            change = mq_pb2.ChangeCredentials(username="padded", oldPassword="padded", newPassword=" padded ")
            await client.call("ChangePassword", change)
        async with api.client() as client:
            token = dict(client.metadata)["syb-token"]
            await client.create_queue("orders")

        async def consume(user: str, *more: str) -> int:
            command = ["consume", "orders", "--server", api.address, "--user", user, *more]
            return await asyncio.to_thread(main, command)

        secret = tmp_path / "secret"
        for written in (f"{ADMIN_PASSWORD}\n", f"\ufeff{ADMIN_PASSWORD} \r\n\n"):
            monkeypatch.setenv("SYB_PASSWORD", written)
            assert await consume(ADMIN) == 0
            monkeypatch.delenv("SYB_PASSWORD")
            secret.write_text(written)
            assert await consume(ADMIN, "--password-file", str(secret)) == 0
        monkeypatch.setenv("SYB_PASSWORD", " padded ")
        assert await consume("padded") == 0
        monkeypatch.setenv("SYB_TOKEN", f"{token}\n")
        assert await consume(ADMIN) == 0
