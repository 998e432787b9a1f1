"""The handshake of two members, before the first message. No I/O.

Both sides send HELLO, then both send a PROOF, the dialer first. Each then checks admission and sends WELCOME, or
REFUSED with a reason. If there is a cluster secret, a proof is an HMAC-SHA256 over both hellos. These contain a fresh
nonce each, and the member's claimed identity. Without a secret, a proof is empty. The dialled side sends its proof
only after it has checked the dialer's, and a rejection reason is trusted only after authentication.

    dialer                          acceptor
    HELLO                  ->
                           <-       HELLO, or REFUSED
    PROOF, or REFUSED      ->
                           <-       PROOF and WELCOME or REFUSED; or REFUSED
    WELCOME, or REFUSED    ->

A probe is a shortened handshake that only identifies the member at an address. It ends with the acceptor's proof.
"""

import hashlib
import hmac
import struct
from collections.abc import Callable
from dataclasses import dataclass
from enum import IntEnum

from sybline import limits
from sybline.membership.admission import Introduction, Rejection, RejectionKind
from sybline.storage.identity import Identity

MAGIC = 0x53594252
PROTOCOL_VERSION = 1
NONCE_BYTES = 32
HANDSHAKE_FRAME_BYTES_MAX = 1_024
REASON_BYTES_MAX = 300
# magic, protocol, flags, cluster, group, member, cluster uid, configuration version, nonce; then the name
_HELLO = struct.Struct(f"<IHB16sIQQQ{NONCE_BYTES}s")
_HAS_SECRET, _IS_BLANK, _IS_PROBE = 1, 2, 4
# The other five bits of the flags are the newest state version that the sender supports, minus 1. More than 32
# versions need another protocol version.
_KNOWN_VERSION_SHIFT, _KNOWN_VERSION_MAX = 3, 32
_PROOF_CONTEXT = b"sybline peer 1 "

Judge = Callable[[Introduction], Rejection | None]
Frames = list[tuple["HandshakeKind", bytes]]


class HandshakeKind(IntEnum):
    """The kinds of frames in a handshake."""

    HELLO = 1
    PROOF = 2
    REFUSED = 3
    WELCOME = 4


class HandshakeRejected(Exception):
    """One of the two sides rejects the connection. `frames` are still sent to the other side."""

    def __init__(self, reason: str, frames: Frames | None = None) -> None:
        super().__init__(reason)
        self.frames: Frames = [] if frames is None else frames


class RejectedByPeer(HandshakeRejected):
    """The other side authenticated itself, and then rejected this member."""

    def __init__(self, member: int, rejection: Rejection) -> None:
        super().__init__(f"refused by member {member}: {rejection.text}")
        self.member = member
        self.rejection = rejection


@dataclass(frozen=True, slots=True)
class HandshakeParameters:
    """The parameters of one side of a handshake."""

    identity: Identity
    introduction: Introduction
    secret: bytes  # empty if the cluster has no secret
    judge: Judge
    nonce: bytes


