"""The Grafana dashboards, as files of `sybline-operator`. `make manifest` writes them.

A panel answers a question: its title is short, its description says what the reader may conclude. All members report
the same queues, so a queue's value is the highest of them, never their sum.
"""

from pathlib import Path
from typing import Final

from charts.grafana import WIDTH, Panel, dashboard, tile, variable

FOLDER: Final = Path(__file__).parent / "sybline-operator/files/dashboards"
_CLUSTER: Final = 'namespace="$namespace", sybline_io_cluster="$cluster"'
_QUEUE: Final = f'{_CLUSTER}, queue="$queue"'
_STEP: Final = "[$__rate_interval]"
_HIGHEST: Final = "max by (queue)"
_KEPT: Final = "${datasource:queryparam}&${namespace:queryparam}&${cluster:queryparam}"
_ALERT: Final = "severity, alertname, namespace, cluster, sybline_io_cluster, pod, queue"
_DEAD: Final = 'queue=~".+-dlq"'


def _rate(metric: str, labels: str) -> str:
    return f"{_HIGHEST} (rate({metric}{{{labels}}}{_STEP}))"


def _slowest(histogram: str, labels: str, by: str = "") -> str:
    return f"histogram_quantile(0.99, sum by (le{by}) (rate({histogram}_bucket{{{labels}}}{_STEP})))"


