"""Keeps a callback or a successor that cannot be sent as a job of its own, so that its parent succeeds (ADR-0072).

That job is in its parent's queue, and only sends the message again. If it fails, its retry repeats nothing else.
"""

from typing import Any, Final

from dramatiq import Actor, Message

ACTOR_NAME: Final = "sybline.unsent_link"


def wrap_link(parent: Any, link: Any, delay: int | None) -> Any:
    """Return the job that sends a link. Without a queue, the link goes to that of its actor."""
    return Message(parent.queue_name, ACTOR_NAME, (link.asdict(), delay), {}, {})


def create_actor(broker: Any) -> Any:
    """Return the actor of these jobs. It has no queue of its own."""

    def send_again(link: dict[str, Any], delay: int | None) -> None:
        queue = link["queue_name"] or broker.get_actor(link["actor_name"]).queue_name
        broker.enqueue(Message(**(link | {"queue_name": queue})), delay=delay)

    return Actor(
        send_again, broker=broker, actor_name=ACTOR_NAME, queue_name="", priority=0, options={"max_retries": 0}
    )
