"""Leader election: the Lease has one holder, needs no synchronized clocks, and fences a former holder."""

import asyncio
from collections.abc import Iterator

import pytest

from sybline_operator import limits
from sybline_operator.cluster.kubernetes_api import KubernetesApi
from sybline_operator.process import lease as lease_module
from sybline_operator.process.lease import Candidate, Lease, NotLeaseHolderError, acquire, renew_until_lost
from tests.unit.operator.api_stub import ApiStub

PATH = "/apis/coordination.k8s.io/v1/namespaces/here/leases/operator"


class Clock:
    """A fake clock. The timestamps in the Lease are informational only."""

    def __init__(self) -> None:
        self.now_s = 1_000.0

    def __call__(self) -> float:
        return self.now_s


@pytest.fixture
def clock(monkeypatch: pytest.MonkeyPatch) -> Clock:
    clock = Clock()
    monkeypatch.setattr(lease_module, "_now_s", clock)
    return clock


@pytest.fixture
def stub() -> Iterator[ApiStub]:
    with ApiStub().serving() as stub:
        yield stub


def candidate(stub: ApiStub, name: str) -> Lease:
    return Lease(KubernetesApi(stub.new_client()), Candidate("here", "operator", name))


def test_exactly_one_of_two_operators_acquires_the_lease(stub: ApiStub, clock: Clock) -> None:
    one, two = candidate(stub, "one"), candidate(stub, "two")
    assert one.try_acquire()
    assert not two.try_acquire()
    assert two.holder == "one"
    one.raise_unless_held()
    with pytest.raises(NotLeaseHolderError):
        two.raise_unless_held()


def test_regularly_renewed_lease_is_not_taken_over_despite_clock_skew(stub: ApiStub, clock: Clock) -> None:
    one, two = candidate(stub, "one"), candidate(stub, "two")
    for _ in range(20):
        assert one.try_acquire()
        # A clock that is wrong.
        stub.objects[PATH]["spec"]["renewTime"] = "1999-01-01T00:00:00.000000Z"
        assert not two.try_acquire()
        clock.now_s += limits.LEASE_S - 1


def test_unrenewed_lease_is_taken_over_only_after_its_holder_has_stepped_down(stub: ApiStub, clock: Clock) -> None:
    one, two = candidate(stub, "one"), candidate(stub, "two")
    assert one.try_acquire()
    assert not two.try_acquire()
    holder_stopped_s = taken_s = None
    while taken_s is None:
        clock.now_s += 0.5
        if not one.is_held and holder_stopped_s is None:
            holder_stopped_s = clock.now_s
        if two.try_acquire():
            taken_s = clock.now_s
    assert holder_stopped_s is not None
    assert taken_s - holder_stopped_s >= limits.LEASE_S - limits.LEASE_RENEW_WITHIN_S
    assert stub.objects[PATH]["spec"]["leaseTransitions"] == 1


def test_suspended_operator_detects_lost_leadership(stub: ApiStub, clock: Clock) -> None:
    one, two = candidate(stub, "one"), candidate(stub, "two")
    assert one.try_acquire()
    assert not two.try_acquire()
    clock.now_s += limits.LEASE_S + 1
    assert two.try_acquire()
    with pytest.raises(NotLeaseHolderError):
        one.raise_unless_held()
    assert not one.try_acquire()
    assert two.try_acquire()


def test_lease_holder_loses_leadership_if_renewals_fail_past_the_deadline(stub: ApiStub, clock: Clock) -> None:
    one = candidate(stub, "one")
    assert one.try_acquire()
    stub.instead = lambda *_: (503, {"message": "away"})
    clock.now_s += limits.LEASE_RENEW_WITHIN_S - 0.1
    assert one.try_acquire()
    clock.now_s += 0.2
    assert not one.try_acquire()


def test_a_race_for_a_free_lease_has_one_winner(stub: ApiStub, clock: Clock) -> None:
    one, two, three = (candidate(stub, name) for name in ("one", "two", "three"))
    assert one.try_acquire()
    one.release()
    stale = stub.objects[PATH]
    assert two.try_acquire()

    def first_read_is_stale(method: str, path: str) -> tuple[int, dict[str, object]] | None:
        return (200, stale) if method == "GET" else None

    stub.instead = first_read_is_stale
    assert not three.try_acquire()
    assert stub.asked[-1] == ("PUT", PATH), "it tried"


def test_a_released_lease_is_taken_at_once(stub: ApiStub, clock: Clock) -> None:
    one, two = candidate(stub, "one"), candidate(stub, "two")
    assert one.try_acquire()
    assert not two.try_acquire()
    one.release()
    assert not one.is_held
    assert two.try_acquire()


def test_renewal_in_flight_does_not_reacquire_a_released_lease(stub: ApiStub, clock: Clock) -> None:
    one, two = candidate(stub, "one"), candidate(stub, "two")
    assert one.try_acquire()
    one.release()
    assert not one.try_acquire(), "its thread could not be called back"
    assert two.try_acquire()


def test_restarted_operator_in_the_same_pod_reacquires_its_lease_immediately(stub: ApiStub, clock: Clock) -> None:
    assert candidate(stub, "one").try_acquire()
    assert candidate(stub, "one").try_acquire()
    assert stub.objects[PATH]["spec"]["leaseTransitions"] == 0


async def test_standby_stops_waiting_for_the_lease_on_shutdown(stub: ApiStub) -> None:
    assert candidate(stub, "one").try_acquire()
    stop = asyncio.Event()
    waiting = asyncio.create_task(acquire(candidate(stub, "two"), stop))
    stop.set()
    assert not await asyncio.wait_for(waiting, 60)


async def test_renewal_loop_ends_when_the_lease_is_lost(stub: ApiStub, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "LEASE_RETRY_S", 0.01)
    one = candidate(stub, "one")
    assert await acquire(one, asyncio.Event())
    keeping = asyncio.create_task(renew_until_lost(one))
    stub.objects[PATH] = {
        **stub.objects[PATH],
        "spec": {**stub.objects[PATH]["spec"], "holderIdentity": "two"},
        "metadata": {**stub.objects[PATH]["metadata"], "resourceVersion": "taken"},
    }
    await asyncio.wait_for(keeping, 60)
    assert not one.is_held
