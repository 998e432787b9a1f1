"""The command line shows what a queue uses of the limits of unique keys and error texts."""

import pytest

from sybline import limits
from tests.support.python_client import connect


@pytest.mark.slow
async def test_many_unique_keys_are_reported_with_the_remedy_that_frees_them(api, typed, monkeypatch):
    monkeypatch.setattr(limits, "UNIQUE_KEYS_MAX", 5)
    await typed("queues create q --unique-for 24h")
    async with connect(api) as broker:
        for key in "abcd":
            await broker.publish("q", b"job", unique_key=key)
    shown = (await typed("queues show q"))[1]
    assert "4 of 5 unique keys are taken" in shown
    assert "To free keys, lower its unique-for." in shown
    assert "many keys" in (await typed("top"))[1]


async def test_many_keys_of_messages_with_their_own_rule_are_reported(api, typed, monkeypatch):
    monkeypatch.setattr(limits, "UNIQUE_KEYS_MAX", 1)
    async with connect(api) as broker:
        await broker.create_queue("q")
        await broker.publish("q", b"job", unique_key="k", unique_until="ack")
    shown = (await typed("queues show q"))[1]
    assert "1 of 1 unique keys are taken" in shown
    assert "To free keys, consume its messages, or lower their unique-for." in shown


async def test_trimmed_error_texts_are_shown(api, typed, monkeypatch):
    monkeypatch.setattr(limits, "ALL_ERRORS_BYTES_MAX", 1)
    async with connect(api) as broker:
        await broker.create_queue("q")
        await broker.publish("q", b"job")
        async with broker.consume("q") as consumer:
            await (await consumer.receive()).nack(error="Timeout", delay=60)
    assert "1 shortened or dropped" in (await typed("queues show q"))[1]
