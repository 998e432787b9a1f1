"""Checks the README's guarantees against what the application has noted. It knows nothing of the members' state.

A call is named `VIEW-PROCESS-NUMBER`. Its last task has that name, and its other tasks add `/` and a suffix.
"""

import math
from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from typing import Any

from tests.faults.job_faults.plan import ENDING_LEASES

SENDER_S, WORKER_S = 15.0, 30.0  # What a silent member may cost, as the manual states it.
HURRIED, DEADLINE_S = "hurried", 4.0  # The web process whose sends have a deadline.
BLOCKED = "worker3"  # A worker on the pool `solo`, whose only slot has a long job during each fault.
IN_FLIGHT_S = 2.0  # What happens this soon after a fault's start may not have met it.
COUNTDOWN_S = 3.0
PREFETCHED_S = 4.0  # A job that was delivered during a fault may start this long after it.
_LOG_TIME_S = 0.1  # The broker's clock may differ from ours by this much.
_INPUTS = {"joined": 4, "chained": 1}  # The number of results that the last task of a view takes.
_WITH_CALLBACKS = ("linked-", "failing-")  # Their callbacks add `/success` and `/error`.
_CANCELLING = ("cancelled-", "retrying-", "abandoned-")  # The last is a chord, whose first part is cancelled.
_SEND_ERRORS = ("OperationalError", "ConnectionClosed", "ConnectionFailed", "SendTaskError", "ConnectionError")


@dataclass(frozen=True)
class Note:
    event: str  # call, return, raise, result, closed, sent, reread, cancel; start, end; tick
    name: str
    process: str
    at_s: float
    value: Any = None
    is_redelivered: bool = False


@dataclass(frozen=True)
class Period:
    """The time from the start of a fault to its repair."""

    fault: str
    is_outage: bool  # The application cannot send or finish a task.
    began_s: float
    ended_s: float


@dataclass(frozen=True)
class Call:
    name: str
    process: str
    began_s: float
    ended_s: float
    error: str

    @property
    def took_s(self) -> float:
        return self.ended_s - self.began_s


class History:
    """The notes of a run, as of `now_s`."""

    def __init__(self, notes: Iterable[Note], now_s: float) -> None:
        self.now_s = now_s
        self._notes: dict[tuple[str, str | None], list[Note]] = defaultdict(list)
        for note in notes:
            self._notes[note.event, None].append(note)
            self._notes[note.event, note.name].append(note)

    def find(self, event: str, name: str | None = None) -> list[Note]:
        return self._notes[event, name]

    def calls(self) -> Iterator[Call]:
        for call in self.find("call"):
            ends = self.find("return", call.name) + self.find("raise", call.name)
            error = "it has not returned" if not ends else ends[0].value if ends[0].event == "raise" else ""
            yield Call(call.name, call.process, call.at_s, ends[0].at_s if ends else self.now_s, error)

    def calls_by_period(self, periods: Sequence[Period]) -> dict[Period | None, list[Call]]:
        """Return the calls by the latest fault that began before their end."""
        found = defaultdict(list)
        for call in self.calls():
            found[next((each for each in reversed(periods) if each.began_s < call.ended_s), None)].append(call)
        return found

    def confirmed(self) -> list[str]:
        """Return the tasks of the calls that have returned."""
        return [name for note in self.find("return") for name in note.value]

    def resumed_after_s(self, since_s: float) -> dict[str, float]:
        """Return how long each worker needed to start a task, and the schedulers to send one."""
        found: dict[str, float] = {}
        for note in self.find("start") + self.find("tick"):
            who = "the schedulers" if note.event == "tick" else note.process
            after_s = note.at_s - since_s
            found[who] = min(found.get(who, math.inf), after_s if after_s > IN_FLIGHT_S else math.inf)
        found.pop(BLOCKED, None)
        return found


