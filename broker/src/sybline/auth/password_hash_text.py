"""Formats and parses password hashes, for export to another cluster.

The text is in PHC string format: `$scrypt$ln=15,r=8,p=3,keyid=PEPPER$SALT$DIGEST`, with binary parts in unpadded
base64. `keyid` identifies the pepper without revealing it, and is omitted if there is none. A hash that was imported
from RabbitMQ is `$rabbitmq-sha256$SALT$DIGEST`, or the same with `sha512` or `md5`.
"""

import re
from base64 import b64decode, b64encode
from typing import Final

from sybline.auth import rabbitmq_hashes
from sybline.auth.passwords import COST_N, COST_P, COST_R, DIGEST_BYTES, PEPPER_CHECK_BYTES, SALT_BYTES, SCHEME
from sybline.state_machine.commands import PasswordHash


def _base64_pattern(size: int) -> str:
    """Return the pattern of `size` bytes in base64 without padding."""
    return f"[A-Za-z0-9+/]{{{-(-size * 4 // 3)}}}"


_FORM: Final = re.compile(
    rf"\${SCHEME}\$ln=(?P<ln>\d{{1,2}}),r=(?P<r>\d{{1,2}}),p=(?P<p>\d{{1,2}})"
    rf"(,keyid=(?P<pepper>{_base64_pattern(PEPPER_CHECK_BYTES)}))?"
    rf"\$(?P<salt>{_base64_pattern(SALT_BYTES)})\$(?P<digest>{_base64_pattern(DIGEST_BYTES)})",
    re.ASCII,
)
_RABBITMQ_FORMS: Final = {
    function: re.compile(
        rf"\${rabbitmq_hashes.SCHEME_PREFIX}{function}\$({_base64_pattern(rabbitmq_hashes.SALT_BYTES)})\$({_base64_pattern(size)})"
    )
    for function, size in rabbitmq_hashes.DIGEST_BYTES.items()
}


class BadPasswordHash(ValueError):
    """The text is not a password hash that this version can use. The error message does not quote it."""


def write_password_hash(stored: PasswordHash) -> str:
    """Return a hash as text."""
    if stored.is_imported:
        return f"${stored.scheme}${_encode_base64(stored.salt)}${_encode_base64(stored.digest)}"
    pepper = f",keyid={format_pepper_id(stored.pepper_check)}" if stored.pepper_check else ""
    costs = f"ln={stored.cost_n.bit_length() - 1},r={stored.cost_r},p={stored.cost_p}"
    return f"${stored.scheme}${costs}{pepper}${_encode_base64(stored.salt)}${_encode_base64(stored.digest)}"


def format_pepper_id(pepper_check: bytes) -> str:
    """Return the `keyid` of a pepper, or "" if there is no pepper."""
    return _encode_base64(pepper_check)


def read_password_hash(text: str) -> PasswordHash:
    """Parse a password hash.

    Raises:
        BadPasswordHash: the format is wrong, or the cost parameters exceed those of this version.
    """
    for function, form in _RABBITMQ_FORMS.items():
        if imported := form.fullmatch(text):
            return rabbitmq_hashes.build_hash(function, *map(_decode_base64, imported.groups()))
    found = _FORM.fullmatch(text)
    if found is None:
        raise BadPasswordHash("password hash must have the form $scrypt$ln=15,r=8,p=3$SALT$DIGEST, as exported")
    cost_n, cost_r, cost_p = 1 << int(found["ln"]), int(found["r"]), int(found["p"])
    if not (1 < cost_n <= COST_N and 0 < cost_r <= COST_R and 0 < cost_p <= COST_P):
        most = f"ln={COST_N.bit_length() - 1},r={COST_R},p={COST_P}"
        raise BadPasswordHash(f"password hash has unsupported scrypt parameters; the maximum is {most}")
    return PasswordHash(
        scheme=SCHEME,
        salt=_decode_base64(found["salt"]),
        cost_n=cost_n,
        cost_r=cost_r,
        cost_p=cost_p,
        digest=_decode_base64(found["digest"]),
        pepper_check=_decode_base64(found["pepper"] or ""),
    )


def _encode_base64(raw: bytes) -> str:
    return b64encode(raw).decode().rstrip("=")


def _decode_base64(text: str) -> bytes:
    return b64decode(text + "=" * (-len(text) % 4))
