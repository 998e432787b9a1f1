"""Identifies a member's certificate by its CA and by a URI that names the cluster (wire contract §13).

A CA may also sign clients, and members of other clusters. So every member certificate carries the URI of its cluster,
and both sides check it before they send anything. The URI does not name the member, because a member gets its id when
it joins, after its certificate was issued.
"""

import re
import ssl
from collections.abc import Mapping
from typing import Any, Final

from sybline.tls.store import TlsStore

# One label of a host name. Go's TLS rejects a certificate if the host of a URI in it has an empty label. Some of its
# releases also reject labels of more than 63 characters.
_LABEL: Final = re.compile(r"[^.]{1,63}")


def peer_identity(cluster_id: str) -> str:
    """Return the URI that new certificates of a cluster's members carry."""
    return peer_identities(cluster_id)[0]


def peer_identities(cluster_id: str) -> tuple[str, ...]:
    """Return the URIs that identify a member certificate. New certificates get the first one.

    Some cluster ids, such as `orders.` and `a..b`, are not valid URI hosts, and get a URI without a host. The form with
    the id as the host is still accepted, for older certificates.
    """
    with_host = f"sybline://{cluster_id}/peer"
    if all(map(_LABEL.fullmatch, cluster_id.split("."))):
        return (with_host,)
    return (f"sybline:peer:{cluster_id}", with_host)


class PeerTls:
    """Provides TLS contexts and certificate checks between members. Implements the transport's `PeerSecurity`."""

    def __init__(self, store: TlsStore, identities: tuple[str, ...]) -> None:
        """A member certificate must have one of `identities` as a URI SAN. Error messages quote the first."""
        self._store = store
        self._identities = identities

    def server_context(self) -> ssl.SSLContext:
        """Return the context for the next connection that is accepted."""
        return self._store.material.listening

    def client_context(self) -> ssl.SSLContext:
        """Return the context for the next connection that is dialled."""
        return self._store.material.dialling

    def rejection_reason(self, certificate: Mapping[str, Any] | None) -> str:
        """Return why the other side's certificate is not a member's, or "" if it is.

        `certificate` is what `ssl` returns for a certificate that it has verified.
        """
        names = (certificate or {}).get("subjectAltName", ())
        if any(("URI", identity) in names for identity in self._identities):
            return ""
        return f"the certificate of the other side lacks the name URI:{self._identities[0]}"
