"""The two names of the settings for queue limits.

The documented name matches the queue option, such as `queues.max_attempts`. The Raft log and the API have the stored
name, such as `queues.deliveries`. Users may write either.
"""

from typing import Final

from sybline.queue_options.options import LIMITS

STORED_SETTINGS: Final = {each.setting_name: each.setting for each in LIMITS}
_DOCUMENTED: Final = {stored: name for name, stored in STORED_SETTINGS.items()}


def stored_setting_name(name: str) -> str:
    """Return the name under which members store a setting, given either name."""
    return STORED_SETTINGS.get(name, name)


def documented_setting_name(name: str) -> str:
    """Return the name to show for a setting, given either name."""
    return _DOCUMENTED.get(name, name)
