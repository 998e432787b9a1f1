"""While certificates are replaced, all members and all clients that follow the published CAs accept each other."""

from dataclasses import dataclass, replace

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from sybline_operator.planning.steps import CertificateStep
from sybline_operator.tls.material import TlsKeyMaterial
from sybline_operator.tls.replacement import TRUSTED_AUTHORITIES_MAX, MemberTls, MountedKeyMaterial
from tests.support.certificates import DAY_S
from tests.unit.operator.tls_world import BELOW, CLIENTS_FOLLOW_S, ROOT, Look, TlsWorld, material, through

NAMES = ("orders-0", "orders-1", "orders-2")
LOOKS_MAX = 40


def serving(source: TlsKeyMaterial) -> TlsWorld:
    """Return a world of three members that serve the certificate of the source."""
    world = TlsWorld(source)
    world.act(world.look())
    for name in NAMES:
        world.start(name)
    return world


def settle(world: TlsWorld) -> list[CertificateStep]:
    """Reconcile without faults until nothing is left to do, and return the steps."""
    acts: list[CertificateStep] = []
    for _ in range(LOOKS_MAX):
        world.repair_pods()
        plan = world.act(world.look())
        if plan.act is not None:
            acts.append(plan.act)
        elif plan.is_done:
            assert world.composed is not None
            assert world.composed.material.is_same(world.source)
            assert all(m.loaded is not None and m.loaded.is_same(world.source) for m in world.members.values())
            return acts
        world.now_s += CLIENTS_FOLLOW_S / 4
    raise AssertionError(f"still at it: {world.decide(world.look())}")


def test_first_certificate_is_issued_without_a_rotation() -> None:
    assert settle(TlsWorld(material(1))) == [CertificateStep.ISSUE]


def test_a_certificate_of_the_same_ca_is_replaced_at_once() -> None:
    world = serving(material(1))
    world.source = material(1, leaf=2)
    assert settle(world) == [CertificateStep.REPLACE]


def test_renewal_with_the_same_ca_does_not_wait_for_an_unresponsive_member() -> None:
    world = serving(material(1))
    world.members[NAMES[1]].answers = False
    world.source = material(1, leaf=2)
    assert world.decide(world.look()).act == CertificateStep.REPLACE


def test_changed_intermediate_ca_chain_is_rolled_out_to_members() -> None:
    """For instance, an intermediate was renewed. When the old one ended, all members would be refused."""
    world = serving(through(0, trusting=(ROOT, BELOW)))
    world.source = through(0, BELOW, trusting=(ROOT, BELOW))
    assert settle(world) == [CertificateStep.REPLACE]
    assert world.composed is not None
    assert world.composed.material.certificate == world.source.certificate


def test_certificate_without_a_chain_is_served_only_once_members_trust_its_intermediate_ca() -> None:
    world = serving(through(0, BELOW, trusting=(ROOT,)))
    world.source = through(1, trusting=(BELOW,))
    assert world.act(world.look()).act == CertificateStep.EXTEND
    assert "does not trust the new CA yet" in world.decide(world.look()).waiting
    assert settle(world) == [CertificateStep.REPLACE, CertificateStep.REDUCE]


def test_ca_rotation_trusts_the_new_ca_then_replaces_certificates_then_removes_the_old_ca() -> None:
    world = serving(material(1))
    world.source = material(2)
    assert settle(world) == [CertificateStep.EXTEND, CertificateStep.REPLACE, CertificateStep.REDUCE]


def test_no_certificate_of_a_ca_is_used_while_one_member_does_not_trust_it() -> None:
    world = serving(material(1))
    world.source = material(2)
    world.act(world.look())
    for name in NAMES[:2]:
        world.mount(name)
        world.load(name)
    world.now_s += 10 * CLIENTS_FOLLOW_S
    plan = world.decide(world.look())
    assert plan.act is None
    assert plan.behind == {NAMES[2]: "does not trust the new CA yet"}


def test_unresponsive_member_blocks_ca_rotation_and_is_reported() -> None:
    world = serving(material(1))
    world.source = material(2)
    world.act(world.look())
    world.repair_pods()
    world.members[NAMES[1]].answers = False
    world.now_s += 10 * CLIENTS_FOLLOW_S
    plan = world.decide(world.look())
    assert plan.act is None
    assert f"{NAMES[1]} (does not respond)" in plan.waiting