def check(history: History, periods: Sequence[Period], dead_letters: set[str], slack_s: float) -> list[str]:
    """Return the violations. `slack_s` is added to each stated time, for a machine that is busy."""
    found = []
    for period, calls in history.calls_by_period(periods).items():
        texts = [*_check_calls(period, calls, slack_s), *_check_workers(history, period, slack_s)]
        found += [f"{period.fault if period else 'no fault'}: {text}" for text in texts]
    for cancel in history.find("cancel"):
        found += [f"{cancel.name} {text}" for text in _check_cancel(history, cancel, periods, dead_letters, slack_s)]
    for name in filter(_is_ordinary, dict.fromkeys(each.name for each in history.find("start"))):
        texts = [*_check_runs(history, name), *_check_repeats(history, name, periods, name in dead_letters)]
        found += [f"{name} {text}" for text in texts]
    for name in filter(_is_ordinary, history.confirmed()):
        found += [f"{name} {text}" for text in _check_outcome(history, name, name in dead_letters)]
        found += [f"{name} {text}" for text in _check_callbacks(history, name)]
    return found


def _is_ordinary(name: str) -> bool:
    """The view `resent` cancels a job, and then sends an ordinary one with the same id."""
    return not (name.startswith(_CANCELLING) or name.endswith("/cancelled"))


def _check_cancel(
    history: History, cancel: Note, periods: Sequence[Period], dead_letters: set[str], slack_s: float
) -> Iterator[str]:
    """The note follows the confirm, and its value says that the job was not due yet."""
    name, was_early = cancel.name, cancel.value
    starts = [each.at_s for each in history.find("start", name) if was_early or each.at_s > cancel.at_s]
    # One delivery may be ahead of its notice, which a fault can hold up. After a lost lease, a job may have two.
    met = [each for each in periods if each.began_s - IN_FLIGHT_S < cancel.at_s < each.ended_s + WORKER_S]
    most = 0 if was_early else 2 if any(each.fault in ENDING_LEASES for each in met) else 1
    if len(starts) > most or (not met and max(starts, default=0) > cancel.at_s + slack_s):
        yield f"started at {max(starts):.1f}, but was cancelled at {cancel.at_s:.1f}"
    has_ended = any(each.at_s < cancel.at_s for each in history.find("end", name))
    yield from _check_states(history, name, ("REVOKED", "SUCCESS") if has_ended else ("REVOKED",))
    if name in dead_letters:
        yield "was cancelled, but is a dead letter"
    if was_early and name.startswith("abandoned-"):
        if history.find("start", body := name.rpartition("/")[0]):
            yield "was cancelled, but the body of its chord has started"
        yield from (f"has a body that {text}" for text in _check_states(history, body, ("FAILURE",)))


def _check_states(history: History, name: str, allowed: Sequence[str]) -> Iterator[str]:
    states = list(dict.fromkeys(each.value[0] for each in history.find("result", name)))
    if name in history.confirmed() and not (len(states) == 1 and states[0] in allowed):
        yield f"has the results {states} instead of {' or '.join(allowed)}"


def _check_calls(period: Period | None, calls: list[Call], slack_s: float) -> Iterator[str]:
    outage_ended_s = period.ended_s if period and period.is_outage else -math.inf
    waited_s: dict[str, float] = defaultdict(float)
    for call in calls:
        is_out_of_time = call.process == HURRIED and call.took_s > DEADLINE_S - 1
        may_raise = call.began_s < outage_ended_s or is_out_of_time
        if call.error and not (may_raise and call.error.startswith(_SEND_ERRORS)):
            yield f"{call.name} failed after {call.took_s:.1f} s: {call.error}"
        if call.process == HURRIED:
            if call.took_s > DEADLINE_S + slack_s:
                yield f"{call.name} took {call.took_s:.1f} s despite its deadline"
        elif (took_s := call.ended_s - max(call.began_s, outage_ended_s)) > slack_s:
            waited_s[call.process] += took_s
    yield from (f"{who} waited {total:.1f} s" for who, total in waited_s.items() if total > SENDER_S + slack_s)


def _check_workers(history: History, period: Period | None, slack_s: float) -> Iterator[str]:
    if period is not None:
        for who, after_s in history.resumed_after_s(period.ended_s if period.is_outage else period.began_s).items():
            if after_s > WORKER_S + slack_s:
                yield f"{who} stood still for {after_s:.1f} s"


