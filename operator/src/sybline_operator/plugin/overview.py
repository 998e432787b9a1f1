"""The output of `kubectl sybline CLUSTER status`: the resource's status, and the troubled queues of `sybline top`."""

import asyncio
from collections.abc import Iterator, Sequence
from datetime import UTC, datetime
from typing import TYPE_CHECKING, Final

from sybline.cli.connection import load_access_of
from sybline.cli.output import format_table
from sybline.cli.runner import silence_grpc
from sybline_operator import limits
from sybline_operator.json_object import Json
from sybline_operator.plugin.kubectl import Cluster, PluginError
from sybline_operator.plugin.tunnel import Tunnel

if TYPE_CHECKING:
    from sybline.cli.top.figures import ClusterStatistics

_QUEUES_MAX: Final = 10
# Conditions with these reasons say nothing that the other lines do not.
_ROUTINE: Final = frozenset(
    {"NotAsked", "NotNeeded", "Running", "Awake", "NoWarning", "Done", "AllFit", "Accepted", "NotStalled"}
)


def build_document(cluster: Cluster, tunnel: Tunnel) -> Json:
    """Return the overview for programs. Unknown queues are null, so that they do not pass for healthy ones."""
    names, status = cluster.names, cluster.status
    document = {"namespace": names.namespace, "name": names.cluster, "status": status, "stale": _is_stale(status)}
    try:
        figures = _measure_queues(cluster, tunnel)
    except PluginError as error:
        return {**document, "troubledQueues": None, "queuesError": str(error)}
    queues = [
        {
            "name": row["QUEUE"],
            "vhost": row.get("VHOST", figures.vhosts[0]),
            "trouble": [] if row["TROUBLE"] == "-" else row["TROUBLE"].split(", "),
            "heldBy": None if row.get("HELD BY", "-") == "-" else row["HELD BY"],
        }
        for row in _select_troubled(figures)
    ]
    return {**document, "troubledQueues": queues, "queuesError": None}


def describe_cluster(cluster: Cluster, tunnel: Tunnel) -> str:
    """Return the overview. Only its queues need a running member."""
    status, names = cluster.status, cluster.names
    if "phase" not in status:
        return f"{names.namespace}/{names.cluster} has no status yet: see whether an operator watches this namespace"
    members = [("MEMBER", "ROLE", "READY", "VERSION", "NODE", "TROUBLE"), *map(_member_row, status.get("members", ()))]
    sections = (
        [f"{names.namespace}/{names.cluster}: {status['phase']}", *_table(list(_facts(status)))],
        _table(members) if status.get("members") else ["no members"],
        _table([("CONDITION", "STATUS", "REASON", "MESSAGE"), *_condition_rows(status)]),
        _describe_queues(cluster, tunnel),
    )
    return "\n\n".join("\n".join(lines) for lines in sections)


def _is_stale(status: Json) -> bool:
    if "observedAt" not in status:
        return True
    age = datetime.now(UTC) - datetime.fromisoformat(status["observedAt"])  # noqa: TID251 - the user's own clock
    return age.total_seconds() > 2 * limits.STATUS_REFRESH_S


def _facts(status: Json) -> Iterator[tuple[str, str]]:
    if _is_stale(status):
        yield "warning", f"no operator has refreshed this status since {status['observedAt']}"
    yield "image", status.get("image", "")
    yield "tolerates", status.get("tolerates", {}).get("summary", "")
    tls, backup = status.get("tls", {}), status.get("backup", {}).get("lastSuccess")
    valid = f"{tls.get('mode')}, until {tls.get('notAfter')}; CA until {tls.get('caNotAfter')}"
    yield "certificates", valid if "notAfter" in tls else "none"
    yield "last backup", f"{backup['id']}, as of {backup['time']}" if backup else "none"
    if (restored := status.get("restoredFrom")) is not None:
        origin = restored.get("backup") or "no backup; it started empty"
        yield "restored from", "; ".join(filter(None, (origin, restored.get("warning"))))


def _condition_rows(status: Json) -> Iterator[tuple[str, ...]]:
    """Yield the conditions. One cause is the message of several, and is shown once."""
    shown = [status["phase"]]
    for each in status.get("conditions", ()):
        if each["reason"] in _ROUTINE and not each.get("message", "").startswith("waiting"):
            continue
        cause, _, step = each.get("message", "").partition(". Next step: ")
        text = "see above" if cause and any(cause in earlier for earlier in shown) else cause
        shown.append(cause)
        yield each["type"], each["status"], each["reason"], text + (step and f"; next step: {step}")


def _member_row(member: Json) -> tuple[str, ...]:
    alarms = (f"{each} alarm" for each in member.get("alarms", ()))
    lag = f"lags by {member['lagEntries']} entries" if member.get("lagEntries") else ""
    trouble = "; ".join(filter(None, (member.get("trouble"), lag, *alarms)))
    ready = "yes" if member.get("ready") else "no"
    return member["name"], member.get("role", ""), ready, member.get("version", ""), member.get("node", ""), trouble


def _measure_queues(cluster: Cluster, tunnel: Tunnel) -> "ClusterStatistics":
    if cluster.status.get("replicas") == 0:
        raise PluginError("no member runs")
    member = tunnel.open()
    silence_grpc()
    from sybline.cli.member_client import CommandFailed
    from sybline.cli.top.figures import ClusterPoller, measure

    async def poll() -> "ClusterStatistics":
        return await measure(ClusterPoller(load_access_of(member), ""))

    try:
        return asyncio.run(poll())
    except CommandFailed as error:
        raise PluginError(tunnel.failure or str(error)) from error


def _select_troubled(figures: "ClusterStatistics") -> list[dict[str, str]]:
    rows = (dict(zip(figures.queue_columns, row, strict=True)) for row in figures.queues)
    return [row for row in rows if row["TROUBLE"] != "-" or row.get("HELD BY", "-") != "-"]


def _describe_queues(cluster: Cluster, tunnel: Tunnel) -> list[str]:
    try:
        figures = _measure_queues(cluster, tunnel)
    except PluginError as error:
        return [f"the queues are not known: {error}"]
    rows = [tuple(row.values()) for row in _select_troubled(figures)]
    table = format_table([figures.queue_columns, *rows[:_QUEUES_MAX]]) if rows else []
    more = [f"and {len(rows) - _QUEUES_MAX} more"] if len(rows) > _QUEUES_MAX else []
    return [figures.headline, *table, *more]


def _table(rows: Sequence[tuple[str, ...]]) -> list[str]:
    widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
    return ["  ".join(map(str.ljust, row, widths)).rstrip() for row in rows]
