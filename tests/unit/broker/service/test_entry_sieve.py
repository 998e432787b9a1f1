"""What rules out a whole log entry for a search."""

import base64
import json
import sys

import pytest

from sybline.service.entry_sieve import choose_needle, may_hold


@pytest.mark.parametrize(
    ("texts", "needle"),
    [
        (["acme", "Order-4711"], "order-4711"),
        (["shop/invoices.py:31"], "invoices"),  # A frame is composed of its parts.
        (["1700000000", "1e-07", "-Infinity", "false"], ""),
        ([r"ab\xffcdefgh"], ""),
    ],
)
def test_a_needle_is_a_part_that_no_conversion_to_text_can_produce(texts: list[str], needle: str) -> None:
    assert choose_needle(texts) == needle


def test_an_entry_is_ruled_out_unless_it_has_the_needle_or_could_hide_it() -> None:
    envelope = json.dumps({"body": base64.b64encode(b"order-7").decode(), "properties": {"body_encoding": "base64"}})
    for payload in (b"\xc4ORDER-7\xff", rb'"\u006Frder-7"', envelope.encode()):
        assert may_hold(payload, "order-7")
    assert not may_hold(b'\xc4\xb0order-8 "Zo\\u00eb\\n"', "order-7")


def test_every_character_that_a_search_takes_for_ascii_is_found() -> None:
    others = map(chr, range(128, sys.maxunicode + 1))
    for each in (each for each in others if min(each.casefold()).isascii()):
        needle = each.casefold().encode("ascii", "ignore").decode()
        assert may_hold(each.encode(), needle), each
        assert may_hold(json.dumps(each).encode(), "hidden"), each
