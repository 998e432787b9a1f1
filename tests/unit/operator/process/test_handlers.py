"""The kopf watches against a stub API server, and their recovery from failures."""

import asyncio
import json
import os
import subprocess
import sys
import threading
from collections.abc import Iterator
from itertools import repeat
from pathlib import Path
from urllib.parse import parse_qsl, urlsplit

import aiohttp
import pytest
from kubernetes import client
from kubernetes.config import kube_config

from sybline_operator import limits
from sybline_operator.json_object import Json
from sybline_operator.metrics import Metrics
from sybline_operator.names import CLUSTER_LABEL
from sybline_operator.process import handlers
from sybline_operator.process.reconcile_queue import ReconcileQueue
from tests.support.waiting import HANG_S
from tests.unit.operator.api_stub import Answer, ApiStub

CLUSTERS = "/apis/sybline.io/v1alpha1/namespaces/{}/syblineclusters"
KINDS = {
    ("", "v1"): {
        "pods": "Pod",
        "persistentvolumeclaims": "PersistentVolumeClaim",
        "configmaps": "ConfigMap",
        "services": "Service",
        "namespaces": "Namespace",  # kopf checks that this kind exists
    },
    ("apps", "v1"): {"statefulsets": "StatefulSet", "deployments": "Deployment"},
    ("batch", "v1"): {"jobs": "Job"},
    ("sybline.io", "v1alpha1"): {"syblineclusters": "SyblineCluster"},
}


class WatchedStub(ApiStub):
    """An API server that supports discovery and keeps watches open without events."""

    def __init__(self) -> None:
        super().__init__()
        self.is_over = threading.Event()
        self.selectors: dict[tuple[str, bool], str] = {}  # by plural, and whether the request was a watch
        self.news: dict[str, bytes] = {}  # by plural; the first watch reports it
        self.made: dict[str, list[Json]] = {}  # by plural; only lists after the news have these objects
        self.objects["/api"] = {"versions": ["v1"]}
        self.objects["/apis"] = {"groups": [_group(*key) for key in KINDS if key[0]]}
        for (group, version), kinds in KINDS.items():
            root = f"/apis/{group}/{version}" if group else f"/api/{version}"
            self.objects[root] = {"resources": [_kind(*pair) for pair in kinds.items()]}
            for plural in kinds:
                self.objects[f"{root}/namespaces/here/{plural}"] = {"items": [], "metadata": {}}

    def answer(self, method: str, target: str, body: Json) -> Answer:
        url = urlsplit(target)
        query = dict(parse_qsl(url.query))
        asked = (url.path.rpartition("/")[2], "watch" in query)
        self.selectors[asked] = query.get("labelSelector", "")
        if "watch" in query:
            if asked[0] in self.news:
                self.objects[url.path]["items"] = self.made.get(asked[0], [])
                return 200, self.news.pop(asked[0])
            self.is_over.wait(HANG_S)
            return 200, b""
        return super().answer(method, target, body)


def _group(name: str, version: str) -> Json:
    preferred = {"version": version}
    return {"name": name, "versions": [preferred], "preferredVersion": preferred}


def _kind(plural: str, kind: str) -> Json:
    verbs = ["get", "list", "watch"]
    return {"name": plural, "singularName": kind.lower(), "kind": kind, "namespaced": True, "verbs": verbs}


