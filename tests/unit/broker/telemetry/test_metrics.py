"""The metrics page: every name of wire contract §11, its labels, its values, its bounds."""

from collections import Counter
from dataclasses import replace
from importlib import import_module
from pathlib import Path

import pytest
from prometheus_client.parser import text_string_to_metric_families

from sybline import limits, v1
from sybline.replication.counters import Observer
from sybline.replication.interface import PeerStatus
from sybline.state_machine.queues.queue import QueueCounters
from sybline.telemetry.metrics import Metrics
from tests.support.cluster import parse_metrics
from tests.support.manual_clock import ManualClock
from tests.support.monitored import NOW_MS, STATUS, Machine, Member, queue

NAMES_OF_THE_CONTRACT = """
grpc_server_started_total grpc_server_handled_total grpc_server_msg_received_total grpc_server_msg_sent_total
grpc_server_handling_seconds grpc_req_panics_recovered_total
http_requests_total http_request_duration_seconds http_requests_in_progress_total
process_resident_memory_bytes process_open_fds process_cpu_seconds_total python_info python_gc_collections_total
sybline_queue_messages sybline_queue_bytes sybline_queue_oldest_message_age_seconds sybline_queue_consumers
sybline_messages_published_total sybline_messages_delivered_total sybline_messages_redelivered_total
sybline_messages_settled_total sybline_messages_returned_total sybline_messages_dead_lettered_total
sybline_messages_removed_total sybline_publish_refused_total
sybline_raft_term sybline_raft_is_leader sybline_raft_commit_index sybline_raft_applied_index
sybline_raft_peer_lag_entries sybline_raft_leader_changes_total sybline_raft_proposals_pending
sybline_log_fsync_seconds sybline_log_bytes sybline_log_live_bytes sybline_checkpoint_seconds
sybline_apply_errors_total sybline_disk_free_bytes
sybline_sessions sybline_consumers sybline_login_failures_total sybline_forwarded_total sybline_build_info
"""


@pytest.fixture
def clock() -> ManualClock:
    return ManualClock()


@pytest.fixture
def metrics(clock: ManualClock) -> Metrics:
    return Metrics(clock=clock)


def page(metrics: Metrics) -> dict[str, float]:
    return parse_metrics(metrics.render().decode())


def test_every_documented_metric_is_exported(metrics: Metrics) -> None:
    metrics.watch_member(Member(Machine(queue("q"))))
    lines = metrics.render().decode().splitlines()
    names = {line.split()[2] for line in lines if line.startswith("# TYPE ")}
    assert [name for name in NAMES_OF_THE_CONTRACT.split() if name not in names] == []


def test_only_queues_with_a_consumer_near_its_timeout_have_that_series(metrics: Metrics) -> None:
    metrics.watch_member(Member(Machine(queue("fine"), queue("slow"))))
    metrics.watch_consumer_timeouts(lambda: Counter(slow=2))
    near = {name: value for name, value in page(metrics).items() if "near_timeout" in name}
    assert near == {'sybline_queue_consumers_near_timeout{queue="slow"}': 2}


def test_metrics_page_is_valid_prometheus_text(metrics: Metrics) -> None:
    metrics.watch_member(Member(Machine(queue('odd "name"\\', ready=3), queue("other"))))
    metrics.grpc_started("/MQ.MQEndpoints/Login")
    metrics.grpc_handled("/MQ.MQEndpoints/Login", "OK", 0.1)
    seen: set[str] = set()
    for family in text_string_to_metric_families(metrics.render().decode()):
        assert family.name not in seen, "the samples of a name stand together"
        assert family.type != "unknown"
        assert family.documentation
        seen.add(family.name)


def test_process_metrics_are_exported_before_the_member_starts(metrics: Metrics) -> None:
    values = page(metrics)
    assert values["process_resident_memory_bytes"] > 0
    assert "sybline_raft_term" not in values


