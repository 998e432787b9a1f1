"""Logging writes one JSON object per line and redacts secrets."""

import io
import json
import logging
import sys
import warnings
from collections.abc import Iterator
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import pytest
import structlog

from sybline.telemetry.logging import WITHHELD, configure_logging
from tests.support.api_server import serving_api
from tests.support.raw_grpc import raw_unary


class Lines(io.StringIO):
    """What was logged."""

    def all(self) -> list[dict[str, Any]]:
        text = self.getvalue()
        assert text == "" or text.endswith("\n")
        return [json.loads(line) for line in text.splitlines()]

    def last(self) -> dict[str, Any]:
        return self.all()[-1]


@pytest.fixture
def lines() -> Iterator[Lines]:
    root = logging.getLogger()
    handlers, level = root.handlers[:], root.level
    stream = Lines()
    configure_logging(level="info", member=2, stream=stream)
    yield stream
    logging.captureWarnings(False)
    root.handlers[:] = handlers
    root.setLevel(level)
    for name in ("asyncio", "grpc", "uvicorn"):
        logging.getLogger(name).setLevel(logging.NOTSET)
    structlog.reset_defaults()


def test_log_event_is_one_json_line_with_timestamp_level_logger_and_member(lines: Lines) -> None:
    structlog.get_logger("sybline.replication.engine").info("leader_changed", leader=3, term=7)
    line = lines.last()
    assert list(line)[:4] == ["timestamp", "level", "event", "member"], "a reader finds them"
    assert datetime.fromisoformat(line.pop("timestamp")).tzinfo == UTC
    assert line == {
        "event": "leader_changed",
        "leader": 3,
        "term": 7,
        "level": "info",
        "logger": "sybline.replication.engine",
        "member": 2,
    }


def test_events_below_the_level_are_not_logged(lines: Lines) -> None:
    structlog.get_logger("x").debug("peer_unreachable")
    logging.getLogger("x").debug("detail")
    logging.getLogger("asyncio").info("its own doings")
    logging.getLogger("uvicorn.error").info("its own doings")
    assert lines.all() == []


def test_reconfiguring_changes_the_level(lines: Lines) -> None:
    second = Lines()
    configure_logging(level="DEBUG", member=None, stream=second)
    structlog.get_logger("x").debug("peer_unreachable")
    assert lines.all() == []
    assert second.last()["event"] == "peer_unreachable"
    assert "member" not in second.last()


def test_library_logs_use_the_same_format(lines: Lines) -> None:
    logging.getLogger("uvicorn.error").warning("Invalid %s request\nreceived.", "HTTP")
    assert lines.last()["event"] == "Invalid HTTP request\nreceived."
    assert (lines.last()["logger"], lines.last()["level"]) == ("uvicorn.error", "warning")
    assert lines.last()["member"] == 2


def test_line_breaks_in_values_are_escaped(lines: Lines) -> None:
    for text in ("a\nb", "a\r\nb", "a\u2028b", 'a"}\n{"event": "forged"', "\x00", "\udc80"):
        structlog.get_logger("x").info("peer_refused", reason=text)
        assert lines.last()["reason"] == text
    assert len(lines.getvalue().splitlines()) == 6


def test_traceback_is_logged_in_one_field(lines: Lines) -> None:
    for log in (structlog.get_logger("x"), logging.getLogger("y")):
        try:
            raise ValueError("no such thing")
        except ValueError:
            log.exception("task_failed")
        assert lines.last()["event"] == "task_failed"
        assert "test_logging.py" in lines.last()["exception"]
        assert lines.last()["exception"].endswith("ValueError: no such thing")
    assert len(lines.all()) == 2


@pytest.mark.parametrize(
    "headers",
    [[("username", "sybline"), ("syb-token", "t0ken\udcff")], [("authorization", "Bearer t0ken\udcff")]],
    ids=["pair", "bearer"],
)
async def test_non_utf8_token_is_rejected_without_being_logged(lines: Lines, headers: list[tuple[str, str]]) -> None:
    async with serving_api() as api:
        answer = await raw_unary(api.address, "/MQ.MQEndpoints/CreateQueue", b"", headers)
    assert "no valid auth token provided" in answer.headers["grpc-message"]
    assert lines.all() == []


async def test_non_utf8_password_is_rejected_without_being_logged(lines: Lines) -> None:
    async with serving_api() as api:
        answer = await raw_unary(api.address, "/MQ.MQEndpoints/Login", b"\x0a\x07sybline\x12\x02a\xff", [])
    assert "request is malformed" in answer.headers["grpc-message"]
    assert lines.all() == []


def test_python_warnings_are_logged_as_events(lines: Lines) -> None:
    with warnings.catch_warnings():
        warnings.simplefilter("always")
        logging.captureWarnings(True)
        warnings.warn("old setting", DeprecationWarning, stacklevel=1)
    assert "old setting" in lines.last()["event"]


@pytest.mark.parametrize(
    "name",
    [
        "password",
        "old_password",
        "token",
        "syb-token",
        "secret",
        "pepper",
        "SALT",
        "authorization",
        "credentials",
        "body",
        "bodies",
        "payload",
        "data",
    ],
)
def test_secret_and_body_fields_are_redacted(lines: Lines, name: str) -> None:
    for value in ("hunter2", b"hunter2", ["hunter2"], ("hunter2",)):
        structlog.get_logger("x").info("event", **{name: value})
        assert "hunter2" not in lines.getvalue()
        assert lines.last()[name] == WITHHELD
    structlog.get_logger("x").info("event", nested={"deep": {name: "hunter2"}})
    assert "hunter2" not in lines.getvalue()


def test_sizes_times_and_paths_are_not_redacted(lines: Lines) -> None:
    structlog.get_logger("x").info(
        "event", token_ms=1800, password_file=Path("/run/admin"), data_dir="/data", body_bytes=7
    )
    assert lines.last()["token_ms"] == 1800
    assert lines.last()["password_file"] == "/run/admin"
    assert lines.last()["data_dir"] == "/data"
    assert lines.last()["body_bytes"] == 7


def test_objects_are_logged_by_type_without_their_contents(lines: Lines) -> None:
    class Command:
        def __repr__(self) -> str:
            return "Command(password='hunter2')"

    structlog.get_logger("x").info("event", one=Command(), two=b"hunter2", three=OSError("full"))
    line = lines.last()
    assert (line["one"], line["two"], line["three"]) == ("<Command>", "<7 bytes>", "full")


def test_output_stream_is_flushed_immediately(capfd: pytest.CaptureFixture[str], lines: Lines) -> None:
    configure_logging(level="info", member=1, stream=sys.stderr)
    structlog.get_logger("x").info("member_started")
    assert json.loads(capfd.readouterr().err)["event"] == "member_started"
