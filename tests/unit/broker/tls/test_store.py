"""Certificate reload: valid files are applied, and invalid ones are rejected with one log line."""

import ssl
from collections.abc import Callable
from pathlib import Path

import pytest
from structlog.testing import capture_logs
from structlog.typing import EventDict

from sybline import limits
from sybline.clock import SystemClock
from sybline.tls import store as store_module
from sybline.tls.files import Pem, TlsFiles
from sybline.tls.material import TlsRequirements
from sybline.tls.store import TlsStore
from tests.support.certificates import (
    DAY_S,
    IDENTITY,
    Authority,
    Pair,
    SecretVolume,
    files_in,
    material,
    write_material,
)

PEERS = TlsRequirements("peers", ssl.TLSVersion.TLSv1_3, ssl.CERT_REQUIRED, (IDENTITY,))


def loaded(files: TlsFiles) -> TlsStore:
    store = TlsStore(files, PEERS, SystemClock())
    store.load()
    return store


def check(store: TlsStore) -> list[EventDict]:
    """Reload the files and return what was logged."""
    with capture_logs() as lines:
        store.check()
    return lines


@pytest.fixture
def ca() -> Authority:
    return Authority()


def rename_into(directory: Path, pair: Pair, *trusted: Authority) -> None:
    for name, content in material(pair, *trusted).items():
        (directory / f"{name}.new").write_bytes(content)
        (directory / f"{name}.new").replace(directory / name)


@pytest.mark.parametrize("replace", [write_material, rename_into])
def test_changed_files_are_reloaded_without_a_restart(
    tmp_path: Path, ca: Authority, replace: Callable[..., object]
) -> None:
    first, second = ca.issue(), ca.issue()
    store = loaded(write_material(tmp_path, first, ca))
    old = store.material
    assert check(store) == []
    replace(tmp_path, second, ca)
    (line,) = check(store)
    assert (line["event"], line["serial"]) == ("tls_material_replaced", second.serial)
    assert store.material.certificate.serial == second.serial
    assert store.material.listening is not old.listening
    assert (store.successful_reloads, store.failed_reloads) == (1, 0)
    assert check(store) == []


def test_updated_kubernetes_secret_is_reloaded(tmp_path: Path, ca: Authority) -> None:
    volume = SecretVolume(tmp_path / "tls", ca.issue(), ca)
    store = loaded(files_in(volume.directory))
    for _ in range(3):
        pair = ca.issue()
        volume.update(pair, ca)
        store.check()
        assert store.material.certificate.serial == pair.serial
    assert (store.successful_reloads, store.failed_reloads) == (3, 0)


BAD: dict[str, Callable[[Path, Authority], object]] = {
    "expired": lambda d, ca: write_material(d, ca.issue(starts_s=-DAY_S, ends_s=-60.0), ca),
    "of another CA": lambda d, ca: write_material(d, Authority().issue(), ca),
    "of a client": lambda d, ca: write_material(d, ca.issue(identity=""), ca),
    "half of a pair": lambda d, ca: (d / "cert.pem").write_bytes(ca.issue().certificate),
    "truncated": lambda d, _: (d / "key.pem").write_bytes(b"-----BEGIN PRIVATE KEY-----\nMI"),
    "empty": lambda d, _: (d / "ca-cert.pem").write_bytes(b""),
    "gone": lambda d, _: (d / "cert.pem").unlink(),
}


@pytest.mark.slow
@pytest.mark.parametrize("kind", BAD)
def test_invalid_key_pair_is_logged_once_and_the_old_one_is_kept(tmp_path: Path, ca: Authority, kind: str) -> None:
    first = ca.issue()
    store = loaded(write_material(tmp_path, first, ca))
    old = store.material
    BAD[kind](tmp_path, ca)
    (line,) = check(store)
    assert (line["event"], line["log_level"]) == ("tls_material_refused", "error")
    assert (line["usage"], line["kept_serial"]) == ("peers", first.serial)
    assert str(tmp_path) in line["reason"]
    assert store.material is old
    assert check(store) == []  # said once
    assert (store.successful_reloads, store.failed_reloads) == (0, 1)
    mended = ca.issue()
    write_material(tmp_path, mended, ca)
    store.check()
    assert store.material.certificate.serial == mended.serial


