"""The peer handshake rejects unauthenticated peers and reveals nothing to them (C-11)."""

import itertools

import pytest

from sybline.membership.admission import Introduction, Rejection, RejectionKind
from sybline.replication.peers.handshake import (
    NONCE_BYTES,
    Frames,
    Handshake,
    HandshakeKind,
    HandshakeParameters,
    HandshakeRejected,
    Judge,
    RejectedByPeer,
)
from sybline.storage.identity import Identity

_nonces = itertools.count(1)
STRANGE = Rejection(RejectionKind.REMOVED, "no member any more")


def everybody(_peer: Introduction) -> Rejection | None:
    return None


def nobody(_peer: Introduction) -> Rejection | None:
    return STRANGE


def side(
    member: int,
    *,
    dials: int | None = None,
    cluster: str = "sybline",
    secret: bytes = b"s3cret",
    group: int = 0,
    judge: Judge = everybody,
    is_probe: bool = False,
    known_state_version: int = 1,
) -> Handshake:
    own = HandshakeParameters(
        Identity(cluster, member, group),
        Introduction(member, f"name-{member}", 7, 3, member == 3, known_state_version),
        secret,
        judge,
        next(_nonces).to_bytes(NONCE_BYTES, "big"),
    )
    is_dialer = dials is not None or is_probe
    return Handshake(own, dials=is_dialer, expected=dials, is_probe=is_probe)


def talk(dialer: Handshake, acceptor: Handshake) -> list[HandshakeKind]:
    """Exchange frames until both sides are done, and return the frame types."""
    passed: list[HandshakeKind] = []
    to_acceptor, to_dialer = dialer.first_frames(), acceptor.first_frames()
    while to_acceptor or to_dialer:
        to_dialer += carry(to_acceptor, acceptor, passed)
        to_acceptor = carry(to_dialer, dialer, passed)
        to_dialer = []
    return passed


def carry(frames: Frames, to: Handshake, passed: list[HandshakeKind]) -> Frames:
    answers: Frames = []
    for kind, body in frames:
        passed.append(kind)
        answers += to.on_frame(kind, body)
    return answers


@pytest.mark.parametrize("secret", [b"", b"s3cret"])
def test_handshake_succeeds_within_a_cluster(secret: bytes) -> None:
    dialer, acceptor = side(3, dials=1, secret=secret), side(1, secret=secret)
    hello, proof, welcome = HandshakeKind.HELLO, HandshakeKind.PROOF, HandshakeKind.WELCOME
    assert talk(dialer, acceptor) == [hello, hello, proof, proof, welcome, welcome]
    assert (dialer.is_done, dialer.peer) == (True, 1)
    assert (acceptor.is_done, acceptor.peer) == (True, 3)
    assert dialer.other == Introduction(1, "name-1", cluster_uid=7, version=3, is_blank=False)
    assert acceptor.other == Introduction(3, "name-3", cluster_uid=7, version=3, is_blank=True)


@pytest.mark.parametrize("known", [1, 2, 32])
def test_handshake_exchanges_supported_state_versions(known: int) -> None:
    dialer, acceptor = side(3, dials=1, known_state_version=known), side(1)
    talk(dialer, acceptor)
    assert acceptor.other is not None
    assert acceptor.other.known_state_version == known
    assert dialer.other is not None
    assert dialer.other.known_state_version == 1


def test_rejection_reason_is_sent_after_authentication() -> None:
    dialer, acceptor = side(3, dials=1), side(1, judge=nobody)
    (hello,) = dialer.first_frames()
    (answer,) = acceptor.on_frame(*hello)
    (proof,) = dialer.on_frame(*answer)
    with pytest.raises(HandshakeRejected, match="no member any more") as refused:
        acceptor.on_frame(*proof)
    own_proof, refusal = refused.value.frames
    dialer.on_frame(*own_proof)
    with pytest.raises(RejectedByPeer) as told:
        dialer.on_frame(*refusal)
    assert (told.value.member, told.value.rejection) == (1, STRANGE)
    assert (dialer.is_done, acceptor.is_done) == (False, False)


def test_dialer_can_reject_the_listener_with_its_own_admission_check() -> None:
    dialer, acceptor = side(3, dials=1, judge=nobody), side(1)
    (hello,) = dialer.first_frames()
    (answer,) = acceptor.on_frame(*hello)
    (proof,) = dialer.on_frame(*answer)
    own_proof, _welcome = acceptor.on_frame(*proof)
    with pytest.raises(HandshakeRejected) as refused:
        dialer.on_frame(*own_proof)
    with pytest.raises(RejectedByPeer) as told:
        acceptor.on_frame(*refused.value.frames[0])
    assert told.value.rejection == STRANGE
    assert (dialer.is_done, acceptor.is_done) == (False, False)


def test_rejection_before_authentication_is_not_trusted() -> None:
    dialer, acceptor = side(3, dials=1), side(1)
    (hello,) = dialer.first_frames()
    (answer,) = acceptor.on_frame(*hello)
    dialer.on_frame(*answer)
    with pytest.raises(HandshakeRejected) as refused:
        dialer.on_frame(HandshakeKind.REFUSED, bytes([RejectionKind.LOST_DISK]) + b"go away")
    assert not isinstance(refused.value, RejectedByPeer)


