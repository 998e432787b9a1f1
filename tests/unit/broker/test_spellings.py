"""Durations and enumerations are read alike at every entry point, and input without effect gets a warning."""

import json
import logging
from datetime import timedelta

import pytest
from structlog.testing import capture_logs

import sybline
from sybline.cli.arguments import seconds
from sybline.cli.main import build_parser
from sybline.client.consuming.message import read_delay_ms
from sybline.client.publishing.publish_options import read_options
from sybline.config.common import check_value
from sybline.definitions.changes import diff_definitions
from sybline.definitions.file import parse_text
from sybline.queue_options import QueueOptions
from sybline.rest.json_messages import read_message
from sybline.service.amqp_model.misspellings import warn_of_misspelled_arguments
from sybline.service.errors import CallError
from sybline.state_machine.declared.stream_starts import parse_start
from sybline.util.durations import parse_duration_ms
from sybline.v1 import exchanges_pb2, messaging_pb2, queues_pb2
from tests.support.api_server import ADMIN, ADMIN_PASSWORD, serving_api
from tests.support.streams import publish_frame, routed_frame


def from_rest(message, warnings=None, **fields):
    return read_message(json.dumps(fields).encode(), message(), warnings=warnings)


def from_file(text: str):
    return parse_text("file", text.encode(), lambda _: b"")


def from_flags(*words: str):
    return build_parser().parse_args(words)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("text", "ms"), [("1.5s", 1_500), ("5min", 300_000), ("30S", 30_000), ("1m30s", 90_000), ("2 Minutes", 120_000)]
)
def test_durations_parse_identically_at_all_entry_points(text: str, ms: int) -> None:
    assert from_flags("queues", "create", "q", "--message-ttl", text).message_ttl_ms == ms
    assert from_flags("publish", "q", "--ttl", text).ttl == seconds(text) == ms / 1000
    assert from_file(f"queues: {{q: {{message_ttl_ms: {text}}}}}").queues["q"]["message_ttl_ms"] == ms
    assert from_rest(queues_pb2.DeclareQueueRequest, options={"message_ttl_ms": text}).options.message_ttl_ms == ms
    assert from_rest(messaging_pb2.PublishMessageRequest, delayMs=text).delay_ms == ms
    assert QueueOptions.read({"message_ttl_ms": text}) == QueueOptions(message_ttl_ms=ms)
    assert QueueOptions.read({"message_ttl_ms": timedelta(milliseconds=ms)}) == QueueOptions(message_ttl_ms=ms)
    assert read_options({"ttl": text}).ttl_ms == read_delay_ms(text) == ms
    assert float(check_value("queues.lease_s", text)) == ms / 1000


@pytest.mark.slow
@pytest.mark.parametrize(
    ("option", "text", "value"),
    [
        ("retention_ms", "6M", 180 * 86_400_000),
        ("retention_ms", "1Y", 365 * 86_400_000),
        ("retention_ms", "6m", 360_000),
        ("retention_ms", "6MIN", 360_000),
        ("retention_bytes", "10GiB", 10 << 30),
        ("retention_bytes", "1.5 kB", 1_500),
    ],
)
def test_retention_values_parse_identically_in_cli_definitions_file_rest_and_python_client(
    option: str, text: str, value: int
) -> None:
    flag = "--" + option.removesuffix("_ms").replace("_", "-")
    assert getattr(from_flags("queues", "create", "q", flag, text), option) == value
    assert from_file(f"queues: {{q: {{type: stream, {option}: {text}}}}}").queues["q"][option] == value
    assert getattr(from_rest(queues_pb2.DeclareQueueRequest, options={option: text}).options, option) == value
    assert getattr(QueueOptions.read({option: text}), option) == value
    assert option != "retention_ms" or parse_start(text) == ("age", value)


def test_uppercase_m_suffix_in_a_delay_or_ttl_is_read_as_minutes_with_a_warning() -> None:
    warnings: list[str] = []
    assert from_rest(messaging_pb2.PublishMessageRequest, warnings, delayMs="17M").delay_ms == 1_020_000
    with pytest.warns(UserWarning, match="17M is read as 17m"):
        assert read_options({"ttl": "17M"}).ttl_ms == 1_020_000
    assert "17M is read as 17m" in warnings[0]