def test_stopped_pod_does_not_block_ca_rotation() -> None:
    world = serving(material(1))
    world.members[NAMES[1]].loaded = None
    world.source = material(2)
    acts = []
    for _ in range(LOOKS_MAX):
        for name in (NAMES[0], NAMES[2]):
            world.mount(name)
            world.load(name)
        plan = world.act(world.look())
        acts.append((plan.act, dict(plan.behind)))
        world.now_s += CLIENTS_FOLLOW_S / 4
    left_out = {NAMES[1]: "its pod does not run"}
    assert [each for each in acts if each[0] is not None] == [
        (CertificateStep.EXTEND, {}),
        (CertificateStep.REPLACE, left_out),
        (CertificateStep.REDUCE, left_out),
    ]
    assert plan.is_done
    world.start(NAMES[1])
    assert world.decide(world.look()).is_done


def test_old_ca_stays_until_a_restarting_container_has_the_new_certificate() -> None:
    world = serving(material(1))
    world.source = material(2)
    world.act(world.look())
    world.repair_pods()
    world.now_s += CLIENTS_FOLLOW_S
    world.members[NAMES[1]].loaded = None
    assert world.act(world.look()).act == CertificateStep.REPLACE
    for name in (NAMES[0], NAMES[2]):
        world.mount(name)
        world.load(name)
    assert world.act(world.look()).act is None
    world.resume(NAMES[1])
    assert world.decide(world.look()).behind == {NAMES[1]: "presents another certificate"}


def waiting_for(*silent: str, had_s: float, left_s: float) -> TlsWorld:
    """Return a world whose CA rotation has been waiting since the given time before certificate expiry."""
    world = serving(material(1))
    ends_s = world.source.leaf.not_after_s
    world.source = material(2, ends_s=2 * DAY_S)
    world.now_s = ends_s - had_s
    assert world.act(world.look()).act == CertificateStep.EXTEND
    world.repair_pods()
    for name in silent:
        world.members[name].answers = False
    world.now_s = ends_s - left_s
    return world


@pytest.mark.parametrize(
    ("had_s", "patient_s", "ending_s"),
    [(30 * DAY_S, 11 * DAY_S, 9 * DAY_S), (3600.0, 1900.0, 1700.0), (300.0, 160.0, 140.0)],
)
def test_ca_rotation_near_certificate_expiry_needs_only_a_quorum_and_reports_the_unresponsive_member(
    had_s: float, patient_s: float, ending_s: float
) -> None:
    world = waiting_for(NAMES[1], had_s=had_s, left_s=patient_s)
    assert world.decide(world.look()).act is None
    world = waiting_for(NAMES[1], had_s=had_s, left_s=ending_s)
    plan = world.decide(world.look())
    assert plan.act == CertificateStep.REPLACE
    assert plan.behind == {NAMES[1]: "does not respond"}


def test_ca_rotation_waits_for_a_quorum_of_voters_even_near_certificate_expiry() -> None:
    world = waiting_for(*NAMES[1:], had_s=3600.0, left_s=60.0)
    look = world.look()
    learner = replace(look.members[NAMES[0]], votes=False)
    look.members.update({"orders-3": learner, "orders-4": learner})
    plan = world.decide(look)
    assert plan.act is None
    assert plan.behind.keys() == set(NAMES[1:])


def test_clients_get_a_grace_period_before_a_new_ca_is_used() -> None:
    world = serving(material(1))
    world.source = material(2)
    world.act(world.look())
    world.repair_pods()
    assert "clients" in world.decide(world.look()).waiting
    world.now_s += CLIENTS_FOLLOW_S
    assert world.decide(world.look()).act == CertificateStep.REPLACE


def test_old_ca_stays_while_any_member_serves_its_certificate() -> None:
    world = serving(material(1))
    world.source = material(2)
    world.act(world.look())
    world.repair_pods()
    world.now_s += CLIENTS_FOLLOW_S
    assert world.act(world.look()).act == CertificateStep.REPLACE
    for name in NAMES[:2]:
        world.mount(name)
        world.load(name)
    assert world.decide(world.look()).behind == {NAMES[2]: "presents another certificate"}


def test_cas_added_to_or_removed_from_the_source_bundle_are_propagated_to_members() -> None:
    world = serving(material(1))
    first = world.source
    world.source = first.with_trusted_cas(material(1, others=(2,)).authorities)
    assert settle(world) == [CertificateStep.EXTEND]
    world.source = first
    assert settle(world) == [CertificateStep.REDUCE]


def test_rotation_converges_if_the_source_certificate_changes_in_any_phase() -> None:
    world = serving(material(1))
    for ca in (2, 3, 1):
        world.source = material(ca, leaf=ca)
        world.act(world.look())
        world.repair_pods()
    assert settle(world)[-1] == CertificateStep.REDUCE