def test_not_yet_valid_certificate_is_loaded_once_it_becomes_valid(tmp_path: Path, ca: Authority) -> None:
    clock = _Clock()
    clock.behind_ms = 3_600_000
    store = TlsStore(write_material(tmp_path, ca.issue(starts_s=-DAY_S), ca), PEERS, clock)
    store.load()
    fresh = ca.issue()
    write_material(tmp_path, fresh, ca)
    (line,) = check(store)
    assert "the certificate is not valid before" in line["reason"]
    assert check(store) == []
    clock.behind_ms = 0
    assert [line["event"] for line in check(store)] == ["tls_material_replaced"]
    assert store.material.certificate.serial == fresh.serial
    assert (store.successful_reloads, store.failed_reloads) == (1, 1)


def test_reload_between_the_certificate_write_and_the_key_write_logs_no_error(
    tmp_path: Path, ca: Authority, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The member polls between the replacement of the certificate and that of the key."""
    pair = ca.issue()
    files = write_material(tmp_path, ca.issue(), ca)
    store = loaded(files)
    files.certificate.write_bytes(pair.certificate)
    read = store_module.read_files

    def read_then_write(which: TlsFiles) -> Pem:
        pem = read(which)
        files.key.write_bytes(pair.key)
        return pem

    monkeypatch.setattr(store_module, "read_files", read_then_write)
    assert check(store) == []
    monkeypatch.setattr(store_module, "read_files", read)
    assert [line["event"] for line in check(store)] == ["tls_material_replaced"]
    assert store.failed_reloads == 0


def test_two_cas_are_trusted_during_a_rotation_and_then_the_old_one_is_not(tmp_path: Path) -> None:
    old, new = Authority(), Authority()
    volume = SecretVolume(tmp_path / "tls", old.issue(), old)
    store = loaded(files_in(volume.directory))
    for pair, trusted in [(old.issue(), (old, new)), (new.issue(), (old, new)), (new.issue(), (new,))]:
        volume.update(pair, *trusted)
        store.check()
        assert store.material.certificate.serial == pair.serial
        assert len(store.material.trusted) == len(trusted)
    assert store.failed_reloads == 0


def test_reload_is_rejected_if_it_removes_the_ca_that_issued_the_members_certificate(tmp_path: Path) -> None:
    old, new = Authority(), Authority()
    store = loaded(write_material(tmp_path, old.issue(), old, new))
    (tmp_path / "ca-cert.pem").write_bytes(new.pem)
    (line,) = check(store)
    assert "unable to get local issuer certificate" in line["reason"]
    assert len(store.material.trusted) == 2


def test_expiring_certificate_logs_a_daily_warning(tmp_path: Path, ca: Authority) -> None:
    clock = _Clock()
    used_up = ca.issue(starts_s=-9 * DAY_S, ends_s=DAY_S)
    store = TlsStore(write_material(tmp_path, used_up, ca), PEERS, clock)
    store.load()
    (line,) = check(store)
    assert (line["event"], line["log_level"]) == ("tls_certificate_expires", "warning")
    assert DAY_S - 60 < line["left_s"] <= DAY_S
    assert check(store) == []
    clock.passed_s += limits.TLS_EXPIRY_WARNING_INTERVAL_S
    assert [line["event"] for line in check(store)] == ["tls_certificate_expires"]
    write_material(tmp_path, ca.issue(ends_s=DAY_S), ca)
    assert [line["event"] for line in check(store)] == ["tls_material_replaced"]
    assert check(store) == []


class _Clock(SystemClock):
    """The real date unless it is behind, and a monotonic clock that the test moves."""

    def __init__(self) -> None:
        self.passed_s = 0.0
        self.behind_ms = 0

    def wall_ms(self) -> int:
        return super().wall_ms() - self.behind_ms

    def monotonic_s(self) -> float:
        return self.passed_s
