"""Hot reload of the configuration file. Only "live" keys are applied; other changes wait for a restart.

A changed file is validated as a whole, as at startup and with the same command line and environment. Other modules read
the effective settings on every use, and see all changes of a file atomically. Components that keep a copy are notified
through `on_change`, on the event loop.
"""

import asyncio
from collections.abc import Callable, Mapping
from dataclasses import dataclass

import structlog

from sybline import limits
from sybline.config.keys import KEYS, format_setting_value, value_of, with_values
from sybline.config.loader import LoadedSettings
from sybline.config.problems import ConfigError
from sybline.config.settings import Settings
from sybline.config.sources import ALTERNATIVES
from sybline.config.validation import find_conflicts
from sybline.util.tasks import Pause
from sybline.util.watched_files import InvalidContentError, WatchedFiles

log = structlog.get_logger(__name__)


@dataclass(frozen=True, slots=True)
class SettingsChange:
    """A change of settings, split into the keys that apply at once and those that need a restart."""

    live: Mapping[str, object]  # The keys that apply now, with their values.
    pending: tuple[str, ...]  # The keys that need a restart.


def split_live_and_pending(running: Settings, wanted: Settings) -> SettingsChange:
    """Split the changed settings into those that apply at once (live) and those that need a restart (pending).

    A live setting is also deferred if its new value conflicts with the settings that stay in effect until the restart.
    """
    changed = {
        path: value_of(wanted, path)
        for path in KEYS
        if value_of(wanted, path) != value_of(running, path) and not _is_secret_from_file(path, running, wanted)
    }
    live = {path: value for path, value in changed.items() if KEYS[path].is_live}
    conflicts: set[str] = set()
    for problem in find_conflicts(with_values(running, live), lambda path: path):
        conflicts |= problem.keys
    live = {path: value for path, value in live.items() if path not in conflicts}
    return SettingsChange(live, tuple(path for path in changed if path not in live))


def _is_secret_from_file(path: str, running: Settings, wanted: Settings) -> bool:
    """Return whether the setting `path` is a secret loaded through its `_file` setting. Such files are not watched."""
    sibling = ALTERNATIVES.get(path)
    return sibling is not None and None not in (value_of(s, sibling) for s in (running, wanted))


class LiveSettings:
    """Watches the configuration file and holds the effective settings."""

    def __init__(self, loaded: LoadedSettings, *, on_change: Callable[[Settings], None]) -> None:
        """Start with the loaded settings. `on_change` receives the effective settings after each change."""
        source = loaded.source
        self.has_file = source.file is not None
        self._watched = WatchedFiles(source.read, source.load, self._log_rejection)
        self._watched.set_current(loaded.content, loaded)
        self._on_change = on_change
        self._pause = Pause()
        self.effective = loaded.settings
        self.pending: tuple[str, ...] = ()

    @property
    def sha256(self) -> str:
        """Return the hex digest of the last accepted file, or "" if there is no file."""
        return self._watched.current.sha256

    @property
    def refusal(self) -> str:
        """Return why the current file was rejected, or "" if it was accepted."""
        refusal = self._watched.refusal  # Read it once, because another thread checks the file.
        if refusal is None:
            return ""
        text = "; ".join(_problem_lines(refusal))
        return text[: limits.SETTINGS_REFUSAL_CHARACTERS_MAX]

    @property
    def reloads(self) -> int:
        """Return how often a changed file was applied."""
        return self._watched.successful_reloads

    @property
    def refusals(self) -> int:
        """Return how often a changed file was rejected."""
        return self._watched.failed_reloads

    async def watch_file(self) -> None:
        """Poll the file until cancelled."""
        while True:
            await self._pause.wait(limits.SETTINGS_CHECK_S)
            await self.check()

    def check_now(self) -> None:
        """Make `watch_file` check the file at once."""
        self._pause.end()

    async def check(self) -> None:
        """Apply the file if it has changed and is valid. Otherwise keep the effective settings."""
        if self.has_file and await asyncio.to_thread(self._watched.reload_if_changed):
            self._apply_live_settings(self._watched.current.settings)

    def _apply_live_settings(self, wanted: Settings) -> None:
        split = split_live_and_pending(self.effective, wanted)
        before, self.effective = self.effective, with_values(self.effective, split.live)
        self.pending = split.pending
        if split.live:
            self._on_change(self.effective)
        changes = [_describe_change(path, before, self.effective) for path in split.live]
        log.info("settings_in_force", changes=changes, sha256=self.sha256)
        if split.pending:
            log.warning("settings_need_restart", keys=list(split.pending))

    def _log_rejection(self, error: InvalidContentError) -> None:
        log.error("settings_refused", problems=_problem_lines(error), kept_sha256=self.sha256)


def _describe_change(path: str, before: Settings, after: Settings) -> str:
    old, new = (format_setting_value(value_of(settings, path)) for settings in (before, after))
    return f"{path}: {old or 'none'} -> {new or 'none'}"


def _problem_lines(error: InvalidContentError) -> list[str]:
    return [*error.problems] if isinstance(error, ConfigError) else [str(error)]
