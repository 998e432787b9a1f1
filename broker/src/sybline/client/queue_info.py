"""The result of `Broker.queue_info`."""

import json
from dataclasses import dataclass, field
from typing import Any

from sybline.queue_options import QueueOptions
from sybline.v1 import queues_pb2


@dataclass(frozen=True, slots=True)
class QueueInfo:
    """The message counts and the options of a queue.

    Attributes:
        ready: Messages that wait for a consumer, including `blocked` ones.
        max_attempts: Failed attempts until a message is dead-lettered or deleted, or None if there is no limit.
        leased: Messages that are delivered and not acked yet.
        delayed: Messages that were nacked with a delay that has not passed yet.
        max_messages: Maximum queue length.
        options: The queue's own options, named as in `create_queue`. A limit of 0 means no limit.
        scheduled: Messages that were published with a delay that has not passed yet.
        blocked: The part of `ready` that waits for an earlier message, the rate limit or the pause of its group.
        effective_options: `options` with policies applied; the source of `max_attempts` and `max_messages`.
        policy: The name of the policy that matches the queue, or "".
        operator_policy: The name of the operator policy that matches the queue, or "".
        queue_type: `classic`, `quorum` or `stream`, or "" for a queue that was declared without a type.
        arguments: The arguments that it was declared with.
        offsets: The offsets that a stream retains, or None for an ordinary queue.
        held_by: The flow-control option that currently throttles delivery, such as `rate_limit`, or
            `group_paused`, or `suspects` during the search for a poison message, or "".
    """

    ready: int
    max_attempts: int | None
    leased: int = 0
    delayed: int = 0
    max_messages: int = 0
    options: QueueOptions = field(default_factory=QueueOptions, compare=False)
    scheduled: int = 0
    blocked: int = 0
    effective_options: QueueOptions = field(default_factory=QueueOptions, compare=False)
    policy: str = ""
    operator_policy: str = ""
    queue_type: str = field(default="", compare=False)
    arguments: dict[str, Any] = field(default_factory=dict, compare=False)
    offsets: range | None = None
    held_by: str = ""

    @classmethod
    def from_proto(cls, queue: queues_pb2.Queue) -> "QueueInfo":
        """Build a QueueInfo from the protobuf message."""
        effective, counts = QueueOptions.effective_of(queue), queue.counts
        return cls(
            ready=counts.ready,
            max_attempts=effective.max_attempts or None,
            leased=counts.leased,
            delayed=counts.delayed,
            max_messages=effective.max_messages or 0,
            options=QueueOptions.from_queue(queue),
            scheduled=counts.scheduled,
            blocked=counts.blocked,
            effective_options=effective,
            policy=queue.policy,
            operator_policy=queue.operator_policy,
            queue_type=queue.definition.type,
            arguments=json.loads(queue.definition.arguments or "{}"),
            held_by="suspects" if queue.flow.held_by_suspects else queue.flow.held_by or queue.flow.groups_held_by,
            offsets=range(queue.stream.first_offset, queue.stream.next_offset) if queue.HasField("stream") else None,
        )
