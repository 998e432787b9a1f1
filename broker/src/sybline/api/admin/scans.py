"""The methods of sybline.v1.Queues that take a filter, and the list of the largest groups."""

from collections import Counter
from collections.abc import Sequence
from functools import partial
from typing import Final

from google.protobuf.message import Message

from sybline import limits
from sybline.api.admin.messages import (
    STATES,
    MessageAdministration,
    parse_message_ids,
    read_page_size,
    to_position_ranges,
)
from sybline.api.admin.streams import StreamAdministration
from sybline.api.convert import read_session_id
from sybline.service.audit import ScanAudit
from sybline.service.call import Call
from sybline.service.cancelling import CancelCall
from sybline.service.error_mapping import rejection_error
from sybline.service.errors import TrustedText
from sybline.service.job_states import POSSIBLE_STATES, RUNNING, WAITING
from sybline.service.member import MemberServices
from sybline.service.message_content import MessageContent
from sybline.service.message_filter import (
    CAUSE,
    ERROR_TEXT,
    ERROR_TYPE,
    REASONS,
    CountedField,
    MessageFilter,
    check_header_name,
    find_counted_fields,
)
from sybline.service.scans import Match, Scan
from sybline.service.searching import WORD_CHARACTERS_MAX, WORDS_MAX, LooseSearch
from sybline.service.validation import check_known_fields, check_queue_name, invalid
from sybline.state_machine.commands import Purge, RunNow
from sybline.state_machine.permissions.actions import Action
from sybline.state_machine.permissions.messages import PerformAction
from sybline.state_machine.queues.scanning import ScannedMessage
from sybline.state_machine.queues.structures.states import DELAYED, LEASED, SCHEDULED
from sybline.state_machine.replies import Moved, Reason, Rejected
from sybline.v1 import queues_pb2 as pb

_STATES_BY_NUMBER: Final = {number: state for state, number in STATES.items()}
_TEXT_CONDITIONS: Final = ("group", "reason", "contains", "job", "job_id", "session", "error", "error_type", "cause")
_WITH_EXAMPLES: Final = frozenset((ERROR_TYPE, CAUSE))
_WAITING_STATES: Final = (STATES[SCHEDULED], STATES[DELAYED])
_ENCODED: Final = "encoded"
_GROUPS_SHOWN: Final = 10
_GROUPS_SHOWN_MAX: Final = 1_000