# --- calls ---
def test_calls_are_counted_by_method_and_code_as_in_the_legacy_server(metrics: Metrics) -> None:
    for code in ("OK", "INVALID_ARGUMENT", "CANCELLED"):
        metrics.grpc_started("/MQ.MQEndpoints/SubmitMessage")
        metrics.grpc_handled("/MQ.MQEndpoints/SubmitMessage", code, 0.004)
    metrics.grpc_started("/MQ.MQEndpoints/SubmitMessage")
    labels = 'grpc_type="unary",grpc_service="MQ.MQEndpoints",grpc_method="SubmitMessage"'
    values = page(metrics)
    assert values[f"grpc_server_started_total{{{labels}}}"] == 4
    assert values[f"grpc_server_msg_received_total{{{labels}}}"] == 4
    assert values[f"grpc_server_msg_sent_total{{{labels}}}"] == 1
    assert values[f'grpc_server_handled_total{{{labels},grpc_code="OK"}}'] == 1
    assert values[f'grpc_server_handled_total{{{labels},grpc_code="InvalidArgument"}}'] == 1
    assert values[f'grpc_server_handled_total{{{labels},grpc_code="Canceled"}}'] == 1
    assert values[f"grpc_server_handling_seconds_count{{{labels}}}"] == 3
    assert values[f'grpc_server_handling_seconds_bucket{{{labels},le="0.0025"}}'] == 0
    assert values[f'grpc_server_handling_seconds_bucket{{{labels},le="0.005"}}'] == 3


def test_every_grpc_method_has_a_started_counter_before_its_first_call(metrics: Metrics) -> None:
    started = [name for name in page(metrics) if name.startswith("grpc_server_started_total")]
    contracts = [import_module(f"sybline.v1.{path.stem}") for path in Path(v1.__path__[0]).glob("*_pb2.py")]
    services = [service for each in contracts for service in each.DESCRIPTOR.services_by_name.values()]
    methods = {(service.full_name, method.name) for service in services for method in service.methods}
    assert len(started) == len(methods) > 40
    assert len([name for name in started if 'grpc_type="bidi_stream"' in name]) == 3


def test_internal_errors_and_failed_logins_are_counted(metrics: Metrics) -> None:
    metrics.grpc_panicked()
    metrics.login_failed()
    metrics.login_failed()
    values = page(metrics)
    assert values["grpc_req_panics_recovered_total"] == 1
    assert values["sybline_login_failures_total"] == 2


def test_http_requests_are_counted_by_route(metrics: Metrics, clock: ManualClock) -> None:
    started_s = metrics.http_started("GET")
    assert page(metrics)['http_requests_in_progress_total{service="sybline",method="GET"}'] == 1
    clock.now_s += 0.02
    metrics.http_ended("GET", "/readyz", 503, started_s=started_s)
    values = page(metrics)
    labels = 'service="sybline",status_code="503",method="GET",path="/readyz"'
    assert values[f"http_requests_total{{{labels}}}"] == 1
    assert values[f'http_request_duration_seconds_bucket{{{labels},le="0.01"}}'] == 0
    assert values[f'http_request_duration_seconds_bucket{{{labels},le="0.025"}}'] == 1
    assert values['http_requests_in_progress_total{service="sybline",method="GET"}'] == 0


def test_unknown_http_methods_share_the_label_other(metrics: Metrics) -> None:
    for number in range(5):
        method = f"BREW{number}"
        metrics.http_ended(method, "/", 405, started_s=metrics.http_started(method))
    in_progress = [name for name in page(metrics) if "in_progress" in name]
    assert in_progress == ['http_requests_in_progress_total{service="sybline",method="other"}']


# --- replication ---
def test_fsync_proposal_and_checkpoint_durations_are_exported(metrics: Metrics) -> None:
    observer: Observer = metrics
    observer.fsync_seconds(0.0015)
    observer.proposal_seconds(0.003)
    observer.checkpoint_seconds(2)
    values = page(metrics)
    assert values["sybline_log_fsync_seconds_sum"] == 0.0015
    assert values["sybline_raft_proposal_seconds_count"] == 1
    assert values["sybline_checkpoint_seconds_sum"] == 2


