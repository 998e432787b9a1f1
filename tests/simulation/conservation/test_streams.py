"""The stream checker detects each kind of violation."""

import math

import pytest

from tests.simulation.conservation.steps import Finding
from tests.simulation.conservation.streams import Reading, StreamLedger

STORED = [("a", 10), ("b", 10), ("c", 10)]


def read(ledger, deliveries, **fields):
    reading = Reading(**fields)
    for each in deliveries.split():
        ledger.note_delivery(reading, int(each[0]), each[1])
    return reading


@pytest.mark.parametrize(
    ("deliveries", "text"),
    [
        ("0x", "was a"),
        ("0a 1b 2a", "offsets 0 and 2"),
        ("0a 2c", "2 instead of 1"),
        ("0a 0a", "0 instead"),
        ("1b", "of 0"),
    ],
)
def test_checker_detects_offset_gaps_duplicates_and_different_messages_at_one_offset(deliveries, text):
    ledger = StreamLedger("s")
    read(ledger, "0a 1b", start=0)
    with pytest.raises(Finding, match=text):
        read(ledger, deliveries, start=0)


def test_checker_detects_a_named_reader_that_resumes_past_an_unacked_message():
    ledger = StreamLedger("s")
    reading = read(ledger, "0a 1b 2c", name="billing")
    for offset in (0, 2):
        ledger.note_ack(reading, offset)
    read(ledger, "1b", name="billing")
    with pytest.raises(Finding, match="never acked 1"):
        read(ledger, "3d", name="billing")


@pytest.mark.parametrize(
    ("retention_bytes", "deliveries"), [(math.inf, "1b 2c"), (20, "2c"), (20, "0a 2c"), (20, "1b")]
)
def test_checker_accepts_missing_stream_messages_only_if_retention_could_have_deleted_them(retention_bytes, deliveries):
    ledger = StreamLedger("s", retention_bytes)
    ledger.check_whole(read(ledger, "1b 2c" if retention_bytes == 20 else "0a 1b 2c"), STORED)
    with pytest.raises(Finding):
        ledger.check_whole(read(ledger, deliveries), STORED)


@pytest.mark.parametrize(("sent", "text"), [("ba", "out of order"), ("abc", "c was confirmed")])
def test_checker_detects_reordered_or_missing_confirmed_messages(sent, text):
    ledger = StreamLedger("s")
    read(ledger, "0a 1b")
    ledger.check_publisher("abc", {"a"})
    with pytest.raises(Finding, match=text):
        ledger.check_publisher(sent, set(sent))