class ScanMethods:
    """The handlers that scan a queue."""

    def __init__(
        self, services: MemberServices, messages: MessageAdministration, streams: StreamAdministration
    ) -> None:
        self._gate, self._scanner, self._cancelling = services.gate, services.scanner, services.cancelling
        self._messages, self._streams = messages, streams

    async def _begin(
        self, call: Call, request: Message, name: str, cursor: str = "", action: Action = Action.PEEK_QUEUE
    ) -> Scan:
        check_known_fields(request, "request")
        check_queue_name(name, field="name")
        await self._gate.catch_up_and_authorize(call, PerformAction(action, (name,)))
        return Scan(self._scanner, call, name, cursor)

    async def find_messages(self, call: Call, request: pb.FindMessagesRequest) -> bytes:
        """Return the next matching messages."""
        wanted, page_size = read_search(request), read_page_size(request.page_size)
        scan = await self._begin(call, request, request.name, request.cursor)
        if request.newest_first and scan.is_stream:
            raise invalid("newest_first", "a stream is searched from its oldest message; give a start instead")
        if request.newest_first:
            scan.start_at_tail()
        if request.start and not request.cursor:
            scan.place = self._streams.seek(call, request.name, request.start)
        found: list[Match] = []
        with self._scanner.admit():
            async for matches in scan.slices(wanted):
                found += reversed(matches) if request.newest_first else matches
                if len(found) >= page_size:
                    break
        ids = [each.id for each in found[:page_size]]
        describe = self._streams.describe if scan.is_stream else self._messages.describe
        messages, done = await describe(call, request.name, ids, request.body_bytes_max)
        if done < len(found):
            scan.scanned -= len(found) - done
            scan.continue_at(found[done])
        return pb.FindMessagesResponse(messages=messages, progress=_describe_progress(scan)).SerializeToString()

    async def count_messages(self, call: Call, request: pb.CountMessagesRequest) -> bytes:
        """Count the next matching messages."""
        wanted, fields = _read_filter(request.filter), find_counted_fields(request.by)
        scan = await self._begin(call, request, request.name, request.cursor)
        matched, tallies = 0, [_Tally(each.name) for each in fields]
        if _WITH_EXAMPLES.intersection(request.by):
            fields.append(ERROR_TEXT)  # For the examples.
        with self._scanner.admit():
            async for matches in scan.slices(wanted, fields):
                matched += len(matches)
                for number, tally in enumerate(tallies):
                    tally.add(matches, number)
        response = pb.CountMessagesResponse(matched=matched, progress=_describe_progress(scan))
        for tally in tallies:
            await self._scanner.wait_for_turn()
            tally.write(response.tallies.add())
        return response.SerializeToString()

    async def purge_matching(self, call: Call, request: pb.PurgeMatchingRequest) -> bytes:
        """Delete the next matching messages."""
        wanted = _read_purge_filter(request)
        action = Action.PURGE_QUEUE if request.all else Action.PEEK_QUEUE
        scan = await self._begin(call, request, request.name, request.cursor, action)
        await self._gate.authorize(call, Action.PURGE_QUEUE, (request.name,))
        if scan.is_stream:
            advice = "a purge; lower its retention, or delete it"
            raise rejection_error(Rejected(Reason.NOT_FOR_STREAMS, request.name, (advice,)))
        # A consumer may take a message between the scan and the commit. It then stays, unless it still matches.
        with_leased = request.leased and (not wanted.possible_states or LEASED in wanted.possible_states)
        response, audited = pb.PurgeMatchingResponse(), ScanAudit(wanted.describe())
        why_kept = CountedField("kept", partial(_why_kept, wanted, with_leased, request.decode))
        with self._scanner.admit():
            async for found in scan.batches_to_purge(wanted, [why_kept]):
                if ids := _choose_purged(scan, found, request.count, response):
                    positions = to_position_ranges(ids)
                    command = Purge(call.caller, request.name, with_leased, positions)
                    reply = await self._gate.execute(call, command, audited)
                    assert isinstance(reply, Moved)
                    is_last = response.purged + len(ids) == request.count
                    response.purged += reply.count
                    if reply.count < len(ids):
                        response.kept += len(self._scanner.machine().existing_message_ids(scan.key, positions))
                    if is_last:
                        break
        response.progress.CopyFrom(_describe_progress(scan))
        return response.SerializeToString()

    async def cancel_matching(self, call: Call, request: pb.CancelMatchingRequest) -> bytes:
        """Cancel the jobs in the next matching messages."""
        if request.HasField("count") and not request.count:
            raise invalid("count", "count selects no jobs; leave it out to cancel all that match")
        wanted = _read_filter(request.filter, instead="PurgeQueue")
        scan = await self._begin(call, request, request.name, request.cursor)
        await self._gate.authorize(call, Action.PURGE_QUEUE, (request.name,))
        if scan.is_stream:
            raise rejection_error(Rejected(Reason.NOT_FOR_STREAMS, request.name, ("cancelling",)))
        response, audited = pb.CancelMatchingResponse(), ScanAudit(wanted.describe())
        change = CancelCall(self._cancelling, call, response, terminate=request.terminate, audit=audited)
        if wanted.job_id and wanted.job_state in ("", RUNNING) and not request.cursor:
            await change.stop_cancelled([wanted.job_id], request.name)
        with self._scanner.admit():
            async for found in scan.batches_to_purge(wanted, ()):
                chosen = found[: request.count - response.cancelled] if request.count else found
                if not await change.cancel_messages(request.name, [each.id for each in chosen]):
                    chosen = []
                if len(chosen) < len(found):
                    scan.continue_at(found[len(chosen)])
                    break
        response.progress.CopyFrom(_describe_progress(scan))
        return response.SerializeToString()

    async def redrive_matching(self, call: Call, request: pb.RedriveMatchingRequest) -> bytes:
        """Redrive the next matching dead letters."""
        check_known_fields(request, "request")
        wanted = _read_filter(request.filter, instead="RedriveMessages")
        if request.HasField("count") and not request.count:
            raise invalid("count", "count selects no messages; leave it out to redrive all that match")
        if request.target and request.target == request.name:
            raise invalid("target", "the target is the queue that has the dead letters")
        command = await self._messages.prepare_redrive(call, request.name, request.target, has_key=True)
        if wanted != MessageFilter(reason=wanted.reason):  # RedriveMessages has always allowed a reason.
            await self._gate.authorize(call, Action.PEEK_QUEUE, (request.name,))
        await self._gate.catch_up(call)
        scan = Scan(self._scanner, call, request.name, request.cursor)
        moved, kept = await self._messages.redrive_scanned(call, command, scan, wanted, request.count)
        return pb.RedriveMatchingResponse(moved=moved, kept=kept, progress=_describe_progress(scan)).SerializeToString()

    async def run_matching(self, call: Call, request: pb.RunMatchingRequest) -> bytes:
        """End the delays of the next matching messages."""
        if request.ids:
            return await self._run_by_id(call, request)
        wanted = _read_run_filter(request)
        scan = await self._begin(call, request, request.name, request.cursor)
        await self._gate.authorize(call, Action.PURGE_QUEUE, (request.name,))
        if scan.is_stream:
            raise rejection_error(Rejected(Reason.NOT_FOR_STREAMS, request.name, ("run-now",)))
        released, audited = 0, ScanAudit(wanted.describe())
        with self._scanner.admit():
            async for found in scan.batches(wanted):
                chosen = found[: request.count - released] if request.count else found
                if chosen:
                    command = RunNow(call.caller, request.name, to_position_ranges([each.id for each in chosen]))
                    reply = await self._gate.execute(call, command, audited)
                    assert isinstance(reply, Moved)
                    released += reply.count
                if len(chosen) < len(found):
                    scan.continue_at(found[len(chosen)])
                    break
        return pb.RunMatchingResponse(released=released, progress=_describe_progress(scan)).SerializeToString()

    async def _run_by_id(self, call: Call, request: pb.RunMatchingRequest) -> bytes:
        check_queue_name(request.name, field="name")
        if request != pb.RunMatchingRequest(name=request.name, ids=request.ids):
            raise invalid("ids", "ids names the messages, so the request may have no other field but name")
        positions = parse_message_ids(request.ids)
        await self._gate.authorize(call, Action.PURGE_QUEUE, (request.name,))
        reply = await self._gate.execute(call, RunNow(call.caller, request.name, positions))
        assert isinstance(reply, Moved)
        return pb.RunMatchingResponse(released=reply.count, progress={"complete": True}).SerializeToString()

    async def list_groups(self, call: Call, request: pb.ListGroupsRequest) -> bytes:
        """Return the largest groups."""
        if request.count > _GROUPS_SHOWN_MAX:
            raise invalid("count", "count {} exceeds the limit of {}", request.count, _GROUPS_SHOWN_MAX)
        scan = await self._begin(call, request, request.name)
        with self._scanner.admit():
            largest, total = await scan.largest_groups(request.count or _GROUPS_SHOWN)
        groups = [pb.Group(name=name, messages=messages) for name, messages in largest]
        return pb.ListGroupsResponse(groups=groups, total=total).SerializeToString()


