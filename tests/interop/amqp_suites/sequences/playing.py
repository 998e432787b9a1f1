"""Plays one sequence on two brokers, step by step, until they differ.

Both brokers work asynchronously. So after each step they are asked again until the reference has stopped changing and
the other agrees, and only a difference that lasts is one.
"""

import difflib
import time
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field, replace
from typing import Any

from tests.interop.amqp_suites.sequences.endpoint import Endpoint
from tests.interop.amqp_suites.sequences.intended import Intended, find_intended, find_refusal
from tests.interop.amqp_suites.sequences.side import Observation, Side, covered
from tests.interop.amqp_suites.sequences.steps import (
    CHANNELS,
    CLOSE,
    Call,
    Cancel,
    Disconnect,
    Login,
    Publish,
    SetPolicy,
    Settle,
    Step,
    describe,
)

SETTLE_S = 1.0  # A difference must last this long.
_FIRST_PAUSE_S = 0.001
_INTENDED_AFTER_S = 0.1  # Longer than the shortest TTL.
_Sent = Call | Publish | Disconnect | Login | SetPolicy


@dataclass
class Result:
    """How a sequence went."""

    played: int = 0  # steps of the sequence, with those that had nothing to send
    steps: list[str] = field(default_factory=list)  # as they were sent
    transcript: list[str] = field(default_factory=list)  # the steps, and what both brokers answered
    difference: list[str] = field(default_factory=list)  # `-` only the reference, `+` only the other, `!` its errors
    intended: list[Intended] = field(default_factory=list)
    has_failed: bool = False

    @property
    def last_step(self) -> str:
        return self.steps[-1]


def play(
    steps: Sequence[Step], endpoints: tuple[Endpoint, Endpoint], *, pause_s: float = 0, settle_s: float = SETTLE_S
) -> Result:
    """Play the steps, and then consume what is left. The reference is first. `pause_s` follows each step."""
    result = Result()
    with Side(endpoints[0]) as reference, Side(endpoints[1]) as other:
        for step in _with_ending(steps, reference, result):
            if (pair := _resolve(step, (reference, other))) is None:
                continue
            result.steps.append(describe(pair[0]))
            result.transcript.append(f"> {result.last_step}")
            other.send(pair[1], result.played)
            if (refusal := find_refusal(result.steps, other.reply_texts())) is None:
                reference.send(pair[0], result.played)
            else:  # Closing the reference's channel keeps both in the same state.
                assert isinstance(pair[0], Call | Publish)
                result.intended.append(refusal)
                reference.send(Call(pair[0].channel, "channel.close", CLOSE), result.played)
                for side in (reference, other):
                    side.forget_why_closed(pair[0].channel)
            time.sleep(pause_s)
            _compare(reference, other, result, settle_s)
            if result.difference:
                break
    return result


def _with_ending(steps: Sequence[Step], reference: Side, result: Result) -> Iterator[Step]:
    for step in steps:
        result.played += 1
        yield step
    for channel, state in list(reference.states.items()):
        if state.consumers or state.unacked or state.uncommitted:
            yield Call(channel, "channel.close", CLOSE)
    for queue, declaration in list(reference.queues.items()):
        if reference.ready.get(queue):
            fields = {"queue": queue, "consumer_tag": "", "no_ack": True, "exclusive": False}
            yield Call(declaration.channel, "basic.consume", fields)


def _compare(reference: Side, other: Side, result: Result, settle_s: float) -> None:
    expected, actual = reference.observe(), other.observe()
    waited_s = 0.0
    while expected != actual or not reference.is_step_complete():
        before, expected = expected, reference.observe()
        if actual != expected:
            actual = other.observe()
        if expected == actual and (before == expected or waited_s >= settle_s):
            break
        if expected != actual and waited_s >= min(settle_s, _INTENDED_AFTER_S):
            difference = _describe_difference(expected, actual, other)
            intended = find_intended(result.steps, difference)
            if intended is not None or waited_s >= settle_s:
                result.difference, result.has_failed = difference, intended is None
                result.intended += [intended] if intended else []
                return
        time.sleep(pause_s := max(_FIRST_PAUSE_S, waited_s))
        waited_s += pause_s
    result.transcript += [f"    {line}" for line in _lines(expected)]
    reference.accept()
    other.accept()


def _lines(observation: Observation) -> list[str]:
    return [f"{stream}: {line}" for stream, lines in sorted(observation.items()) for line in lines]


def _describe_difference(expected: Observation, actual: Observation, other: Side) -> list[str]:
    lines = difflib.unified_diff(_lines(expected), _lines(actual), n=1_000, lineterm="")
    return [*list(lines)[3:], *(f"!{text}" for text in other.reply_texts())]


# --- from a step to what is sent ---
def _resolve(step: Step, sides: tuple[Side, Side]) -> tuple[_Sent, _Sent] | None:
    """Return what each side sends, or None if the step finds nothing to pick or AMQP leaves its outcome open."""
    states = sides[0].states
    if isinstance(step, Settle):
        return _resolve_settle(step, sides)
    if isinstance(step, Cancel):
        consumers = [(channel, tag) for channel, state in states.items() for tag in state.consumers]
        if not consumers:
            return None
        channel, tag = consumers[step.pick % len(consumers)]
        step = Call(channel, "basic.cancel", {"consumer_tag": tag})
    if isinstance(step, Publish) and step.then and any(state.consumers for state in states.values()):
        step = replace(step, then=None)  # It would race with the deliveries.
    if isinstance(step, Call) and _is_left_open(step, sides[0]):
        return None
    return step, step


def _resolve_settle(step: Settle, sides: tuple[Side, Side]) -> tuple[Call, Call] | None:
    unacked = [(channel, at) for channel in CHANNELS for at in range(len(sides[0].states[channel].unacked))]
    if not unacked:
        return None
    channel, at = unacked[step.pick % len(unacked)]
    first, second = (side.states[channel].unacked for side in sides)
    fields, indexes = step.fields, covered(first, first[at].tag, True)
    # The deliveries of several queues are interleaved in any order, and so would their dead letters be.
    is_spread = step.method != "basic.ack" and len({first[each].queue for each in indexes}) > 1
    if fields.get("multiple") and (is_spread or indexes != covered(second, second[at].tag, True)):
        fields = fields | {"multiple": False}
    return (
        Call(channel, step.method, fields | {"delivery_tag": first[at].tag}),
        Call(channel, step.method, fields | {"delivery_tag": second[at].tag}),
    )


def _is_left_open(call: Call, reference: Side) -> bool:
    """Return whether equal consumers would compete for a queue's messages or for a channel's prefetch."""
    state = reference.states[call.channel]
    if call.method == "basic.qos":
        return bool(call.fields.get("global_")) and len(state.consumers) > 1
    if call.fields.get("nowait") and "" in (call.fields.get("queue"), call.fields.get("consumer_tag")):
        return True  # The client would not learn a generated name.
    if call.method != "basic.consume":
        return False
    if state.consumers and "shared prefetch" in state.modes:
        return True
    queue = reference.queue_of(call)
    declaration = reference.queues.get(queue)
    if declaration is not None and declaration.fields["arguments"].get("x-single-active-consumer") is True:
        return False
    others = [
        each for state in reference.states.values() for each in state.consumers.values() if each["queue"] == queue
    ]
    are_equals = any(_priority(each) == _priority(call.fields) for each in others)
    return are_equals and not any(each["exclusive"] for each in (call.fields, *others))


def _priority(consume: dict[str, Any]) -> object:
    return consume.get("arguments", {}).get("x-priority", 0)
