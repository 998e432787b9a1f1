"""Generates valid and invalid certificates, and replaces their files in several ways."""

import secrets
import ssl
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from ipaddress import ip_address
from pathlib import Path

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, rsa
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from sybline.tls.files import Pem, TlsFiles
from sybline.tls.grpc_credentials import GrpcCredentials
from tests.support.volumes import MountedVolume

CLUSTER = "sybline"
IDENTITY = f"sybline://{CLUSTER}/peer"
HOSTS = ("127.0.0.1", "localhost")
DAY_S = 86_400.0
BOTH = (ExtendedKeyUsageOID.SERVER_AUTH, ExtendedKeyUsageOID.CLIENT_AUTH)
SIGNS_CERTIFICATES = x509.KeyUsage(
    digital_signature=False,
    content_commitment=False,
    key_encipherment=False,
    data_encipherment=False,
    key_agreement=False,
    key_cert_sign=True,
    crl_sign=True,
    encipher_only=False,
    decipher_only=False,
)
# What editors, shells and YAML make of a PEM file. Some TLS libraries read these, and some do not.
PEM_SPELLINGS: Mapping[str, Callable[[bytes], bytes]] = {
    "byte order mark": lambda pem: b"\xef\xbb\xbf" + pem,
    "indented": lambda pem: b"".join(b"    " + line for line in pem.splitlines(keepends=True)),
    "on one line": lambda pem: pem.replace(b"\n", b" "),
    "line breaks of Windows": lambda pem: pem.replace(b"\n", b"\r\n"),
    "text before it": lambda pem: b"Bag Attributes\n    friendlyName: broker\n" + pem,
}


@dataclass(frozen=True)
class Pair:
    """A certificate and its key, in PEM."""

    certificate: bytes
    key: bytes

    @property
    def serial(self) -> str:
        """Return the serial number as logs and metrics show it."""
        digits = f"{x509.load_pem_x509_certificate(self.certificate).serial_number:X}"
        return digits.zfill(len(digits) + len(digits) % 2)


class Authority:
    """A CA."""

    def __init__(self, above: "Authority | None" = None, *, has_usage: bool = True, has_ids: bool = True) -> None:
        """`above`: the CA that this one comes from; None: it is a root.

        Strict clients want a key usage in each CA, and key identifiers in all certificates.
        """
        self._has_ids = has_ids
        self._key = ec.generate_private_key(ec.SECP256R1())
        self._name = _name(f"CA {secrets.token_hex(4)}")
        signer = above or self
        builder = signer._builder(self._name, self._key.public_key(), -DAY_S, 100 * DAY_S)
        builder = builder.add_extension(x509.BasicConstraints(ca=True, path_length=None), critical=True)
        if has_usage:
            builder = builder.add_extension(SIGNS_CERTIFICATES, critical=True)
        self._certificate = signer._sign(builder)

    @property
    def pem(self) -> bytes:
        """Return its certificate."""
        return self._certificate.public_bytes(serialization.Encoding.PEM)

    def issue(
        self,
        *,
        hosts: Sequence[str] = HOSTS,
        identity: str = IDENTITY,
        common_name: str = "leaf",
        starts_s: float = -300.0,
        ends_s: float = DAY_S,
        purposes: Sequence[x509.ObjectIdentifier] = BOTH,
        curve: ec.EllipticCurve | None = None,
        key_usage: x509.KeyUsage | None = None,
        rsa_bits: int = 0,
        extension: x509.ExtensionType | None = None,
    ) -> Pair:
        """Return a certificate of a member; `identity` "": of a client. Times count from now."""
        key = (
            rsa.generate_private_key(65537, rsa_bits) if rsa_bits else ec.generate_private_key(curve or ec.SECP256R1())
        )
        names: list[x509.GeneralName] = [_host_name(host) for host in hosts]
        if identity:
            names.append(x509.UniformResourceIdentifier(identity))
        builder = (
            self._builder(_name(common_name), key.public_key(), starts_s, ends_s)
            .add_extension(x509.SubjectAlternativeName(names), critical=False)
            .add_extension(x509.ExtendedKeyUsage(purposes), critical=False)
        )
        if extension is not None:
            builder = builder.add_extension(extension, critical=False)
        if key_usage is not None:
            builder = builder.add_extension(key_usage, critical=True)
        certificate = self._sign(builder)
        return Pair(
            certificate.public_bytes(serialization.Encoding.PEM),
            key.private_bytes(
                serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
            ),
        )

    def _builder(
        self, name: x509.Name, key: ec.EllipticCurvePublicKey | rsa.RSAPublicKey, starts_s: float, ends_s: float
    ) -> x509.CertificateBuilder:
        now = datetime.now(UTC)  # noqa: TID251 - OpenSSL looks at the real time, too
        builder = (
            x509.CertificateBuilder()
            .subject_name(name)
            .issuer_name(self._name)
            .public_key(key)
            .serial_number(x509.random_serial_number())
            .not_valid_before(now + timedelta(seconds=starts_s))
            .not_valid_after(now + timedelta(seconds=ends_s))
        )
        if not self._has_ids:
            return builder
        issuer_id = x509.AuthorityKeyIdentifier.from_issuer_public_key(self._key.public_key())
        builder = builder.add_extension(x509.SubjectKeyIdentifier.from_public_key(key), critical=False)
        return builder.add_extension(issuer_id, critical=False)

    def _sign(self, builder: x509.CertificateBuilder) -> x509.Certificate:
        return builder.sign(self._key, hashes.SHA256())