@pytest.mark.parametrize("text", ["", "s", "30", "-1s", "1.s", "1e3s", "5 months", "1s 2", "1,5s", "9" * 16 + "s"])
def test_invalid_durations_are_rejected(text: str) -> None:
    assert parse_duration_ms(text) is None


@pytest.mark.parametrize("text", ["drop_oldest", "drop-oldest", "DROP_OLDEST", "dropOldest"])
def test_enums_parse_identically_at_all_entry_points(text: str) -> None:
    assert from_flags("queues", "create", "q", "--overflow", text).overflow == "drop_oldest"
    assert from_file(f"queues: {{q: {{overflow: {text}}}}}").queues["q"]["overflow"] == "drop_oldest"
    assert QueueOptions.read({"overflow": text}).overflow == "drop_oldest"


@pytest.mark.parametrize("text", ["topic", "Topic", "EXCHANGE_KIND_TOPIC"])
def test_rest_accepts_short_enum_names(text: str) -> None:
    assert from_rest(exchanges_pb2.CreateExchangeRequest, kind=text).kind == exchanges_pb2.EXCHANGE_KIND_TOPIC


def test_a_number_of_seconds_that_looks_like_milliseconds_gets_a_warning(capsys: pytest.CaptureFixture[str]) -> None:
    assert from_flags("queues", "create", "q", "--message-ttl", "30").message_ttl_ms == 30_000
    assert not capsys.readouterr().err
    assert from_flags("publish", "q", "--ttl", "60000").ttl == 60_000
    assert "write 60000ms" in capsys.readouterr().err


def test_rest_reports_the_valid_option_range_and_warns_about_ignored_values() -> None:
    with pytest.raises(CallError, match="from 0 to 255"):
        from_rest(messaging_pb2.PublishMessageRequest, priority=-1)
    warnings: list[str] = []
    from_rest(messaging_pb2.PublishMessageRequest, warnings, ttlMs=0)
    from_rest(queues_pb2.ConfigureQueueRequest, warnings, options={"message_ttl_ms": None, "max_messages": 5})
    assert [each.split()[0] for each in warnings] == ["ttl_ms", "options.message_ttl_ms"]


def test_none_values_and_a_slightly_negative_delay_give_default_options() -> None:
    assert read_options({"priority": None, "group": None, "exchange": None, "delay": -0.001}) is None


def test_a_misspelt_amqp_argument_is_logged() -> None:
    with capture_logs() as logs:
        warn_of_misspelled_arguments("q", dict.fromkeys(["X-Message-TTL", "message-ttl", "x-message-ttl", "x-own"]))
    assert [each["argument"] for each in logs] == ["X-Message-TTL", "message-ttl"]


def test_definitions_file_warns_about_an_unroutable_dead_letter_key() -> None:
    wanted = from_file("queues: {a: {dead_letter_routing_key: b}, b: {dead_letter_routing_key: typo}}")
    [warning] = diff_definitions(from_file(""), wanted, delete=False, caller="root").warnings
    assert warning.startswith("queue b: the dead-letter routing key typo reaches no queue")


async def test_ineffective_queue_options_warn_and_a_longer_retry_delay_raises_the_maximum_retry_delay(
    caplog: pytest.LogCaptureFixture,
) -> None:
    async with serving_api() as api, sybline.connect(api.address, username=ADMIN, password=ADMIN_PASSWORD) as broker:
        with caplog.at_level(logging.WARNING, "sybline.client"):
            await broker.create_queue("q", retry_delay_ms="2h")
            await broker.create_queue("later", retry_factor=3, dead_letter_exchange="typo")
            await broker.update_queue(
                "later", retry_delay_ms="3h", dead_letter_exchange="", dead_letter_routing_key="q"
            )
        assert caplog.messages == [
            "queue later: retry_factor has no effect without a retry delay",
            "queue later: the dead-letter exchange typo does not exist, so dead letters are parked until it does",
        ]
        assert (await broker.queue_info("q")).options.retry_delay_max_ms == 2 * 3_600_000
        assert (await broker.queue_info("later")).options.retry_delay_max_ms == 3 * 3_600_000
        async with api.client() as client:
            [refusal] = (await publish_frame(client, routed_frame(1, b"x", deliver_at_ms=[1_900_000_000]))).refusals
        assert "looks like seconds" in refusal.text
