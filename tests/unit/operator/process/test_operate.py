"""The operator as a process: what it waits for before it watches, and what it reports meanwhile."""

import asyncio
import os
import signal
import threading
from collections.abc import Callable, Collection, Iterator
from urllib.parse import urlsplit

import pytest

from sybline_operator import limits
from sybline_operator.process import operate
from sybline_operator.process.lease import Candidate
from sybline_operator.process.operate import Settings
from sybline_operator.process.reconcile_queue import ReconcileQueue
from sybline_operator.reconcile import Context
from tests.support.waiting import HANG_S
from tests.unit.operator.api_stub import ApiStub

CLUSTERS = "/apis/sybline.io/v1alpha1/namespaces/here/syblineclusters"
LEASE = "/apis/coordination.k8s.io/v1/namespaces/here/leases/operator"


class Watches:
    """A stand-in for kopf that notes whether it was started, and can end."""

    def __init__(self) -> None:
        self.begun = asyncio.Event()
        self.end = asyncio.Event()
        self.queue: ReconcileQueue | None = None

    async def __call__(self, queue: ReconcileQueue, namespaces: Collection[str], *, identity: str, **_: object) -> None:
        self.queue = queue
        self.begun.set()
        await self.end.wait()
        await queue.stop()


@pytest.fixture
def stub(monkeypatch: pytest.MonkeyPatch) -> Iterator[ApiStub]:
    monkeypatch.setattr(limits, "DEFINITION_RETRY_S", 0.01)
    monkeypatch.setattr(limits, "LEASE_RETRY_S", 0.01)
    with ApiStub().serving() as stub:
        monkeypatch.setattr(operate, "new_client", stub.new_client)
        yield stub


@pytest.fixture
def watches(monkeypatch: pytest.MonkeyPatch) -> Watches:
    watches = Watches()
    monkeypatch.setattr(operate, "watch", watches)
    return watches


def process(*namespaces: str, lease: Candidate | None = None) -> operate._Process:
    return operate._Process(Settings(namespaces or ("here",), "sybline:1", "one", lease=lease))


async def until(condition: Callable[[], bool]) -> None:
    async with asyncio.timeout(HANG_S):
        while not condition():
            await asyncio.sleep(0.001)


async def test_operator_is_unready_and_starts_no_watch_until_the_crd_exists(stub: ApiStub, watches: Watches) -> None:
    one = process()
    running = asyncio.create_task(one.run())
    await until(lambda: stub.asked.count(("GET", CLUSTERS)) > 2)
    assert not watches.begun.is_set()
    assert one.readiness()["ready"] is False
    stub.objects[CLUSTERS] = {"items": [], "metadata": {}}
    await asyncio.wait_for(watches.begun.wait(), HANG_S)
    assert one.readiness()["ready"] is True
    watches.end.set()
    await asyncio.wait_for(running, HANG_S)


async def test_a_missing_namespace_does_not_prevent_watches_of_the_others(stub: ApiStub, watches: Watches) -> None:
    stub.instead = lambda _, path: (403, {}) if "/gone/" in path else None
    stub.objects[CLUSTERS] = {"items": [], "metadata": {}}
    running = asyncio.create_task(process("gone", "here").run())
    await asyncio.wait_for(watches.begun.wait(), HANG_S)
    watches.end.set()
    await asyncio.wait_for(running, HANG_S)


async def test_operator_does_not_lead_while_the_crds_are_from_a_newer_release(
    stub: ApiStub, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "CRD_CHECK_S", 0.01)
    schema = {"title": "SyblineQueue 0.100.0"}
    stub.objects["/openapi/v3/apis/sybline.io/v1alpha1"] = {"components": {"schemas": {"queue": schema}}}
    one = process(lease=Candidate("here", "operator", "one"))
    running = asyncio.create_task(one.run())
    await until(lambda: len(stub.asked) > 2)
    assert (one.readiness()["ready"], LEASE in stub.objects) == (False, False)
    schema["title"] = "SyblineQueue 0.5.99"
    await until(lambda: LEASE in stub.objects)
    schema["title"] = "SyblineQueue 100.0.0"
    await asyncio.wait_for(running, HANG_S)


