"""Importing over an existing queue never makes it lose messages that it has kept so far."""

from dataclasses import replace

import pytest

from sybline.definitions.model import queue_request_from_entry
from sybline.queue_options import QueueOptions
from sybline.state_machine.declared.queue_definition import derive_options
from tests.support.rabbitmq_exports import EMPTY, imported


@pytest.mark.parametrize("kind", ["classic", "quorum"])
@pytest.mark.parametrize(
    "options",
    [{"messages": 100_000, "defaults": {"max_messages": 100_000}}, {"messages": 2**32 - 1, "overflow": "reject"}],
)
def test_reimport_keeps_the_reject_on_overflow_and_unlimited_attempts_settings_of_an_existing_queue(kind, options):
    has, policy = {"routing_keys": ["q"], "bytes": 0, "deliveries": 0, **options}, {"max-length": 100_000}
    export = {
        "rabbit_version": "4.2.5",
        "queues": [{"name": "q", "arguments": {"x-queue-type": kind}}],
        "policies": [{"name": "cap", "pattern": "^q$", "definition": policy}],
    }
    entry = imported(export, replace(EMPTY, queues={"q": has}))[0].queues.get("q", has)
    effective = derive_options(queue_request_from_entry(entry).to_definition(QueueOptions()), policy)
    assert (effective["overflow"], effective["max_attempts"]) == ("reject", 0)
