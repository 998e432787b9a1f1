"""Certificates are issued, renewed and replaced, from each source, while clients go on. No pod is restarted.

The load keeps its connections. Beside it, newcomers connect all the time. They trust the CAs that the ConfigMap had a
while ago, like clients that mount it.
"""

import secrets
import socket
import ssl
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import replace
from typing import Final

import grpc

from tests.e2e.certificates import ISSUER, ORDERS, cert_manager_defined, issue, secret, sign
from tests.e2e.kube import Json, wait_for
from tests.e2e.life import SETTLED_S, Life, Scenario, condition_of
from tests.support.certificates import Authority, Pair
from tests.support.channels import Trust

# For a new CA: three times the delay of the kubelet, and the time for clients.
REPLACED_S: Final = 600.0
LAG_S: Final = 20.0  # how old the ConfigMap is that newcomers use
CONNECT_S: Final = 5.0
USER_SECRET: Final = "brought-along"
SHORT: Final = {"duration": "360s", "renewBefore": "300s"}
LONG: Final = {"duration": "2160h", "renewBefore": "720h"}


class Newcomers:
    """Clients that connect again and again, to every address in turn."""

    def __init__(self, life: Life) -> None:
        self._life = life
        self._addresses = life.addresses()
        self._known = [(time.monotonic(), _published(life))]
        self.connected = 0

    def connect(self) -> str:
        """Connect once and return the serial number of the server's certificate.

        Raises:
            AssertionError: the certificate is not accepted.
        """
        now_s = time.monotonic()
        self._known.append((now_s, _published(self._life)))
        old = [each for each in self._known if each[0] <= now_s - LAG_S]
        self._known = [*old[-1:], *self._known[len(old) :]]
        host, _, port = self._addresses[self.connected % len(self._addresses)].rpartition(":")
        context = ssl.create_default_context(cadata=self._known[0][1])  # noqa: TID251
        context.set_alpn_protocols(["h2"])
        with socket.create_connection((host, int(port)), CONNECT_S) as plain:
            try:
                with context.wrap_socket(plain, server_hostname=_host(self._life)) as connection:
                    shown = connection.getpeercert()
            except ssl.SSLCertVerificationError as error:
                raise AssertionError(f"a client that follows is turned away: {error}") from error
        self.connected += 1
        assert shown is not None
        return str(shown["serialNumber"])


@contextmanager
def without_restart(life: Life) -> Iterator[Newcomers]:
    """Check that the pods stay the same, and that none of their containers starts again."""
    before = life.incarnations()
    newcomers = Newcomers(life)
    yield newcomers
    assert newcomers.connected
    assert life.incarnations() == before, "a pod was restarted"


def _published(life: Life) -> str:
    found: str = life.kube.get("configmap", f"{life.name}-ca")["data"]["ca.crt"]
    return found


def _host(life: Life) -> str:
    return f"{life.name}.{life.kube.namespace}.svc"


def is_served(status: Json) -> bool:
    """Return whether all members serve the current certificate and the rotation is complete."""
    tls = status.get("tls", {})
    return (
        tls.get("phase") == "Serving"
        and condition_of(status, "TLSReady") == "True"
        and all(row.get("certificateSerial") == tls["serial"] for row in status["members"])
    )


def _wait(life: Life, newcomers: Newcomers, what: str, condition: Callable[[Json], bool]) -> Json:
    """Wait while newcomers connect, and return the status then."""
    last: Json = {}

    def is_there() -> bool:
        newcomers.connect()
        last.clear()
        last.update(life.status())
        return condition(last)

    wait_for(lambda: f"{what}; it says: {last.get('tls')}", is_there, deadline_s=REPLACED_S)
    return last


def _wait_until_served(life: Life, newcomers: Newcomers, but_not: set[str]) -> Json:
    """Wait until all serve another certificate than these, and return status.tls."""
    status = _wait(
        life,
        newcomers,
        f"all serve another certificate than {', '.join(but_not)}",
        lambda status: is_served(status) and status["tls"]["serial"] not in but_not,
    )
    tls: Json = status["tls"]
    assert newcomers.connect() == tls["serial"]
    return tls


# --- the operator's own CA ---
def renew(life: Life) -> None:
    """Make certificates short-lived. The same CA renews them before they end, more than once."""
    with without_restart(life) as newcomers:
        ca = _published(life)
        seen = {life.status()["tls"]["serial"]}
        for change in (SHORT, {}, LONG):
            if change:
                life.patch({"tls": change})
            seen.add(_wait_until_served(life, newcomers, seen)["serial"])
        assert _published(life) == ca
    life.settle(3)


def rotate(life: Life) -> None:
    """Ask for another CA. Both are trusted for a while, and then only the new one."""
    with without_restart(life) as newcomers:
        before, old = life.status()["tls"], _published(life)
        request = secrets.token_hex(4)
        life.patch({"tls": {"rotateCA": request}})
        _wait(life, newcomers, "clients are given both CAs", lambda _: _authorities(life) == 2)
        after = _wait_until_served(life, newcomers, {before["serial"]})
        assert after["rotateCA"] == request
        assert _authorities(life) == 1
        assert _published(life) != old
    life.settle(3)


