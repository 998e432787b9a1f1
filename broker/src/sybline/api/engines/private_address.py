"""The Unix socket on which grpcio's server listens, and the names by which it knows the sockets that connect to it."""

import secrets
import socket
import sys
import tempfile
from itertools import count
from pathlib import Path
from typing import Final

# Linux has names that are not files. They need no writable folder, which a container may lack.
_HAS_ABSTRACT_NAMES: Final = sys.platform == "linux"


class PrivateAddress:
    """A server's address within this machine. No two sockets that connect to it ever have the same name."""

    def __init__(self) -> None:
        self._folder = None if _HAS_ABSTRACT_NAMES else tempfile.TemporaryDirectory(prefix="sybline-")
        self._scheme = "unix-abstract:" if self._folder is None else "unix:"
        self._base = f"sybline-{secrets.token_hex(16)}" if self._folder is None else self._folder.name
        self._numbers = count()
        self.target = f"{self._scheme}{self._base}/server"

    def connect(self, own: socket.socket) -> str:
        """Connect a Unix socket without blocking, and return the name by which gRPC knows it, unquoted.

        Raises:
            OSError: the server does not listen, or its backlog is full.
        """
        name, start = f"{self._base}/{next(self._numbers)}", "\0" if self._folder is None else ""
        own.setblocking(False)
        own.bind(start + name)
        if self._folder is not None:
            Path(name).unlink()  # The socket keeps its name.
        own.connect(f"{start}{self._base}/server")
        return self._scheme + name

    def close(self) -> None:
        """Remove what the address has left in the file system."""
        if self._folder is not None:
            self._folder.cleanup()
