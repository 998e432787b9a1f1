"""Stores the state as a checkpoint: a root and pages, of which only the changed ones are written again.

Derived values are left out. A loaded state iterates in the same order as the original. `dump` serializes a state for
comparison only: equal states give equal bytes, whatever their history.
"""

from array import array
from typing import Any, ClassVar, Final, TypeAlias

import msgspec

from sybline.state_machine import versions
from sybline.state_machine.accounts import identity_login, sessions
from sybline.state_machine.accounts.accounts import Accounts, AccountsPages
from sybline.state_machine.cancelling.tables import CancellationPages, Cancellations
from sybline.state_machine.checkpoints.pages import NUMBERS as PAGE_NUMBERS
from sybline.state_machine.checkpoints.pages import Capture, PageReader
from sybline.state_machine.checkpoints.rows import Expand, expand_rows
from sybline.state_machine.meta import NO_GAPS, LogGaps, TermStart
from sybline.state_machine.queues.dead_lettering import dead_letters
from sybline.state_machine.queues.queue import Queue
from sybline.state_machine.queues.queue_page import PagedQueue, dump_queue
from sybline.state_machine.settings.common_settings import CommonSettings
from sybline.state_machine.state import State
from sybline.state_machine.timing.calendar import LogTimeConverter
from sybline.state_machine.versions import Stored
from sybline.state_machine.vhosts.names import DEFAULT_VHOST
from sybline.state_machine.vhosts.totals import CorrectionRows, Corrections
from sybline.state_machine.vhosts.vhost import VhostPages
from sybline.util.binary import column_bytes, column_from_bytes

# Release 0.1.0 reads only FORMAT_OF_FIRST, and silently drops unknown fields. A state with newer fields therefore uses
# another format number, which that release rejects.
FORMAT_OF_FIRST: Final = 2
FORMAT: Final = 3
_VERSION_AT: Final = 13  # The index of `Root.version`, in every format from FORMAT on.
_Turns: TypeAlias = tuple[tuple[tuple[int, int], ...], ...]


class UnreadableCheckpoint(Exception):
    """This program cannot read the checkpoint. The member must not start with it."""


class Root(Stored, frozen=True):
    """The root of a checkpoint, which references all its pages. The field order is part of the format."""

    format_version: int
    index: int
    now_ms: int
    next_number: int
    deleted_messages: int
    internal_errors: int
    queues: bytes
    routing: bytes
    idempotency: bytes
    retries: bytes
    requests: bytes
    accounts: AccountsPages
    sessions: bytes
    version: int = versions.FIRST
    producers: bytes = b""
    outside: bytes = b""
    settings: bytes = b""
    ownership: bytes = b""
    calendar: bytes = b""
    exchanges: bytes = b""
    subscribing: tuple[tuple[bytes, int], ...] = ()
    waits: bytes = b""
    turns: _Turns = ()  # `Timers.served` of each kind, unless all are empty.
    vhosts: tuple[VhostPages, ...] = ()
    next_vhost: int = 1
    shares: tuple[tuple[int, int], ...] = ()  # The virtual hosts that have `max_share`.
    is_expiry_suspended: bool = False
    term_starts: tuple[TermStart, ...] = ()
    corrections: CorrectionRows = ()
    hashed_keys: bytes = b""
    gaps: LogGaps = NO_GAPS
    buckets_swept_ms: int = 0
    results: bytes = b""
    cancellations: tuple[CancellationPages, ...] = ()
    orphans_swept_ms: int = 0
    fields_since: ClassVar = {
        "version": 2,
        "producers": 2,
        "outside": 2,
        "settings": 2,
        "ownership": 3,
        "calendar": 3,
        "exchanges": 3,
        "subscribing": 3,
        "waits": 4,
        "turns": 4,
        "vhosts": 4,
        "next_vhost": 4,
        "shares": versions.SHARES,
        "is_expiry_suspended": versions.SUSPENDED_EXPIRY,
        "term_starts": versions.TERM_STARTS,
        "corrections": versions.LASTING_TOTALS,
        "gaps": versions.LOG_GAPS,
        "hashed_keys": versions.HASHED_IDEMPOTENCY_KEYS,
        "buckets_swept_ms": versions.TABLE_SHARES,
        "results": versions.RESULTS,
        "cancellations": versions.CANCELLED_JOBS,
        "orphans_swept_ms": versions.TABLE_SHARES,
    }


_encoder = msgspec.msgpack.Encoder(order="deterministic")
_decoder = msgspec.msgpack.Decoder(Root)


