"""Clusters as the operator's planner observes them."""

from dataclasses import replace
from datetime import UTC, datetime

from sybline_operator.manifests import workload
from sybline_operator.manifests.common import Wanted
from sybline_operator.manifests.configuration import settings_requiring_restart
from sybline_operator.manifests.template_summary import summarise_template
from sybline_operator.planning.observation import (
    ObservedClaim,
    ObservedCluster,
    ObservedMember,
    ObservedMembership,
    ObservedPod,
    ObservedStatefulSet,
)
from sybline_operator.planning.restarts import DesiredTemplate
from tests.unit.operator import desired
from tests.unit.operator.world import NAMES, own_status


def members(
    voters: int, *, learners: int = 0, down: int = 0, lagging: int = 0, committed: bool = True
) -> ObservedCluster:
    """A cluster whose last voters are down. The ones before them lag, although their pods are ready."""
    rows, pods = [], []
    for ordinal in range(voters + learners):
        is_voter = ordinal < voters
        is_down = voters - down <= ordinal < voters
        lags = voters - down - lagging <= ordinal < voters - down
        name = NAMES.pod(ordinal)
        rows.append(
            ObservedMember(
                ordinal + 1,
                name,
                NAMES.peer_address(name),
                is_voter,
                ordinal == 0,
                not is_down,
                not is_down,
                not (is_down or lags),
                0,
            )
        )
        pods.append(
            ObservedPod(name, ordinal, name, "10.0.0.1", f"node{ordinal + 1}", not is_down, False, not is_down, "a")
        )
    return ObservedCluster(NAMES, None, tuple(pods), ObservedMembership(1, 77, committed, 1, tuple(rows)))


NOON = datetime(2026, 11, 25, 12, tzinfo=UTC)  # a Wednesday


def wish(wanted: Wanted) -> DesiredTemplate:
    template = workload.pod_template(wanted)
    return DesiredTemplate(
        workload.template_hash(template), summarise_template(wanted, settings_requiring_restart(wanted))
    )


def running(*pods: Wanted, template: Wanted | None = None) -> ObservedCluster:
    """Return three pods built from `pods`, repeating the last. The applied template defaults to the first."""
    in_force = wish(template or pods[0])
    made = [wish(pods[min(ordinal, len(pods) - 1)]) for ordinal in range(3)]
    return ObservedCluster(
        desired.NAMES,
        ObservedStatefulSet(3, {}, in_force.hash, "1Gi", template_summary=in_force.template_summary.annotation()),
        tuple(
            ObservedPod(
                desired.NAMES.pod(o),
                o,
                str(o),
                "10.0.0.1",
                "n",
                True,
                False,
                True,
                each.hash,
                template_summary=each.template_summary.annotation(),
            )
            for o, each in enumerate(made)
        ),
        bootstrapped_uid=77,
    )


def well(voters: int = 3) -> ObservedCluster:
    """Return a healthy cluster in which each member reports its status."""
    seen = members(voters)
    names = [NAMES.pod(ordinal) for ordinal in range(voters)]
    return replace(
        seen,
        statuses={name: own_status(at + 1) for at, name in enumerate(names)},
        claims={NAMES.claim_of(name): claim(name, f"claim-{name}") for name in names},
    )


def claim(name: str, uid: str) -> ObservedClaim:
    return ObservedClaim(NAMES.claim_of(name), uid, 1, 1, True, node="node3")
