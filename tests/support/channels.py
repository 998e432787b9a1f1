"""Channels to members, in plain text or over TLS."""

import ssl
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any

import grpc


@dataclass(frozen=True)
class Trust:
    """What a client over TLS has: CAs, and perhaps a certificate; all PEM."""

    ca: bytes
    certificate: bytes | None = None
    key: bytes | None = None
    host: str = ""  # the name expected in the member's certificate, when it is dialled by another

    @property
    def credentials(self) -> grpc.ChannelCredentials:
        """Return the credentials of a gRPC channel."""
        return grpc.ssl_channel_credentials(self.ca, self.key, self.certificate)

    @property
    def options(self) -> list[tuple[str, Any]]:
        """Return the options that a channel needs beside the credentials."""
        return [("grpc.ssl_target_name_override", self.host)] if self.host else []

    @property
    def http_context(self) -> ssl.SSLContext:
        """Return the TLS context of an HTTP client without a certificate."""
        return ssl.create_default_context(cadata=self.ca.decode())  # noqa: TID251 - as in an application


def open_channel(address: str, options: Sequence[tuple[str, Any]], trust: Trust | None) -> grpc.aio.Channel:
    """Return a channel; without `trust`, in plain text."""
    if trust is None:
        return grpc.aio.insecure_channel(address, options=options)
    return grpc.aio.secure_channel(address, trust.credentials, options=[*options, *trust.options])
