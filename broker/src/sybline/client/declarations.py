"""Builds the request that creates a queue, for the client and the command line."""

import json
from collections.abc import Iterable, Mapping
from typing import Any

from sybline.queue_options import QueueOptions
from sybline.v1 import queues_pb2


def build_declaration(
    name: str,
    keys: Iterable[str],
    options: QueueOptions,
    *,
    dead_letters: bool = False,
    queue_type: str = "",
    arguments: Mapping[str, Any] | None = None,
    defaults: QueueOptions | None = None,
) -> queues_pb2.DefineQueueRequest:
    """Build the request that creates a queue, unless it exists with the specified options.

    The limits in `defaults` apply only to a new queue, and a policy overrides them.
    """
    limits = {} if defaults is None else defaults.limits()
    definition = queues_pb2.QueueDefinition(
        type=queue_type,
        arguments=json.dumps(dict(arguments or {})),
        options=options.specified(),
        # A member would not count an option as explicit if it equals its default.
        defaults={limit: value for limit, value in limits.items() if getattr(options, limit) is None},
    )
    return queues_pb2.DefineQueueRequest(name=name, routing_keys=keys, definition=definition, dead_letters=dead_letters)
