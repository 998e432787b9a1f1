"""Bytes into the codec. Only MalformedData may escape, and whatever is accepted can be passed on to any consumer."""

import json
from contextlib import suppress

from sybline.amqp_codec.fields import MalformedData, decode_table, split_table
from sybline.amqp_codec.frames import CONTENT_HEAD
from sybline.amqp_codec.method_codec import decode_method, encode_method
from sybline.amqp_codec.properties import join_properties, split_properties
from sybline.service.amqp_model.messages import add_delivery_metadata
from sybline.service.header_sets import amqp_header_set, read_header_set, read_properties
from sybline.state_machine.declared import arguments
from sybline.state_machine.queues.dead_lettering.deaths import EXPIRED, DeadLetterInfo
from sybline.v1 import streams_pb2 as pb
from tests.simulation.amqp_fuzz.conversations import HEADER, METHOD, list_conversations

DEATH = DeadLetterInfo("q", EXPIRED, 1, 1_000, 2_000)


def list_seeds() -> list[bytes]:
    skipped = {METHOD: 2, HEADER: 2 + CONTENT_HEAD.size}
    steps = {step for each in list_conversations() for step in each if step[:1] in skipped}
    return sorted(step[:1] + step[skipped[step[:1]] :] for step in steps)


def check(data: bytes) -> None:
    """Check a method, or properties if the first byte is HEADER."""
    (_check_properties if data[:1] == HEADER else _check_method)(data[1:])


def _check_method(payload: bytes) -> None:
    try:
        method = decode_method(payload)
    except MalformedData:
        return
    tables = [value for name in method.__struct_fields__ if isinstance(value := getattr(method, name), dict)]
    if not any(tables):  # A member never sends a client's table, and has no encoding for some of its types.
        encoded = encode_method(method)
        assert (len(encoded), decode_method(encoded)) == (len(payload), method)
    for table in tables:
        for translate in (arguments.queue_options, arguments.alternate_exchange):
            try:
                translate(table)
            except ValueError as error:
                _check_refusal(error)
        with suppress(ValueError):
            arguments.exchange_kind("x-delayed-message", table)


def _check_refusal(error: ValueError) -> None:
    assert str(error).startswith("invalid arg '"), error


def _check_properties(properties: bytes) -> None:
    try:
        values = split_properties(properties)
        table = decode_table(values.get("headers", b""))
    except MalformedData:
        return
    stored = amqp_header_set(properties)
    assert join_properties(values) == read_properties(stored) == properties
    headers = read_header_set(stored)
    assert pb.Headers.FromString(headers.SerializeToString()) == headers
    assert not headers.texts.keys() & headers.data.keys()
    for name, value in table.items():
        if isinstance(value, list | dict) and name.isalnum() and name not in values:
            json.loads(headers.texts[name], parse_constant=_refuse_constant)
    if values.get("expiration", b"0").isdigit():  # A publish with any other is refused.
        _check_amended(properties, split_table(values.get("headers", b"")))


def _refuse_constant(name: str) -> None:
    raise AssertionError(f"{name} is not JSON")


def _check_amended(properties: bytes, own: dict[str, bytes]) -> None:
    amended = add_delivery_metadata(properties, 3, 2, DEATH, ("x", "key"), lambda log_ms: log_ms)
    encoded = split_properties(amended)["headers"]
    table, entries = decode_table(encoded), split_table(encoded)
    assert (table["x-death"][0]["queue"], table["x-delivery-count"]) == ("q", 2)
    assert all(entries[name] == entry for name, entry in own.items() if not name.startswith("x-"))
    read_header_set(amqp_header_set(amended))  # A consumer may publish it again.