def begin_checkpoint(state: State, capture: Capture) -> Capture:
    """Add the current state to a new copy-on-write checkpoint, and return that checkpoint."""
    queues = [queue.add_to_checkpoint(capture) for queue in state.queues.values()]
    default = state.vhosts[DEFAULT_VHOST]
    root = Root(
        format_version=FORMAT_OF_FIRST if state.version == versions.FIRST else FORMAT,
        index=state.index,
        now_ms=state.now_ms,
        next_number=state.next_number,
        deleted_messages=state.deleted_messages,
        internal_errors=state.internal_errors,
        queues=column_bytes(array(PAGE_NUMBERS, queues)),
        routing=default.routing.add_to_checkpoint(capture),
        idempotency=state.idempotency.add_to_checkpoint(capture),
        retries=state.retries.add_to_checkpoint(capture),
        requests=state.requests.add_to_checkpoint(capture),
        accounts=state.accounts.add_to_checkpoint(capture),
        sessions=state.sessions.add_to_checkpoint(capture),
        version=state.version,
        producers=state.producers.add_to_checkpoint(capture),
        outside=state.outside.add_to_checkpoint(capture),
        settings=state.settings.encode(),
        ownership=state.ownership.add_to_checkpoint(capture),
        calendar=state.calendar.encode(),
        exchanges=default.exchanges.add_to_checkpoint(capture),
        subscribing=tuple(state.subscribing.items()),
        waits=state.waits.encode(),
        turns=_round_robin_positions(state),
        vhosts=tuple(each.add_to_checkpoint(capture) for each in state.vhosts.values())
        if state.version >= versions.VHOSTS
        else (),
        next_vhost=state.next_vhost,
        shares=_vhost_shares(state),
        is_expiry_suspended=state.is_expiry_suspended,
        term_starts=state.term_starts,
        corrections=state.corrections.rows(),
        hashed_keys=state.idempotency.hashed.add_to_checkpoint(capture),
        gaps=state.gaps,
        buckets_swept_ms=state.buckets_swept_ms,
        orphans_swept_ms=state.orphans_swept_ms,
        results=state.results.add_to_checkpoint(capture),
        cancellations=tuple(each.add_to_checkpoint(vhost, capture) for vhost, each in state.cancellations.items()),
    )
    capture.set_root(_encoder.encode(versions.without_trailing_defaults(root)))
    return capture


def _round_robin_positions(state: State) -> _Turns:
    without_turns = state.timers.trims, state.timers.sweeps, state.timers.unique_keys, state.timers.group_rates
    turns = tuple(tuple(sorted(timers.served.items())) for timers in state.timers if timers not in without_turns)
    return turns if any(turns) else ()


def load_checkpoint(data: bytes, reader: PageReader) -> State:
    """Return the state of a checkpoint, from its root and its pages.

    Raises:
        UnreadableCheckpoint: this program cannot read it.
    """
    check_readable(data)
    try:
        return _load_checkpoint(_decoder.decode(data), reader)
    except msgspec.DecodeError as error:
        raise UnreadableCheckpoint(str(error)) from error


def load_accounts(data: bytes, reader: PageReader) -> Accounts:
    """Return only the users and roles of a checkpoint that has passed `check_readable`.

    Raises:
        UnreadableCheckpoint: this program cannot read it.
    """
    try:
        return Accounts.load_pages(_decoder.decode(data).accounts, reader)
    except msgspec.DecodeError as error:
        raise UnreadableCheckpoint(str(error)) from error


def check_readable(data: bytes) -> None:
    """Check the root of a checkpoint, to see whether this program can read it.

    Raises:
        UnreadableCheckpoint: the state is of a later version or of an unknown format.
    """
    try:
        fields = msgspec.msgpack.decode(data, type=list[Any])
    except msgspec.DecodeError as error:
        raise UnreadableCheckpoint(str(error)) from error
    version = fields[_VERSION_AT] if len(fields) > _VERSION_AT else versions.FIRST
    if version > versions.KNOWN:
        raise UnreadableCheckpoint(versions.unsupported_version_message(version))
    if fields[0] not in (FORMAT_OF_FIRST, FORMAT):
        raise UnreadableCheckpoint(
            f"unsupported checkpoint format {fields[0]}; supported: {FORMAT_OF_FIRST} and {FORMAT}"
        )


def _load_checkpoint(root: Root, reader: PageReader) -> State:
    state = State()
    state.set_version(root.version)
    state.index = root.index
    state.now_ms = root.now_ms
    state.next_number = root.next_number
    state.deleted_messages = root.deleted_messages
    state.internal_errors = root.internal_errors
    _load_vhosts(state, root, reader)
    state.idempotency.hashed.load(root.hashed_keys, reader)
    state.idempotency.load(root.idempotency, reader)
    state.producers.load(root.producers, reader)
    state.retries.load(root.retries, reader)
    state.requests.load(root.requests, reader)
    state.results.load(root.results, reader)
    state.cancellations = {each.vhost: Cancellations.load(each, reader) for each in root.cancellations}
    state.accounts = Accounts.load_pages(root.accounts, reader)
    state.sessions = sessions.Sessions.load_pages(root.sessions, reader)
    identity_login.rebuild_token_users(state)
    state.outside.load(root.outside, reader)
    state.settings = CommonSettings.decode(root.settings)
    state.ownership.load(root.ownership, reader)
    state.calendar = LogTimeConverter.decode(root.calendar)
    state.is_expiry_suspended = root.is_expiry_suspended
    state.term_starts, state.gaps, state.buckets_swept_ms = root.term_starts, root.gaps, root.buckets_swept_ms
    state.orphans_swept_ms = root.orphans_swept_ms
    state.term = root.term_starts[-1].term if root.term_starts else 0
    state.corrections = Corrections(root.corrections)
    state.subscribing = dict(root.subscribing)
    state.waits.load(root.waits)
    for timers, served in zip(state.timers, root.turns, strict=False):
        timers.served = dict(served)
    _rebuild_derived(state)
    return state


