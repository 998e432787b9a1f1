"""Formats the results of `sybline members …` as human-readable text. It does no I/O."""

from collections.abc import Iterator
from typing import Final

from sybline.cli.output import format_bytes, format_duration, format_table
from sybline.util.shell import format_command
from sybline.v1 import admin_pb2 as admin

_ROLES: Final = {
    admin.MEMBER_ROLE_VOTER: "voter",
    admin.MEMBER_ROLE_LEARNER: "learner",
    admin.MEMBER_ROLE_UNSPECIFIED: "not a member",
}


def describe_member(member: admin.Member) -> str:
    """Format a member as `member ID (NAME)`."""
    name = f" ({member.name})" if member.name else ""
    return f"member {member.id}{name}"


def role_of(member: admin.Member) -> str:
    """Return the label for a member's role."""
    return _ROLES[member.role]


def format_membership(view: admin.Membership) -> str:
    """Return the output of `sybline members list`."""
    rows: list[tuple[str, ...]] = [("ID", "NAME", "ADDRESS", "ROLE", "LAG", "HEARTBEAT", "STATE")]
    rows += [_member_row(view, each) for each in view.members]
    warnings = [f"clocks differ: {view.clock_warning}"] if view.clock_warning else []
    alarms = [f"{describe_member(each.member)}: {resource} alarm" for each in view.members for resource in each.alarms]
    lines = [_format_cluster_summary(view), *format_table(rows), *alarms, *_describe_integrity(view), *warnings]
    return "\n".join(lines)


def _describe_integrity(view: admin.Membership) -> Iterator[str]:
    """Yield lines about each member's disk scrubbing, corruption and repairs.

    They are not table columns, because new columns would break scripts that parse the table.
    """
    reporting = [each for each in view.members if each.HasField("integrity")]
    if reporting:
        ages = (f"{format_duration(each.integrity.scrub_age_ms)} (member {each.member.id})" for each in reporting)
        yield f"scrub age: {', '.join(ages)}"
    for each in reporting:
        integrity = each.integrity
        totals = {"repairs": integrity.repairs, "state divergences": integrity.state_divergences}
        counted = [f"{name} since its start: {total:,}" for name, total in totals.items() if total]
        yield from (f"{describe_member(each.member)}: {text}" for text in (*integrity.warnings, *counted))


def _format_cluster_summary(view: admin.Membership) -> str:
    pending = "" if view.committed else " (not committed yet)"
    leader = f"leader {view.leader}" if view.leader else "no leader is known"
    source = "confirmed by a quorum" if view.confirmed else f"local view of member {view.observer}"
    line = f"configuration {view.configuration.version}{pending}, term {view.term}, {leader}, {source}"
    because = view.state_version_held_back_because
    return f"{line}, state version {view.state_version}{f' ({because})' if because else ''}"


def _member_row(view: admin.Membership, each: admin.MemberView) -> tuple[str, ...]:
    member = each.member
    lag = f"{each.lag_entries:,}" if each.HasField("lag_entries") else "-"
    heard = f"{each.heard_age_ms / 1000:.1f} s ago" if each.HasField("heard_age_ms") else "-"
    if each.leads:
        heard = "-"
    state = state_of(view, each)
    return (str(member.id), member.name or "-", member.address or "-", role_of(member), lag, heard, state)


def state_of(view: admin.Membership, each: admin.MemberView) -> str:
    """Return a member's state label, such as Leader or Catching up. Only the leader's view has follower details."""
    if each.unhealthy_because:
        return f"{'Leader, unhealthy' if each.leads else 'Unhealthy'}: {each.unhealthy_because}"
    if each.leads:
        return "Leader"
    if view.observer != view.leader:
        return "Connected" if each.connected else "Disconnected"
    if not each.connected:
        return "Disconnected"
    if not each.healthy:
        return "Unresponsive"
    return "Follower" if each.caught_up else "Catching up"