OVERVIEW: Final = (
    tile(
        "Does it work?",
        "A leader that hears a quorum is needed for every publish, fetch and ack.",
        f"max(sybline_raft_is_leader{{{_CLUSTER}}})",
        words={0: ("no leader", "red"), 1: ("yes", "green")},
        if_empty="no member reports",
    ),
    tile(
        "New messages",
        "Members that are short of disk or memory refuse publishes. Consumers go on.",
        f"max(sybline_publishes_blocked{{{_CLUSTER}}})",
        words={0: ("accepted", "green"), 1: ("refused", "red")},
        if_empty="no member reports",
    ),
    tile(
        "Members that do not report",
        "Members of the cluster whose metrics Prometheus does not get: they are down, or not reachable.",
        f"max(sum by (pod) (sybline_members{{{_CLUSTER}}})) - count(sybline_raft_term{{{_CLUSTER}}})",
        limits={0: "green", 1: "red"},
    ),
    tile(
        "Dead letters",
        "Messages in the queues whose names end in -dlq. They wait until you put them back or purge them.",
        f"sum({_HIGHEST} (sum by (pod, queue) (sybline_queue_messages{{{_CLUSTER}, {_DEAD}}}))) or vector(0)",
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
        title="Is traffic as usual?",
        answers="Messages a second. If publishing is as a week ago and settling is lower, consumers are the problem.",
        queries={
            "published": f"sum({_rate('sybline_messages_published_total', _CLUSTER)})",
            "settled": f"sum({_rate('sybline_messages_settled_total', _CLUSTER)})",
            "published a week ago": (
                f"sum({_HIGHEST} (rate(sybline_messages_published_total{{{_CLUSTER}}}{_STEP} offset 1w)))"
            ),
        },
        unit="cps",
    ),
    Panel(
        title="Which queues grow?",
        answers="The ten longest queues: messages in any state.",
        queries={
            "{{queue}}": f"topk(10, {_HIGHEST} (sum by (pod, queue) (sybline_queue_messages{{{_CLUSTER}}})))",
        },
        link={"title": "this queue", "url": f"/d/sybline-queue?{_KEPT}&var-queue=${{__field.labels.queue}}"},
    ),
    Panel(
        title="How long does it take to store a message?",
        answers="99 of 100 commands are answered within this time, at the member that got them.",
        queries={"{{pod}}": _slowest("sybline_raft_proposal_seconds", _CLUSTER, ", pod")},
        unit="s",
    ),
    Panel(
        title="Which calls fail?",
        answers="gRPC calls a second that ended with an error, by its code. Unavailable is repeated by clients.",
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
        "In any state. If it rises, consumers are too slow, or one message fails again and again.",
        f"max(sybline_queue_oldest_message_age_seconds{{{_QUEUE}}})",
        unit="s",
    ),
    tile(
        "Consumers",
        "Sessions that fetched from this queue lately. With 0, no program empties it.",
        f"max(sybline_queue_consumers{{{_QUEUE}}})",
    ),
    tile(
        "Dead letters",
        "Messages in this queue's dead-letter queue. `sybline queues redrive` puts them back.",
        f'max(sum by (pod) (sybline_queue_messages{{{_CLUSTER}, queue="${{queue}}-dlq"}})) or vector(0)',
        limits={0: "green", 1: "orange"},
    ),
    Panel(
        title="Depth",
        answers="ready: may be fetched. leased: a consumer has them. delayed: wait for their time. "
        "parked: failed, but the dead-letter queue is full.",
        queries={"{{state}}": f"max by (state) (sybline_queue_messages{{{_QUEUE}}})"},
    ),
    Panel(
        title="Rates",
        answers="Messages a second. The queue grows while more are published than settled.",
        queries={
            "published": _rate("sybline_messages_published_total", _QUEUE),
            "delivered": _rate("sybline_messages_delivered_total", _QUEUE),
            "settled": _rate("sybline_messages_settled_total", _QUEUE),
            "returned without a settle": _rate("sybline_messages_returned_total", _QUEUE),
        },
        unit="cps",
    ),
    Panel(
        title="Age of the oldest message",
        answers="A straight line upwards: one message stays. A wave: consumers catch up again and again.",
        queries={"age": f"max(sybline_queue_oldest_message_age_seconds{{{_QUEUE}}})"},
        unit="s",
    ),
    Panel(
        title="Age of the oldest unacked message",
        answers="Time since its delivery. A straight line upwards means that a consumer hangs.",
        queries={"age": f"max(sybline_queue_oldest_unacked_age_seconds{{{_QUEUE}}})"},
        unit="s",
    ),
    Panel(
        title="Share of the limits in use",
        answers="At 100 %, the queue is full and rejects publishes.",
        queries={"{{limit}}": f"max by (limit) (sybline_queue_fill_ratio{{{_QUEUE}}})"},
        unit="percentunit",
    ),
    Panel(
        title="Left without a settle",
        answers="Totals since the queue was created, by reason: moved to the dead-letter queue, or removed.",
        queries={
            "dead letter: {{reason}}": f"max by (reason) (sybline_messages_dead_lettered_total{{{_QUEUE}}})",
            "removed: {{reason}}": f"max by (reason) (sybline_messages_removed_total{{{_QUEUE}}})",
        },
        if_empty="every message was settled",
    ),
    Panel(
        title="Refused publishes",
        answers="Messages refused since the queue was created, by reason, such as a full queue.",
        queries={"{{reason}}": f"max by (reason) (sybline_publish_refused_total{{{_QUEUE}}})"},
    ),
    Panel(
        title="Size",
        answers="Bytes of all bodies in the queue, which every member has on its disk.",
        queries={"bodies": f"max(sybline_queue_bytes{{{_QUEUE}}})"},
        unit="bytes",
    ),
)

