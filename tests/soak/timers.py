"""The long timers that the soak test shortens in all its processes; docs/internals/timers.md lists all of them."""

from importlib import import_module
from typing import Final

CREDENTIAL_S: Final = 20.0  # The life of a token or a certificate.
SETTINGS: Final = {
    "SYBLINE_GRPC__CONNECTION_AGE_S": "10",
    "SYBLINE_SESSIONS__TOKEN_DURATION_S": "10",
    "SYBLINE_STORAGE__SCRUB_INTERVAL_S": "10",
    "SYBLINE_RAFT__CHECKPOINT_ENTRIES": "500",
}
# `limits` comes first, because other modules derive constants from it when they are imported.
CONSTANTS: Final = {
    "limits": {
        "STREAM_AGE_S_MAX": 3.0,
        "STREAM_SESSION_MS": 30_000,
        "RESUME_WINDOW_MS": 10_000,
        "OLD_TOKEN_GRACE_MS": 10_000,
        "RETRY_WINDOW_MS": 20_000,
        "IDEMPOTENCY_WINDOW_MS": 20_000,
        "REQUEST_ORIGIN_IDLE_MS": 30_000,
        "PRODUCER_IDLE_MS": 20_000,
        "TLS_EXPIRY_WARNING_INTERVAL_S": 10.0,
        # These sizes stand for the time that it takes to fill them.
        "SEGMENT_BYTES": 1 << 20,
        "LOG_MARGIN_BYTES": 2 << 20,
        "CHECKPOINT_LOG_BYTES": 4 << 20,
        "DEAD_BYTES_MAX": 4 << 20,
    },
    "client.members": {"RETIRED_S": 10.0},
    "client.handlers": {"RETRY_DELAY_S": (0.5, 1.0)},
    "celery.countdowns": {"HELD_S": 1.0},
    "telemetry.losses": {"ROUTINE_LOG_S": 10.0},
}


def shorten() -> None:
    """Call this before anything else of Sybline is imported."""
    for name, constants in CONSTANTS.items():
        module = import_module(f"sybline.{name}")
        for constant, value in constants.items():
            assert hasattr(module, constant), f"{name} has no {constant}"
            setattr(module, constant, value)