class Handshake:
    """One side of one handshake."""

    def __init__(
        self, side: HandshakeParameters, *, dials: bool, expected: int | None = None, is_probe: bool = False
    ) -> None:
        """`expected` is the id that the peer must have, or None to accept any.

        With `is_probe`, the handshake only identifies the peer and then ends.
        """
        self._side = side
        self._expected = expected
        self._is_probe = is_probe
        self._hello = self._build_hello()
        self._other_hello = b""
        self._other_is_probe = False
        self._is_authenticated = False  # whether the other side is authenticated
        self._has_admitted = False
        self.is_dialer = dials
        self.other: Introduction | None = None  # as announced in its hello
        self.is_done = False

    @property
    def peer(self) -> int | None:
        """Return the member at the other end, as announced in its hello."""
        return None if self.other is None else self.other.member

    def first_frames(self) -> Frames:
        """Return the frames to send when the connection is open."""
        return [(HandshakeKind.HELLO, self._hello)] if self.is_dialer else []

    def on_frame(self, kind: int, body: bytes) -> Frames:
        """Handle a frame and return the frames to send. Check `is_done` afterwards.

        Raises:
            HandshakeRejected: the connection must be closed.
        """
        if kind == HandshakeKind.REFUSED:
            raise self._peer_rejection(body)
        if kind == HandshakeKind.HELLO and not self._other_hello:
            self._check_hello(body)
            if self.is_dialer:
                return [(HandshakeKind.PROOF, self._compute_proof(self._hello, body))]
            return [(HandshakeKind.HELLO, self._hello)]
        if kind == HandshakeKind.PROOF and self._other_hello and not self._is_authenticated:
            return self._check_proof(body)
        if kind == HandshakeKind.WELCOME and self._has_admitted and not body:
            self.is_done = True
            return []
        raise HandshakeRejected(f"unexpected frame {kind} during the handshake", _rejection_frame("unexpected frame"))

    def _peer_rejection(self, body: bytes) -> HandshakeRejected:
        kind, text = body[:1], _printable(body[1:])
        if self._is_authenticated and self.other is not None and kind in _KINDS:
            return RejectedByPeer(self.other.member, Rejection(_KINDS[kind], text))
        return HandshakeRejected(f"refused by the other side: {text}")

    # --- hello ---
    def _build_hello(self) -> bytes:
        identity, own = self._side.identity, self._side.introduction
        flags = _HAS_SECRET if self._side.secret else 0
        flags |= (_IS_BLANK if own.is_blank else 0) | (_IS_PROBE if self._is_probe else 0)
        flags |= (min(own.known_state_version, _KNOWN_VERSION_MAX) - 1) << _KNOWN_VERSION_SHIFT
        return (
            _HELLO.pack(
                MAGIC,
                PROTOCOL_VERSION,
                flags,
                identity.cluster_hash,
                identity.group,
                own.member,
                own.cluster_uid,
                own.version,
                self._side.nonce,
            )
            + own.name.encode()[: limits.HOST_CHARACTERS_MAX]
        )

    def _check_hello(self, body: bytes) -> None:
        if len(body) < _HELLO.size:
            raise HandshakeRejected("the peer is not a member of a Sybline cluster: its hello frame is too short")
        magic, version, flags, cluster, group, member, uid, configuration, _ = _HELLO.unpack_from(body)
        if magic != MAGIC:
            raise HandshakeRejected("the peer is not a member of a Sybline cluster: wrong magic number")
        reason = self._describe_hello_mismatch(version, flags, cluster, group, member)
        if reason:
            raise HandshakeRejected(reason, _rejection_frame(reason))
        self._other_hello = body
        self._other_is_probe = bool(flags & _IS_PROBE)
        name = _printable(body[_HELLO.size :])
        known_version = (flags >> _KNOWN_VERSION_SHIFT) + 1
        self.other = Introduction(member, name, uid, configuration, bool(flags & _IS_BLANK), known_version)

    def _describe_hello_mismatch(self, version: int, flags: int, cluster: bytes, group: int, member: int) -> str:
        """Return why the other side's hello does not match this member, or "" if it matches."""
        own = self._side.identity
        if version != PROTOCOL_VERSION:
            return f"protocol version {version}, but this member has {PROTOCOL_VERSION}"
        if cluster != own.cluster_hash:
            return "another cluster id"
        if group != own.group:
            return f"group {group}, but this member has {own.group}"
        is_probe = self._is_probe or flags & _IS_PROBE  # a probe may come from a member with any id
        if not member or (member == own.member and not is_probe):
            return f"member {member} cannot talk to member {own.member}"
        if self._expected not in (None, member):
            return f"member {member} answers at the address of {self._expected}"
        if bool(flags & _HAS_SECRET) != bool(self._side.secret):
            return "one side has a cluster secret and the other has none"
        return ""

    # --- authentication and admission ---
    def _check_proof(self, body: bytes) -> Frames:
        if not hmac.compare_digest(body, self._compute_proof(self._other_hello, self._hello)):
            reason = "the cluster secret is not the same"
            raise HandshakeRejected(reason, _rejection_frame(reason))
        self._is_authenticated = True
        own: Frames = []
        if not self.is_dialer:
            own = [(HandshakeKind.PROOF, self._compute_proof(self._hello, self._other_hello))]
        if self._is_probe:
            self.is_done = True
        if self._is_probe or self._other_is_probe:
            return own
        assert self.other is not None
        rejection = self._side.judge(self.other)
        if rejection is not None:
            raise HandshakeRejected(rejection.text, own + _rejection_frame(rejection.text, rejection.kind))
        self._has_admitted = True
        return [*own, (HandshakeKind.WELCOME, b"")]

    def _compute_proof(self, speaker: bytes, listener: bytes) -> bytes:
        """Return the authentication proof over two hellos: the prover's (`speaker`) and the verifier's (`listener`)."""
        if not self._side.secret:
            return b""
        return hmac.new(self._side.secret, _PROOF_CONTEXT + speaker + listener, hashlib.sha256).digest()


_KINDS = {bytes([kind]): kind for kind in RejectionKind}


def _rejection_frame(reason: str, kind: RejectionKind = RejectionKind.OTHER) -> Frames:
    """Return the frame that reports the reason to the other side."""
    return [(HandshakeKind.REFUSED, bytes([kind]) + reason.encode()[:REASON_BYTES_MAX])]


def _printable(text: bytes) -> str:
    """Return a peer's text with unprintable characters replaced, so that it is safe to log."""
    shown = text[:REASON_BYTES_MAX].decode("utf-8", "replace")
    return "".join(c if c.isprintable() else "?" for c in shown)
