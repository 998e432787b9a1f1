"""A PodMonitor without its resource definition: a condition says so, and everything else goes on."""

from typing import Any

import pytest

from sybline_operator.cluster.kubernetes_api import ApiError
from sybline_operator.cluster.pod_monitor import reconcile_pod_monitor
from sybline_operator.json_object import Json
from sybline_operator.planning.reasons import REFUSALS
from tests.operator.desired import NAMES, wanted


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


def keep(server: Any, *, asked: bool = True) -> Any:
    return reconcile_pod_monitor(server, wanted(monitoring={"podMonitor": asked}))


def test_a_missing_definition_is_a_condition_and_an_event_and_no_crash() -> None:
    fact = keep(Server(404))
    assert not fact.is_true
    assert fact.reason in REFUSALS, "so that it is told as an event"
    assert "podmonitors.monitoring.coreos.com" in fact.message


def test_a_missing_right_is_reported_in_the_servers_words() -> None:
    assert "403" in keep(Server(403)).message


def test_a_webhook_that_is_down_is_reported_in_the_servers_words() -> None:
    fact = keep(Server(500))
    assert fact.reason in REFUSALS
    assert "500" in fact.message


@pytest.mark.parametrize("status", [0, 429])
def test_an_api_server_that_does_not_answer_or_is_overloaded_ends_the_reconcile(status: int) -> None:
    with pytest.raises(ApiError):
        keep(Server(status))


def test_it_is_applied_once_and_told() -> None:
    server = Server(200)
    assert keep(server).is_true
    server.status = 500  # a second write would be refused
    assert keep(server).is_true


def test_a_pod_monitor_of_another_owner_stays() -> None:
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