def read_search(request: pb.FindMessagesRequest | pb.FindJobRunsRequest) -> MessageFilter:
    """Validate the filter and the words of a search."""
    wanted, words = _read_filter(request.filter), request.words
    if len(words) > WORDS_MAX or not all(0 < len(each) <= WORD_CHARACTERS_MAX for each in words):
        raise invalid("words", "a search takes up to {} words of 1 to {} characters", WORDS_MAX, WORD_CHARACTERS_MAX)
    if request.loose and (wanted.job or wanted.group or wanted.error):
        loose = LooseSearch(words, job=wanted.job, group=wanted.group, error=wanted.error)
        return wanted._replace(job="", group="", error="", loose=loose)
    return wanted._replace(loose=LooseSearch(words)) if words else wanted


def _read_purge_filter(request: pb.PurgeMatchingRequest) -> MessageFilter:
    if request.HasField("count") and not request.count:
        raise invalid("count", "count selects no messages; leave it out to delete all that match")
    if request.all and request.filter.ByteSize():
        raise invalid("all", "all and filter cannot be used together")
    return MessageFilter() if request.all else _read_filter(request.filter, instead="PurgeQueue")


def _read_run_filter(request: pb.RunMatchingRequest) -> MessageFilter:
    given = request.filter
    if request.HasField("count") and not request.count:
        raise invalid("count", "count selects no messages; leave it out to run all that match")
    if request.all == bool(given.ByteSize()):
        raise invalid("filter", "give a filter with a condition, or set all, but not both")
    if given.session or given.job_state in (WAITING, RUNNING) or not set(given.states) <= set(_WAITING_STATES):
        raise invalid("filter", "only scheduled and delayed messages can be run now, but the filter selects others")
    given.states[:] = list(given.states or _WAITING_STATES)
    return _read_filter(given)


def _why_kept(
    wanted: MessageFilter, with_leased: bool, decodes: bool, message: ScannedMessage, content: MessageContent
) -> str:
    """Return why a purge keeps a match, or "". One that shows only in a decoded body is deleted only on request."""
    if not (decodes or wanted.is_text_stored(message, content)):
        return _ENCODED
    return LEASED if message.state == LEASED and not with_leased else ""


