"""The timers of more than a minute, as the soak test shortens and counts them (docs/internals/timers.md)."""

import os
import re
import runpy
import time
from collections import Counter
from collections.abc import Callable
from functools import wraps
from pathlib import Path
from pkgutil import resolve_name
from typing import Any, Final

FIRINGS_MIN: Final = 5
RECORD: Final = "SOAK_FIRINGS"  # The variable that names the file in which all processes record firings.
CREDENTIAL_S: Final = 20.0  # The life of a token or a certificate.
SETTINGS: Final = {
    "grpc.connection_age_s": 10,
    "sessions.token_duration_s": 10,
    "sessions.outage_s": 8,
    "storage.scrub_interval_s": 10,
    "queues.lease_s": 3,
    "queues.retention_grace_s": 5,
    "amqp.consumer_timeout_s": 40,
}
# `limits` comes first, because other modules derive constants from it when they are imported.
CONSTANTS: Final[dict[str, dict[str, Any]]] = {
    "limits": {
        "STREAM_AGE_S_MAX": 3.0,
        "LEASE_RENEWAL_MS_MAX": 45_000,
        "CONNECTION_GRACE_S": 5.0,
        "STREAM_SESSION_MS": 60_000,
        "RESUME_WINDOW_MS": 10_000,
        "OLD_TOKEN_GRACE_MS": 10_000,
        "TOKEN_DURATION_S_MAX": 50.0,
        "RETRY_WINDOW_MS": 20_000,
        "IDEMPOTENCY_WINDOW_MS": 20_000,
        "REQUEST_ORIGIN_IDLE_MS": 30_000,
        "PRODUCER_IDLE_MS": 20_000,
        "TLS_EXPIRY_WARNING_INTERVAL_S": 2.0,  # Each rotation starts it again.
        "PROXY_KEEP_ALIVE_S": 4,
        "BACKUP_IDLE_S_MAX": 8.0,
    },
    "state_machine.streams.history": {"_SEGMENT_MS": 3_000},
    "telemetry.losses": {"ROUTINE_LOG_S": 10.0},
    "telemetry.queue_metrics": {"_DELETED_SHOWN_MS": 5_000},
    "rest.app": {"_CORS_S": 2},
    "client.consuming.handlers": {"RETRY_DELAY_S": (0.5, 1.0)},
    "client.publishing.idempotent_publish": {"_KEYED_PUBLISH_S_MAX": 15.0},
    "celery.application.senders.expiry": {"_GRACE_S": 3.0},
    "console.troubles": {"REJECTED_WITHIN_S": 8, "LONG_PAUSE_S": 4},
    "console.history": {"_FORGOTTEN_S": 5.0},
    "console.sign_on_routes": {"_LOGIN_S": 20},
    "console.single_sign_on": {"_DISCOVERY_S": 3.0},
}
SCRIPTS: Final = {"RENEW_MS": 3_000, "IDLE_MS": 8_000}  # Those of the console's pages.
CHOSEN: Final = ("certificate", "JWT", "password grace", "delay", "TTL", "queue expiry", "retention")  # By users.
VALUES: Final = SETTINGS | SCRIPTS | {name: value for each in CONSTANTS.values() for name, value in each.items()}
# These stand for the time that it takes to fill the disk and the memory.
_SIZES: Final = {"SEGMENT_BYTES": 1, "LOG_MARGIN_BYTES": 2, "CHECKPOINT_LOG_BYTES": 4, "DEAD_BYTES_MAX": 4}  # In MiB.
ENVIRONMENT: Final = {
    f"SYBLINE_{name.upper().replace('.', '__')}": str(value)
    for name, value in (SETTINGS | {"raft.checkpoint_entries": 500}).items()
}


def _expired_row(table: Any, now_ms: int, _budget: int) -> int:
    return due_ms if (due_ms := table.next_due_ms() or 0) <= now_ms else 0