@pytest.fixture
def stub(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> Iterator[WatchedStub]:
    with WatchedStub().serving() as stub:
        config = {
            "clusters": [{"name": "stub", "cluster": {"server": stub.url}}],
            "users": [{"name": "test", "user": {"token": "any"}}],
            "contexts": [{"name": "test", "context": {"cluster": "stub", "user": "test"}}],
            "current-context": "test",
        }
        (tmp_path / "kubeconfig").write_text(json.dumps(config))
        where = str(tmp_path / "kubeconfig")
        monkeypatch.setattr(kube_config, "KUBE_CONFIG_DEFAULT_LOCATION", where)
        monkeypatch.setattr(client.Configuration, "_default", None)  # kopf's login changes it
        yield stub
        stub.is_over.set()


@pytest.mark.slow
async def test_deleted_namespace_does_not_stop_other_watches(
    stub: WatchedStub, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(handlers.RetryDelays, "__iter__", lambda _: repeat(0.01))
    cluster = {"metadata": {"name": "orders", "namespace": "here", "uid": "1"}}
    stub.objects[CLUSTERS.format("here")]["items"] = [cluster]
    stub.instead = lambda _, path: (403, {"code": 403}) if "/gone/" in path else None
    reconciled: list[tuple[str, str]] = []

    def reconcile_once(namespace: str, name: str) -> float:
        reconciled.append((namespace, name))
        return HANG_S

    watching = asyncio.create_task(
        handlers.watch(ReconcileQueue(reconcile_once, Metrics()), ("gone", "here"), identity="test")
    )
    try:
        async with asyncio.timeout(HANG_S):
            refused = ("GET", CLUSTERS.format("gone"))
            while not reconciled or stub.asked.count(refused) < 30:
                assert not watching.done()
                await asyncio.sleep(0.01)
    finally:
        watching.cancel()
        await asyncio.gather(watching, return_exceptions=True)
    assert reconciled == [("here", "orders")]


@pytest.mark.slow
async def test_child_object_lists_and_watches_are_filtered_by_the_cluster_label(stub: WatchedStub) -> None:
    stub.objects[CLUSTERS.format("here")] = {"items": [], "metadata": {}}
    wanted = {
        (kind, is_watch): "" if kind == "syblineclusters" else CLUSTER_LABEL
        for kind in ("syblineclusters", *(plural for _, _, plural in handlers.CHILDREN))
        for is_watch in (False, True)
    }
    watching = asyncio.create_task(
        handlers.watch(ReconcileQueue(lambda *_: None, Metrics()), ("here",), identity="test")
    )
    try:
        async with asyncio.timeout(HANG_S):
            while not wanted.keys() <= stub.selectors.keys():
                assert not watching.done()
                await asyncio.sleep(0.01)
    finally:
        watching.cancel()
        await asyncio.gather(watching, return_exceptions=True)
    assert {asked: stub.selectors[asked] for asked in wanted} == wanted


@pytest.mark.slow
async def test_watch_restarts_after_an_error(stub: WatchedStub, monkeypatch: pytest.MonkeyPatch) -> None:
    """This happens while etcd has no leader."""
    monkeypatch.setattr(limits, "WATCH_RESTART_S", 0.01)
    stub.objects[CLUSTERS.format("here")] = {"items": [], "metadata": {}}
    failure = {"type": "ERROR", "object": {"code": 500, "message": "etcdserver: no leader"}}
    for plural in ("syblineclusters", "pods"):
        stub.news[plural] = json.dumps(failure).encode()
    stub.made["syblineclusters"] = [{"metadata": {"name": "orders", "namespace": "here", "uid": "1"}}]
    woken = asyncio.Event()
    loop = asyncio.get_running_loop()

    def reconcile_once(*_: str) -> float:
        loop.call_soon_threadsafe(woken.set)
        return HANG_S

    watching = asyncio.create_task(
        handlers.watch(ReconcileQueue(reconcile_once, Metrics()), ("here",), identity="test")
    )
    try:
        async with asyncio.timeout(HANG_S):
            while stub.news or not woken.is_set():
                assert not watching.done()
                await asyncio.sleep(0.01)
    finally:
        watching.cancel()
        await asyncio.gather(watching, return_exceptions=True)


# A process of its own, because kopf's shutdown can hang while it logs in again, and the operator then exits.
UNTIL_A_RECONCILE = """
import asyncio, os
from sybline_operator import limits
from sybline_operator.process import handlers
from sybline_operator.process.reconcile_queue import ReconcileQueue
from sybline_operator.metrics import Metrics

limits.WATCH_RESTART_S = 0.01
asyncio.run(handlers.watch(ReconcileQueue(lambda *_: os._exit(42), Metrics()), ("here",), identity="test"))
"""


@pytest.mark.slow
@pytest.mark.parametrize("path", ["/apis", CLUSTERS.format("here")])
@pytest.mark.parametrize("status", [400, 401, 404])
def test_rejected_requests_are_repeated(stub: WatchedStub, tmp_path: Path, path: str, status: int) -> None:
    cluster = {"metadata": {"name": "orders", "namespace": "here", "uid": "1"}}
    stub.objects[CLUSTERS.format("here")]["items"] = [cluster]
    errors = [(status, {"code": status})] * 5
    stub.instead = lambda _, asked: errors.pop() if errors and asked == path else None
    environment = {**os.environ, "KUBECONFIG": str(tmp_path / "kubeconfig")}
    done = subprocess.run([sys.executable, "-c", UNTIL_A_RECONCILE], env=environment, timeout=HANG_S, check=False)
    assert (done.returncode, errors) == (42, [])


async def test_response_that_a_new_login_cuts_off_restarts_the_watch_and_the_discovery(monkeypatch) -> None:
    monkeypatch.setattr(limits, "WATCH_RESTART_S", 0)
    cut_off = iter([True, True, False])

    async def send_only_headers(reader, writer):
        await reader.readuntil(b"\r\n\r\n")
        writer.write(b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\n")
        await reader.read()
        writer.close()

    async def scan(**_):
        async with aiohttp.ClientSession() as session:
            response = await session.get(f"http://127.0.0.1:{server.sockets[0].getsockname()[1]}")
        async with response:
            return await response.read() if next(cut_off) else "kinds"

    async def watch(**_):
        yield await scan()

    async with await asyncio.start_server(send_only_headers, "127.0.0.1") as server, asyncio.timeout(HANG_S):
        assert [each async for each in handlers._restart_after_errors(watch)(resource="pods")] == []
        assert await handlers._retry_after_errors(scan)() == "kinds"


WATCHES = """
import asyncio
from kopf._cogs.clients import watching
from sybline_operator import limits
from sybline_operator.process import handlers
from sybline_operator.process.reconcile_queue import ReconcileQueue
from sybline_operator.metrics import Metrics

whole = watching.watch_objs

def fail(**asked):
    if asked["resource"].plural == "syblineclusters":
        raise RuntimeError("kopf cannot go on")
    return whole(**asked)

watching.watch_objs = fail
limits.STOP_S = 0.1
asyncio.run(handlers.watch(ReconcileQueue(lambda *_: None, Metrics()), ("here",), identity="test"))
"""


@pytest.mark.slow
def test_kopf_failure_exits_the_process_even_if_shutdown_hangs(stub: WatchedStub, tmp_path: Path) -> None:
    """Otherwise it would be idle, but keep its Lease, and no operator would repair a cluster."""
    stub.objects[CLUSTERS.format("here")] = {"items": [], "metadata": {}}
    done = subprocess.run(
        [sys.executable, "-c", WATCHES],
        env={**os.environ, "KUBECONFIG": str(tmp_path / "kubeconfig")},
        timeout=HANG_S,
        check=False,
    )
    assert done.returncode == handlers.STUCK


async def test_watch_event_for_a_child_object_of_an_unknown_cluster_causes_no_reconcile() -> None:
    reconciled: list[str] = []
    rounds = ReconcileQueue(lambda _, name: reconciled.append(name), Metrics())
    for name in ("", "orders"):
        await handlers.on_child_event("here", {CLUSTER_LABEL: name}, handlers.Memo(rounds))
    assert not rounds.ages_s()
    await rounds.stop()
    assert reconciled == []


async def test_an_api_group_that_is_down_does_not_disturb_the_watches(
    stub: WatchedStub, monkeypatch: pytest.MonkeyPatch
) -> None:
    """For instance, the kinds of metrics.k8s.io cannot be listed while the metrics server is down."""
    monkeypatch.setattr(handlers.RetryDelays, "__iter__", lambda _: repeat(0.01))
    stub.objects["/apis"]["groups"].append(_group("metrics.k8s.io", "v1beta1"))
    stub.instead = lambda _, path: (503, {"code": 503}) if "metrics.k8s.io" in path else None
    cluster = {"metadata": {"name": "orders", "namespace": "here", "uid": "1"}}
    stub.objects[CLUSTERS.format("here")]["items"] = [cluster]
    reconciled = asyncio.Event()
    loop = asyncio.get_running_loop()

    def reconcile_once(*_: str) -> float:
        loop.call_soon_threadsafe(reconciled.set)
        return HANG_S

    watching = asyncio.create_task(
        handlers.watch(ReconcileQueue(reconcile_once, Metrics()), ("here",), identity="test")
    )
    try:
        await asyncio.wait_for(reconciled.wait(), HANG_S)
    finally:
        watching.cancel()
        await asyncio.gather(watching, return_exceptions=True)
