"""The one check that a cluster is new enough for this client, which has no fallback for an older one.

A login's response is the same in every release. ListSettings reports the state version, and needs only a session. A
cluster reaches a state version only once all its members know it, so one member's response holds for all.
"""

from typing import Final

from sybline.client.errors import BrokerError
from sybline.client.retries import MEMBERS_TOO_OLD
from sybline.v1.admin_pb2 import ListSettingsResponse

FLOOR: Final = 11  # It equals `versions.FLOOR`, whose module needs the packages of a member.
FLOOR_RELEASE: Final = "0.11.0"


def check_floor(listed: ListSettingsResponse) -> None:
    """Raise BrokerError unless the cluster has reached the state version that this client needs."""
    if listed.state_version < FLOOR:
        text = (
            f"this client needs members of release {FLOOR_RELEASE} or later, with state version {FLOOR}, but the "
            f"cluster has version {listed.state_version or 1}; upgrade the members first, or finish a held upgrade"
        )
        raise BrokerError(text, MEMBERS_TOO_OLD)