def write_material(directory: Path, pair: Pair, *trusted: Authority) -> TlsFiles:
    """Write a pair and a CA file, in the way of a careless script: file by file, in place."""
    directory.mkdir(parents=True, exist_ok=True)
    for name, content in material(pair, *trusted).items():
        (directory / name).write_bytes(content)
    return files_in(directory)


def material(pair: Pair, *trusted: Authority) -> dict[str, bytes]:
    """Return the content of the files by their usual names."""
    return {"ca-cert.pem": b"".join(each.pem for each in trusted), "cert.pem": pair.certificate, "key.pem": pair.key}


def server_credentials(pair: Pair, authority: Authority, *, is_mutual: bool = False) -> GrpcCredentials:
    """Return the credentials of a client port."""
    pem = Pem(pair.certificate, pair.key, authority.pem, authority.pem)
    return GrpcCredentials(lambda: pem, require_client_certificate=is_mutual)


def files_in(directory: Path) -> TlsFiles:
    """Return the files of a directory by their usual names."""
    ca = directory / "ca-cert.pem"
    return TlsFiles(directory / "cert.pem", directory / "key.pem", ca, ca)


class SecretVolume:
    """A mounted Secret with a pair and the CAs it trusts."""

    def __init__(self, directory: Path, pair: Pair, *trusted: Authority) -> None:
        self.directory = directory
        self._volume = MountedVolume(directory, material(pair, *trusted))

    def update(self, pair: Pair, *trusted: Authority) -> None:
        """Put another pair in place, all files at one moment."""
        self._volume.update(material(pair, *trusted))


def client_context(
    directory: Path, *trusted: Authority, pair: Pair | None = None, version: ssl.TLSVersion | None = None
) -> ssl.SSLContext:
    """Return the context of a client; `directory` takes its files, `version` is the only one it speaks."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.load_verify_locations(cadata=b"".join(each.pem for each in trusted).decode())
    if pair is not None:
        own = directory / f"client-{secrets.token_hex(4)}"
        files = write_material(own, pair, *trusted)
        context.load_cert_chain(files.certificate, files.key)
    if version is not None:
        context.set_ciphers("ALL:@SECLEVEL=0")  # what old versions need
        context.minimum_version = context.maximum_version = version
    return context


def _name(common_name: str) -> x509.Name:
    """`a,CN=b` stands for two common names."""
    return x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, each) for each in common_name.split(",CN=")[::-1]])


def _host_name(host: str) -> x509.GeneralName:
    try:
        return x509.IPAddress(ip_address(host))
    except ValueError:
        return x509.DNSName(host)
