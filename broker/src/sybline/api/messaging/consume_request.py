"""Parses and validates the requests of Streams.Consume."""

from collections.abc import Mapping, Sequence
from functools import partial
from itertools import pairwise
from operator import attrgetter
from typing import Final

from sybline import limits
from sybline.auth.tokens import CONSUMER_BYTES
from sybline.delivery.consumer import Consumer
from sybline.delivery.resumption import ConsumerResumeState, NackedStreamMessage
from sybline.jobs.endings import Ending
from sybline.service.validation import check_known_fields, check_queue_order, invalid
from sybline.state_machine.accounts import lineage
from sybline.state_machine.commands import Caller, Nack, NackWithError, PositionRange, Reject, RejectWithError
from sybline.state_machine.reads.state import StateReads
from sybline.v1 import streams_pb2 as pb

CREDIT_MAX: Final = 10_000  # The maximum number of unacked messages.
_FAILURES_MAX: Final = 1 << 31  # This leaves room for further ones in the 32 bits of a response.
_position = attrgetter("position")


def read_nacks_and_rejects(request: pb.ConsumeRequest, consumer: Consumer, state: StateReads) -> list[Nack | Reject]:
    """Return the commands for the nacked and the rejected messages of a request."""
    commands: list[Nack | Reject] = []
    holder, queue, keeps_errors = consumer.holder, consumer.queue, consumer.uses_leases
    if returned := read_ranges(request.returned, consumer.uses_leases):
        delays_ms = _parse_nack_delays_ms(request, returned)
        errors = _parse_errors(request.returned, request.return_errors, "return_errors", state)
        for error, numbers in _group_by_error(returned, errors if keeps_errors else {}).items():
            ranges, delays = (
                tuple([returned[at] for at in numbers]),
                delays_ms and tuple([delays_ms[at] for at in numbers]),
            )
            nack = partial(NackWithError, error=error) if error else Nack
            commands.append(nack(holder, queue, ranges, batch=True, delays_ms=delays))
    if rejected := read_ranges(request.rejected, consumer.uses_leases):
        errors = _parse_errors(request.rejected, request.reject_errors, "reject_errors", state)
        for error, numbers in _group_by_error(rejected, errors if keeps_errors else {}).items():
            ranges = tuple([rejected[at] for at in numbers])
            commands.append(RejectWithError(holder, queue, ranges, error) if error else Reject(holder, queue, ranges))
    return commands


def note_ack_errors(request: pb.ConsumeRequest, consumer: Consumer, state: StateReads) -> None:
    """Pass on the error texts of a request's acks. The caller has bounded the number of their messages."""
    errors = _parse_errors(request.done, request.done_errors, "done_errors", state)
    for each in read_ranges(request.done, consumer.uses_leases):
        for position in range(each.position, each.position + each.count):
            consumer.note_ack_error(position, errors[each.position])


def note_endings(request: pb.ConsumeRequest, consumer: Consumer, settled: Sequence[PositionRange]) -> None:
    """Pass on how the jobs of a request have ended. The caller has bounded the number of messages in `settled`."""
    named = {at for each in settled for at in range(each.position, each.position + each.count)}
    for field, ending in (("unstarted_ids", Ending.UNSTARTED), ("unstored_ids", Ending.UNSTORED)):
        for position in getattr(request, field):
            if position not in named:
                raise invalid(field, "the request neither acks nor rejects the message {}", position)
            consumer.note_ending(position, ending)


def _parse_errors(ranges: pb.MessageRanges, errors: Sequence[str], field: str, state: StateReads) -> dict[int, str]:
    """Return the error text of each range by its first id, or {} if the request has none."""
    if not errors:
        return {}
    if len(errors) != len(ranges.ids):
        raise invalid(field, "got {} ids and {} errors, but each id needs one error", len(ranges.ids), len(errors))
    return {id_: state.error_to_propose(error) for id_, error in zip(ranges.ids, errors, strict=True)}


def _group_by_error(ranges: Sequence[PositionRange], errors: Mapping[int, str]) -> dict[str, list[int]]:
    """Return the indexes of the ranges that have each text."""
    grouped: dict[str, list[int]] = {}
    for number, each in enumerate(ranges):
        grouped.setdefault(errors.get(each.position, ""), []).append(number)
    return grouped


