"""The Grafana dashboards, as files of `sybline-operator`. `make manifest` writes them.

A panel answers a question: its title is short, its description says what the reader may conclude. All members report
the same queues, so a queue's value is the highest of them, never their sum.
"""

from pathlib import Path
from typing import Final

from charts.grafana import WIDTH, Panel, dashboard, text_box, tile, variable

FOLDER: Final = Path(__file__).parent / "sybline-operator/files/dashboards"
_CLUSTER: Final = 'namespace="$namespace", sybline_io_cluster="$cluster"'
_VHOST: Final = f'{_CLUSTER}, vhost="$vhost"'  # Queues of the default virtual host lack the label, which "" matches.
_QUEUE: Final = f'{_VHOST}, queue="$queue"'
_STEP: Final = "[$__rate_interval]"
_HIGHEST: Final = "max by (vhost, queue)"
_KEPT: Final = "${datasource:queryparam}&${namespace:queryparam}&${cluster:queryparam}"
_LENGTH: Final = f"sum by (pod, vhost, queue) (sybline_queue_messages{{{_CLUSTER}}})"
_CLICKED: Final = "var-vhost=${__field.labels.vhost}&var-queue=${__field.labels.queue}"
_ALERT: Final = "severity, alertname, namespace, cluster, sybline_io_cluster, pod, vhost, queue"
_DEAD: Final = 'queue=~".+-dlq"'


def _rate(metric: str, labels: str) -> str:
    return f"{_HIGHEST} (rate({metric}{{{labels}}}{_STEP}))"


def _slowest(histogram: str, labels: str, by: str = "") -> str:
    return f"histogram_quantile(0.99, sum by (le{by}) (rate({histogram}_bucket{{{labels}}}{_STEP})))"


def _job_rate(metric: str, labels: str = "") -> str:
    return f"sum by (job_name) (rate({metric}{{{_QUEUE}{labels}}}{_STEP}))"


def _job_p95(histogram: str) -> str:
    return f"histogram_quantile(0.95, sum by (le, job_name) (rate({histogram}_bucket{{{_QUEUE}}}{_STEP})))"


# Unlike a queue's other values, these are sums: each member counts only the jobs that it has delivered.
_JOB_PANELS: Final = (
    (
        "Failed jobs",
        "Jobs per second that were rejected, or have failed their last attempt.",
        _job_rate("sybline_job_runs_total", ', outcome="failed"'),
        "cps",
    ),
    (
        "Retried jobs",
        "Runs per second that were requeued, or that the framework has published again.",
        _job_rate("sybline_job_runs_total", ', outcome="requeued"')
        + f" + {_job_rate('sybline_job_retries_published_total')}",
        "cps",
    ),
    ("Wait of jobs", "95th percentile, from being due to the delivery.", _job_p95("sybline_job_wait_seconds"), "s"),
    ("Run time of jobs", "95th percentile, from the delivery to the ack.", _job_p95("sybline_job_run_seconds"), "s"),
)