def test_local_raft_state_is_exported(metrics: Metrics) -> None:
    member = Member(Machine(queue("a", consumers=2), queue("b", consumers=1), sessions=9, deleted=6))
    member.counters.leader_changes = 3
    member.counters.apply_errors = 1
    member.counters.forwarded_out = 8
    metrics.watch_member(member)
    values = page(metrics)
    expected = {
        "sybline_raft_term": 7,
        "sybline_raft_is_leader": 1,
        "sybline_raft_commit_index": 91,
        "sybline_raft_applied_index": 90,
        "sybline_raft_proposals_pending": 4,
        'sybline_raft_peer_lag_entries{peer="2"}': 0,
        'sybline_raft_peer_lag_entries{peer="3"}': 15,
        "sybline_raft_leader_changes_total": 3,
        "sybline_apply_errors_total": 1,
        "sybline_forwarded_total": 8,
        "sybline_log_bytes": 4000,
        "sybline_log_live_bytes": 3000,
        "sybline_disk_free_bytes": 5000,
        "sybline_sessions": 9,
        "sybline_exchanges": 2,
        "sybline_bindings": 5,
        "sybline_consumers": 3,
        "sybline_messages_deleted_total": 6,
        "sybline_results": 3,
        "sybline_result_bytes": 300,
    }
    assert {name: values[name] for name in expected} == expected


def test_membership_storage_and_resource_alarms_are_shown(metrics: Metrics) -> None:
    status = replace(
        STATUS,
        is_voter=True,
        configuration_version=5,
        peers=(PeerStatus(4, 0, 95, 0.1, connected=True, snapshot_sent_bytes=60, snapshot_bytes=80),),
    )
    metrics.watch_member(Member(Machine(), status))
    values = page(metrics)
    expected = {
        'sybline_members{role="voter"}': 3,
        'sybline_members{role="learner"}': 1,
        "sybline_raft_is_voter": 1,
        "sybline_raft_configuration_version": 5,
        'sybline_raft_peer_install_sent_bytes{peer="4"}': 60,
        'sybline_raft_peer_install_bytes{peer="4"}': 80,
        "sybline_log_segments": 3,
        "sybline_log_cold_files": 2,
        "sybline_log_cold_bytes": 1500,
        "sybline_log_rewrites_total": 9,
        "sybline_checkpoint_bytes": 700,
        "sybline_damaged_files": 1,
        "sybline_repairs_total": 4,
        "sybline_repair_received_bytes_total": 8000,
        "sybline_lost_messages": 6,
        "sybline_scrub_age_seconds": 12.5,
        "sybline_install_received_bytes": 250,
        "sybline_install_bytes": 1000,
        "sybline_disk_low_mark_bytes": 4500,
        "sybline_memory_used_bytes": 3500,
        "sybline_memory_high_mark_bytes": 3400,
        'sybline_resource_short{resource="memory"}': 1,
        'sybline_resource_short{resource="disk"}': 0,
        'sybline_resource_short{resource="open_files"}': 0,
        "sybline_publishes_blocked": 1,
    }
    assert {name: values[name] for name in expected} == expected


@pytest.mark.parametrize(("role", "confirmed"), [("leader", False), ("follower", True), ("candidate", False)])
def test_leader_metric_requires_contact_with_a_quorum(metrics: Metrics, role: str, confirmed: bool) -> None:
    status = replace(STATUS, role=role, quorum_confirmed=confirmed)
    metrics.watch_member(Member(Machine(), status))
    assert page(metrics)["sybline_raft_is_leader"] == 0