def _authorities(life: Life) -> int:
    return _published(life).count("BEGIN CERTIFICATE")


# --- a Secret of the user ---
def bring_along(life: Life) -> None:
    """Switch to a user-provided Secret and back. An invalid one is rejected, and the valid certificate stays."""
    authority = Authority()
    good = _issue(life, authority)
    _put(life, authority, good)
    with without_restart(life) as newcomers:
        own = life.status()["tls"]["serial"]
        life.patch({"tls": {"mode": "Secret", "secretName": USER_SECRET}})
        served = _wait_until_served(life, newcomers, {own})
        assert served["serial"] == good.serial
        assert _published(life).strip() == authority.pem.decode().strip()
        _put(life, authority, Pair(_issue(life, authority).certificate, good.key))
        status = _wait(
            life, newcomers, "the broken Secret is refused", lambda status: condition_of(status, "TLSReady") == "False"
        )
        said = next(c for c in status["conditions"] if c["type"] == "TLSReady")
        assert said["reason"] == "CertificateUnusable", said
        assert "does not match the certificate" in said["message"], said
        assert newcomers.connect() == good.serial
        mended = _issue(life, authority)
        _put(life, authority, mended)
        assert _wait_until_served(life, newcomers, {good.serial})["serial"] == mended.serial
        life.patch({"tls": {"mode": "SelfSigned", "secretName": None}})
        _wait_until_served(life, newcomers, {mended.serial})
    life.settle(3)


def _issue(life: Life, authority: Authority) -> Pair:
    return issue(authority, life.kube.namespace, life.name)


def _put(life: Life, authority: Authority, pair: Pair) -> None:
    life.kube.apply(secret(USER_SECRET, authority, pair))


# --- cert-manager ---
def order(life: Life) -> None:
    """Move to an issuer of cert-manager, which signs and renews; then go back to the operator's own CA."""
    authority = Authority()
    with cert_manager_defined(), without_restart(life) as newcomers:
        seen = {life.status()["tls"]["serial"]}
        life.patch({"tls": {"mode": "CertManager", "issuerRef": {"name": ISSUER}}})
        wait_for("there is an order", lambda: _is_ordered(life), deadline_s=SETTLED_S)
        for _ in ("issued", "renewed"):
            signed = sign(life.kube, life.name, authority)
            assert _wait_until_served(life, newcomers, seen)["serial"] == signed.serial
            assert _published(life).strip() == authority.pem.decode().strip()
            seen.add(signed.serial)
        life.patch({"tls": {"mode": "SelfSigned", "issuerRef": None}})
        _wait_until_served(life, newcomers, seen)
        assert not _is_ordered(life), "the order was not taken back"
    life.settle(3)


def _is_ordered(life: Life) -> bool:
    return bool(life.kube.list(ORDERS))


# --- clients with certificates ---
def ask_for_certificates(life: Life) -> None:
    """Serve only clients with a certificate, in a separate cluster. The operator has a certificate, too."""
    there = Life(life.kube, life.image, "closed")
    body = there.resource(1)
    body["spec"]["tls"]["clientAuth"] = "Required"
    there.kube.apply(body)
    there.settle(1)
    without_pair, pair = there.trust(), there.kube.secret(f"{there.name}-tls")
    assert without_pair is not None
    known = replace(without_pair, certificate=pair["tls.crt"].encode(), key=pair["tls.key"].encode())
    assert _is_served(there, known)
    assert not _is_served(there, without_pair)
    there.uninstall()


def _is_served(life: Life, trust: Trust) -> bool:
    """Return whether members serve such a client. With TLS 1.3, a client learns that only after the handshake."""
    address = life.addresses()[0]
    with grpc.secure_channel(address, trust.credentials, options=trust.options) as channel:
        try:
            grpc.channel_ready_future(channel).result(timeout=CONNECT_S)
        except grpc.FutureTimeoutError:
            return False
    return True


# --- together with a restart ---
def restart_within(life: Life) -> None:
    """Delete a pod during a rotation. It returns with the current certificate, and the rotation completes."""
    before = life.status()["tls"]["serial"]
    newcomers = Newcomers(life)
    life.patch({"tls": {"rotateCA": secrets.token_hex(4)}})
    _wait(life, newcomers, "clients are given both CAs", lambda _: _authorities(life) == 2)
    name = life.member("voter")["name"]
    uid = life.uids()[name]
    life.kube.kubectl("delete", "pod", name, "--grace-period=0", "--force")
    wait_for(f"{name} is another pod", lambda: life.uids().get(name) not in (None, uid), deadline_s=SETTLED_S)
    _wait(life, newcomers, "the rotation ends", lambda s: is_served(s) and s["tls"]["serial"] != before)
    assert _authorities(life) == 1
    life.settle(3)


SCENARIOS = (
    Scenario("certificates renewed", renew, unnoticed=True),
    Scenario("CA rotated", rotate, unnoticed=True),
    Scenario("a pod lost while the CA is rotated", restart_within),
    Scenario("certificates of a user's Secret", bring_along, unnoticed=True),
    Scenario("certificates of cert-manager", order, unnoticed=True),
    Scenario("certificates of clients", ask_for_certificates, unnoticed=True),
)