OVERVIEW: Final = (
    tile(
        "Availability",
        "Every publish, fetch and ack needs a leader with a quorum.",
        f"max(sybline_raft_is_leader{{{_CLUSTER}}})",
        words={0: ("no leader", "red"), 1: ("yes", "green")},
        if_empty="no member reports",
    ),
    tile(
        "Publishing",
        "A disk or memory alarm blocks publishes. Consumers keep working.",
        f"max(sybline_publishes_blocked{{{_CLUSTER}}})",
        words={0: ("accepted", "green"), 1: ("rejected", "red")},
        if_empty="no member reports",
    ),
    tile(
        "Members down",
        "Members that Prometheus cannot scrape, because they are down or unreachable.",
        f"max(sum by (pod) (sybline_members{{{_CLUSTER}}})) - count(sybline_raft_term{{{_CLUSTER}}})",
        limits={0: "green", 1: "red"},
    ),
    tile(
        "Dead letters",
        "Messages in the queues whose names end in -dlq. They wait until you redrive or purge them.",
        f"sum({_HIGHEST} (sum by (pod, vhost, queue) (sybline_queue_messages{{{_CLUSTER}, {_DEAD}}}))) or vector(0)",
        limits={0: "green", 1: "orange"},
    ),
    Panel(
        title="Alerts",
        answers="Alerts that fire now, of all clusters. The annotation runbook_url of each says what to do.",
        queries={"": f'max by ({_ALERT}) (ALERTS{{alertname=~"Sybline.+", alertstate="firing"}})'},
        kind="table",
        width=WIDTH,
        height=6,
        if_empty="No alert fires. The chart's value prometheusRule.enabled installs the alerts.",
    ),
    Panel(
        title="Message rates",
        answers="Messages per second. If publishes match last week's rate and acks are lower, check the consumers.",
        queries={
            "published": f"sum({_rate('sybline_messages_published_total', _CLUSTER)})",
            "acked": f"sum({_rate('sybline_messages_settled_total', _CLUSTER)})",
            "published a week ago": (
                f"sum({_HIGHEST} (rate(sybline_messages_published_total{{{_CLUSTER}}}{_STEP} offset 1w)))"
            ),
        },
        unit="cps",
    ),
    Panel(
        title="Longest queues",
        answers="The ten longest queues: messages in any state.",
        queries={
            "{{vhost}} {{queue}}": f"topk(10, {_HIGHEST} ({_LENGTH}))",
        },
        link={"title": "this queue", "url": f"/d/sybline-queue?{_KEPT}&{_CLICKED}"},
    ),
    Panel(
        title="Commit latency",
        answers="99th percentile, measured at the member that received the command.",
        queries={"{{pod}}": _slowest("sybline_raft_proposal_seconds", _CLUSTER, ", pod")},
        unit="s",
    ),
    Panel(
        title="gRPC errors",
        answers="Failed calls per second, by status code. Clients retry Unavailable.",
        queries={
            "{{grpc_code}}": (
                f'sum by (grpc_code) (rate(grpc_server_handled_total{{{_CLUSTER}, grpc_code!="OK"}}{_STEP})) > 0'
            ),
        },
        unit="cps",
        if_empty="no call fails",
    ),
)

QUEUE: Final = (
    tile(
        "Ready",
        "Messages that a consumer could fetch now.",
        f'max(sybline_queue_messages{{{_QUEUE}, state="ready"}})',
    ),
    tile(
        "Age of the oldest message",
        "In any state. If it rises, consumers are too slow, or one message keeps failing.",
        f"max(sybline_queue_oldest_message_age_seconds{{{_QUEUE}}})",
        unit="s",
    ),
    tile(
        "Consumers",
        "Sessions that fetched from this queue recently.",
        f"max(sybline_queue_consumers{{{_QUEUE}}})",
    ),
    tile(
        "Dead letters",
        "Messages in this queue's dead-letter queue. `sybline queues redrive` puts them back.",
        f'max(sum by (pod) (sybline_queue_messages{{{_VHOST}, queue="${{queue}}-dlq"}})) or vector(0)',
        limits={0: "green", 1: "orange"},
    ),
    Panel(
        title="Depth",
        answers="ready: may be fetched. leased: a consumer has them. delayed: wait to be retried. "
        "scheduled: published for later. parked: failed, but the dead-letter queue is full. "
        "blocked: the ready ones behind an earlier message of their group.",
        queries={
            "{{state}}": f"max by (state) (sybline_queue_messages{{{_QUEUE}}})",
            "blocked": f"max(sybline_queue_blocked_messages{{{_QUEUE}}})",
        },
    ),
    Panel(
        title="Rates",
        answers="Messages per second. The queue grows while more are published than acked.",
        queries={
            "published": _rate("sybline_messages_published_total", _QUEUE),
            "delivered": _rate("sybline_messages_delivered_total", _QUEUE),
            "acked": _rate("sybline_messages_settled_total", _QUEUE),
            "requeued": _rate("sybline_messages_returned_total", _QUEUE),
        },
        unit="cps",
    ),
    Panel(
        title="Age of the oldest message",
        answers="A steady rise means that one message is stuck; a sawtooth, that consumers keep catching up.",
        queries={"age": f"max(sybline_queue_oldest_message_age_seconds{{{_QUEUE}}})"},
        unit="s",
    ),
    Panel(
        title="Age of the oldest unacked message",
        answers="Time since its delivery. A steady rise means that a consumer is stuck.",
        queries={"age": f"max(sybline_queue_oldest_unacked_age_seconds{{{_QUEUE}}})"},
        unit="s",
    ),
    Panel(
        title="Held back by",
        answers="1 while a pause or a limit of flow control holds messages back. More consumers would not help then.",
        queries={"{{by}}": f"max by (by) (sybline_queue_held{{{_QUEUE}}})"},
    ),
    Panel(
        title="Fill ratio",
        answers="At 100 %, the queue is full, and rejects, skips or drops messages as its option overflow says.",
        queries={"{{limit}}": f"max by (limit) (sybline_queue_fill_ratio{{{_QUEUE}}})"},
        unit="percentunit",
    ),
    Panel(
        title="Removed without an ack",
        answers="Totals since the queue was created, by reason: moved to the dead-letter queue, or removed.",
        queries={
            "dead letter: {{reason}}": f"max by (reason) (sybline_messages_dead_lettered_total{{{_QUEUE}}})",
            "removed: {{reason}}": f"max by (reason) (sybline_messages_removed_total{{{_QUEUE}}})",
        },
        if_empty="every message was acked",
    ),
    Panel(
        title="Rejected publishes",
        answers="Messages rejected or skipped since the queue was created, by reason, such as a full queue.",
        queries={"{{reason}}": f"max by (reason) (sybline_publish_refused_total{{{_QUEUE}}})"},
    ),
    Panel(
        title="Size",
        answers="Bytes of all bodies in the queue, which every member has on its disk.",
        queries={"bodies": f"max(sybline_queue_bytes{{{_QUEUE}}})"},
        unit="bytes",
    ),
    *(
        Panel(
            title=title,
            answers=f"{answers} It needs the queue option job_figures.",
            queries={"{{job_name}}": f"topk(10, {query})"},
            unit=unit,
            width=6,
            if_empty="no job figures",
        )
        for title, answers, query, unit in _JOB_PANELS
    ),
)