def _count_sends(history: History, name: str) -> int:
    """Return how often a task was sent. Each run of a task sends its callback, or the next link of its chain."""
    if name.endswith(("/success", "/error")):
        return len(history.find("start", name.rpartition("/")[0]))
    return len(history.find("end", f"{name}/0")) if name.startswith("chained") and "/" not in name else 1


def _check_repeats(history: History, name: str, periods: Sequence[Period], is_dead_letter: bool) -> Iterator[str]:
    """No worker is ever hit, so a job starts once, unless a fault has ended its lease."""
    starts, ends, sends = history.find("start", name), history.find("end", name), _count_sends(history, name)
    for start in starts if sends == 1 else ():
        begun, ended = (
            sum(each.process == start.process and each.at_s < start.at_s for each in notes) for notes in (starts, ends)
        )
        if begun > ended:
            yield f"started in {start.process} at {start.at_s:.1f}, which was still running it"
    if name.startswith("requeued"):
        return
    first_s = starts[0].at_s
    met = [each for each in periods if each.fault in ENDING_LEASES and first_s < each.ended_s + PREFETCHED_S]
    excused_from_s = min((each.began_s for each in met), default=math.inf)
    if sum(each.at_s < excused_from_s for each in starts) > max(sends, 1):
        yield f"started {len(starts)} times: {', '.join(f'in {each.process} at {each.at_s:.1f}' for each in starts)}"
    last_s = max(each.at_s for each in starts + ends)
    if is_dead_letter and not name.startswith(("failing", "overdue")) and last_s + IN_FLIGHT_S < excused_from_s:
        yield "is a dead letter, although neither it nor its worker has failed"


def _check_runs(history: History, name: str) -> Iterator[str]:
    view, starts = name.split("-", maxsplit=1)[0], history.find("start", name)
    inputs = [] if "/" in name else [f"{name}/{number}" for number in range(_INPUTS.get(view, 0))]
    # Each stored copy has one first delivery.
    if (copies := sum(not each.is_redelivered for each in starts)) > _count_sends(history, name):
        yield f"was stored {copies} times"
    yield from (f"got the results of {each.value}" for each in starts if each.value != inputs)
    if not all(any(end.at_s < starts[0].at_s for end in history.find("end", each)) for each in inputs):
        yield "started before its parts had ended"
    if view == "countdown" and starts[0].at_s < history.find("call", name)[0].at_s + COUNTDOWN_S - _LOG_TIME_S:
        yield "started before it was due"
    if name.endswith("/duplicate") and history.find("start", name.removesuffix("/duplicate")):
        yield "ran beside an equal unique task"


def _has_succeeded(history: History, name: str) -> bool:
    return bool(history.find("end", name)) and not name.startswith(("failing", "requeued"))


def _check_outcome(history: History, name: str, is_dead_letter: bool) -> Iterator[str]:
    is_dropped, has_succeeded = (
        name.endswith("/duplicate") or name.startswith("expiring"),
        _has_succeeded(history, name),
    )
    returned = [each.value for each in history.find("end", name)]
    if not (returned or is_dead_letter or is_dropped):
        yield "has neither run nor become a dead letter"
    elif returned and has_succeeded == is_dead_letter:
        yield "has succeeded, but is a dead letter" if has_succeeded else "has failed, but is no dead letter"
    if not (results := history.find("result", name)):
        yield "has no final result"
    for state, value in (each.value for each in results):  # Its sender reads it as soon as it can, and at the end.
        is_true = {
            "SUCCESS": has_succeeded and value in returned,
            "FAILURE": is_dead_letter and not has_succeeded,
            "REVOKED": is_dropped and not returned,
        }
        if not is_true.get(state):
            yield f"has the untrue result {state} {value}"


def _check_callbacks(history: History, name: str) -> Iterator[str]:
    if name.startswith(_WITH_CALLBACKS):
        due, other = ("success", "error") if _has_succeeded(history, name) else ("error", "success")
        if not history.find("end", f"{name}/{due}"):
            yield f"has lost its {due} callback"
        if history.find("start", f"{name}/{other}"):
            yield f"has run its {other} callback"
