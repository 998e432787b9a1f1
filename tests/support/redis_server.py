"""Real Redis servers on loopback, started by the tests that need them."""

import shutil
import socket
import subprocess
import time
from collections.abc import Iterable
from pathlib import Path

from sybline.tls.files import TlsFiles
from tests.support.needs import missing
from tests.support.ports import free_port

_STARTS_S = 60.0


class RedisServer:
    """One server, or one Sentinel. It can be stopped and started again on the same port; it stores nothing on disk."""

    def __init__(
        self,
        directory: Path,
        lines: Iterable[str] = (),
        *,
        port: int = 0,
        sentinel: bool = False,
        tls: TlsFiles | None = None,
    ) -> None:
        """`lines` of its configuration file, besides those for the port and the directory.

        `tls`: the server takes and makes only connections with TLS, and asks its clients for a certificate.
        """
        program = shutil.which("redis-server") or shutil.which("valkey-server")
        if program is None:
            missing("no redis-server: install Debian's package of this name")
        self.port = port or free_port()
        self._directory = directory
        self._directory.mkdir(parents=True, exist_ok=True)
        self._file = directory / "redis.conf"
        own = ("bind 127.0.0.1", f"dir {directory}", *(_tls_lines(tls, self.port) if tls else (f"port {self.port}",)))
        storage = () if sentinel else ('save ""', "appendonly no")
        self._file.write_text("\n".join((*own, *storage, *lines)) + "\n")
        self._command = [program, str(self._file), *(("--sentinel",) if sentinel else ())]
        self._process: subprocess.Popen[bytes] | None = None

    @property
    def address(self) -> tuple[str, int]:
        """Return where it listens."""
        return "127.0.0.1", self.port

    @property
    def pid(self) -> int:
        """Return the id of the running process."""
        assert self._process is not None
        return self._process.pid

    def start(self) -> "RedisServer":
        """Start it, and return when it takes connections."""
        with (self._directory / "redis.log").open("ab") as log:
            self._process = subprocess.Popen(self._command, stdout=log, stderr=log)
        ends_s = time.monotonic() + _STARTS_S
        while True:
            try:
                socket.create_connection(self.address, timeout=1.0).close()
            except OSError:
                if self._process.poll() is not None or time.monotonic() > ends_s:
                    raise AssertionError((self._directory / "redis.log").read_text()[-2_000:]) from None
                time.sleep(0.02)
            else:
                return self

    def stop(self) -> None:
        """Kill it, as a machine that dies does."""
        if self._process is not None:
            self._process.kill()
            self._process.wait()
            self._process = None


def _tls_lines(files: TlsFiles, port: int) -> Iterable[str]:
    return (
        "port 0",
        f"tls-port {port}",
        f"tls-cert-file {files.certificate}",
        f"tls-key-file {files.key}",
        f"tls-ca-cert-file {files.trusted}",
        "tls-auth-clients yes",
        "tls-replication yes",  # also of a Sentinel to the servers
        "tls-cluster yes",
    )
