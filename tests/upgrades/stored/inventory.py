"""Lists the kinds of stored things that a data directory has, as this tree decodes them."""

from collections.abc import Iterable, Iterator
from contextlib import closing
from pathlib import Path
from typing import Any, Final, get_args

from msgspec import msgpack

from sybline.membership.configuration import Configuration, decode_configuration
from sybline.replication.calls.codec import decode_command
from sybline.state_machine import commands, versions
from sybline.state_machine.accounts.outside import is_external
from sybline.state_machine.accounts.sessions import SessionsPage
from sybline.state_machine.checkpoints.checkpoint import Root
from sybline.state_machine.checkpoints.pages import NUMBERS
from sybline.state_machine.queues.queue_page import QueuePage
from sybline.state_machine.queues.structures.schedule_table import decode_rows
from sybline.storage.checkpoints.checkpoint import SavedState
from sybline.storage.journal import COMMAND, CONFIGURATION, Journal
from sybline.util.binary import column_from_bytes
from tests.support.stored_releases import CLUSTER_ID

LOGGED, CHECKPOINTED = "logged", "checkpointed"  # The directories of a restored member.
# What no command or field shows by its mere presence, with the first state version in which it is stored.
_DETAILS: Final = {
    "log: a learner": 1,
    "log: the end of an external session": versions.EXTERNAL_SESSIONS,
    "log: a close reason": versions.CLOSE_REASONS,
    "log: a released orphan": versions.JOB_ENDINGS,
    "log: an origin with its own ids": 11,
    "checkpoint: an origin with its own ids": 11,
    "checkpoint: a revoked external session": versions.EXTERNAL_SESSIONS,
    "checkpoint: a subscription": versions.DELIVERY_FEATURES,
    "checkpoint: a queue of a connection": versions.DELIVERY_FEATURES,
    "checkpoint: a claim of a schedule": versions.SCHEDULE_CLAIMS,
    "checkpoint: a restricted suspect": versions.SUSPECTS,
    "checkpoint: a held job": versions.HELD_JOBS,
    "checkpoint: a page of several producers": versions.SHARED_PRODUCER_PAGES,
}


def list_possible(version: int) -> set[str]:
    """Return the commands, the fields of checkpoints and the details that a state version has."""
    kinds = {each.__name__: each.since for each in get_args(commands.AnyCommand)} | _DETAILS
    for record in (Root, QueuePage, SessionsPage):
        kinds |= {f"{record.__name__}.{each.name}": each.since or 1 for each in versions.versioned_fields(record)}
    return {name for name, since in kinds.items() if since <= version}


def list_stored(directory: Path) -> set[str]:
    """Return those that a member's checkpoint and the log after it have. This may change the directory."""
    with closing(Journal.open(str(directory), cluster_id=CLUSTER_ID, member=None)) as journal:
        saved = journal.load_checkpoint()
        assert saved is not None
        with closing(saved):
            in_checkpoint = set(_list_checkpoint(saved))
        configuration = decode_configuration(journal.checkpoint_configuration)
        return {*in_checkpoint, *_list_configuration("checkpoint", configuration), *_list_log(journal)}


def _list_log(journal: Journal) -> Iterator[str]:
    for entry in map(journal.entry, range(journal.checkpoint_index + 1, journal.last + 1)):
        if entry.kind == CONFIGURATION:
            yield from _list_configuration("log", decode_configuration(entry.payload))
        elif entry.kind == COMMAND:
            whole = decode_command(entry.payload)
            for command in (whole, *getattr(whole, "commands", ())):
                yield type(command).__name__
                match command:
                    case commands.CloseSession() if is_external(command.caller.consumer):
                        yield "log: the end of an external session"
                    case commands.EndSessions() if command.reason:
                        yield "log: a close reason"
                    case commands.ClaimOrphan(is_released=True):
                        yield "log: a released orphan"


def _list_configuration(place: str, configuration: Configuration) -> Iterator[str]:
    if not all(each.voter for each in configuration.members):
        yield f"{place}: a learner"
    if any(each.has_own_ids for each in configuration.origins):
        yield f"{place}: an origin with its own ids"


def _list_checkpoint(saved: SavedState) -> Iterator[str]:
    def read(table: bytes, kind: Any) -> list[Any]:
        return [msgpack.decode(saved.page(each), type=kind) for each in column_from_bytes(NUMBERS, table)]

    root = msgpack.decode(saved.root, type=Root)
    queues = read(root.queues, QueuePage)
    yield from _list_used_fields([root, *queues, *read(root.sessions, SessionsPage)])
    subscribers = [each.subscribers for each in queues if each.subscribers]
    pages = (saved.page(number) for each in queues for number in column_from_bytes(NUMBERS, each.schedules))
    details = {
        "a revoked external session": root.outside and msgpack.decode(root.outside)[2],
        "a subscription": any(each.subscriptions for each in subscribers),
        "a queue of a connection": any(each.connection for each in subscribers),
        "a claim of a schedule": any(row.claimed_ms for page in pages for _, row in decode_rows(page)),
        "a restricted suspect": any(any(each.suspects[1:2]) for each in queues),
        "a held job": any(any(each.suspects[2:]) for each in queues),
        "a page of several producers": any(len(rows) > 1 for rows in read(root.producers, list)),
    }
    yield from (f"checkpoint: {name}" for name, is_there in details.items() if is_there)


def _list_used_fields(records: Iterable[versions.Stored]) -> Iterator[str]:
    for record in records:
        for field in versions.versioned_fields(type(record)):
            if (value := getattr(record, field.name)) and value != field.default:
                yield f"{type(record).__name__}.{field.name}"
