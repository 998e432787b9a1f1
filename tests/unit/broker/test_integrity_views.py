"""A member's report of damage reaches the command line, the console and the status of the resource."""

from dataclasses import replace

import pytest

from sybline.api.admin.member_views import membership_to_proto
from sybline.cli.commands.member_tables import format_membership
from sybline.console.members import _member_to_json
from sybline.membership.configuration import MemberInfo, first_configuration
from sybline.membership.integrity import Integrity
from sybline.replication.interface import Membership, MemberView
from sybline.v1 import admin_pb2 as admin
from sybline_operator.cluster.broker_admin import _parse_membership
from sybline_operator.planning.troubles import list_cluster_problems
from sybline_operator.status import member_rows
from tests.support.observed_clusters import well

DAMAGED = Integrity(damaged_files=2, repairs=3, scrub_age_s=7_200.0)


def listed(integrity: Integrity | None) -> admin.Membership:
    info = MemberInfo(1, "orders-0", "", voter=True)
    members = (MemberView(info, 9, 0, 0.0, True, integrity=integrity),)
    view = Membership(first_configuration([info], 1), True, 1, 1, 1, False, 0.0, members)
    return membership_to_proto(view, 1.0, is_confirmed=True)


def test_member_list_shows_scrub_age_damage_and_repairs() -> None:
    assert format_membership(listed(DAMAGED)).splitlines()[3:] == [
        "scrub age: 2 h (member 1)",
        "member 1 (orders-0): damaged files that wait for their repair: 2",
        "member 1 (orders-0): repairs since its start: 3",
    ]


def test_member_list_shows_resource_alarms() -> None:
    info = MemberInfo(1, "orders-0", "", voter=True)
    members = (MemberView(info, 9, 0, 0.0, True, alarms=("disk", "memory")),)
    view = Membership(first_configuration([info], 1), True, 1, 1, 1, False, 0.0, members)
    assert format_membership(membership_to_proto(view, 1.0, is_confirmed=True)).splitlines()[3:] == [
        "member 1 (orders-0): disk alarm",
        "member 1 (orders-0): memory alarm",
    ]


def test_console_member_card_shows_an_integrity_alarm() -> None:
    card = _member_to_json(listed(DAMAGED).members[0], None, admin.MayStopResponse())
    assert card["alarms"] == ["Damaged files that wait for their repair: 2"]
    assert (card["integrity"]["repairs"], card["integrity"]["scrub_age_s"]) == (3, 7_200)


@pytest.mark.parametrize(
    ("integrity", "reasons"),
    [
        (None, []),
        (Integrity(repairs=1, state_divergences=1), []),
        (DAMAGED, ["DataDamaged"]),
        (Integrity(damaged_files=1, lost_messages=5), ["MessagesLost"]),
        (Integrity(state_disputed=True), ["StateDisputed"]),
    ],
)
def test_damaged_member_is_reported_as_a_cluster_problem_until_repaired(
    integrity: Integrity | None, reasons: list[str]
) -> None:
    seen = replace(well(1), membership=_parse_membership(listed(integrity)))
    assert [each.reason for each in list_cluster_problems(seen, 1)] == reasons
    assert member_rows(seen)[0].get("integrity", {}).get("repairs") == (integrity and integrity.repairs)
