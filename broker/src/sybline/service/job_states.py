"""Describes a stored message in a job's words: its state, its attempts, its time, and how to stop it."""

from typing import Final, TypeAlias

from sybline.jobs.unknown_jobs import WAITED_HEADER
from sybline.service.message_content import MessageContent
from sybline.state_machine.queues.dead_lettering.deaths import DELIVERY_LIMIT, DISCARDED
from sybline.state_machine.queues.peeking import PeekedMessage
from sybline.state_machine.queues.scanning import ScannedMessage
from sybline.state_machine.queues.structures.states import BLOCKED, DELAYED, LEASED, PARKED, READY, RETAINED, SCHEDULED
from sybline.util.shell import format_command

WAITING, RUNNING, RETRYING, FAILED = "waiting", "running", "retrying", "failed"
# The states that the message of a job can have, by the state of the job.
POSSIBLE_STATES: Final = {
    WAITING: (READY, BLOCKED),
    SCHEDULED: (SCHEDULED, DELAYED),
    RUNNING: (LEASED,),
    RETRYING: (READY, BLOCKED, SCHEDULED, DELAYED),
    FAILED: (READY, BLOCKED, DELAYED, PARKED),
}

_Message: TypeAlias = PeekedMessage | ScannedMessage


def read_job_state(message: _Message, content: MessageContent) -> str:
    """Return a key of POSSIBLE_STATES, or "" for the message of a stream."""
    if message.state in (LEASED, RETAINED):
        return RUNNING if message.state == LEASED else ""
    info = message.dead_letter_info
    # A message that has expired into an exchange has usually only waited there.
    if message.state == PARKED or (info and (info.route is None or info.reason in (DELIVERY_LIMIT, DISCARDED))):
        return FAILED
    if count_failed_attempts(message, content) or content.header(WAITED_HEADER):
        return RETRYING
    return SCHEDULED if message.state in POSSIBLE_STATES[SCHEDULED] else WAITING


def count_failed_attempts(message: _Message, content: MessageContent) -> int:
    """Add up the failures that the framework, the source of a dead letter and this queue have counted."""
    info = message.dead_letter_info
    return content.retries() + (0 if info is None else info.failed_attempts) + message.failures


def read_time_ms(message: _Message) -> int:
    """Return the log time that `since` and `until` compare."""
    info = message.dead_letter_info
    return info.last_failed_ms if info is not None and info.last_failed_ms else message.entered_ms


def explain_stop(content: MessageContent, message_id: int) -> tuple[str, str]:
    """Return the shell command that stops a running job, or "", and what its user must know."""
    kill = "kill the worker's process. Its other jobs then start again elsewhere."
    if (job_id := content.job_id())[:1].isalnum() and job_id.isprintable():
        cancel = format_command("sybline", "jobs", "cancel", "--terminate", "--job-id", job_id)
        return cancel, f"If that says that the job may run on, {kill}"
    return "", f"Give `sybline queues purge` the flags --id {message_id} --unacked, and then {kill}"
