"""A model of members whose certificates are replaced.

It has the Secret with its versions, kubelets that lag behind, members that load the mounted files, clients that follow
the published CAs late, and operators that act on old observations. Certificates are real, so signatures decide which
member accepts which.
"""

import base64
from dataclasses import dataclass, field
from functools import cache

from sybline_operator.tls.material import Ca, TlsKeyMaterial, key_material_from_secret_data
from sybline_operator.tls.replacement import MemberTls, MountedKeyMaterial, RotationPlan, plan_rotation
from tests.support.certificates import DAY_S, Authority

CLIENTS_FOLLOW_S = 100.0
# Until the kubelet has updated a pod's files, with or without a running container.
KUBELETS_LAG_S = 75.0
LOOK_S = CLIENTS_FOLLOW_S - KUBELETS_LAG_S


@cache
def authority(number: int) -> Authority:
    """Return one of a few CAs. The same number gives the same CA."""
    return Authority()


@cache
def material(ca: int, leaf: int = 0, others: tuple[int, ...] = (), ends_s: float = DAY_S) -> TlsKeyMaterial:
    """Return a certificate of a CA; `others`: CAs that the source names beside it."""
    pair = authority(ca).issue(ends_s=ends_s)
    bundle = b"".join(authority(number).pem for number in dict.fromkeys((ca, *others)))
    found = {"tls.crt": pair.certificate, "tls.key": pair.key, "ca.crt": bundle}
    return key_material_from_secret_data({key: base64.b64encode(value).decode() for key, value in found.items()})


ROOT = Authority()
BELOW = Authority(ROOT)
PAIRS = (BELOW.issue(), BELOW.issue())


def through(pair: int, *chain: Authority, trusting: tuple[Authority, ...]) -> TlsKeyMaterial:
    """Return a certificate of the CA below the root, with these intermediates and CAs beside it."""
    found = {
        "tls.crt": PAIRS[pair].certificate + b"".join(each.pem for each in chain),
        "tls.key": PAIRS[pair].key,
        "ca.crt": b"".join(each.pem for each in trusting),
    }
    return key_material_from_secret_data({key: base64.b64encode(value).decode() for key, value in found.items()})


@dataclass
class Member:
    """A pod; `loaded` is None while its program does not run."""

    mounted: TlsKeyMaterial
    loaded: TlsKeyMaterial | None = None
    answers: bool = True

    def seen(self) -> MemberTls:
        if self.loaded is None:
            return MemberTls(trouble="its pod does not run", is_gone=True)
        if not self.answers:
            return MemberTls(trouble="does not respond")
        trusted = frozenset(ca.mark for ca in self.loaded.authorities)
        return MemberTls(frozenset((self.loaded.leaf,)), trusted)


@dataclass(frozen=True)
class Look:
    """The facts that an operator read when a reconcile began."""

    version: int
    source: TlsKeyMaterial
    composed: MountedKeyMaterial | None
    members: dict[str, MemberTls]
    began_s: float = 0.0


@dataclass
class TlsWorld:
    """The model: the Secret, the files and certificates of each member, and the CAs that clients trust."""

    source: TlsKeyMaterial
    now_s: float = 0.0
    composed: MountedKeyMaterial | None = None
    version: int = 0
    written: list[tuple[float, TlsKeyMaterial]] = field(default_factory=list)  # since when, and the material
    members: dict[str, Member] = field(default_factory=dict)

    # --- the operator ---
    def look(self) -> Look:
        seen = {name: member.seen() for name, member in self.members.items()}
        return Look(self.version, self.source, self.composed, seen, self.now_s)

    def decide(self, look: Look) -> RotationPlan:
        return plan_rotation(
            look.source, look.composed, look.members, now_s=self.now_s, clients_follow_s=CLIENTS_FOLLOW_S
        )

    def act(self, look: Look) -> RotationPlan:
        """Decide by these facts and write the result, unless the Secret has changed since.

        A member that did not run then may run now. The operator uses the time at which the reconcile began, so a late
        one leaves out no member.
        """
        plan = self.decide(look)
        is_late = bool(plan.behind) and self.now_s - look.began_s > LOOK_S
        if plan.composed is not None and look.version == self.version and not is_late:
            self.written.append((self.now_s, plan.composed.material))
            self.composed = plan.composed
            self.version += 1
        self.check()
        return plan

    # --- events ---
    def start(self, name: str) -> None:
        """Let a pod start, or start again, with the present files."""
        if self.composed is not None:
            current = self.composed.material
            answers = self.members[name].answers if name in self.members else True
            self.members[name] = Member(current, current, answers)
        self.check()

    def resume(self, name: str) -> None:
        """Let a container start again in its pod, with the mounted files, which may be old."""
        member = self.members[name]
        if member.loaded is None and self.composed is not None:
            if not any(member.mounted is each for each in self.lately(KUBELETS_LAG_S)):
                member.mounted = self.composed.material
            member.loaded = member.mounted
        self.check()

    def mount(self, name: str) -> None:
        """Let the kubelet bring a pod's files up to date."""
        if name in self.members and self.composed is not None:
            self.members[name].mounted = self.composed.material

    def load(self, name: str) -> None:
        """Let a member load the mounted files."""
        member = self.members.get(name)
        if member is not None and member.loaded is not None:
            member.loaded = member.mounted
        self.check()

    def repair_pods(self) -> None:
        """Let all members run and answer, with the latest files."""
        for name, member in self.members.items():
            member.answers = True
            if member.loaded is None:
                self.start(name)
            self.mount(name)
            self.load(name)

    # --- what must always hold ---
    def check(self) -> None:
        """Check that any two members accept each other, and that every client that follows in time accepts them."""
        serving = {n: m.loaded for n, m in self.members.items() if m.loaded is not None}
        for name, shown in serving.items():
            for other, theirs in serving.items():
                assert accepts(theirs.authorities, shown), f"{other} refuses {name}"
            for trusted in self.in_clients_hands():
                assert accepts(trusted, shown), f"a client refuses {name}"

    def in_clients_hands(self) -> list[frozenset[Ca]]:
        """Return the CAs that clients may trust now: the published ones, and those of a while ago."""
        return [each.authorities for each in self.lately(CLIENTS_FOLLOW_S)]

    def lately(self, lag_s: float) -> list[TlsKeyMaterial]:
        """Return the current TLS material, and that of the given time ago."""
        ends = [since for since, _ in self.written[1:]] + [float("inf")]
        return [each for (_, each), end in zip(self.written, ends, strict=True) if end > self.now_s - lag_s]


@cache
def accepts(trusted: frozenset[Ca], shown: TlsKeyMaterial) -> bool:
    """Return whether a certificate comes from one of these CAs."""
    return bool(shown.with_trusted_cas(trusted).anchors)
