"""Builds the Redis connection options from the settings and from files, which may change while a member runs."""

import asyncio
import ssl
from collections.abc import Mapping
from pathlib import Path
from typing import Final

import structlog
from pydantic import SecretStr

from sybline import limits
from sybline.auth.session_store import SessionStore, StoreOptions, tls_context
from sybline.config.keys import value_of, with_values
from sybline.config.settings import RedisSection, Settings
from sybline.config.values import read_secret_text, split_redis_address
from sybline.tls.files import TlsFileError, read_file
from sybline.util.tasks import Pause
from sybline.util.text import trim
from sybline.util.watched_files import InvalidContentError, WatchedFiles

log = structlog.get_logger(__name__)

_PORT: Final = 6379
_SENTINEL_PORT: Final = 26_379
_PASSWORDS: Final = ("redis.password", "redis.sentinel_password")
_FILES: Final = (*(f"{key}_file" for key in _PASSWORDS), "redis.ca_file", "redis.cert_file", "redis.key_file")


class ReloadingSessionStore:
    """A session store that reloads its password and certificate files, so that rotation needs no restart."""

    def __init__(self, settings: Settings) -> None:
        """Load the password and certificate files. The connection to Redis is opened lazily.

        Raises:
            TlsFileError: one of them cannot be used.
        """
        self._settings = settings
        self._watched = WatchedFiles(self._read_files, self._build_options, _log_rejected_files)
        self._pause = Pause()
        store_options(settings)  # Called for its errors, which name the setting.
        self._watched.load()
        self.store = SessionStore(*self._watched.current)

    async def watch_files(self) -> None:
        """Until cancelled, check the health of Redis and poll the files. Reconnect when the files change."""
        while True:
            await self._pause.wait(limits.SETTINGS_CHECK_S)
            await self.store.check_health()
            if await asyncio.to_thread(self._watched.reload_if_changed):
                log.info("redis_files_in_force")
                await self.store.reconnect(*self._watched.current)

    def check_now(self) -> None:
        """Make `watch_files` check the files at once."""
        self._pause.end()

    def _read_files(self) -> Mapping[str, bytes]:
        paths = {key: value_of(self._settings, key) for key in _FILES}
        return {key: read_file(Path(str(path))) for key, path in paths.items() if path is not None}

    def _build_options(self, files: Mapping[str, bytes]) -> tuple[StoreOptions, ssl.SSLContext | None]:
        passwords = {}
        for key in _PASSWORDS:
            if (content := files.get(f"{key}_file")) is not None:
                try:
                    passwords[key] = SecretStr(trim(read_secret_text(content)))
                except ValueError as error:
                    raise TlsFileError(f"{key}_file: cannot be used: {error}") from error
        options = store_options(with_values(self._settings, passwords))
        try:
            return options, tls_context(options)
        except OSError as error:  # the files changed since `store_options` checked them
            raise TlsFileError(f"redis.cert_file and redis.key_file cannot be used: {error}") from error


def _log_rejected_files(error: InvalidContentError) -> None:
    log.error("redis_files_refused", reason=str(error), advice="correct them; the previous ones stay in use")


def store_options(settings: Settings) -> StoreOptions:
    """Return the options of the session store. The settings must have passed validation.

    Raises:
        TlsFileError: a TLS file cannot be used.
    """
    redis = settings.redis
    _check_key_pair(redis)
    parts = [split_redis_address(each.strip()) for each in redis.addresses.split(",") if each.strip()]
    default_port = _SENTINEL_PORT if redis.mode == "sentinel" else _PORT
    return StoreOptions(
        mode=redis.mode,
        addresses=tuple((host, port or default_port) for host, port, _, _ in parts),
        realm=settings.sessions.realm,
        database=next((database for *_, database in parts if database is not None), redis.database),
        username=redis.username,
        password=redis.password.get_secret_value(),
        master_name=redis.master_name,
        sentinel_username=redis.sentinel_username,
        sentinel_password=redis.sentinel_password.get_secret_value(),
        has_tls=redis.tls or any(has_tls for _, _, has_tls, _ in parts),
        ca="" if redis.ca_file is None else _read_ca_bundle(redis.ca_file),
        cert_file=redis.cert_file,
        key_file=redis.key_file,
    )


def _read_ca_bundle(path: Path) -> str:
    """Return the CAs in a file as normalised PEM that every TLS library can read."""
    from sybline.tls.certificates import encode_certificates, parse_certificates  # The import costs 10 MB.

    try:
        return encode_certificates(parse_certificates(read_file(path), path)).decode()
    except TlsFileError as error:
        raise TlsFileError(f"redis.ca_file: {error}") from error


def _check_key_pair(redis: RedisSection) -> None:
    if redis.cert_file is None or redis.key_file is None:
        return
    named = f"redis.cert_file and redis.key_file: {str(redis.cert_file)!a} cannot be used"
    try:
        ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT).load_cert_chain(redis.cert_file, redis.key_file)
    except ssl.SSLError as error:
        raise TlsFileError(f"{named}: {(error.reason or 'invalid PEM').lower().replace('_', ' ')}") from error
    except OSError as error:
        raise TlsFileError(f"{named}: {error.strerror}") from error
