"""Revocations are stored once, read from where a worker has left off, and bounded."""

import asyncio
from pathlib import Path

import pytest
from kombu.exceptions import EncodeError

from sybline.celery.revocations import records
from sybline.celery.revocations.stream import open_stream
from tests.support.celery_apps import connected_app
from tests.support.cluster import Cluster


@pytest.mark.slow
def test_reader_resumes_at_its_offset_unless_the_stream_is_shorter(tmp_path: Path) -> None:
    def read(offset: int) -> list[str]:
        found: list[bytes] = []
        with app.connection_for_read() as connection:
            open_stream(app, connection).catch_up(found.append, offset)
        return [key.strip('"') for each in found for key in records.decode_record(each)[0]]

    with Cluster(tmp_path, members=1, amqp=True) as cluster, connected_app(cluster.amqp_url(1)) as app:
        asyncio.run(cluster.start_and_wait())
        assert read(0) == []
        with pytest.raises(EncodeError):  # As without `setup`.
            app.control.revoke({"in a set"})
        app.control.revoke("a")
        with app.connection_for_write() as own:
            app.control.terminate("b", connection=own)
        assert [read(offset) for offset in range(4)] == [["a", "b"], ["b"], [], ["a", "b"]]


def test_stamp_from_the_command_line_covers_only_its_value() -> None:
    revoked = records.RevokedKeys()
    revoked.add(records.keys_of_command("revoke_by_stamped_headers", {"headers": ["run=1"]}), 0)
    assert [revoked.covers("id", {"run": each}, 0) for each in ("1", ["0", "1"], 1, None)] == [True, True, False, False]


@pytest.mark.parametrize(("ids", "expected"), [(b"a", []), ([b"a", "b"], ['"b"']), ({"a"}, ['"a"']), (("a",), ['"a"'])])
def test_revocation_names_the_tasks_that_celery_would_match(ids: object, expected: list[str]) -> None:
    assert records.keys_of_command("revoke", {"task_id": ids}) == expected


def test_worker_forgets_the_oldest_revocation_first(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(records, "KEYS_MAX", 2)
    revoked = records.RevokedKeys()
    revoked.add("abac", 0)
    assert list(revoked) == ["a", "c"]
