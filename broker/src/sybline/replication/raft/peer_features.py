"""The optional parts of the peer protocol, which members of earlier releases lack."""

from collections.abc import Callable
from dataclasses import dataclass


@dataclass(frozen=True, slots=True, kw_only=True)
class PeerFeatures:
    """For each feature, a function that returns whether a connected peer supports it."""

    health_reports: Callable[[int], bool] = lambda _peer: False
    incremental_snapshots: Callable[[int], bool] = lambda _peer: True
    full_snapshot_requests: Callable[[int], bool] = lambda _peer: True
    repairs: Callable[[int], bool] = lambda _peer: True
    log_reports: Callable[[int], bool] = lambda _peer: True
