"""Plans the online rotation of certificates and CAs, one step at a time. Pure.

During a replacement, any two members can verify each other. Clients that use the published CAs can verify every member.
Four rules ensure this:

- Every member trusts a CA before any member uses a certificate issued by it.
- Clients get time to trust the CA, too.
- A CA stays trusted as long as a member may still serve a certificate issued by it.
- A CA is dropped when every member serves another CA's certificate. An expired CA is dropped when another is added.

So each step may be repeated or interrupted, and the source may change its material at any time.

The plan waits for all running members; a stopped one will start with the current files anyway. If the current
certificate is about to expire, a quorum of members is enough, because after expiry no new connection would succeed.
"""

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from typing import Final

from sybline_operator import limits
from sybline_operator.planning.steps import CertificateStep
from sybline_operator.tls.material import CertificateId, TlsKeyMaterial

TRUSTED_AUTHORITIES_MAX: Final = 16  # Members report no more than this in their metrics.


@dataclass(frozen=True, slots=True)
class MountedKeyMaterial:
    """The TLS material in the Secret that member pods mount, and when its CAs last changed."""

    material: TlsKeyMaterial
    trusted_since_s: float  # when the latest CA was added, or came into use


@dataclass(frozen=True, slots=True)
class MemberTls:
    """The certificates that a member serves, and the CAs that it trusts, as the operator saw them."""

    shown: frozenset[CertificateId] = frozenset()  # The certificates presented to clients and peers.
    trusted: frozenset[CertificateId] = frozenset()  # The CAs trusted for both.
    trouble: str = ""  # Why the probe failed, if it did.
    is_gone: bool = False  # its pod does not run, and will start with the current material
    votes: bool = True


@dataclass(frozen=True, slots=True)
class RotationPlan:
    """The next rotation step, or the reason to wait. Both are empty when the rotation is complete."""

    act: CertificateStep | None = None
    composed: MountedKeyMaterial | None = None  # the material to write with `act`
    waiting: str = ""
    behind: Mapping[str, str] = field(default_factory=dict)  # Why each member is behind; with `act`, those skipped.

    @property
    def is_done(self) -> bool:
        return self.act is None and not self.waiting


def plan_rotation(
    source: TlsKeyMaterial,
    composed: MountedKeyMaterial | None,
    members: Mapping[str, MemberTls],
    *,
    now_s: float,
    clients_follow_s: float,
) -> RotationPlan:
    """Return the next step in rotating to `source`. `members` includes every running or starting member."""
    if composed is None:
        return RotationPlan(CertificateStep.ISSUE, MountedKeyMaterial(source, now_s))
    current = composed.material
    missing = source.authorities - current.authorities
    if current.certificate == source.certificate:  # with its intermediates
        if missing:
            return _plan_trusting_new_cas(source, composed, now_s)
        return _finish_rotation(source, composed, members, now_s - clients_follow_s)
    # The certificate has expired and no client accepts it, so replacing it at once breaks nothing.
    if not _is_still_valid(current, now_s):
        both = source.with_trusted_cas(source.authorities | current.authorities)
        return RotationPlan(CertificateStep.REPLACE, MountedKeyMaterial(both, now_s))
    if missing:
        return _plan_trusting_new_cas(source, composed, now_s)
    renewed = source.with_trusted_cas(current.authorities)
    # Every client that trusts the current certificate also trusts this one.
    if current.anchors <= renewed.anchors:
        return RotationPlan(CertificateStep.REPLACE, MountedKeyMaterial(renewed, composed.trusted_since_s))
    return _switch_ca(source, composed, members, now_s=now_s, early_s=now_s - clients_follow_s)


def _is_still_valid(material: TlsKeyMaterial, now_s: float) -> bool:
    """Return whether members and clients still accept the certificate."""
    return now_s < _expires_s(material)


def _expires_s(material: TlsKeyMaterial) -> float:
    last_ca_s = max((ca.mark.not_after_s for ca in material.anchors), default=0)
    return min(material.leaf.not_after_s, last_ca_s)