def _load_vhosts(state: State, root: Root, reader: PageReader) -> None:
    for saved in root.vhosts[1:]:
        state.add_vhost(saved.number, saved.name, is_deleted=saved.is_deleted)
    state.next_vhost = root.next_vhost
    for number, max_share in root.shares:
        state.vhosts[number].max_share = max_share
    owners: dict[Queue, str] = {}
    for number in column_from_bytes(PAGE_NUMBERS, root.queues):
        queue, owner = PagedQueue.decode(reader.read(number), reader)
        state.index_queue(queue)
        owners[queue] = owner
        reader.record_source_page(queue, number)
    for letters, owner in owners.items():
        if owner:
            letters.source = state.vhosts[letters.vhost].queues[owner]
            letters.source.dead_letters = letters
    state.vhosts[DEFAULT_VHOST].load_bindings(root.routing, root.exchanges, reader)
    for saved in root.vhosts:
        state.vhosts[saved.number].load(saved, reader)
        if saved.is_deleted or saved.stale_queues:
            state.busy_vhosts.add(saved.number)


def _rebuild_derived(state: State) -> None:
    """Rebuild the derived values that a checkpoint omits."""
    for queue in state.queues.values():
        state.holdings += len(queue.holdings)
        for consumer in queue.holdings:
            state.holders.setdefault(consumer, {})[queue.number] = queue
        if state.version < versions.WAIT_LISTS:
            dead_letters.register_dead_letter_waits(state, queue)
        if queue.subscribers is not None:
            for consumer in queue.subscribers.by_consumer:
                state.add_subscription(consumer, queue)
            if queue.subscribers.connection:
                state.connection_queues.setdefault(queue.subscribers.connection, {})[queue.number] = queue
        for timers in state.timers:
            timers.arm(queue)
    state.dues.rebuild(state.queues.values())


def dump(state: State) -> bytes:
    """Return the state as bytes to compare."""
    queues, vhosts = list(map(dump_queue, state.queues.values())), [each.dump() for each in state.vhosts.values()]
    return _encoder.encode(_dump(state, expand_rows, queues, vhosts))


def dump_top_level(state: State, expand: Expand) -> tuple[object, ...]:
    """Dump the state for comparison, with only the number of queues and virtual hosts instead of their contents."""
    return _dump(state, expand, len(state.queues), len(state.vhosts))


def _dump(state: State, expand: Expand, queues: object, vhosts: object) -> tuple[object, ...]:
    routing = state.vhosts[DEFAULT_VHOST].routing
    parts = (routing, state.idempotency, state.retries, state.requests, state.accounts, state.sessions)
    return (
        (state.index, state.now_ms, state.next_number),
        (state.deleted_messages, state.internal_errors),
        queues,
        [part.dump(expand) for part in parts],
        # Omitted in version 1, so that release 0.1.0 dumps the same bytes.
        *(_dump_versioned_parts(state, expand, vhosts) if state.version > versions.FIRST else ()),
    )


def _dump_versioned_parts(state: State, expand: Expand, vhosts: object) -> tuple[object, ...]:
    second = state.version, state.producers.dump(expand), state.outside.dump(expand), state.settings.encode()
    if state.version < versions.DELIVERY_FEATURES:
        return second
    exchanges = state.vhosts[DEFAULT_VHOST].exchanges.dump(expand)
    third = *second, state.ownership.dump(expand), state.calendar.encode(), exchanges, sorted(state.subscribing.items())
    if state.version < versions.VHOSTS:
        return third
    if_set = filter(None, (state.is_expiry_suspended, state.buckets_swept_ms, state.orphans_swept_ms))
    return (
        *third,
        state.waits.encode(),
        _round_robin_positions(state),
        state.next_vhost,
        vhosts,
        *_vhost_shares(state),
        *if_set,
        *state.term_starts,
        *state.corrections.rows(),
        *([state.gaps] if state.gaps.entries else ()),
        *([expand(state.idempotency.hashed)] if state.idempotency.hashed else ()),
        *([expand(state.results), state.results.rescan] if state.results else ()),
        *[(vhost, each.dump(expand)) for vhost, each in state.cancellations.items()],
    )


def _vhost_shares(state: State) -> tuple[tuple[int, int], ...]:
    return tuple((each.number, each.max_share) for each in state.vhosts.values() if each.max_share is not None)
