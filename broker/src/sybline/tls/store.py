"""Holds the last valid certificate, key and CAs (the "material"), which stay in use if the files become invalid.

`check` runs in a thread, one call at a time. The listeners read `material` from the loop and from gRPC's threads.
"""

import structlog

from sybline import limits
from sybline.clock import Clock
from sybline.tls.files import Pem, TlsFiles, read_files
from sybline.tls.material import Material, TlsRequirements, build_material
from sybline.util.watched_files import InvalidContentError, WatchedFiles

log = structlog.get_logger(__name__)


class TlsStore:
    """Holds the last valid material, and reloads it when the files change. Call `load` first."""

    def __init__(self, files: TlsFiles, usage: TlsRequirements, clock: Clock) -> None:
        self._paths = files
        self._usage = usage
        self._clock = clock
        self._watched = WatchedFiles(self._read_pem, self._build_material, self._record_rejection)
        self._warned_s = float("-inf")

    @property
    def name(self) -> str:
        """Return the store's purpose: clients or peers."""
        return self._usage.name

    @property
    def material(self) -> Material:
        """Return the current certificate and TLS contexts, for new handshakes."""
        return self._watched.current

    @property
    def successful_reloads(self) -> int:
        """Return how many times changed TLS files were reloaded successfully."""
        return self._watched.successful_reloads

    @property
    def failed_reloads(self) -> int:
        """Return how often changed files were rejected."""
        return self._watched.failed_reloads

    @property
    def expires_in_s(self) -> float:
        """Return the seconds until the certificate expires; negative if it has expired."""
        return self.material.certificate.not_after_s - self._clock.wall_ms() / 1000

    @property
    def ends_soon(self) -> bool:
        """Return whether the certificate is close enough to expiry to warrant a warning."""
        certificate = self.material.certificate
        lasts_s = certificate.not_after_s - certificate.not_before_s
        return self.expires_in_s <= min(limits.TLS_EXPIRY_WARNING_S, limits.TLS_EXPIRY_WARNING_SHARE * lasts_s)

    def load(self) -> None:
        """Load the TLS material from the files.

        Raises:
            TlsFileError: the files cannot be used.
        """
        self._watched.load()
        self._log_certificate("tls_material_loaded")

    def check(self) -> None:
        """Reload the files if they changed and are valid. Otherwise keep the material, and log why."""
        if self._watched.reload_if_changed():
            self._warned_s = float("-inf")
            self._log_certificate("tls_material_replaced")
        self._warn_of_expiry()

    def _read_pem(self) -> Pem:
        return read_files(self._paths)

    def _build_material(self, pem: Pem) -> Material:
        return build_material(self._paths, pem, self._usage, now_s=self._clock.wall_ms() / 1000)

    def _record_rejection(self, error: InvalidContentError) -> None:
        kept = self.material.certificate.serial
        log.error("tls_material_refused", usage=self.name, reason=str(error), kept_serial=kept)

    def _warn_of_expiry(self) -> None:
        if not self.ends_soon:
            return
        now_s = self._clock.monotonic_s()
        if now_s - self._warned_s >= limits.TLS_EXPIRY_WARNING_INTERVAL_S:
            self._warned_s = now_s
            self._log_certificate("tls_certificate_expires", left_s=int(self.expires_in_s), is_warning=True)

    def _log_certificate(self, event: str, *, is_warning: bool = False, **fields: object) -> None:
        material = self.material
        say = log.warning if is_warning else log.info
        say(
            event,
            usage=self.name,
            serial=material.certificate.serial,
            subject=material.certificate.subject,
            not_after_s=int(material.certificate.not_after_s),
            trusted=[each.serial for each in material.trusted[: limits.TLS_CA_SERIES_MAX]],
            **fields,
        )
