"""Decides when a rolling restart is allowed, and describes a pending one. Pure: the time is an argument.

A maintenance window opens at a local time and lasts a fixed number of elapsed hours, even across midnight or a DST
change. A start time in a DST gap is shifted forward by the length of the gap.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from datetime import UTC, date, datetime, time, timedelta
from enum import StrEnum
from typing import Any, Final
from zoneinfo import ZoneInfo

from sybline_operator.json_object import Json
from sybline_operator.manifests.common import digest
from sybline_operator.manifests.template_summary import TemplateSummary, read_template_summary
from sybline_operator.planning.observation import ObservedCluster, ObservedPod, ObservedStatefulSet
from sybline_operator.planning.storage_class import is_move_requested, list_misplaced_claims
from sybline_operator.resource.restarts import Restarts, Window

DAYS: Final = ("Mon", "Tue", "Wed", "Thu", "Fri", "Sat", "Sun")  # as date.weekday() counts
# A window of 24 h that began two dates ago may still be open where a day has 25 h.
_DAYS_BACK: Final = 2
_DAYS_AHEAD: Final = 8  # every window opens once in a week


class RestartCause(StrEnum):
    """What caused a change of the pod template."""

    SPEC = "spec"
    OPERATOR = "operator"  # another version of the operator, or another default image


@dataclass(frozen=True, slots=True)
class DesiredTemplate:
    """The desired pod template, as its hash and summary."""

    hash: str
    template_summary: TemplateSummary


@dataclass(frozen=True, slots=True)
class PendingRestart:
    """A pending rolling restart: its cause, the outdated pods, and whether it may proceed."""

    cause: RestartCause
    changes: tuple[str, ...]
    pods: tuple[str, ...]
    approve_with: str
    is_approved: bool  # by the annotation
    may_restart: bool
    may_repair: bool  # pods that cannot run may be replaced in any case
    affects_scheduling: bool  # the changes may affect which nodes can run the pods
    next_window: datetime | None  # None if a window is open, or there are no windows.

    def waits_for(self) -> str:
        """Return a sentence about what the restart waits for."""
        when = "" if self.next_window is None else f", or wait until {_rfc3339(self.next_window)}"
        return (
            f"{len(self.pods)} pods wait for a restart ({'; '.join(self.changes)}): approve it with the annotation "
            f"sybline.io/approve-restart={self.approve_with}{when}"
        )

    def to_status(self) -> Json:
        """Return the value of status.pendingRestart."""
        return {
            "cause": self.cause.value,
            "changes": list(self.changes),
            "pods": list(self.pods),
            "approved": self.may_restart,
            "approveWith": self.approve_with,
            "nextWindow": None if self.next_window is None else _rfc3339(self.next_window),
        }


def assess_restart(
    wish: DesiredTemplate, seen: ObservedCluster, rules: Restarts, *, approved_with: str, now: datetime
) -> PendingRestart | None:
    """Return which restart is pending and whether it is allowed, or None if every pod has the desired template.

    `approved_with` is the value of the user's annotation, "" without one; `now` has a time zone.
    """
    workload = seen.workload
    if workload is None:
        return None
    is_written = workload.template_hash == wish.hash
    outdated = [pod for pod in seen.retained_pods if pod.template != wish.hash]
    if is_written and not outdated:
        return None
    before = _previous_template_summary(wish, workload, outdated)
    cause = RestartCause.SPEC if before is None or before.spec != wish.template_summary.spec else RestartCause.OPERATOR
    is_approved = approved_with == wish.hash
    is_open = is_in_window(rules.windows, now)
    is_reverted = bool(seen.retained_pods) and not outdated  # writing the template restarts no member
    by_itself = rules.policy == "Automatic" and not rules.windows
    return PendingRestart(
        cause=cause,
        changes=describe_changes(before, wish.template_summary),
        pods=tuple(pod.name for pod in outdated),
        approve_with=wish.hash,
        is_approved=is_approved,
        # A template that has been written was already allowed, so its rollout continues.
        may_restart=is_approved or is_open or is_reverted or (by_itself and (is_written or cause is RestartCause.SPEC)),
        # A cluster that is not bootstrapped yet serves no client, so a corrected default image may replace its pods.
        may_repair=is_approved or is_open or is_written or cause is RestartCause.SPEC or not seen.bootstrapped_uid,
        affects_scheduling=_affects_scheduling(before, wish.template_summary),
        next_window=None if is_open else next_window_start(rules.windows, now),
    )


def assess_disk_move(
    storage_class: str | None,
    seen: ObservedCluster,
    rules: Restarts,
    *,
    replicas: int,
    approved_with: str,
    now: datetime,
) -> PendingRestart | None:
    """Like `assess_restart`, for the members whose disks have another storage class.

    If the user has not changed the class, as with adopted disks, only an approval allows their replacement.
    """
    claims = list_misplaced_claims(storage_class, replicas, seen)
    if not claims:
        return None
    approve_with, is_open = digest(["storageClass", storage_class]), is_in_window(rules.windows, now)
    is_asked = is_move_requested(storage_class, seen)
    is_automatic = rules.policy == "Automatic" and not rules.windows
    return PendingRestart(
        cause=RestartCause.SPEC if is_asked else RestartCause.OPERATOR,
        changes=(f"new disks of the storage class {storage_class!r}",),
        pods=tuple(seen.names.pod_of(claim.name) for claim in claims),
        approve_with=approve_with,
        is_approved=approved_with == approve_with,
        may_restart=approved_with == approve_with or (is_asked and (is_open or is_automatic)),
        may_repair=True,
        affects_scheduling=False,
        next_window=None if is_open or not is_asked else next_window_start(rules.windows, now),
    )


def _previous_template_summary(
    wish: DesiredTemplate, workload: ObservedStatefulSet, outdated: Sequence[ObservedPod]
) -> TemplateSummary | None:
    """Return the summary of the pod template being replaced, from which the cause of a restart is determined.

    The oldest outdated pod's summary is preferred to the StatefulSet's. During a rollout the StatefulSet already has
    the user's change, so an operator upgrade would look like the only cause, and could pause the rollout. Pods that
    have the StatefulSet's template are skipped: their summary may be stale after a spec change that needed no restart.
    """
    applied = read_template_summary(workload.template_summary)
    behind = [pod for pod in outdated if pod.template != workload.template_hash and not pod.terminating]
    for pod in sorted(behind, key=lambda pod: -pod.running_s):
        made = read_template_summary(pod.template_summary)
        if made is None or made.spec == wish.template_summary.spec:
            continue
        if applied is None or replace(made, spec=applied.spec) != applied:
            return made
    is_written = workload.template_hash == wish.hash
    return read_template_summary(outdated[0].template_summary) if is_written else applied


def describe_changes(before: TemplateSummary | None, after: TemplateSummary) -> tuple[str, ...]:
    """Return a readable list of the differences between two templates."""
    if before is None:
        return ("an earlier version of the operator created the pods, and did not describe their parts",)
    changes = []
    if before.image != after.image:
        changes.append(f"broker image {before.image} -> {after.image}")
    if before.resources != after.resources:
        changes.append("resources")
    changes += [f"config: {key}" for key in _changed_keys(before.settings, after.settings)]
    if before.scheduling != after.scheduling:
        changes.append("scheduling")
    if before.definitions != after.definitions:
        changes.append("definitions")
    if before.extras != after.extras:
        changes.append("pod template")
    return tuple(changes) or ("the operator's own part of the pod template",)


def _affects_scheduling(before: TemplateSummary | None, after: TemplateSummary) -> bool:
    return before is None or (before.resources, before.scheduling, before.extras) != (
        after.resources,
        after.scheduling,
        after.extras,
    )


def _changed_keys(before: Mapping[str, Any], after: Mapping[str, Any]) -> list[str]:
    old, new = dict(_flatten(before)), dict(_flatten(after))
    return sorted(key for key in old.keys() | new.keys() if old.get(key) != new.get(key))


def _flatten(settings: Mapping[str, Any]) -> Iterator[tuple[str, Any]]:
    for section, keys in settings.items():
        if isinstance(keys, Mapping):
            yield from ((f"{section}.{name}", value) for name, value in keys.items())
        else:
            yield section, keys


# --- windows ---
def is_in_window(windows: Iterable[Window], now: datetime) -> bool:
    """Return whether one of the windows is open."""
    return any(
        opening <= now < opening + timedelta(hours=window.hours)
        for window in windows
        for opening in _window_starts(window, now)
    )


def next_window_start(windows: Iterable[Window], now: datetime) -> datetime | None:
    """Return when the next window opens, in UTC, or None if there are none."""
    coming = [each for window in windows for each in _window_starts(window, now) if each > now]
    return min(coming, default=None)


def _window_starts(window: Window, now: datetime) -> Iterator[datetime]:
    """Yield the UTC start times of a maintenance window for the days around `now`."""
    zone = ZoneInfo(window.time_zone)
    start = time.fromisoformat(window.start)
    today = now.astimezone(zone).date()
    for days in range(-_DAYS_BACK, _DAYS_AHEAD + 1):
        day: date = today + timedelta(days=days)
        if not window.days or DAYS[day.weekday()] in window.days:
            yield datetime.combine(day, start, zone).astimezone(UTC)


def _rfc3339(moment: datetime) -> str:
    return moment.strftime("%Y-%m-%dT%H:%M:%SZ")
