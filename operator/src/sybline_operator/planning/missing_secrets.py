"""Holds back steps that need missing Secrets, and explains how to restore them. Pure."""

from collections.abc import Sequence

from sybline.util.shell import format_command
from sybline_operator.names import RESET_ADMIN_ANNOTATION, Names
from sybline_operator.planning.decision import Plan
from sybline_operator.planning.observation import ObservedCluster
from sybline_operator.planning.reasons import Refusal
from sybline_operator.planning.steps import (
    BeginRecovery,
    PermitFounding,
    ReplaceDisk,
    RestartPod,
    SetReplicas,
    WriteTemplate,
)


def await_secrets(plan: Plan, missing: Sequence[str], seen: ObservedCluster, *, has_certificate: bool = True) -> Plan:
    """Return the plan, but hold back the first pods, restarts and recoveries while Secrets are missing.

    Pods cannot start without the Secrets, so a restarted member would stay down. Even a generated Secret can be
    missing: a quota may block it, and it is not regenerated once volumes exist, because members may use the old value.
    A quorum recovery waits before deleting the other members, because it could not finish without the Secrets.

    `has_certificate` is true if the pods' TLS Secret exists or TLS is off. Otherwise the TLSReady condition gives the
    reason.
    """
    bootstraps = not seen.claims and isinstance(plan.step, PermitFounding | SetReplicas)
    # Before the bootstrap no member is ready, and a pod may have to terminate so that its disk can be deleted.
    restarts = bool(seen.bootstrapped_uid) and isinstance(
        plan.step, RestartPod | ReplaceDisk | WriteTemplate | BeginRecovery
    )
    if missing and (bootstraps or restarts):
        return Plan(waiting="; ".join(missing), refusal=Refusal.SPEC_REFUSED)
    if isinstance(plan.step, PermitFounding | SetReplicas) and not has_certificate:
        return Plan(waiting="members need a certificate before they start")
    return plan


def describe_reset(names: Names) -> str:
    """Return the advice for a lost administrator's password."""
    command = format_command("kubectl", "annotate", "--overwrite", "syb", names.cluster, f"{RESET_ADMIN_ANNOTATION}=")
    command += "$(date +%s)"
    return f"reset the password with `{command}`"


def describe_lost_secret(name: str, seen: ObservedCluster) -> str:
    """Return the advice about a generated Secret that was deleted while members may use it."""
    text = (
        f"the Secret {name} is missing, and a new one would not match the members: restore it from a backup "
        "or from a pod that has it mounted"
    )
    if name == seen.names.admin_secret:
        return f"{text}, or {describe_reset(seen.names)}"
    running = [pod.name for pod in seen.pods if pod.running]
    # All members have the same peer secret. When the last running pod is deleted, no member uses the old one any more.
    if len(running) != 1:
        return f"{text}; or set spec.hibernate until all pods have stopped: then a new Secret is created"
    if seen.would_lose_needed_disk(running[0]):
        return text
    return f"{text}; or delete the pod {running[0]}, the only one that runs: then a new Secret is created"
