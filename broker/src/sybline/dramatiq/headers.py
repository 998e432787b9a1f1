"""Builds the headers of a dramatiq message: its tenant, its unique key and its delay."""

from contextlib import suppress
from contextvars import ContextVar
from typing import Any, Final

from dramatiq.common import current_millis
from dramatiq.middleware import AgeLimit

from sybline import limits
from sybline.amqp_codec.properties import (
    DELAY_HEADER,
    GROUP_HEADER,
    UNIQUE_FOR_HEADER,
    UNIQUE_KEY_HEADER,
    UNIQUE_REPLACE_HEADER,
    UNIQUE_RETRY_HEADER,
    UNIQUE_UNTIL_HEADER,
)
from sybline.dramatiq import unsent_links
from sybline.jobs.cancelling import LINEAGE_HEADER
from sybline.jobs.options import KEY_HEADERS, OPTION_NAMES, JobOptions, is_next_run, read_tenant, to_delay_ms

GROUP_OPTION: Final = "group_completion_uuid"
PART_OPTION: Final = "group_part"  # Its number and the size of its group, if the cluster counts that.
_RESEND_MS: Final = 86_400_000  # For so long, the broker drops a second send of a group's callback.
# A message with one of these options continues a job, or other messages wait for it.
_PART_OF_JOB: Final = ("retries", "pipe_target", GROUP_OPTION, "on_success")
running_message: ContextVar[Any] = ContextVar("running_message", default=None)  # The one that this thread processes.
is_worker_consumer: ContextVar[bool] = ContextVar("is_worker_consumer", default=False)


def build_headers(message: Any, own: JobOptions | None, delay_ms: int | None) -> dict[str, Any]:
    """Return a message's headers. `own` has the options of its actor, if this process has declared that."""
    if misplaced := [name for name in OPTION_NAMES if name != "tenant" and name in message.options]:
        raise TypeError(f"{message.actor_name}: {misplaced[0]} is an option of the actor, not of one message")
    running = running_message.get()
    is_retry = running is not None and running.message_id == message.message_id
    is_part_of_job = any(map(message.options.get, _PART_OF_JOB)) or _continues_running_job(message)
    headers: dict[str, Any] = {}
    # An old worker retries a message whose arguments only a newer one accepts.
    with suppress(*([TypeError] if is_retry else [])):
        if tenant := _tenant_of(message, own, running):
            headers[GROUP_HEADER] = tenant
        if own is not None:
            build = own.debounce_headers if own.debounce_s and not is_part_of_job else own.unique_headers
            headers |= build(message.args, message.kwargs, tenant)
    if is_retry:  # With the key of a debounced job, a newer call replaces the retry.
        headers |= {name: value for name, value in delivered_headers(running).items() if name in KEY_HEADERS}
    if UNIQUE_KEY_HEADER in headers and (is_part_of_job or _is_next_run(message, own, headers)):
        headers[UNIQUE_RETRY_HEADER] = True
    if delay_ms:
        headers[DELAY_HEADER] = to_delay_ms(message.actor_name, delay_ms / 1000)
    elif delay_ms is None and own is not None and UNIQUE_REPLACE_HEADER in headers:
        headers[DELAY_HEADER] = to_delay_ms(message.actor_name, own.debounce_s)
    return headers


def take_lineage(message: Any) -> dict[str, Any]:
    """Return the header that tells a message which continues a job from a new job with the same id."""
    origin = message.options.pop(LINEAGE_HEADER, None) if is_worker_consumer.get() else None  # It was delayed.
    if (running := running_message.get()) is not None and (
        _continues_running_job(message) or unsent_links.ACTOR_NAME in (message.actor_name, running.actor_name)
    ):
        origin = delivered_headers(running).get(LINEAGE_HEADER)
    return {LINEAGE_HEADER: origin} if origin else {}


def resend_headers(message: Any) -> dict[str, Any]:
    """Return the unique key with which the callback of the running job's group is stored once."""
    options = getattr(running_message.get(), "options", {})
    callbacks = options.get("group_completion_callbacks", ()) if PART_OPTION in options else ()
    if not any(each["message_id"] == message.message_id for each in callbacks):
        return {}
    key = f"resend/{options[GROUP_OPTION]}/{message.message_id}"
    return {UNIQUE_KEY_HEADER: key, UNIQUE_UNTIL_HEADER: "none", UNIQUE_FOR_HEADER: _RESEND_MS}


def remaining_age_ms(broker: Any, message: Any, delay_ms: int | None = None) -> int | None:
    """Return what is left of `max_age` after the delay. `AgeLimit` would skip the message after that time."""
    if (limit := next((each for each in broker.middleware if isinstance(each, AgeLimit)), None)) is None:
        return None
    options = getattr(broker.actors.get(message.actor_name), "options", {})
    if not (max_age := message.options.get("max_age") or options.get("max_age", limit.max_age)):
        return None
    left_ms = message.message_timestamp + max_age - current_millis() - (delay_ms or 0)
    return int(max(0, left_ms)) if left_ms <= limits.TTL_MS_MAX else None


def delivered_headers(message: Any) -> dict[str, Any]:
    """Return the headers with which a message was delivered, or none if our consumer has not received it."""
    return getattr(message, "sybline_headers", {})


def _continues_running_job(message: Any) -> bool:
    """Return whether a message is the running one's retry, the next of its pipeline, or the callback of its group."""
    if (running := running_message.get()) is None:
        return False
    successors = (running.options.get("pipe_target"), *running.options.get("group_completion_callbacks", ()))
    return message.message_id in (running.message_id, *(each["message_id"] for each in successors if each))


def _is_next_run(message: Any, own: JobOptions | None, headers: dict[str, Any]) -> bool:
    """Return whether a job may be sending itself again, so that the key may belong to an earlier run of it."""
    if is_worker_consumer.get():  # The message leaves dramatiq's delay queue, and any actor may have put it there.
        return headers.get(UNIQUE_UNTIL_HEADER) == "ack"
    if (running := running_message.get()) is None:
        return False
    delivered = delivered_headers(running)
    if UNIQUE_KEY_HEADER not in delivered and own is not None and running.actor_name == message.actor_name:
        delivered = own.missing_headers(running.args, running.kwargs, headers.get(GROUP_HEADER, ""))
    return is_next_run(headers[UNIQUE_KEY_HEADER], delivered)


def _tenant_of(message: Any, own: JobOptions | None, running: Any) -> str:
    if "tenant" in message.options:
        return read_tenant(message.actor_name, message.options["tenant"])
    inherited: str = "" if running is None else running.options.get("tenant", "")
    if own is None:
        return inherited
    return own.tenant_of(message.args, message.kwargs) or (inherited if own.inherits_tenant else "")