MEMBER: Final = (
    Panel(
        title="Leader",
        answers="Each change of colour is an election or a leadership transfer. A time without a leader is an outage.",
        queries={"{{pod}}": f"sybline_raft_is_leader{{{_CLUSTER}}}"},
        kind="state-timeline",
        words={0: ("Follower", "text"), 1: ("Leader", "green")},
    ),
    Panel(
        title="Elections",
        answers="Leader changes in 15 minutes. Frequent changes indicate slow disks, CPUs or networks.",
        queries={"changes": f"max(increase(sybline_raft_leader_changes_total{{{_CLUSTER}}}[15m]))"},
    ),
    Panel(
        title="Replication lag",
        answers="Log entries that a member lacks, as its leader sees it; `sybline members list` names the ids.",
        queries={"member {{peer}}": f"max by (peer) (sybline_raft_peer_lag_entries{{{_CLUSTER}}})"},
    ),
    Panel(
        title="Fsync latency",
        answers="99th percentile of log writes. Every publish waits for a majority of the disks.",
        queries={"{{pod}}": _slowest("sybline_log_fsync_seconds", _CLUSTER, ", pod")},
        unit="s",
    ),
    Panel(
        title="Free disk",
        answers="Below the low watermark, a disk alarm is raised and publishes may be rejected.",
        queries={
            "{{pod}}": f"sybline_disk_free_bytes{{{_CLUSTER}}}",
            "low mark": f"max(sybline_disk_low_mark_bytes{{{_CLUSTER}}})",
        },
        unit="bytes",
    ),
    Panel(
        title="Memory",
        answers="Above the high watermark, a memory alarm is raised and publishes may be rejected.",
        queries={
            "{{pod}}": f"sybline_memory_used_bytes{{{_CLUSTER}}} or process_resident_memory_bytes{{{_CLUSTER}}}",
            "high mark": f"min(sybline_memory_high_mark_bytes{{{_CLUSTER}}} > 0)",
        },
        unit="bytes",
    ),
    Panel(
        title="CPU",
        answers="Cores in use. One thread serves all calls, so a member near 1 is at its limit.",
        queries={"{{pod}}": f"rate(process_cpu_seconds_total{{{_CLUSTER}}}{_STEP})"},
    ),
    Panel(
        title="Log on disk",
        answers="The log, and its part that queues still need. The rest is freed by the next checkpoints.",
        queries={
            "{{pod}}": f"sybline_log_bytes{{{_CLUSTER}}}",
            "needed": f"max(sybline_log_live_bytes{{{_CLUSTER}}})",
        },
        unit="bytes",
    ),
)