def read_ranges(ranges: pb.MessageRanges, uses_leases: bool, ids_max: int = CREDIT_MAX) -> tuple[PositionRange, ...]:
    """Validate message id ranges and return them sorted, or raise CallError."""
    ids = ranges.ids
    if not ids:
        return ()
    if len(ids) > ids_max:
        raise invalid("ranges", "request lists {} message ids; the limit is {}", len(ids), ids_max)
    counts: Sequence[int] = ranges.counts
    if not counts:
        if len(ids) == 1:
            return (PositionRange(ids[0], 1),)
        counts = [1] * len(ids)
    if len(counts) != len(ids) or not min(counts):
        raise invalid(
            "ranges", "got {} ids and {} counts, but each id needs one count above zero", len(ids), len(ranges.counts)
        )
    ranges_ = sorted(map(PositionRange, ids, counts), key=_position)
    if any(one.position + one.count > next_.position for one, next_ in pairwise(ranges_)):
        raise invalid("ranges", "message id ranges overlap: a request may list each message only once")
    for one in ranges_ if uses_leases else ():
        if one.position % limits.BATCH_MESSAGES_MAX + one.count > limits.BATCH_MESSAGES_MAX:
            text = "invalid range of {} messages starting at id {}: it crosses a batch boundary"
            raise invalid("ranges", text, one.count, one.position)
    return tuple(ranges_)


def _parse_nack_delays_ms(request: pb.ConsumeRequest, returned: Sequence[PositionRange]) -> tuple[int, ...]:
    """Return the delay of each nacked range, or () if none is delayed."""
    delays_ms, ids = request.return_delays_ms, request.returned.ids
    if not any(delays_ms):
        return ()
    if len(delays_ms) != len(ids):
        raise invalid(
            "return_delays_ms", "got {} ids and {} delays, but each id needs one delay", len(ids), len(delays_ms)
        )
    if max(delays_ms) > limits.RETURN_DELAY_MS_MAX:
        text = "nack delay of {} ms exceeds the limit of {}"
        raise invalid("return_delays_ms", text, max(delays_ms), limits.RETURN_DELAY_MS_MAX)
    delays = dict(zip(ids, delays_ms, strict=True))
    return tuple(delays[each.position] for each in returned)


def encode_session_id(first: pb.ConsumeRequest, caller: Caller, holder: bytes) -> bytes:
    """Encode the id with which a client resumes a session or named reader. It is bound to the user and subscription."""
    return lineage.derive_consumer_id_prefix(caller.account, caller.queue_key(first.queue), first.subscription) + holder


def check_consumer_timeout(timeout_ms: int) -> None:
    """Raise CallError if a consumer's own timeout is out of range."""
    least, most = limits.CONSUMER_TIMEOUT_MS_MIN, limits.TTL_MS_MAX
    if not least <= timeout_ms <= most:
        text = "consumer_timeout_ms must be from {} to {}, not {}"
        raise invalid("consumer_timeout_ms", text, least, most, timeout_ms)


def check_slots(slots: pb.Slots) -> None:
    """Raise CallError if the slots of a request are invalid."""
    if not (slots.revision and 0 < len(slots.name.encode()) <= limits.SUBSCRIPTION_BYTES_MAX):
        raise invalid("slots", "slots need a revision, and a name of 1 to {} bytes", limits.SUBSCRIPTION_BYTES_MAX)
    check_queue_order(slots.order)


def read_resumption(first: pb.ConsumeRequest, caller: Caller) -> ConsumerResumeState:
    """Validate the `resume` field of a stream's first request, and return the state to resume from, if any."""
    own, given = encode_session_id(first, caller, b""), first.resume
    if not first.HasField("resume"):
        return ConsumerResumeState(own)
    check_known_fields(given, "resume")
    former, is_reader = given.session[len(own) :], bool(first.stream.reader)
    if not given.session.startswith(own) or len(former) != CONSUMER_BYTES or not (is_reader or former.startswith(own)):
        raise invalid("resume", "the session to resume does not belong to this user, queue and subscription")
    if not 1 <= given.attempt <= lineage.ATTEMPTS_MAX:
        raise invalid("resume", "resume.attempt must be from 1 to {}, not {}", lineage.ATTEMPTS_MAX, given.attempt)
    if first.credit:
        raise invalid("credit", "a resume request must not grant credit; wait for its response first")
    held = read_ranges(given.held, not is_reader, limits.RESUMED_MESSAGES_MAX)
    if (messages := sum([each.count for each in held]) + len(given.failed)) > limits.RESUMED_MESSAGES_MAX:
        raise invalid(
            "resume",
            "resume.held and resume.failed list {} messages; the limit is {}",
            messages,
            limits.RESUMED_MESSAGES_MAX,
        )
    failed = {
        each.offset: NackedStreamMessage(each.offset, min(each.failures, _FAILURES_MAX), each.delay_ms)
        for each in given.failed
    }
    prefix = lineage.resumed_id_prefix(former, given.attempt)
    resumption = ConsumerResumeState(prefix, former, held, given.next_offset, tuple(failed.values()))
    if not is_reader and (failed or given.next_offset):
        raise invalid("resume", "only a named stream reader may set resume.next_offset or resume.failed")
    if is_reader and not first.stream.reconnect:
        raise invalid("resume", "a named reader must set stream.reconnect to resume")
    if is_reader and max(resumption.unacked_offsets(), default=-1) >= given.next_offset:
        raise invalid("resume", "offsets in resume.held and resume.failed must be less than resume.next_offset")
    return resumption
