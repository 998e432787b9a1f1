"""Which errors of a result backend a job waits for."""

import pickle
import sqlite3

import pytest
import redis
from celery.exceptions import BackendStoreError, SoftTimeLimitExceeded
from django import db
from kombu.exceptions import EncodeError, OperationalError

from sybline.client.amqp_workers.outages import is_outage


def caused_by(error: Exception, cause: Exception) -> Exception:
    error.__cause__ = cause
    return error


@pytest.mark.parametrize(
    "error",
    [
        ConnectionRefusedError(),
        redis.TimeoutError(),
        redis.ReadOnlyError(),
        redis.ResponseError("MISCONF Redis is configured to save RDB snapshots"),
        db.InterfaceError("connection already closed"),
        OperationalError(),
        caused_by(BackendStoreError(), sqlite3.OperationalError("database is locked")),
    ],
    ids=repr,
)
def test_backend_that_may_return_is_waited_for(error: Exception) -> None:
    assert is_outage(error)


@pytest.mark.parametrize(
    "error",
    [
        Exception(),
        TypeError(),
        EncodeError(),
        SoftTimeLimitExceeded(),
        BackendStoreError("value too large for Redis backend"),
        db.DataError(),
        db.OperationalError(1153, "Got a packet bigger than 'max_allowed_packet' bytes"),
        caused_by(db.DatabaseError(), pickle.PicklingError()),
    ],
    ids=repr,
)
def test_error_of_the_value_or_the_program_is_no_outage(error: Exception) -> None:
    assert not is_outage(error)
