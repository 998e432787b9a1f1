"""Dashboards and alerts ask only for metrics and labels that exist, and every alert links to a page that helps."""

import json
import re
from collections import defaultdict
from collections.abc import Iterable
from functools import cache
from pathlib import Path
from types import SimpleNamespace
from typing import Any, Final
from unittest.mock import Mock, patch

import promql_parser as promql
import pytest
import yaml
from prometheus_client.parser import text_string_to_metric_families

from charts import dashboards
from sybline.state_machine.declared.stored_options import QueueFeatures
from sybline.state_machine.queues.queue import QueueCounters
from sybline.state_machine.queues.structures.schedule_table import Schedule
from sybline.state_machine.queues.structures.throttle import Throttle
from sybline.state_machine.reads.statistics import GroupStats
from sybline.state_machine.reads.vhost import VhostReads
from sybline.state_machine.vhosts.names import queue_key
from sybline.telemetry.amqp_metrics import AmqpCounts
from sybline.telemetry.job_counts import JobCounts
from sybline.telemetry.metrics import Metrics
from tests.support.monitored import Machine, Member, queue
from tests.support.operator_specs import operator_metrics
from tests.support.repository import ROOT

ALERTS: Final = ROOT / "charts/sybline-operator/files/alerts.yaml"
FILES: Final = sorted(dashboards.FOLDER.glob("*.json"))
# Prometheus adds these. The PodMonitor of a cluster also copies the label sybline.io/cluster of its pods.
OF_TARGETS: Final = {"namespace", "pod", "job", "instance"}
OF_MEMBERS: Final = {*OF_TARGETS, "sybline_io_cluster"}
KEEP_LABELS: Final = {"topk", "bottomk"}
VALUES: Final = {"$__rate_interval": "5m"}  # of Grafana's variables in places where a name would be no PromQL


# --- what exists ---
class TwoVhosts(Machine):
    def vhost_names(self) -> dict[int, str]:
        return {0: "", 1: "shop"}

    def vhost(self, number: int) -> Any:
        return super().vhost(0)

    def stream(self, _: int) -> Any:
        return Mock(
            first_offset=0,
            readers=lambda: [SimpleNamespace(name="reader", lag=0, missed=0, offset=0)],
            retention_used_by_readers=lambda *_: [0.0],
            pending_deletion=lambda *_: None,
        )


def member_page() -> str:
    """Return the metrics of a member in which everything has happened once."""
    metrics = Metrics()
    metrics.grpc_started("/MQ.MQEndpoints/Login")
    metrics.grpc_handled("/MQ.MQEndpoints/Login", "OK", 0.1)
    reasons = {"any": 1}
    counted = queue("q", vhost=1, counters=QueueCounters(dead_lettered=reasons, removed=reasons, refused=reasons))
    stream = queue("stream", vhost=1, stream=Mock(is_held=False, messages=0))
    options, groups = QueueFeatures(paused=True, unique_until="ack"), GroupStats(exceptions=1, paused=1, paused_at_ms=1)
    paused = queue("paused", vhost=1, options=options, throttle=Throttle(), groups=groups, unique_keys=1)
    metrics.watch_member(
        Member(TwoVhosts(counted, paused, stream, queue("skipping", options=QueueFeatures(overflow="skip"))))
    )
    certificate = Mock(serial="1", not_after_s=1.0)
    usage = Mock(material=Mock(certificate=certificate, trusted=[certificate]), successful_reloads=0, failed_reloads=0)
    metrics.watch_tls([usage])
    metrics.watch_session_store(lambda: True)
    metrics.watch_token_issuers(lambda: {"kubernetes": True})
    metrics.watch_amqp(lambda: AmqpCounts(connections=1, channels=1, unroutable=1, errors={404: 1}))
    metrics.watch_consumer_timeouts(lambda: defaultdict(lambda: 1))
    metrics.watch_jobs(lambda: [(queue_key(1, "q"), "invoice", JobCounts())])
    metrics.watch_settings(Mock(reloads=0, refusals=0, pending=()))
    overdue = {"q": {"nightly": Schedule(next_ms=1, skipped_in_a_row=1, missed_ms=1), "paused": Schedule(paused=True)}}
    with patch.multiple(VhostReads, name="shop", schedules=lambda _: overdue, wall_ms_at=lambda *_: 10**6):
        return metrics.render().decode()


def operator_page() -> str:
    """Return the metrics of an operator that has taken a step and refused another, and has a cluster with backups."""
    metrics = operator_metrics()
    backup = {"lastSuccess": {"time": "2026-01-01T00:00:00Z", "bytes": 1}, "maxAgeSeconds": 1}
    metrics.clusters.update(("shop", "backed-up"), {"backup": backup})
    metrics.steps.labels("any").inc()
    metrics.refusals.labels("any").inc()
    return metrics.render().decode()


@cache
def series() -> dict[str, set[str]]:
    """Return the labels of every series that Prometheus can have, by name."""
    found: dict[str, set[str]] = {}
    for page, added in ((member_page(), OF_MEMBERS), (operator_page(), OF_TARGETS)):
        for family in text_string_to_metric_families(page):
            for sample in family.samples:
                found.setdefault(sample.name, set()).update(sample.labels, added)
    # An alert has the labels of its query.
    found["ALERTS"] = {"alertname", "alertstate", "severity"}.union(*found.values())
    return found


