"""The file with the password of the first administrator. Only its owner can read it.

A missing file is created, with a random password. `definitions.administrator` decides when the password is needed, and
whether it comes from this file or from the settings.
"""

import contextlib
import errno
import os
import secrets
from pathlib import Path
from typing import Final

from sybline import limits
from sybline.util.text import trim

_PASSWORD_RANDOM_BYTES: Final = 24  # This gives 32 characters that never need quoting.
_TEMPORARY_RANDOM_BYTES: Final = 8
_OWNER_ONLY: Final = 0o600
_FILE_BYTES_MAX: Final = 4 * limits.PASSWORD_BYTES_MAX  # Includes whitespace around the password.


def load_or_create_password_file(path: Path, *, new: str = "") -> str:
    """Return the password in a file. If the file is missing, create it first with `new` or a random password.

    Members that start concurrently with the same file agree on one password, and a crash leaves no partial file.

    Raises:
        OSError: the file cannot be read or created, or holds no password; the error names it.
    """
    if not path.exists():
        path.parent.mkdir(parents=True, exist_ok=True)
        _create_password_file(path, new or secrets.token_urlsafe(_PASSWORD_RANDOM_BYTES))
    return read_password_file(path)


def _create_password_file(path: Path, password: str) -> None:
    """Create the file atomically by linking a temporary file. An existing file is kept."""
    aside = path.with_name(f".{path.name}.{secrets.token_hex(_TEMPORARY_RANDOM_BYTES)}")
    descriptor = os.open(aside, os.O_WRONLY | os.O_CREAT | os.O_EXCL, _OWNER_ONLY)
    try:
        with os.fdopen(descriptor, "wb") as file:
            file.write(password.encode() + b"\n")
            file.flush()
            os.fsync(descriptor)
        with contextlib.suppress(FileExistsError):
            path.hardlink_to(aside)
    finally:
        aside.unlink()
    _sync_directory(path.parent)


def _sync_directory(path: Path) -> None:
    descriptor = os.open(path, os.O_RDONLY | os.O_DIRECTORY)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)


def read_password_file(path: Path) -> str:
    """Return the password in a file.

    Raises:
        OSError: the file cannot be read, or holds no password; the error names it.
    """
    with path.open("rb") as file:
        raw = file.read(_FILE_BYTES_MAX)  # A longer file is truncated here, and still rejected as too long.
    try:
        password = trim(raw.decode())
    except UnicodeDecodeError:
        password = ""
    if not 1 <= len(password.encode()) <= limits.PASSWORD_BYTES_MAX:
        allowed = f"does not hold a password of 1 to {limits.PASSWORD_BYTES_MAX} bytes of UTF-8"
        raise OSError(errno.EINVAL, allowed, str(path))
    return password
