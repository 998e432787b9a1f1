"""Selects a call's virtual host through gRPC metadata."""

from typing import Final
from urllib.parse import quote

from sybline.client.connections.login import Metadata

VHOST_KEY: Final = "syb-vhost"


def vhost_metadata(vhost: str) -> Metadata:
    """Return the metadata that selects a virtual host. It is empty for "", which means the default one."""
    return ((VHOST_KEY, quote(vhost, safe="")),) if vhost else ()
