"""Reads the TLS files for clients or for peers as bytes. `certificates` parses them."""

from dataclasses import dataclass, field
from pathlib import Path
from typing import Final

from sybline import limits
from sybline.util.watched_files import InvalidContentError

CA_NAME: Final = "ca-cert.pem"  # the names of earlier versions (wire contract §13)
CERTIFICATE_NAME: Final = "cert.pem"
KEY_NAME: Final = "key.pem"


class TlsFileError(InvalidContentError):
    """TLS files are unreadable or invalid. Each of `texts` is one line with a file name and the reason."""

    def __init__(self, *texts: str) -> None:
        super().__init__("; ".join(texts))
        self.texts = texts


class ErrorCollector:
    """Collects the errors of several checks, so that all are reported at once.

    Each check runs in its own `with` block, which suppresses TlsFileError. `raise_if_any` raises the collected errors.
    """

    def __init__(self) -> None:
        self._texts: dict[str, None] = {}  # Deduplicated, because clients and peers may share a file.

    def __enter__(self) -> None:
        """Begin a check."""

    def __exit__(self, _kind: object, error: BaseException | None, _traceback: object) -> bool:
        """Record and suppress a TlsFileError."""
        if not isinstance(error, TlsFileError):
            return False
        self._texts.update(dict.fromkeys(error.texts))
        return True

    def raise_if_any(self) -> None:
        """Raise the collected errors, if any.

        Raises:
            TlsFileError: at least one check failed. It carries the messages of all failures.
        """
        if self._texts:
            raise TlsFileError(*self._texts)


@dataclass(frozen=True, slots=True)
class TlsFiles:
    """The paths of the PEM files for client or for peer connections.

    Intermediates may follow the certificate in its file.
    """

    certificate: Path
    key: Path
    ca: Path  # The CAs that issued the certificate.
    trusted: Path  # The CAs that verify the other side.
    login: Path | None = None  # Further ones, which alone may sign the certificates that log in.


@dataclass(frozen=True, slots=True)
class Pem:
    """A snapshot of the contents of the PEM files."""

    certificate: bytes
    key: bytes = field(repr=False)
    ca: bytes
    trusted: bytes
    login: bytes = b""


def read_files(files: TlsFiles) -> Pem:
    """Return the present content of the files.

    Raises:
        TlsFileError: files cannot be read, or are too large; the text names them all.
    """
    contents, refusals = {}, ErrorCollector()
    for path in dict.fromkeys((files.certificate, files.key, files.ca, files.trusted, files.login or files.ca)):
        with refusals:
            contents[path] = read_file(path)
    refusals.raise_if_any()
    login = b"" if files.login is None else contents[files.login]
    return Pem(contents[files.certificate], contents[files.key], contents[files.ca], contents[files.trusted], login)


def read_file(path: Path) -> bytes:
    """Return the content of a file.

    Raises:
        TlsFileError: it cannot be read, or is too large.
    """
    try:
        with path.open("rb") as file:
            content = file.read(limits.TLS_FILE_BYTES_MAX + 1)
    except OSError as error:
        raise TlsFileError(f"{path}: {error.strerror}") from error
    if len(content) > limits.TLS_FILE_BYTES_MAX:
        raise TlsFileError(f"{path}: larger than {limits.TLS_FILE_BYTES_MAX} bytes")
    return content