def rules() -> list[dict[str, Any]]:
    return [rule for group in yaml.safe_load(ALERTS.read_text())["groups"] for rule in group["rules"]]


# --- what is asked for ---
def labels_of(expression: Any, known: dict[str, set[str]]) -> set[str]:
    """Return the labels of a query's result. Fail if the query names a series or a label that does not exist."""
    match expression:
        case promql.VectorSelector():
            assert expression.name in known, f"no program has the metric {expression.name}"
            _check((each.name for each in expression.matchers.matchers), known[expression.name], expression)
            return known[expression.name]
        case promql.MatrixSelector():
            return labels_of(expression.vector_selector, known)
        case promql.AggregateExpr():
            inner = labels_of(expression.expr, known)
            if expression.modifier is None:
                return inner if str(expression.op) in KEEP_LABELS else set()
            assert expression.modifier.type == promql.AggModifierType.By, "name the labels that stay"
            _check(expression.modifier.labels, inner, expression)
            return set(expression.modifier.labels)
        case promql.BinaryExpr():
            left, right = labels_of(expression.lhs, known), labels_of(expression.rhs, known)
            if expression.modifier and expression.modifier.matching:
                _check(expression.modifier.matching.labels, left & right, expression)
            return left | right if str(expression.op) == "or" else left
        case promql.Call():
            return set().union(*(labels_of(each, known) for each in expression.args))
        case promql.ParenExpr() | promql.UnaryExpr() | promql.SubqueryExpr():
            return labels_of(expression.expr, known)
        case promql.NumberLiteral() | promql.StringLiteral():
            return set()
    raise AssertionError(f"unknown part of a query: {expression}")


def _check(used: Iterable[str], existing: set[str], where: object) -> None:
    assert set(used) <= existing, f"no label {set(used) - existing} in {where}"


def result_labels(query: str) -> set[str]:
    for name, value in VALUES.items():
        query = query.replace(name, value)
    return labels_of(promql.parse(query), series())


@pytest.mark.parametrize("path", FILES, ids=lambda path: path.stem)
def test_every_panel_queries_existing_metrics_and_labels(path: Path) -> None:
    panels = json.loads(path.read_text())["panels"]
    assert panels
    for panel in panels:
        assert panel["targets"], panel["title"]
        for target in panel["targets"]:
            named = re.findall(r"{{(\w+)}}", target["legendFormat"])
            _check(named, result_labels(target["expr"]), panel["title"])


@pytest.mark.parametrize("path", FILES, ids=lambda path: path.stem)
def test_every_dashboard_variable_is_defined_and_queries_an_existing_label(path: Path) -> None:
    board = json.loads(path.read_text())
    variables = {each["name"]: each for each in board["templating"]["list"]}
    used = re.findall(r"\$\{?([a-z]\w*)", json.dumps([board["panels"], board["templating"]]))
    assert set(used) <= set(variables)
    for variable in variables.values():
        if variable["type"] == "query":
            found = re.fullmatch(r"label_values\((.+), (\w+)\)", variable["query"])
            assert found, variable
            _check([found[2]], result_labels(found[1]), variable["name"])


@pytest.mark.parametrize(
    "query",
    [
        "sybline_no_such_metric",
        'sybline_queue_messages{colour="red"}',
        "sum by (colour) (rate(sybline_messages_published_total[5m]))",
        "sybline_raft_term / on (colour) sybline_raft_commit_index",
        "sum by (queue) (max(sybline_queue_bytes))",
    ],
)
def test_query_check_detects_an_unknown_metric_or_label(query: str) -> None:
    with pytest.raises(AssertionError, match=r"no program has|no label"):
        result_labels(query)


def test_generated_dashboards_are_up_to_date() -> None:
    assert {path.name: path.read_text() for path in FILES} == dashboards.dashboards(), "make manifest"


def test_no_query_merges_the_queues_of_two_virtual_hosts() -> None:
    panels = [panel for path in FILES for panel in json.loads(path.read_text())["panels"]]
    queries = [each["expr"] for each in (*rules(), *(target for panel in panels for target in panel["targets"]))]
    by_queue = [part for query in queries for part in re.findall(r'by \([^)]*\bqueue\b[^)]*\)|{[^{]*\bqueue="', query)]
    assert by_queue
    assert [part for part in by_queue if "vhost" not in part] == []


# --- alerts ---
@pytest.mark.parametrize("rule", rules(), ids=lambda rule: rule["alert"])
def test_every_alert_queries_existing_metrics_and_its_runbook_url_points_to_an_existing_heading(
    rule: dict[str, Any],
) -> None:
    _check(re.findall(r"\$labels\.(\w+)", rule["annotations"]["summary"]), result_labels(rule["expr"]), rule["alert"])
    page, _, heading = rule["annotations"]["runbook_url"].partition("#")
    assert page.startswith("docs/"), "the chart puts the address of the docs before it"
    titles = re.findall(r"^#+ (.+)", (ROOT / page).read_text(), re.M)
    assert heading in {re.sub(r"[^\w -]", "", title.lower()).replace(" ", "-") for title in titles}