def _plan_trusting_new_cas(source: TlsKeyMaterial, composed: MountedKeyMaterial, now_s: float) -> RotationPlan:
    current = composed.material
    # Expired CAs are useless. Other CAs may stay for long, while a member does not respond.
    kept = {ca for ca in current.authorities if now_s < ca.mark.not_after_s}
    trusted = source.authorities | kept
    if len(trusted) > TRUSTED_AUTHORITIES_MAX:
        return RotationPlan(
            waiting=f"until an earlier replacement ends: otherwise members would trust {len(trusted)} CAs, and the "
            f"limit is {TRUSTED_AUTHORITIES_MAX}"
        )
    return RotationPlan(CertificateStep.EXTEND, MountedKeyMaterial(current.with_trusted_cas(trusted), now_s))


def _switch_ca(
    source: TlsKeyMaterial,
    composed: MountedKeyMaterial,
    members: Mapping[str, MemberTls],
    *,
    now_s: float,
    early_s: float,
) -> RotationPlan:
    """Wait until members and clients trust the new CA, then use its certificate."""
    wanted = frozenset(ca.mark for ca in source.anchors)
    behind = _outdated_members(members, lambda seen: wanted <= seen.trusted, "does not trust the new CA yet")
    awaited = _members_to_await(members, behind)
    if awaited and not (_expires_soon(composed, now_s) and _has_quorum(members, behind)):
        return _wait_for_members("every member trusts the new CA", awaited)
    if composed.trusted_since_s > early_s:
        return RotationPlan(waiting="until clients had time to trust the new CA")
    replaced = source.with_trusted_cas(composed.material.authorities)
    return RotationPlan(CertificateStep.REPLACE, MountedKeyMaterial(replaced, now_s), behind=behind)


def _expires_soon(composed: MountedKeyMaterial, now_s: float) -> bool:
    """Return whether the certificate expires within TLS_EXPIRING_S.

    For short-lived certificates, the threshold is capped at half the time from the last CA bundle change to the expiry.
    """
    ends_s = _expires_s(composed.material)
    return ends_s - now_s <= min(limits.TLS_EXPIRING_S, (ends_s - composed.trusted_since_s) / 2)


def _has_quorum(members: Mapping[str, MemberTls], behind: Mapping[str, str]) -> bool:
    """Return whether a majority of the voters is up to date, that is, not listed in `behind`."""
    voters = {name for name, seen in members.items() if seen.votes}
    return 2 * len(voters - behind.keys()) > len(voters)


def _finish_rotation(
    source: TlsKeyMaterial, composed: MountedKeyMaterial, members: Mapping[str, MemberTls], early_s: float
) -> RotationPlan:
    """Wait until all members serve the certificate, drop the other CAs, and wait until all members dropped them."""
    shown = frozenset((source.leaf,))
    behind = _outdated_members(members, lambda seen: seen.shown == shown, "presents another certificate")
    if awaited := _members_to_await(members, behind):
        return _wait_for_members("every member serves the certificate", awaited)
    if composed.material.authorities != source.authorities:
        if behind and composed.trusted_since_s > early_s:
            # A container that starts in an existing pod may still find the files from before.
            return RotationPlan(waiting="until containers that start find the new certificate")
        return RotationPlan(CertificateStep.REDUCE, MountedKeyMaterial(source, composed.trusted_since_s), behind=behind)
    wanted = frozenset(ca.mark for ca in source.authorities)
    behind = _outdated_members(members, lambda seen: seen.trusted == wanted, "trusts other CAs, too")
    awaited = _members_to_await(members, behind)
    return _wait_for_members("every member trusts only these CAs", awaited) if awaited else RotationPlan()


def _outdated_members(
    members: Mapping[str, MemberTls], is_there: Callable[[MemberTls], bool], otherwise: str
) -> dict[str, str]:
    return {
        name: seen.trouble or otherwise for name, seen in sorted(members.items()) if seen.trouble or not is_there(seen)
    }


def _members_to_await(members: Mapping[str, MemberTls], behind: Mapping[str, str]) -> dict[str, str]:
    """Return the outdated members that may be running."""
    return {name: why for name, why in behind.items() if not members[name].is_gone}


def _wait_for_members(until: str, behind: Mapping[str, str]) -> RotationPlan:
    named = ", ".join(f"{name} ({why})" for name, why in behind.items())
    return RotationPlan(waiting=f"until {until}: {named}", behind=behind)
