"""How `sybline.connect` parses addresses, URLs, credentials and certificates."""

from pathlib import Path
from typing import Any, cast

import pytest

import sybline
from sybline.client import broker as client
from sybline.client.connections.access import Access, Certificates
from tests.support.certificates import PEM_SPELLINGS, Authority, files_in, material
from tests.support.ports import free_port


def access(monkeypatch: pytest.MonkeyPatch, *given: str, **options: Any) -> Access:
    monkeypatch.setattr(client, "Broker", lambda access, **_: access)
    monkeypatch.setenv("SYB_PASSWORD", "a password")
    return cast(Access, sybline.connect(*given, **options))


def addresses(monkeypatch: pytest.MonkeyPatch, *given: str) -> list[str]:
    return list(access(monkeypatch, *given).addresses)


@pytest.mark.parametrize(
    ("given", "called"),
    [
        ("broker", "broker:2221"),
        ("broker:99\r\n", "broker:99"),
        ("::1", "[::1]:2221"),
        ("[::1]", "[::1]:2221"),
        ("[::1]:99", "[::1]:99"),
        ("ipv4:10.0.0.1:2221,10.0.0.2:2221", "ipv4:10.0.0.1:2221,10.0.0.2:2221"),
    ],
)
def test_address_without_a_port_gets_the_default_port_2221(
    given: str, called: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    assert addresses(monkeypatch, given) == [called]


def test_whitespace_around_the_sybline_url_env_var_is_stripped(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("SYBLINE_URL", " sybline://shop:password@a:99,b\r\n")
    assert addresses(monkeypatch) == ["a:99", "b:2221"]


@pytest.mark.parametrize(
    "url",
    [
        "http://a",
        "localhost:2221",
        "sybline://",
        "sybline://shop:pass#word@a",
        "sybline://shop:p/w@a",
        "sybline://shop:123/p/w@a",
        "sybline://shop:123/456@a",
        "sybline://a?b=1",
        "sybline://a/b/c",
    ],
)
def test_invalid_sybline_url_env_var_is_rejected_without_leaking_the_password(
    url: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("SYBLINE_URL", url)
    with pytest.raises(ValueError, match="SYBLINE_URL must be like sybline://USER:PASSWORD@HOST") as error:
        sybline.connect()
    assert "pass#" not in str(error.value)
    assert "p/w" not in str(error.value)


@pytest.mark.parametrize(
    ("path", "vhost"), [("", ""), ("/", ""), ("//", ""), ("/shop", "shop"), ("/%2F", "/"), ("/%C3%A4%40b", "ä@b")]
)
def test_the_path_of_a_url_names_the_virtual_host(path: str, vhost: str, monkeypatch: pytest.MonkeyPatch) -> None:
    assert access(monkeypatch, f"sybline://a,b{path}").vhost == vhost


def test_virtual_host_comes_from_argument_then_url_then_environment(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("SYB_VHOST", "variable\n")
    assert access(monkeypatch, "sybline://a/url", vhost="argument").vhost == "argument"
    assert access(monkeypatch, "sybline://a/url").vhost == "url"
    assert access(monkeypatch, "sybline://a/").vhost == "variable"
    monkeypatch.setenv("SYBLINE_URL", "sybline://a/url")
    assert access(monkeypatch, "b").vhost == "url"


def test_explicit_arguments_override_the_environment(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("SYBLINE_URL", "http://a")
    assert access(monkeypatch, "b", username="shop", password="its own").addresses == ("b:2221",)


def test_password_variable_is_stripped_but_not_url_decoded(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(client, "Broker", lambda access, **_: access)
    monkeypatch.setenv("SYB_PASSWORD", "100%25 sure\n")
    given = cast(Access, sybline.connect("broker"))
    assert (given.password, given.untrimmed_password) == ("100%25 sure", "100%25 sure\n")


def test_an_invalid_address_is_named_in_the_error() -> None:
    with pytest.raises(ValueError, match="'broker:x' is not a valid member address: invalid port"):
        sybline.connect("broker:x")
    with pytest.raises(ValueError, match="expected one address, got a list"):
        sybline.connect("broker:2221,other:2221")


def test_a_missing_password_is_an_error_that_names_the_variable(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv("SYB_PASSWORD", raising=False)
    with pytest.raises(ValueError, match="set SYB_PASSWORD"):
        sybline.connect("broker")


@pytest.mark.parametrize("spelling", PEM_SPELLINGS)
def test_certificates_are_normalized_for_grpc(tmp_path: Path, spelling: str, monkeypatch: pytest.MonkeyPatch) -> None:
    ca = Authority()
    pair, files = ca.issue(identity=""), files_in(tmp_path)
    for name, content in material(pair, ca).items():
        (tmp_path / name).write_bytes(PEM_SPELLINGS[spelling](content))
    given = access(monkeypatch, "broker", ca=files.ca, certificate=(files.certificate, files.key))
    assert given.tls == Certificates(ca.pem, pair.certificate, pair.key)


def test_a_file_without_certificates_is_reported(tmp_path: Path) -> None:
    (tmp_path / "ca").write_text("rubbish")
    with pytest.raises(ValueError, match=f"{tmp_path / 'ca'}: does not hold PEM certificates"):
        sybline.connect("broker", ca=tmp_path / "ca")


def test_client_certificate_without_tls_is_an_error() -> None:
    with pytest.raises(ValueError, match="a client certificate needs TLS: pass ca="):
        sybline.connect("broker", password="x", certificate=("cert.pem", "key.pem"))


async def test_a_client_that_reaches_no_member_reports_whether_it_uses_tls() -> None:
    with pytest.raises(sybline.UnavailableError, match=r"no member completed the call in time, without TLS: .*refused"):
        async with sybline.connect(f"127.0.0.1:{free_port()}", password="x", timeout=0):
            pass


def test_sync_with_on_the_async_client_raises_an_error_suggesting_blocking() -> None:
    with pytest.raises(TypeError, match=r"\.blocking\(\)"), sybline.connect("localhost", password="x"):
        pass


def test_url_with_members_and_credentials_overrides_the_environment(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("SYBLINE_URL", "sybline://other:its-password@elsewhere")
    given = access(monkeypatch, "sybline://sh%6Fp:p%40s:s@a:99,[::1],[::2]:7/")
    assert (given.addresses, given.user, given.password) == (("a:99", "[::1]:2221", "[::2]:7"), "shop", "p@s:s")
    given = access(monkeypatch, "sybline://a")
    assert (given.user, given.password) == ("sybline", "a password")
    assert access(monkeypatch, "sybline://shop:old@a", password="new").password == "new"


@pytest.mark.parametrize(
    "given",
    [
        ["amqp://shop:secret@a"],
        ["shop:secret@a"],
        ["sybline://shop:secret"],
        ["sybline://shop:secret/@a"],
        ["sybline://shop:secret@a:x"],
        ["sybline://shop:secret@a?timeout=1"],
        ["sybline://shop:secret@a", "b"],
    ],
)
def test_an_invalid_url_is_rejected_without_showing_the_password(given: list[str]) -> None:
    with pytest.raises(ValueError, match="sybline://USER:PASSWORD@HOST") as error:
        sybline.connect(*given)
    assert "secret" not in f"{error.value} {error.value.__context__}"
