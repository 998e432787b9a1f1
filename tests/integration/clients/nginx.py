"""A real nginx on loopback, started by the tests that need it."""

import socket
import subprocess
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from tests.support import needs

_START_S = 60.0


@contextmanager
def nginx(directory: Path, servers: str, port: int) -> Iterator[Path]:
    """Run nginx for the time of a block, which is given the path of its log.

    Args:
        directory: Where nginx keeps its files. It is created.
        servers: The content of the `http` block.
        port: A port that `servers` listens on. The block begins when it accepts connections.
    """
    directory.mkdir(parents=True, exist_ok=True)
    log, configuration = directory / "error.log", directory / "nginx.conf"
    kinds = ("client_body", "proxy", "fastcgi", "uwsgi", "scgi")
    paths = "".join(f"{kind}_temp_path {directory}/{kind};\n" for kind in kinds)
    configuration.write_text(
        f"daemon off;\nmaster_process off;\npid {directory}/pid;\nerror_log {log} info;\nevents {{}}\n"
        f"http {{\naccess_log off;\n{paths}{servers}\n}}\n"
    )
    process = subprocess.Popen([needs.nginx(), "-c", configuration, "-p", directory, "-e", log])
    try:
        deadline_s = time.monotonic() + _START_S
        while not _accepts(port):
            assert process.poll() is None, log.read_text()
            assert time.monotonic() < deadline_s, f"nginx does not listen on port {port}"
            time.sleep(0.02)
        yield log
    finally:
        process.kill()
        process.wait()


def _accepts(port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0
