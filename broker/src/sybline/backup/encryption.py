"""How chunks are named and stored: as they are, or encrypted with AES-256-GCM (ADR-0018)."""

import codecs
import hashlib
import hmac
import os
from pathlib import Path
from typing import Final, Protocol

from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers.aead import AESGCM
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.kdf.hkdf import HKDF

from sybline.backup.store import BackupError
from sybline.util.text import trim

KEY_BYTES_MIN: Final = 32
_KEY_FILE_BYTES_MAX: Final = 4_096
_NONCE_BYTES: Final = 12
_TAG_BYTES: Final = 16


class Cipher(Protocol):
    """Names and encodes the chunks of a backup."""

    key_id: str  # It identifies the key without revealing it, and is empty without encryption.
    overhead_bytes: int  # of each stored chunk

    def chunk_name(self, digest: str) -> str:
        """Return the name under which the chunk with this digest is stored."""

    def seal(self, name: str, data: bytes) -> bytes:
        """Encode a chunk for storage, encrypting it if the backup has a key."""

    def unseal(self, name: str, stored: bytes) -> bytes | None:
        """Decode a stored chunk, or return None if it is damaged or does not match `name`."""


class _Plain(Cipher):
    key_id = ""
    overhead_bytes = 0

    def chunk_name(self, digest: str) -> str:
        return digest

    def seal(self, name: str, data: bytes) -> bytes:
        return data

    def unseal(self, name: str, stored: bytes) -> bytes | None:
        return stored if hashlib.sha256(stored).hexdigest() == name else None


PLAIN: Final[Cipher] = _Plain()


class EncryptionKey(Cipher):
    """An encryption key. Chunks are named by HMAC, because a plain hash would let the store test for known content."""

    overhead_bytes = _NONCE_BYTES + _TAG_BYTES

    def __init__(self, material: bytes) -> None:
        def derive(purpose: str) -> bytes:
            return HKDF(SHA256(), 32, salt=None, info=f"sybline backup {purpose}".encode()).derive(material)

        self.key_id = derive("id")[:8].hex()
        self._aead = AESGCM(derive("chunks"))
        self._names = derive("names")
        self._manifests = derive("manifests")

    def chunk_name(self, digest: str) -> str:
        return hmac.digest(self._names, digest.encode(), "sha256").hex()

    def seal(self, name: str, data: bytes) -> bytes:
        nonce = os.urandom(_NONCE_BYTES)
        return nonce + self._aead.encrypt(nonce, data, name.encode())

    def unseal(self, name: str, stored: bytes) -> bytes | None:
        if len(stored) < self.overhead_bytes:
            return None
        try:
            return self._aead.decrypt(stored[:_NONCE_BYTES], memoryview(stored)[_NONCE_BYTES:], name.encode())
        except InvalidTag:
            return None

    def sign(self, manifest: bytes) -> str:
        """Return the HMAC of a manifest."""
        return hmac.digest(self._manifests, manifest, "sha256").hex()


def load_key(path: Path) -> EncryptionKey:
    """Load a key file of random bytes or text. For text, the file's encoding and whitespace do not affect the key.

    Raises:
        BackupError: the file is unreadable, or is not a key.
    """
    try:
        with path.open("rb") as file:
            raw = file.read(_KEY_FILE_BYTES_MAX + 1)
    except OSError as error:  # Without the name, which may be the key itself.
        raise BackupError(f"cannot read the encryption key file: {error.strerror}") from None
    try:
        material = "".join(decode_text(raw).split()).encode()
    except UnicodeDecodeError:
        material = raw
    if len(material) < KEY_BYTES_MIN or len(raw) > _KEY_FILE_BYTES_MAX:
        allowed = f"{KEY_BYTES_MIN} to {_KEY_FILE_BYTES_MAX:,} bytes"
        raise BackupError(f"the encryption key in {path} must have {allowed}; `openssl rand -base64 32` makes one")
    return EncryptionKey(material)


def decode_text(raw: bytes) -> str:
    """Return the trimmed text of a file in UTF-8, or in UTF-16 as Windows PowerShell writes it.

    Raises:
        UnicodeDecodeError: it is neither.
    """
    return trim(raw.decode("utf-16" if raw.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)) else "utf-8"))
