"""A chord's body is sent once, with all its parts, on each release of Celery and with real result backends."""

import os
import subprocess
from contextlib import ExitStack
from pathlib import Path

import pytest

from tests.frameworks.comparison import environments
from tests.frameworks.comparison.harness import IS_LONG
from tests.support.postgres_server import PostgresServer
from tests.support.redis_server import RedisServer
from tests.support.waiting import HANG_S

pytestmark = [pytest.mark.integration, pytest.mark.slow]
PROGRAM = Path(__file__).with_name("programs") / "repeated_parts.py"
URLS = {
    "redis": "redis://127.0.0.1:{}",
    "django": "django-db",
    "sqlalchemy": "db+postgresql+psycopg2://postgres@127.0.0.1:{}/postgres",
}
SHORT = [("redis", "celery-5.6"), ("django", ""), ("sqlalchemy", "")]
LONG = [(backend, layer) for backend in URLS for layer in ("", "celery-5.6")]


@pytest.mark.parametrize(("backend", "layer"), LONG if IS_LONG else SHORT)
def test_part_that_runs_twice_neither_stalls_its_chord_nor_starts_the_body_early(
    tmp_path: Path, backend: str, layer: str
) -> None:
    with ExitStack() as stack:
        server = RedisServer(tmp_path) if backend == "redis" else PostgresServer()
        stack.callback(server.stop)
        port = str(server.start().port)
        environment = {"PATH": os.defpath, "PYTHONPATH": str(environments.layer(layer)) if layer else ""}
        command = [environments.python(), PROGRAM, URLS[backend].format(port), port]
        subprocess.run(command, env=environment, check=True, timeout=HANG_S)


@pytest.mark.parametrize(("backend", "has_server"), [("django", True), ("django", False), ("sqlalchemy", True)])
def test_gevent_worker_uses_its_database_while_it_sends_a_body(tmp_path: Path, backend: str, has_server: bool) -> None:
    with ExitStack() as stack:
        place = str(tmp_path / "db")
        if has_server:
            stack.callback((server := PostgresServer()).stop)
            place = str(server.start().port)
        command = [environments.python(), "-m", "gevent.monkey", PROGRAM, URLS[backend].format(place), place]
        subprocess.run(command, env={"PATH": os.defpath}, check=True, timeout=HANG_S)