# --- queues ---
def test_queue_metrics_cover_every_message_state(metrics: Metrics) -> None:
    counters = QueueCounters(
        published=50,
        delivered=40,
        redelivered=4,
        settled=30,
        returned=5,
        over_limit=2,
        merged=1,
        dead_lettered={"delivery_limit": 2},
        removed={"purged": 3},
        refused={"queue_full": 6},
    )
    shown = queue(
        "q", ready=5, leased=4, parked=1, bytes=123, consumers=2, oldest_ms=NOW_MS - 61_000, counters=counters
    )
    metrics.watch_member(Member(Machine(shown)))
    values = page(metrics)
    expected = {
        'sybline_queue_messages{queue="q",state="ready"}': 5,
        'sybline_queue_messages{queue="q",state="leased"}': 4,
        'sybline_queue_messages{queue="q",state="delayed"}': 0,
        'sybline_queue_messages{queue="q",state="parked"}': 1,
        'sybline_queue_bytes{queue="q"}': 123,
        'sybline_queue_oldest_message_age_seconds{queue="q"}': 61,
        'sybline_queue_consumers{queue="q"}': 2,
        'sybline_messages_published_total{queue="q"}': 50,
        'sybline_messages_delivered_total{queue="q"}': 40,
        'sybline_messages_redelivered_total{queue="q"}': 4,
        'sybline_messages_settled_total{queue="q"}': 30,
        'sybline_messages_returned_total{queue="q"}': 5,
        'sybline_messages_over_limit_total{queue="q"}': 2,
        'sybline_messages_merged_total{queue="q"}': 1,
        'sybline_messages_dead_lettered_total{queue="q",reason="delivery_limit"}': 2,
        'sybline_messages_removed_total{queue="q",reason="purged"}': 3,
        'sybline_publish_refused_total{queue="q",reason="queue_full"}': 6,
    }
    assert {name: values[name] for name in expected} == expected


def test_the_backlog_is_the_ready_and_unacked_messages_and_0_for_an_empty_queue(metrics: Metrics) -> None:
    metrics.watch_member(Member(Machine(queue("q", ready=1, leased=2, delayed=4, parked=8), queue("empty"))))
    values = page(metrics)
    assert values['sybline_queue_backlog{queue="q"}'] == 3
    assert values['sybline_queue_backlog{queue="empty"}'] == 0


def test_the_clock_skew_is_reported_for_each_peer_that_has_sent_its_time(metrics: Metrics) -> None:
    metrics.watch_member(Member(Machine()))
    skews = {name: value for name, value in page(metrics).items() if "clock_skew" in name}
    assert skews == {'sybline_peer_clock_skew_seconds{peer="2"}': -1.5}


def test_oldest_message_age_metric_grows_while_the_raft_log_is_idle(metrics: Metrics) -> None:
    name = 'sybline_queue_oldest_message_age_seconds{queue="q"}'
    member = Member(Machine(queue("q", ready=1, oldest_ms=NOW_MS - 1_000)))
    metrics.watch_member(member)
    assert page(metrics)[name] == 1
    member.log_time_ms += 30_000
    assert page(metrics)[name] == 31


def test_queues_over_the_cardinality_limit_are_summed_in_the_catch_all_series(
    metrics: Metrics, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "QUEUE_METRIC_SERIES_MAX", 2)
    counters = QueueCounters(settled=1, removed={"purged": 2, "expired": 1})
    same = {"ready": 3, "bytes": 7, "consumers": 1, "counters": counters}
    metrics.watch_member(
        Member(
            Machine(
                queue("a", **same, number=1),
                queue("b", **same, number=2),
                queue("c", **same, number=3, oldest_ms=NOW_MS - 9_000),
                queue("d", **same, number=4, oldest_ms=NOW_MS - 4_000),
                queue("e", number=5),
            )
        )
    )
    values = page(metrics)
    bytes_series = {name: value for name, value in values.items() if "sybline_queue_bytes" in name}
    assert bytes_series == {
        'sybline_queue_bytes{queue="a"}': 7,
        'sybline_queue_bytes{queue="b"}': 7,
        'sybline_queue_bytes{queue="_other"}': 14,
    }
    assert values['sybline_queue_messages{queue="_other",state="ready"}'] == 6
    assert values['sybline_queue_oldest_message_age_seconds{queue="_other"}'] == 9
    assert values["sybline_consumers"] == 4


