"""A definitions file may quote its numbers, as the JSON output of commands and many templates do."""

import pytest

from sybline.definitions.file import parse_text
from sybline.definitions.model import Definitions


def parse(text: str) -> Definitions:
    return parse_text("file", text.encode(), lambda _: b"")


@pytest.mark.parametrize(
    "text",
    [
        "queues: {s: {type: stream, retention_ms: '604800000', retention_bytes: '1000000'}}",
        "queues: {q: {max_messages: '5', rate_limit: '20', message_ttl_ms: '60000'}}",
        "queues: {q: {type: classic, arguments: {x-max-length: '5'}}}",
        "policies: {p: {pattern: a, priority: '-1', definition: {message-ttl: '60000', max-unacked: '5'}}}",
        "vhosts: {v: {limits: {max_queues: '5'}}}",
    ],
)
def test_a_quoted_number_is_read_as_that_number(text: str) -> None:
    assert parse(text) == parse(text.replace("'", ""))


def test_quoted_numeric_exchange_name_stays_a_string() -> None:
    queues = parse("queues: {q: {type: classic, arguments: {x-dead-letter-exchange: '5'}}}").queues
    assert queues["q"]["arguments"] == {"x-dead-letter-exchange": "5"}