def test_welcome_frame_before_authentication_is_a_protocol_error() -> None:
    dialer, acceptor = side(3, dials=1), side(1)
    (hello,) = dialer.first_frames()
    (answer,) = acceptor.on_frame(*hello)
    dialer.on_frame(*answer)
    with pytest.raises(HandshakeRejected, match="unexpected frame"):
        dialer.on_frame(HandshakeKind.WELCOME, b"")


@pytest.mark.parametrize("number", [9, 1], ids=["another member", "a copy of its own disk"])
def test_probe_handshake_returns_the_peers_identity_without_checking_cluster_membership(number: int) -> None:
    prober, acceptor = side(number, is_probe=True, judge=nobody), side(1, judge=nobody)
    hello, proof = HandshakeKind.HELLO, HandshakeKind.PROOF
    assert talk(prober, acceptor) == [hello, hello, proof, proof]
    assert prober.is_done
    assert prober.other == Introduction(1, "name-1", cluster_uid=7, version=3, is_blank=False)
    assert not acceptor.is_done


@pytest.mark.parametrize(
    ("dialer", "acceptor", "reason"),
    [
        (side(3, dials=1), side(1, cluster="other"), "another cluster"),
        (side(3, dials=1, group=1), side(1), "group 1"),
        (side(1, dials=1), side(1), "member 1 cannot talk to member 1"),
        (side(3, dials=1), side(2), "member 2 answers at the address of 1"),
        (side(3, dials=1), side(1, secret=b"wrong"), "secret is not the same"),
        (side(3, dials=1, secret=b""), side(1), "the other has none"),
        (side(3, dials=1), side(1, secret=b""), "the other has none"),
    ],
)
def test_member_with_a_wrong_cluster_group_id_or_secret_is_rejected_with_a_reason(
    dialer: Handshake, acceptor: Handshake, reason: str
) -> None:
    with pytest.raises(HandshakeRejected, match=reason):
        talk(dialer, acceptor)
    assert not (dialer.is_done and acceptor.is_done)
    assert not acceptor.is_done


def test_listener_sends_no_proof_of_the_shared_secret_to_an_unauthenticated_peer() -> None:
    acceptor = side(1)
    impostor = side(3, dials=1, secret=b"guess")
    (hello,) = impostor.first_frames()
    (answer,) = acceptor.on_frame(*hello)
    assert answer[0] is HandshakeKind.HELLO
    (guess,) = impostor.on_frame(*answer)
    with pytest.raises(HandshakeRejected):
        acceptor.on_frame(*guess)


def test_a_dialer_accepts_no_peer_without_the_secret() -> None:
    dialer, acceptor = side(3, dials=1), side(1)
    (hello,) = dialer.first_frames()
    (answer,) = acceptor.on_frame(*hello)
    dialer.on_frame(*answer)
    with pytest.raises(HandshakeRejected, match="secret"):
        dialer.on_frame(HandshakeKind.PROOF, b"\0" * 32)
    assert not dialer.is_done


def test_replayed_proof_of_the_shared_secret_is_rejected() -> None:
    recorded, acceptor = side(3, dials=1), side(1)
    (hello,) = recorded.first_frames()
    (answer,) = acceptor.on_frame(*hello)
    (proof,) = recorded.on_frame(*answer)
    again = side(1)
    again.on_frame(*hello)
    with pytest.raises(HandshakeRejected, match="secret"):
        again.on_frame(*proof)


def test_dialer_rejects_its_own_proof_of_the_shared_secret_if_it_is_echoed_back() -> None:
    dialer, acceptor = side(3, dials=1), side(1)
    (hello,) = dialer.first_frames()
    (answer,) = acceptor.on_frame(*hello)
    (proof,) = dialer.on_frame(*answer)
    with pytest.raises(HandshakeRejected, match="secret"):
        dialer.on_frame(*proof)


@pytest.mark.parametrize("body", [b"", b"x", b"\0" * 92, b"GET / HTTP/1.1\r\n" * 8])
def test_malformed_hello_gets_no_response(body: bytes) -> None:
    with pytest.raises(HandshakeRejected) as caught:
        side(1).on_frame(HandshakeKind.HELLO, body)
    assert caught.value.frames == []


@pytest.mark.parametrize("kind", [0, 2, 4, 200])
def test_out_of_order_frames_are_rejected(kind: int) -> None:
    with pytest.raises(HandshakeRejected, match="unexpected frame"):
        side(1).on_frame(kind, b"")


def test_second_hello_is_a_protocol_error() -> None:
    acceptor = side(1)
    (hello,) = side(3, dials=1).first_frames()
    acceptor.on_frame(*hello)
    with pytest.raises(HandshakeRejected, match="unexpected frame"):
        acceptor.on_frame(*hello)


def test_peers_rejection_reason_is_sanitized_for_the_log() -> None:
    kind, body = HandshakeKind.REFUSED, b"\0because\n\x1b[31m of " + b"x" * 5_000
    with pytest.raises(HandshakeRejected) as caught:
        side(3, dials=1).on_frame(kind, body)
    text = str(caught.value)
    assert "because??[31m of" in text
    assert len(text) < 400
    assert caught.value.frames == []