async def test_operator_is_not_ready_without_lease_permission(stub: ApiStub) -> None:
    stub.instead = lambda _, path: (403, {}) if path == LEASE else None
    one = process(lease=Candidate("here", "operator", "one"))
    running = asyncio.create_task(one.run())
    await until(lambda: stub.asked.count(("GET", LEASE)) > 1)
    assert one.readiness()["ready"] is False
    os.kill(os.getpid(), signal.SIGTERM)
    await asyncio.wait_for(running, HANG_S)


async def test_sigterm_stops_the_operator_while_it_waits_for_the_crd(stub: ApiStub, watches: Watches) -> None:
    running = asyncio.create_task(process().run())
    await until(lambda: bool(stub.asked))
    os.kill(os.getpid(), signal.SIGTERM)
    await asyncio.wait_for(running, HANG_S)
    assert not watches.begun.is_set()


async def test_sigterm_during_the_initial_cluster_listing_exits_without_starting_watches(
    stub: ApiStub, watches: Watches
) -> None:
    stub.objects[CLUSTERS] = {"items": [], "metadata": {}}
    asked, answers = threading.Event(), threading.Event()

    def hold(_: str, path: str) -> None:
        if path != CLUSTERS:
            return
        asked.set()
        answers.wait(HANG_S)

    stub.instead = hold
    running = asyncio.create_task(process().run())
    await until(asked.is_set)
    os.kill(os.getpid(), signal.SIGTERM)
    await asyncio.sleep(0)  # so that the loop notices it
    answers.set()
    await asyncio.wait_for(running, HANG_S)
    assert not watches.begun.is_set()


def test_cluster_listing_skips_a_forbidden_namespace_but_aborts_if_the_api_is_unreachable(stub: ApiStub) -> None:
    one = process("gone", "here")
    stub.objects[CLUSTERS] = {"items": [{"metadata": {"namespace": "here", "name": "orders"}}]}
    stub.instead = lambda _, path: (403, {}) if "/gone/" in path else None
    assert one._list_clusters() == [("here", "orders")]
    stub.asked.clear()
    stub.instead = lambda *_: (0, {})
    assert one._list_clusters() == []
    assert len(stub.asked) == 1


async def test_reachability_checks_stop_when_a_cluster_is_deleted(
    stub: ApiStub, watches: Watches, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Otherwise the operator would go on connecting to addresses that other pods may have by now."""

    def reconcile(context: Context, namespace: str, name: str) -> float:
        context.follow((namespace, name), [("127.0.0.1", urlsplit(stub.url).port or 0)])
        return limits.RECONCILE_IDLE_S

    monkeypatch.setattr(operate, "reconcile", reconcile)
    stub.objects[CLUSTERS] = {"items": [{"metadata": {"namespace": "here", "name": "orders"}}]}
    one = process()
    running = asyncio.create_task(one.run())
    await until(lambda: bool(one._silence._members))
    assert watches.queue is not None
    watches.queue.remove("here", "orders")
    await until(lambda: not one._silence._members)
    watches.end.set()
    await asyncio.wait_for(running, HANG_S)


async def test_standby_is_ready_and_names_the_leader(stub: ApiStub, watches: Watches) -> None:
    stub.objects[CLUSTERS] = {"items": [], "metadata": {}}
    stub.objects[LEASE] = {
        "metadata": {"name": "operator", "namespace": "here", "resourceVersion": "1"},
        "spec": {"holderIdentity": "other", "leaseDurationSeconds": limits.LEASE_S},
    }
    one = process(lease=Candidate("here", "operator", "one"))
    running = asyncio.create_task(one.run())
    await until(lambda: one.readiness().get("holder") == "other")
    assert one.readiness() == {"ready": True, "acts": False, "holder": "other"}
    stub.objects[LEASE]["spec"]["holderIdentity"] = ""
    await asyncio.wait_for(watches.begun.wait(), HANG_S)
    assert one.readiness()["acts"] is True
    watches.end.set()
    await asyncio.wait_for(running, HANG_S)
    assert stub.objects[LEASE]["spec"]["holderIdentity"] == "", "given away at the end"


async def test_watch_failure_exits_the_process_without_releasing_the_lease(
    stub: ApiStub, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def fail(*_: object, **__: object) -> None:
        raise RuntimeError("kopf cannot go on")

    stub.objects[CLUSTERS] = {"items": [], "metadata": {}}
    monkeypatch.setattr(operate, "watch", fail)
    with pytest.raises(RuntimeError, match="cannot go on"):
        await process(lease=Candidate("here", "operator", "one")).run()
    assert stub.objects[LEASE]["spec"]["holderIdentity"] == "one"