def test_queue_with_the_same_name_as_the_catch_all_series_is_counted_in_that_series(metrics: Metrics) -> None:
    metrics.watch_member(Member(Machine(queue("_other", bytes=5), queue("q", bytes=1))))
    lines = metrics.render().decode().splitlines()
    assert [line for line in lines if line.startswith("sybline_queue_bytes")] == [
        'sybline_queue_bytes{queue="q"} 1',
        'sybline_queue_bytes{queue="_other"} 5',
    ]


def test_counters_never_decrease_when_queues_are_deleted_or_recreated(
    metrics: Metrics, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "QUEUE_METRIC_SERIES_MAX", 1)
    total = 'sybline_messages_published_total{queue="_other"}'
    purged = 'sybline_messages_removed_total{queue="_other",reason="purged"}'

    numbers = {"old": 1, "b": 2, "c": 3, "d": 4, "new_d": 5}

    def counted(**published: int) -> tuple[float, float]:
        queues = (
            queue(name[-1], number=numbers[name], counters=QueueCounters(published=n, removed={"purged": 2 * n}))
            for name, n in published.items()
        )
        metrics.watch_member(Member(Machine(*queues)))
        values = page(metrics)
        return values[total], values.get(purged, 0)

    assert counted(old=9, b=5_000, c=7) == (0, 0), "it counts from the start of the process, as others do"
    assert counted(old=9, b=5_001, c=9) == (3, 6)
    assert counted(b=5_001, c=9) == (3, 6), "b has its own series now"
    assert counted(b=5_001, c=10, d=4) == (8, 16), "a queue is new"
    assert counted(b=5_001, d=4) == (8, 16), "a queue of the others is deleted"
    assert counted(b=5_001, new_d=6) == (14, 28), "a queue is made anew"


def test_queue_metrics_are_exported_only_after_the_member_has_caught_up(metrics: Metrics) -> None:
    """Until then their counters are those of an older checkpoint, and lower than before its restart."""
    shop = queue("q", counters=QueueCounters(published=5))
    metrics.watch_member(Member(Machine(shop, deleted=3), replace(STATUS, has_caught_up=False)))
    names = {name.partition("{")[0] for name in page(metrics)}
    assert "sybline_raft_term" in names
    assert not names & {"sybline_messages_published_total", "sybline_messages_deleted_total", "sybline_queue_bytes"}
    metrics.watch_member(Member(Machine(shop, deleted=3)))
    assert page(metrics)['sybline_messages_published_total{queue="q"}'] == 5


def test_fill_ratio_and_unacked_age_are_aggregated_for_queues_over_the_cardinality_limit(
    metrics: Metrics, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "QUEUE_METRIC_SERIES_MAX", 1)
    own = queue("q", ready=4, leased=2, bytes=30, max_bytes=100, oldest_unacked_ms=NOW_MS - 70_000)
    full = queue("full", delayed=10, number=1, oldest_unacked_ms=NOW_MS - 9_000)
    metrics.watch_member(Member(Machine(own, full, queue("empty", size=1_000, number=2))))
    values = page(metrics)
    assert {name.partition("{")[2]: value for name, value in values.items() if "fill_ratio" in name} == {
        'queue="q",limit="messages"}': 0.6,
        'queue="q",limit="bytes"}': 0.3,
        'queue="_other",limit="messages"}': 1,
    }
    assert values['sybline_queue_oldest_unacked_age_seconds{queue="q"}'] == 70
    assert values['sybline_queue_oldest_unacked_age_seconds{queue="_other"}'] == 9
    assert values['sybline_publish_refused_total{queue="q",reason="queue_full"}'] == 0, "or increase() misses a burst"
