"""A chord ends although its database goes down just as its last part is counted, or its poll finds all results."""

import os
import subprocess
from pathlib import Path

import pytest

from tests.frameworks.comparison import environments
from tests.support.postgres_server import PostgresServer
from tests.support.waiting import HANG_S


@pytest.mark.parametrize("layer", ["", "celery-5.6"])
@pytest.mark.parametrize("backend", ["django", "sqlalchemy"])
def test_body_is_sent_or_fails_once_the_database_accepts_connections_again(backend, layer):
    program = Path(__file__).with_name("programs") / f"{backend}_chord_outage.py"
    environment = {"PATH": os.defpath, "PYTHONPATH": str(environments.layer(layer)) if layer else ""}
    with PostgresServer() as postgres:
        command = [environments.python(), program, str(postgres.port)]
        assert subprocess.check_output(command, env=environment, text=True, timeout=3 * HANG_S) == ""