MEMBER: Final = (
    Panel(
        title="Which member leads?",
        answers="Each change of colour is an election or a hand-over. A time without a leader is an outage.",
        queries={"{{pod}}": f"sybline_raft_is_leader{{{_CLUSTER}}}"},
        kind="state-timeline",
        words={0: ("follows", "text"), 1: ("leads", "green")},
    ),
    Panel(
        title="Elections",
        answers="Changes of leader within 15 minutes. Frequent ones come from slow disks, processors or networks.",
        queries={"changes": f"max(increase(sybline_raft_leader_changes_total{{{_CLUSTER}}}[15m]))"},
    ),
    Panel(
        title="Lag",
        answers="Log entries that a member lacks, as its leader sees it; `sybline members list` names the ids.",
        queries={"member {{peer}}": f"max by (peer) (sybline_raft_peer_lag_entries{{{_CLUSTER}}})"},
    ),
    Panel(
        title="Time of an fsync",
        answers="99 of 100 writes to the log take at most this time. Every publish waits for a majority of the disks.",
        queries={"{{pod}}": _slowest("sybline_log_fsync_seconds", _CLUSTER, ", pod")},
        unit="s",
    ),
    Panel(
        title="Free disk",
        answers="Below its low mark, a disk counts as almost full. Then publishes may be refused.",
        queries={
            "{{pod}}": f"sybline_disk_free_bytes{{{_CLUSTER}}}",
            "low mark": f"max(sybline_disk_low_mark_bytes{{{_CLUSTER}}})",
        },
        unit="bytes",
    ),
    Panel(
        title="Memory",
        answers="Above the high mark, a member counts as short of memory. Then publishes may be refused.",
        queries={
            "{{pod}}": f"process_resident_memory_bytes{{{_CLUSTER}}}",
            "high mark": f"min(sybline_memory_high_mark_bytes{{{_CLUSTER}}} > 0)",
        },
        unit="bytes",
    ),
    Panel(
        title="Processor",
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
        "Does an operator act?",
        "Without one, clusters go on serving, but no lost member is replaced and no certificate is renewed.",
        "max(sybline_operator_acts)",
        words={0: ("no", "red"), 1: ("yes", "green")},
        if_empty="no operator reports",
    ),
    tile(
        "Since the last reconcile",
        "Of the cluster that waits longest. Up to a little more than a minute is usual.",
        "max(sybline_operator_look_age_seconds)",
        limits={0: "green", 120: "orange", 300: "red"},
        unit="s",
    ),
    tile(
        "Clusters that do not serve",
        "Their condition Available is false. `kubectl describe syb NAME` says why.",
        f'count({_CONDITION}="Available"}}) == 0) or vector(0)',
        limits={0: "green", 1: "red"},
    ),
    tile(
        "First end of a certificate",
        "The operator renews certificates long before. Red: less than a week is left.",
        "min(sybline_operator_certificate_not_after_seconds) - time()",
        limits={0: "red", 7 * 86_400: "green"},
        unit="s",
    ),
    Panel(
        title="Conditions that need a look",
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
        answers="A second, by outcome. unanswered: the API server or members did not answer. crashed: a bug.",
        queries={"{{outcome}}": f"sum by (outcome) (rate(sybline_operator_looks_total{_STEP}))"},
        unit="cps",
    ),
    Panel(
        title="Time of a reconcile",
        answers="99 of 100 reconciles take at most this time. Slow ones wait for the API server or for members.",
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
        title="Refusals",
        answers="Reasons why the operator did not do what a spec asks for, since it started.",
        queries={"{{reason}}": "sum by (reason) (sybline_operator_refusals_total)"},
        if_empty="nothing was refused",
    ),
)


_OF_CLUSTER: Final = (
    variable("namespace", "sybline_raft_term", "namespace"),
    variable("cluster", 'sybline_raft_term{namespace="$namespace"}', "sybline_io_cluster"),
)
_OF_QUEUE: Final = (*_OF_CLUSTER, variable("queue", f"sybline_queue_bytes{{{_CLUSTER}}}", "queue"))


def dashboards() -> dict[str, str]:
    """Return the text of each file by its name."""
    made = {
        "overview": ("Sybline: overview", _OF_CLUSTER, OVERVIEW),
        "queue": ("Sybline: queue", _OF_QUEUE, QUEUE),
        "member": ("Sybline: members", _OF_CLUSTER, MEMBER),
        "operator": ("Sybline: operator", (), OPERATOR),
    }
    return {f"sybline-{name}.json": dashboard(f"sybline-{name}", *parts) for name, parts in made.items()}
