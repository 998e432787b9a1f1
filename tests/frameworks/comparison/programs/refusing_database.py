"""A database that drops its connections and refuses new ones. The program's argument is the port of its server."""

import itertools
import sys

import psycopg2

NAME, PORT = "shop", sys.argv[1]
_admin = psycopg2.connect(host="127.0.0.1", port=PORT, user="postgres")
_admin.autocommit = True
_execute = _admin.cursor().execute
_execute(f"CREATE DATABASE {NAME}")


class Outage:
    """Begins at the statement with this number, and ends with the block."""

    def __init__(self, statement):
        self._statement, self._numbers = statement, itertools.count()
        self.has_begun = False

    def before_statement(self, *_):
        if next(self._numbers) == self._statement:
            self.has_begun = True
            _execute(f"ALTER DATABASE {NAME} ALLOW_CONNECTIONS false")
            _execute(f"SELECT pg_terminate_backend(pid, 60000) FROM pg_stat_activity WHERE datname = '{NAME}'")

    def __enter__(self):
        return self

    def __exit__(self, *_):
        _execute(f"ALTER DATABASE {NAME} ALLOW_CONNECTIONS true")