_CONDITION: Final = "max by (namespace, cluster, condition) (sybline_operator_cluster_condition{condition"
_NAMED: Final = "{{namespace}}/{{cluster}}"

OPERATOR: Final = (
    tile(
        "Operator active",
        "Without one, clusters keep serving, but no lost member is replaced and no certificate is renewed.",
        "max(sybline_operator_acts)",
        words={0: ("no", "red"), 1: ("yes", "green")},
        if_empty="no operator reports",
    ),
    tile(
        "Since the last reconcile",
        "The maximum over all clusters. Up to about a minute is normal.",
        "max(sybline_operator_look_age_seconds)",
        limits={0: "green", 120: "orange", 300: "red"},
        unit="s",
    ),
    tile(
        "Unavailable clusters",
        "Their condition Available is false. `kubectl describe syb NAME` says why.",
        f'count({_CONDITION}="Available"}}) == 0) or vector(0)',
        limits={0: "green", 1: "red"},
    ),
    tile(
        "Next certificate expiry",
        "The operator renews certificates long before. Red: less than a week is left.",
        "min(sybline_operator_certificate_not_after_seconds) - time()",
        limits={0: "red", 7 * 86_400: "green"},
        unit="s",
    ),
    Panel(
        title="Abnormal conditions",
        answers="A line appears while a cluster is degraded, or while one of its other conditions is false.",
        queries={
            f"{_NAMED} {{{{condition}}}}": f'{_CONDITION}="Degraded"}}) == 1',
            f"{_NAMED} not {{{{condition}}}}": f'{_CONDITION}=~"Available|SpecValid"}}) == 0',
        },
        kind="state-timeline",
        width=WIDTH,
        words={0: ("false", "red"), 1: ("true", "orange")},
        if_empty="all clusters are well",
    ),
    Panel(
        title="Reconciles",
        answers="Per second, by outcome. unanswered: the API server or members did not respond. crashed: a bug.",
        queries={"{{outcome}}": f"sum by (outcome) (rate(sybline_operator_looks_total{_STEP}))"},
        unit="cps",
    ),
    Panel(
        title="Reconcile duration",
        answers="99th percentile. Slow reconciles wait for the API server or for members.",
        queries={"time": f"histogram_quantile(0.99, sum by (le) (rate(sybline_operator_look_seconds_bucket{_STEP})))"},
        unit="s",
    ),
    Panel(
        title="Steps",
        answers="Changes that the operator has made since it started. `kubectl describe syb NAME` has their events.",
        queries={"{{step}}": "sum by (step) (sybline_operator_steps_total)"},
        if_empty="no change was needed",
    ),
    Panel(
        title="Warnings",
        answers="Reasons why the operator could not apply a spec, since it started.",
        queries={"{{reason}}": "sum by (reason) (sybline_operator_refusals_total)"},
        if_empty="nothing was refused",
    ),
)


_OF_CLUSTER: Final = (
    variable("namespace", "sybline_raft_term", "namespace"),
    variable("cluster", 'sybline_raft_term{namespace="$namespace"}', "sybline_io_cluster"),
)
_OF_QUEUE: Final = (
    *_OF_CLUSTER,
    text_box("vhost", "vhost (empty: default)"),
    variable("queue", f"sybline_queue_bytes{{{_VHOST}}}", "queue"),
)


def dashboards() -> dict[str, str]:
    """Return the text of each file by its name."""
    made = {
        "overview": ("Sybline: overview", _OF_CLUSTER, OVERVIEW),
        "queue": ("Sybline: queue", _OF_QUEUE, QUEUE),
        "member": ("Sybline: members", _OF_CLUSTER, MEMBER),
        "operator": ("Sybline: operator", (), OPERATOR),
    }
    return {f"sybline-{name}.json": dashboard(f"sybline-{name}", *parts) for name, parts in made.items()}
