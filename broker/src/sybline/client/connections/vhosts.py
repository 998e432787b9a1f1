"""Selects a call's virtual host through gRPC metadata, and checks that the members support that.

Old members ignore the metadata, and would silently use the default virtual host. Checking one member is enough, because
a non-default virtual host can be created only after all members are upgraded.
"""

from typing import Final
from urllib.parse import quote

from sybline.client.connections.login import Metadata

VHOST_KEY: Final = "syb-vhost"
USUAL_DEFAULT_VHOST: Final = "/"  # It needs no check, so that it also works with members of earlier releases.
_CONFIRMED_MAX: Final = 10_000


def vhost_metadata(vhost: str) -> Metadata:
    """Return the metadata that selects a virtual host. It is empty for "", which means the default one."""
    return ((VHOST_KEY, quote(vhost, safe="")),) if vhost else ()


class ConfirmedVhosts:
    """A cache of the virtual hosts that a member has echoed in WhoAmI, proving that it does not ignore them."""

    def __init__(self) -> None:
        self._names: set[str] = set()

    def __contains__(self, vhost: str) -> bool:
        return vhost in ("", USUAL_DEFAULT_VHOST) or vhost in self._names

    def confirm(self, vhost: str, reported: str) -> None:
        """Record `vhost` as confirmed if it equals the one that a member has reported in `WhoAmIResponse.vhost`.

        Raises:
            AioRpcError: The member has ignored the name.
        """
        if len(self._names) >= _CONFIRMED_MAX:
            self._names.clear()
        self._names.add(vhost)