def format_status(status: admin.MemberStatusResponse) -> str:
    """Return the output of `sybline members status`."""
    member = status.member
    role = "removed from the cluster" if status.removed else role_of(member)
    raft = admin.RaftRole.Name(status.raft_role).removeprefix("RAFT_ROLE_").lower()
    rows = [
        ("member", f"{member.id}{f' ({member.name})' if member.name else ''}, {role}, {raft}"),
        ("address", member.address or "-"),
        ("cluster", f"{status.cluster_id}, {_format_uid(status.cluster_uid)}"),
        ("configuration", str(status.configuration_version)),
        ("ready", "yes" if status.ready else f"no: {status.not_ready_because}"),
        ("publishes", f"rejected: {because}" if (because := status.publishes_refused_because) else "accepted"),
        (
            "logins",
            f"rejected, cannot use Redis: {because}"
            if (because := status.session_store_unreachable_because)
            else "accepted",
        ),
        *(("token logins", f"cannot refresh the keys: {each}") for each in status.issuer_problems),
        ("settings", _format_reload_status(status)),
        ("version", status.version),
        ("gRPC engine", status.grpc_engine),
        ("term", f"{status.term}, {f'leader {status.leader}' if status.leader else 'no leader'}"),
        (
            "log",
            f"entries {status.first_index:,} to {status.last_index:,}, {format_bytes(status.log_bytes)}, "
            f"of these {format_bytes(status.log_live_bytes)} queued messages",
        ),
        ("committed", f"{status.commit_index:,}"),
        ("applied", f"{status.applied_index:,}"),
        ("disk", f"{format_bytes(status.disk_free_bytes)} free"),
        ("alarms", ", ".join(status.short_of) or "none"),
        ("certificates", "; ".join(map(_format_certificate_expiry, status.certificates)) or "none, TLS is off"),
    ]
    return "\n".join(format_table(rows))


def _format_reload_status(status: admin.MemberStatusResponse) -> str:
    if status.settings_refused_because:
        return f"unchanged, the file is invalid: {status.settings_refused_because}"
    parts = [f"restart for {', '.join(status.settings_pending)}"] if status.settings_pending else []
    return "; ".join((*parts, *status.settings_outweighed)) or "applied"


def _format_certificate_expiry(certificate: admin.MemberCertificate) -> str:
    expiry = f"expires in {format_duration(certificate.ends_in_ms)}" if certificate.ends_in_ms else "has expired"
    return f"for {certificate.usage} {expiry}{', renew it' if certificate.ends_soon else ''}"


def _format_uid(uid: int) -> str:
    return f"{uid:016x}" if uid else "not formed yet"


def format_stop_verdict(verdict: admin.MayStopResponse) -> str:
    """Return the output of `sybline members may-stop`."""
    answer = "yes" if verdict.allowed else "no"
    line = f"{answer}: {verdict.text}"
    if verdict.evidence.hand_over_to:
        line += "\n  " + format_command("sybline", "members", "transfer-leadership", verdict.evidence.hand_over_to)
    if not verdict.allowed and verdict.evidence.membership.members:
        line += "\n" + format_membership(verdict.evidence.membership)
    return line


def describe_change(configuration: admin.Configuration, member: admin.Member | None, asked: int) -> str:
    """Describe a member after a membership change. If `member` is None, report that the ID `asked` was removed."""
    now = f"(configuration {configuration.version})"
    if member is None:
        return f"member {asked} is removed {now}"
    where = f" at {member.address}" if member.address else ""
    return f"{describe_member(member)}{where} is a {role_of(member)} {now}"


def describe_forced_removal(verdict: admin.MayStopResponse, member: int) -> str:
    """Return the warning to show before a forced removal, based on the leader's view of the other members."""
    evidence = verdict.evidence
    fit = ", ".join(map(str, evidence.fit_without_it)) or "none"
    return (
        f"Without member {member}, the voters that are healthy and caught up are: {fit}. If they are "
        "not a quorum of the remaining voters, nothing can be written or changed until more return, and "
        f"what was acknowledged by member {member} and members that never return is lost. Its id can "
        "never be used again."
    )
