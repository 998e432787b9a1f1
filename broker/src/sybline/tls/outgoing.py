"""Builds the TLS context of every outgoing connection, except those between members and those of a library's own."""

import ssl
from os import PathLike


def outgoing_context(
    *, ca_file: str | PathLike[str] | None = None, ca_pem: str | None = None, verify: bool = True
) -> ssl.SSLContext:
    """Return a context that verifies a server's chain, dates and name. Without given CAs, it trusts the system's.

    Python's default context also has `VERIFY_X509_STRICT`. That rejects a CA without a key usage, as MicroK8s and
    `openssl req -x509` create it, and a chain without key identifiers, as in old clusters of EKS. Go, gRPC and curl
    accept both, and users often cannot replace such a CA.

    Raises:
        OSError: the CAs cannot be read.
    """
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN  # An intermediate CA may be trusted alone, as in Go and gRPC.
    if not verify:
        context.check_hostname = False
        context.verify_mode = ssl.CERT_NONE
    elif ca_file is None and ca_pem is None:
        context.load_default_certs()
    else:
        context.load_verify_locations(cafile=ca_file, cadata=ca_pem)
    return context