def _choose_purged(scan: Scan, found: list[Match], count: int, response: pb.PurgeMatchingResponse) -> list[int]:
    """Return the ids to delete, up to the request's `count`, and add the kept matches to the response."""
    ids: list[int] = []
    for each in found:
        if each.values == [_ENCODED]:
            response.kept_encoded += 1
        elif each.values == [LEASED]:
            response.kept += 1
        elif count and response.purged + len(ids) == count:
            scan.continue_at(each)
            break
        else:
            ids.append(each.id)
    return ids


class _Tally:
    """Counts the values of one field, within the limits of a response."""

    def __init__(self, name: str) -> None:
        self._name = name
        self._counts: Counter[str] = Counter()
        self._examples: dict[str, str] = {}
        self._bytes = self._cut = 0

    def add(self, matches: Sequence[Match], number: int) -> None:
        """Count the value with this number. For types and causes, a match's last value is the whole error."""
        examples = (
            {each.values[number]: each.values[-1] for each in matches[::-1]} if self._name in _WITH_EXAMPLES else {}
        )
        for value, messages in Counter(each.values[number] for each in matches).items():
            example = examples.get(value, "")
            if value in self._counts or self._admit(len((value + example).encode())):
                self._counts[value] += messages
                self._examples.setdefault(value, example)
            else:
                self._cut += messages

    def _admit(self, size: int) -> bool:
        is_full = len(self._counts) >= limits.COUNTED_VALUES_MAX or self._bytes + size > limits.COUNTED_VALUES_BYTES_MAX
        if is_full or size > limits.COUNTED_VALUE_BYTES_MAX:
            return False
        self._bytes += size
        return True

    def write(self, tally: pb.Tally) -> None:
        tally.by, tally.cut = self._name, self._cut
        for value, messages in self._counts.most_common():
            tally.values.add(value=value, messages=messages, example=self._examples[value] or None)


def _check_times(given: pb.MessageFilter) -> None:
    if given.HasField("since_ms") and not given.since_ms:
        raise invalid("filter", "filter.since_ms is 0; leave it out to select any time")
    if given.HasField("until_ms") and given.until_ms <= given.since_ms:
        raise invalid("filter", "the filter selects no time: until must be later than since")


def _describe_progress(scan: Scan) -> pb.ScanProgress:
    return pb.ScanProgress(
        complete=scan.is_complete,
        cursor="" if scan.is_complete else scan.cursor_at(scan.place),
        first_cursor=scan.first_cursor,
        scanned=scan.scanned,
        total=scan.total,
    )


def _read_filter(given: pb.MessageFilter, *, instead: str = "") -> MessageFilter:
    """Validate a filter. If `instead` names the method that acts on all messages, the filter needs a condition."""
    check_known_fields(given, "filter")
    for name in _TEXT_CONDITIONS:
        if given.HasField(name) and not getattr(given, name):
            raise invalid("filter", "filter.{} is empty; leave it out to select any", TrustedText(name))
    if given.reason and given.reason not in REASONS:
        raise invalid(
            "filter", "there is no reason {}; the reasons are {}", given.reason, TrustedText(", ".join(REASONS))
        )
    if len(given.headers) > limits.FILTER_HEADERS_MAX:
        raise invalid(
            "filter", "the filter has {} headers; the limit is {}", len(given.headers), limits.FILTER_HEADERS_MAX
        )
    for name in given.headers:
        check_header_name(name, "filter")
    if unknown := [each for each in given.states if each not in _STATES_BY_NUMBER]:
        raise invalid("filter", "filter.states has the unknown state {}", unknown[0])
    if given.HasField("job_state") and given.job_state not in POSSIBLE_STATES:
        states = TrustedText(", ".join(POSSIBLE_STATES))
        raise invalid("filter", "a queue has no job in the state {}; the states are {}", given.job_state, states)
    _check_times(given)
    wanted = MessageFilter(
        given.group,
        tuple(given.headers.items()),
        frozenset(_STATES_BY_NUMBER[each] for each in given.states),
        given.reason,
        given.contains,
        given.job,
        given.job_id,
        read_session_id(given.session, field="filter.session") if given.session else b"",
        given.error,
        given.error_type,
        cause=given.cause,
        job_state=given.job_state,
        since_ms=given.since_ms,
        until_ms=given.until_ms,
        lacking=tuple(each.name for each in find_counted_fields(given.lacking)),
    )
    if instead and wanted == MessageFilter():
        raise invalid("filter", "the filter has no condition; {} acts on all messages", TrustedText(instead))
    return wanted