@pytest.mark.parametrize("is_expired", [True, False])
def test_new_certificate_is_served_before_its_ca_is_trusted_only_if_the_current_certificate_has_expired(
    is_expired: bool,
) -> None:
    world = serving(material(1))
    assert world.composed is not None
    world.source = material(2)
    world.now_s = world.composed.material.leaf.not_after_s + (1.0 if is_expired else -1.0)
    assert world.decide(world.look()).act == (CertificateStep.REPLACE if is_expired else CertificateStep.EXTEND)


def test_number_of_trusted_cas_is_bounded() -> None:
    world = serving(material(1))
    assert world.composed is not None
    many = material(1, others=tuple(range(2, TRUSTED_AUTHORITIES_MAX + 1)))
    current = world.composed.material.with_trusted_cas(many.authorities)
    world.composed = MountedKeyMaterial(current, 0.0)
    world.source = material(TRUSTED_AUTHORITIES_MAX + 1)
    plan = world.decide(world.look())
    assert plan.act is None
    assert f"{TRUSTED_AUTHORITIES_MAX + 1} CAs" in plan.waiting


def test_expired_cas_are_removed_from_a_full_trust_bundle() -> None:
    """This happens with short-lived self-signed certificates while one member is away."""
    world = serving(material(1))
    assert world.composed is not None
    current = world.composed.material
    many = material(1, others=tuple(range(2, TRUSTED_AUTHORITIES_MAX + 1))).authorities
    ended = {replace(ca, mark=replace(ca.mark, not_after_s=0)) for ca in many - current.authorities}
    world.composed = MountedKeyMaterial(current.with_trusted_cas(current.authorities | ended), 0.0)
    world.source = material(TRUSTED_AUTHORITIES_MAX + 1)
    plan = world.decide(world.look())
    assert plan.act == CertificateStep.EXTEND
    assert plan.composed is not None
    assert plan.composed.material.authorities == current.authorities | world.source.authorities


def test_certificates_with_equal_serials_are_distinguished_by_expiry() -> None:
    world = serving(material(1))
    shown = world.source.leaf
    other = type(shown)(shown.serial, shown.not_after_s + 1)
    trusted = frozenset(ca.mark for ca in world.source.authorities)
    look = Look(world.version, world.source, world.composed, {NAMES[0]: MemberTls(frozenset((other,)), trusted)})
    assert not world.decide(look).is_done


@dataclass(frozen=True)
class Happening:
    """One event, and the member that it concerns, if there is one."""

    what: str
    name: str
    number: int


HAPPENINGS = st.lists(
    st.builds(
        Happening,
        what=st.sampled_from(
            # Mostly events that make progress. Otherwise few runs would reach the last phase.
            ["reconcile"] * 6
            + ["heal"] * 2
            + ["later"] * 2
            + ["sync"] * 3
            + ["source"] * 2
            + ["look", "act", "act", "mount", "load", "start", "stop", "resume", "hide", "show"]
        ),
        name=st.sampled_from(NAMES),
        number=st.integers(0, 5),
    ),
    max_size=120,
)
SOURCES = (
    material(1),
    material(1, leaf=2),
    material(2),
    material(3, others=(2,)),
    material(2, leaf=4),
    material(1, others=(3,)),
)


@pytest.mark.slow
@settings(max_examples=200, deadline=None)
@given(happenings=HAPPENINGS)
def test_any_rotation_keeps_mutual_trust_and_terminates(happenings: list[Happening]) -> None:
    world = serving(SOURCES[0])
    looks: list[Look] = [world.look()]
    for each in happenings:
        _happen(world, looks, each)
        world.check()
    settle(world)


def _happen(world: TlsWorld, looks: list[Look], each: Happening) -> None:
    """Apply an event. Operators may act on stale observations, in any order."""
    match each.what:
        case "reconcile":
            world.act(world.look())
        case "sync":
            world.mount(each.name)
            world.load(each.name)
        case "look":
            looks.append(world.look())
        case "act":
            world.act(looks[-1 - each.number % len(looks)])
        case "mount":
            world.mount(each.name)
        case "load":
            world.load(each.name)
        case "start":
            world.start(each.name)
        case "resume":
            world.resume(each.name)
        case "stop":
            world.members[each.name].loaded = None
        case "hide" | "show":
            world.members[each.name].answers = each.what == "show"
        case "later":
            world.now_s += CLIENTS_FOLLOW_S / (1 + each.number)
        case "source":
            world.source = SOURCES[each.number]
        case "heal":
            world.repair_pods()
