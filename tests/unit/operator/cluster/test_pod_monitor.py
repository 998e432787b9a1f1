"""The condition Monitored: whether the PodMonitor could be applied, and whether members are scraped."""

from typing import Any

import pytest

from sybline_operator.cluster.kubernetes_api import ApiError
from sybline_operator.cluster.pod_monitor import reconcile_pod_monitor
from sybline_operator.json_object import Json
from sybline_operator.planning.observation import ObservedCluster, ObservedPod
from sybline_operator.planning.reasons import REFUSALS
from tests.unit.operator.desired import NAMES, wanted
from tests.unit.operator.world import own_status


class Server:
    """An API server that answers writes with one status; 200: it stores them."""

    def __init__(self, status: int, found: Json | None = None) -> None:
        self.status = status
        self.found = found
        self.deleted: list[str] = []

    def get(self, *_: str) -> Json | None:
        return self.found

    def apply(self, body: Json) -> Json:
        if self.status != 200:
            raise ApiError("apply PodMonitor", self.status, "no")
        self.found = body
        return body

    def delete(self, *key: str, uid: str) -> bool:
        self.deleted.append(uid)
        return True


SCRAPED = {"scrapes": 5, "last_scrape_age_s": 29.0}
NEVER = {"scrapes": 0}


def keep(server: Any, *members: Json, asked: bool = True, running_s: float = 600.0, interval: str = "30s") -> Any:
    statuses = {NAMES.pod(at): own_status(at + 1, **told) for at, told in enumerate(members)}
    pods = tuple(
        ObservedPod(name, at, "", "", "", ready=True, terminating=False, running=True, template="", running_s=running_s)
        for at, name in enumerate(statuses)
    )
    seen = ObservedCluster(NAMES, None, pods, statuses=statuses)
    return reconcile_pod_monitor(server, wanted(monitoring={"podMonitor": asked, "interval": interval}), seen)


def test_missing_pod_monitor_crd_is_reported_in_the_monitored_condition() -> None:
    fact = keep(Server(404))
    assert not fact.is_true
    assert fact.reason in REFUSALS, "so that it is told as an event"
    assert "podmonitors.monitoring.coreos.com" in fact.message


def test_http_403_on_applying_the_pod_monitor_is_reported_in_the_monitored_condition() -> None:
    assert "403" in keep(Server(403)).message


def test_http_500_on_applying_the_pod_monitor_is_reported_in_the_monitored_condition() -> None:
    fact = keep(Server(500))
    assert fact.reason in REFUSALS
    assert "500" in fact.message


@pytest.mark.parametrize("status", [0, 429])
def test_unresponsive_or_overloaded_api_server_aborts_the_reconcile(status: int) -> None:
    with pytest.raises(ApiError):
        keep(Server(status))


def test_unchanged_pod_monitor_is_not_reapplied_and_the_monitored_condition_stays_true() -> None:
    server = Server(200)
    assert keep(server, SCRAPED).is_true
    server.status = 500  # a second write would be refused
    assert keep(server, SCRAPED).is_true


@pytest.mark.parametrize(
    ("members", "who"),
    [
        ([], "any member"),
        ([NEVER, NEVER], "any member"),
        ([SCRAPED, NEVER], "orders-1"),
        ([{"scrapes": 5, "last_scrape_age_s": 151.0}, SCRAPED], "orders-0"),
    ],
)
def test_monitored_condition_is_false_until_members_are_scraped(members: list[Json], who: str) -> None:
    fact = keep(Server(200), *members)
    assert (fact.is_true, fact.reason) == (False, "ScrapesMissed" if members else "NotScraped")
    assert f"has not scraped {who} recently" in fact.message


def test_monitored_condition_stays_true_after_a_member_restart_or_with_a_long_scrape_interval() -> None:
    assert keep(Server(200), SCRAPED, NEVER, running_s=20.0).is_true
    assert not keep(Server(200), NEVER, NEVER, running_s=20.0).is_true
    assert keep(Server(200), {"scrapes": 5, "last_scrape_age_s": 290.0}, interval="5m").is_true


def test_unowned_pod_monitor_is_reported_and_not_deleted() -> None:
    labels: Json = {"team": "shop"}
    server = Server(200, {"metadata": {"uid": "7", "labels": labels}})
    fact = keep(server)
    assert fact.reason in REFUSALS
    assert "another owner" in fact.message
    assert keep(server, asked=False).reason == "NotAsked"
    assert server.deleted == []
    labels |= NAMES.labels
    keep(server, asked=False)
    assert server.deleted == ["7"]
