"""`--ca`, `--cert` and `--key` of commands: gRPC gets PEM that it can read, or one line says what is wrong."""

from pathlib import Path

import pytest

from sybline.cli.arguments import UsageError
from sybline.cli.connection import load_access
from sybline.cli.main import build_parser
from sybline.client.connections.access import Certificates
from tests.support.certificates import PEM_SPELLINGS, Authority, files_in, material


@pytest.fixture(autouse=True)
def _password(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("SYB_PASSWORD", "secret")


def load(directory: Path) -> Certificates | None:
    files = files_in(directory)
    given = ["--ca", str(files.ca), "--cert", str(files.certificate), "--key", str(files.key)]
    return load_access(build_parser().parse_args(["consume", "orders", *given])).tls


@pytest.mark.parametrize("spelling", PEM_SPELLINGS)
def test_command_accepts_any_pem_formatting(tmp_path: Path, spelling: str) -> None:
    ca = Authority()
    pair = ca.issue(identity="")
    for name, content in material(pair, ca).items():
        (tmp_path / name).write_bytes(PEM_SPELLINGS[spelling](content))
    assert load(tmp_path) == Certificates(ca.pem, pair.certificate, pair.key)


@pytest.mark.parametrize("name", ["ca-cert.pem", "cert.pem", "key.pem"])
def test_cli_error_names_the_invalid_certificate_or_key_file(tmp_path: Path, name: str) -> None:
    ca = Authority()
    for each, content in material(ca.issue(identity=""), ca).items():
        (tmp_path / each).write_bytes(b"rubbish" if each == name else content)
    with pytest.raises(UsageError, match=f"{tmp_path / name}: does not hold"):
        load(tmp_path)
