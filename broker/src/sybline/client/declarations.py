"""Creates and updates queues, falling back to older RPCs for members of earlier releases."""

import json
from collections.abc import Awaitable, Callable, Iterable, Mapping
from dataclasses import replace
from typing import Any, Final

from sybline.client.connections.status import log
from sybline.client.errors import BrokerError
from sybline.queue_options import LIMITS, QueueOptions, check_dead_letter_queue
from sybline.v1 import admin_pb2, queues_pb2

# Release 0.2.0 has none of these.
OPTION_METHODS: Final = ("Queues.DeclareQueue", "Queues.ConfigureQueue", "Queues.DefineQueue", "Queues.ConfigureGroups")
_Call = Callable[[str, object], Awaitable[Any]]


async def read_defaults(call: _Call) -> QueueOptions:
    """Return the cluster's defaults for new queues, or the built-in defaults if the member runs release 0.1.0."""
    settings = (await call("ListSettings", admin_pb2.ListSettingsRequest())).settings
    return QueueOptions.from_settings({each.name: each.value for each in settings})


async def declare_queue(
    call: _Call, name: str, key: str, options: QueueOptions, defaults: QueueOptions, *, dead_letters: bool
) -> None:
    """Create a queue unless it exists with the specified options.

    With `dead_letters`, `max_attempts` is 1 unless an option or a default sets it. Programs written for earlier
    releases rely on that.

    Raises:
        BrokerError: the queue exists with other options, or the call failed.
    """
    if (
        dead_letters
        and options.with_defaults(defaults).max_attempts is None
        and not (await read_defaults(call)).max_attempts
    ):
        try:
            await _create(call, name, key, options, replace(defaults, max_attempts=1), dead_letters=True)
        except BrokerError as error:
            if error.reason != "QUEUE_EXISTS":
                raise
        else:
            log.warning("queue %s: the first failed attempt dead-letters a message; set max_attempts to choose", name)
            return
    try:
        await _create(call, name, key, options, defaults, dead_letters=dead_letters)
    except BrokerError as error:
        if error.reason != "QUEUE_EXISTS" or not defaults.specified():
            raise
        await _create(call, name, key, options, QueueOptions(), dead_letters=dead_letters)  # A default need not match.


def build_definition(
    queue_type: str, arguments: Mapping[str, Any] | None, options: QueueOptions, defaults: QueueOptions
) -> queues_pb2.QueueDefinition:
    """Build the QueueDefinition for a queue that is declared with a RabbitMQ queue type or arguments."""
    text = json.dumps(dict(arguments or {}))
    return queues_pb2.QueueDefinition(
        type=queue_type, arguments=text, options=options.specified(), defaults=defaults.limits()
    )


def plan_declaration(
    name: str, keys: Iterable[str], options: QueueOptions, *, dead_letters: bool, defaults: QueueOptions | None = None
) -> tuple[str, queues_pb2.DeclareQueueRequest | queues_pb2.CreateQueueRequest]:
    """Return the method and the request that declare a queue. For `defaults`, see `QueueOptions.to_request`.

    CreateQueue is preferred, because old members support it too. It can set only limits, so any other option needs
    DeclareQueue.
    """
    fields: dict[str, Any] = {"name": name, "routing_keys": keys, "dead_letters": dead_letters}
    if options.non_limit_options():
        return "Queues.DeclareQueue", queues_pb2.DeclareQueueRequest(**fields, options=options.specified())
    return "Queues.CreateQueue", queues_pb2.CreateQueueRequest(**fields, **options.to_request(defaults))


async def update_queue(call: _Call, name: str, options: QueueOptions) -> queues_pb2.Queue:
    """Update a queue's options and return the queue. A change of limits alone goes through `update_limits`.

    Raises:
        InvalidOption: a limit has no meaning for this queue.
    """
    if options.non_limit_options():
        change = queues_pb2.ConfigureQueueRequest(name=name, options=options.specified())
        changed: queues_pb2.Queue = (await call("Queues.ConfigureQueue", change)).queue
        return changed
    queue = (await call("Queues.GetQueue", queues_pb2.GetQueueRequest(name=name))).queue
    if queue.dead_letters_of:
        check_dead_letter_queue(options)
    return await update_limits(call, queue, options)


async def update_limits(call: _Call, queue: queues_pb2.Queue, options: QueueOptions) -> queues_pb2.Queue:
    """Change the specified limits of a queue, and return the queue.

    UpdateQueue replaces all limits, so the unchanged ones are sent too.
    """
    merged = options.with_defaults(QueueOptions.from_queue(queue))
    if merged.has_zero_length_limit:
        response = await call("Queues.ConfigureQueue", build_zero_max_messages_request(queue.name, merged))
    else:
        request = queues_pb2.UpdateQueueRequest(
            name=queue.name, limits=merged.to_limits(), explicit=[*options.limits()]
        )
        response = await call("Queues.UpdateQueue", request)
    changed: queues_pb2.Queue = response.queue
    return changed


def build_zero_max_messages_request(name: str, options: QueueOptions) -> queues_pb2.ConfigureQueueRequest:
    """Build a ConfigureQueue request for limits with `max_messages=0`. UpdateQueue would read 0 as "default"."""
    chosen: dict[str, Any] = {each.name: getattr(options, each.name) for each in LIMITS}
    return queues_pb2.ConfigureQueueRequest(name=name, options=chosen | {"limits_exclude_unacked": True})


async def _create(
    call: _Call, name: str, key: str, options: QueueOptions, defaults: QueueOptions, *, dead_letters: bool
) -> None:
    """Create a queue, or raise BrokerError."""
    unset = {limit: value for limit, value in defaults.limits().items() if getattr(options, limit) is None}
    options = options.with_defaults(defaults)  # Members before release 0.5.0 know only explicit limits.
    method, request = plan_declaration(name, [key], options, dead_letters=dead_letters)
    if unset:
        request.defaults.CopyFrom(queues_pb2.PartialLimits(**unset))
    await call(method, request)