# The timers whose effect no client sees: a function, and what its arguments show. That is False, True, or a value that
# names the firing, so that it counts once for all members. `probes.py` observes the others from outside.
_WATCHED: Final[dict[str, tuple[str, Callable[..., object]]]] = {
    "grpc.connection_age_s": ("api.engines.nghttp2.lifetime.ConnectionLifetime._on_max_age", lambda _: True),
    "storage.scrub_interval_s": (
        "replication.raft.repair.scrubber.Scrubber._run_pass",
        lambda self: self._core.now_s() >= self._hot_checked_s + self.interval_s,
    ),
    "STREAM_SESSION_MS": (
        "state_machine.accounts.login._clean_up_session",
        lambda state, of, *_: of.tokens.get(of.consumer, state.now_ms) < state.now_ms and of.consumer.hex(),
    ),
    "TOKEN_DURATION_S_MAX": ("state_machine.accounts.outside.Revocations.expire", _expired_row),
    "RETRY_WINDOW_MS": ("state_machine.dedup.retries.RecentOutcomes.expire", _expired_row),
    "REQUEST_ORIGIN_IDLE_MS": ("state_machine.dedup.requests.ReplyCache.expire", _expired_row),
    "PRODUCER_IDLE_MS": ("state_machine.dedup.producers.Producers.expire", _expired_row),
    "TLS_EXPIRY_WARNING_INTERVAL_S": (
        "tls.store.TlsStore._warn_of_expiry",
        lambda self: (
            self.ends_soon and 0 < self._warned_s <= time.monotonic() - VALUES["TLS_EXPIRY_WARNING_INTERVAL_S"]
        ),
    ),
    "_SEGMENT_MS": (
        "state_machine.streams.history._is_segment_full",
        lambda summary, now_ms, *_: now_ms - summary.first_ms >= VALUES["_SEGMENT_MS"] and summary.lowest,
    ),
    "ROUTINE_LOG_S": ("telemetry.losses.log_loss_counts", lambda found, _: any(e.reason == "expired" for e in found)),
    "_FORGOTTEN_S": (
        "console.history.History.record_samples",
        lambda self, _, now_s: any(now_s - each.at_s > VALUES["_FORGOTTEN_S"] for each in self._queues.values()),
    ),
    "_DISCOVERY_S": (
        "console.single_sign_on.SingleSignOn._find_endpoint",
        lambda self, _: 0 < self._discovered_s <= time.monotonic() - VALUES["_DISCOVERY_S"],
    ),
}
# What each kind of process runs. It imports no more, so that it starts quickly.
MEMBER: Final = ("limits", "state_machine", "telemetry", "rest", "api", "replication", "tls")
CLIENT: Final = ("limits", "client")
CELERY: Final = (*CLIENT, "celery")
CONSOLE: Final = (*CLIENT, "console")


def seconds(timer: str) -> float:
    return VALUES[timer] / (1000 if "_MS" in timer else 1)


def record(timer: str, firing: object = True) -> None:
    with Path(os.environ[RECORD]).open("a") as file:
        file.write(f"{timer}\t{time.monotonic_ns() if firing is True else firing}\n")


def count_firings() -> dict[str, int]:
    counts = Counter(line.partition("\t")[0] for line in {*Path(os.environ[RECORD]).read_text().splitlines()})
    return {timer: counts[timer] for timer in (*VALUES, *CHOSEN)}


def shorten(packages: tuple[str, ...]) -> None:
    """Call this before anything else of these packages is imported."""
    for name, mib in _SIZES.items():
        _replace(f"limits.{name}", mib << 20)
    for module, constants in CONSTANTS.items():
        for name, value in constants.items() if module.startswith(packages) else ():
            _replace(f"{module}.{name}", value)
    for timer, (path, find_firing) in _WATCHED.items():
        if path.startswith(packages):
            _replace(path, _watch(timer, resolve_name(f"sybline.{path}"), find_firing))
    if "state_machine" in packages:  # These must be short beside the timers.
        _replace("state_machine.dedup.retries._GRAIN_MS", 1_000)
        resolve_name("sybline.auth.passwords.PasswordHasher").__init__.__kwdefaults__["cost_n"] = 1_024
    if "client" in packages:
        # Each rotation retires a channel, which would look like growth.
        _replace("client.connections.members.RETIRED_S", 10.0)
    if "console" in packages:
        _replace("console.assets._STATIC", _shorten_scripts(resolve_name("sybline.console.assets._STATIC")))


def run_sybline(packages: tuple[str, ...]) -> None:
    shorten(packages)
    runpy.run_module("sybline", run_name="__main__")


def _replace(path: str, value: object) -> None:
    owner, _, name = f"sybline.{path}".rpartition(".")
    assert hasattr(resolve_name(owner), name), f"{owner} has no {name}"
    setattr(resolve_name(owner), name, value)


def _watch(timer: str, function: Callable[..., Any], find_firing: Callable[..., object]) -> Callable[..., Any]:
    @wraps(function)
    def watched(*arguments: Any, **keywords: Any) -> Any:
        if firing := find_firing(*arguments):
            record(timer, firing)
        return function(*arguments, **keywords)

    return watched


def _shorten_scripts(source: Path) -> Path:
    (copy := Path(os.environ[RECORD]).with_name("static")).mkdir(exist_ok=True)
    for path in source.iterdir():
        content = path.read_bytes()
        for name, value in SCRIPTS.items():
            content = re.sub(rf"(?<=const {name} = )[\d_]+".encode(), b"%d" % value, content)
        (copy / path.name).write_bytes(content)
    return copy
