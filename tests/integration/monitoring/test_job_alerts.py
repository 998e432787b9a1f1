"""Prometheus raises the alerts of docs/on-call.md for what stops work, and for nothing else."""

import asyncio
import json
import re
import shutil
import subprocess
from urllib.parse import quote

import pytest
import yaml

import sybline
from sybline.state_machine.metadata.occurrences import DUE_HEADER, NEXT_HEADER, SCHEDULE_HEADER
from sybline.v1 import queues_pb2 as pb
from tests.integration.monitoring.prometheus import expect, prometheus
from tests.support import needs
from tests.support.admin_cli import ask
from tests.support.cluster import ADMIN, ADMIN_PASSWORD, ROOT, Cluster, http_get
from tests.support.schedules import occurrence
from tests.support.waiting import wait_until, wall_clock_s

pytestmark = [pytest.mark.integration, pytest.mark.slow]
ALERTS = ROOT / "charts/sybline-operator/files/alerts.yaml"
JOB_RUNBOOKS = r"docs/on-call\.md#(jobs-|a-queue-has-no-worker|a-pause-)|docs/periodic-jobs\.md"


def write_job_rules(path, *, waits):
    """Write the job alerts, with or without their waiting times."""
    rules = [
        rule if waits else {"alert": rule["alert"], "expr": re.sub(r"> (900|3600)$", "> 2", rule["expr"])}
        for group in yaml.safe_load(ALERTS.read_text())["groups"]
        for rule in group["rules"]
        if re.match(JOB_RUNBOOKS, rule["annotations"]["runbook_url"])
    ]
    path.write_text(json.dumps({"groups": [{"name": "jobs", "rules": rules}]}))
    return path


async def fill_healthy_queues(broker):
    await broker.create_queue("stream", queue_type="stream")
    await broker.create_queue("delay", message_ttl_ms="1h", dead_letter_routing_key="countdown")
    await broker.create_queue("expiring", message_ttl_ms="1s", dead_letters=True)
    await broker.create_queue("replies", expires_ms="1h")
    for name in ("stream", "delay", "expiring", "replies"):
        await broker.publish(name, b"job")
    await broker.publish("countdown", b"job", delay=3600)


async def pause_three_ways(broker, address):
    await broker.update_queue("paused", paused=True)
    await broker.publish("paused", b"job")
    for name in ("tenant", "tenants"):
        await broker.update_group(name, "acme", paused=True)
        await broker.publish(name, b"job", group="acme")
    await broker.publish("tenants", b"job", group="globex")
    now_ms = int(wall_clock_s() * 1000)
    headers = {SCHEDULE_HEADER: "nightly", DUE_HEADER: str(now_ms), NEXT_HEADER: str(now_ms + 3_600_000)}
    await broker.publish("paused", b"job", headers)
    await ask(
        address, "Queues.ConfigureSchedule", pb.ConfigureScheduleRequest(name="paused", schedule="nightly", paused=True)
    )


async def report_occurrences(broker):
    """Give each of these queues a schedule whose latest occurrences had these outcomes."""
    now_ms = int(wall_clock_s() * 1000)
    for name, next_s, outcomes in (
        ("skipping", 3600, ("sent", "skipped")),
        ("missed", 3600, ("sent", "missed")),
        ("recovered", 3600, ("missed", "skipped", "sent")),
        ("overdue", -120, ("sent",)),
    ):
        await broker.create_queue(name)
        for due_ms, outcome in enumerate(outcomes, now_ms - 600_000):
            headers = occurrence(0, now_ms + 1000 * next_s, scheduler="a", claim=due_ms, outcome=outcome)
            await broker.publish(name, b"-", headers)


async def retry_between_scrapes(broker, url):
    async with broker.consume("retrying") as messages:
        for count in (1, 2):
            await broker.publish("retrying", b"job", {"task": "sync"})
            await (await messages.receive()).nack(delay=3600)
            await expect(url, 'sybline_job_runs_total{queue="retrying",outcome="requeued"}', [count])


async def test_only_the_queues_whose_work_has_stopped_get_alerts(tmp_path):
    with Cluster(tmp_path / "cluster", members=1) as cluster:
        await cluster.start_and_wait()
        async with sybline.connect(f"sybline://{ADMIN}:{quote(ADMIN_PASSWORD)}@{cluster.addresses[0]}") as broker:
            for name in ("countdown", "errors", "paused", "tenant", "tenants", "abandoned", "slow"):
                await broker.create_queue(name)
            await broker.create_queue("retrying", job_figures="always", max_attempts=0)
            await broker.create_queue("nightly", dead_letters=True)
            await broker.create_queue("routed", dead_letter_routing_key="errors", max_attempts=1)
            await fill_healthy_queues(broker)
            await report_occurrences(broker)
            await pause_three_ways(broker, cluster.addresses[0])
            with prometheus(cluster, tmp_path, write_job_rules(tmp_path / "rules.yaml", waits=False)) as url:
                await expect(url, 'sybline_queue_due_messages{queue="nightly"}', [0])
                for name in ("nightly", "routed", "abandoned", "slow", "slow"):
                    await broker.publish(name, b"job")
                for name, verdict in (("nightly", "reject"), ("routed", "nack")):
                    async with broker.consume(name) as messages:
                        getattr(await messages.receive(), verdict)()
                await retry_between_scrapes(broker, url)
                async with broker.consume("slow", prefetch=1) as messages:
                    await messages.receive()
                    await expect_alerts(
                        url,
                        JobsFailing={"nightly", "routed"},
                        QueueWithoutConsumer={"abandoned", "tenants"},
                        JobsWaitTooLong={"abandoned", "tenants", "slow"},
                        JobsKeepRetrying={"retrying"},
                        QueuePaused={"paused"},
                        GroupPaused={"tenant", "tenants"},
                        SchedulePaused={"paused"},
                        ScheduleSkipping={"skipping"},
                        ScheduleMissed={"missed"},
                        ScheduleOverdue={"overdue"},
                    )


async def expect_alerts(url, **queues):
    async def has_them():
        _, text = await asyncio.to_thread(http_get, f"{url}?query=ALERTS", None)
        found = {(each["metric"]["alertname"], each["metric"]["queue"]) for each in json.loads(text)["data"]["result"]}
        print(differing := found ^ {(f"Sybline{alert}", name) for alert, names in queues.items() for name in names})
        return not differing

    await wait_until(has_them, what="exactly these alerts", poll_s=0.5)


FAILED = 'sybline_messages_dead_lettered_total{queue="q",reason="discarded"}'
SCRAPED = "sybline_exchanges"
DUE, AGE = 'sybline_queue_due_messages{queue="q"}', 'sybline_queue_oldest_due_age_seconds{queue="q"}'
CONSUMERS, DELIVERED = 'sybline_queue_push_consumers{queue="q"}', 'sybline_messages_delivered_total{queue="q"}'
RETRIES = 'sybline_job_retries_published_total{queue="q"}'
ACKED, REQUEUED = (f'sybline_job_runs_total{{queue="q",outcome="{each}"}}' for each in ("acked", "requeued"))
SKIPPED, MISSED = 'sybline_schedule_skipped_in_a_row{queue="q"}', 'sybline_schedule_missed_seconds{queue="q"}'
# The value of each series in each minute, and the alerts that fire within the hour.
HOURS = {
    "first failure": ({FAILED: "0x30 1x30"}, ["JobsFailing"]),
    "failure before the queue's first scrape": ({FAILED: "_x30 1x30", SCRAPED: "0x60"}, ["JobsFailing"]),
    "old failures in a new Prometheus": ({FAILED: "_x20 7x40", SCRAPED: "_x20 0x40"}, []),
    "old failures after a restart": ({FAILED: "7x20 stale _x9 7x30", SCRAPED: "0x20 stale _x9 0x30"}, []),
    "start from zero workers": ({DUE: "9x12 0x48", AGE: "0+60x12 0x48", CONSUMERS: "0x8 1x52"}, []),
    "no worker": ({DUE: "9x60", AGE: "0+60x60", CONSUMERS: "0x60"}, ["QueueWithoutConsumer", "JobsWaitTooLong"]),
    "polling worker": ({DUE: "9x60", CONSUMERS: "0x60", DELIVERED: "0+5x60"}, []),
    "every run is retried": ({RETRIES: "0+1x60", ACKED: "0+1x60", REQUEUED: "0x60"}, ["JobsKeepRetrying"]),
    "each job is retried once": ({RETRIES: "0+1x60", ACKED: "0+2x60", REQUEUED: "0x60"}, []),
    "one retry with a long countdown": ({RETRIES: "0x5 1x55", ACKED: "0x5 1x55", REQUEUED: "0x60"}, []),
    "short pause": ({'sybline_schedule_paused{queue="q"}': "1x50 stale"}, []),
    "forgotten pause": ({'sybline_schedule_paused{queue="q"}': "1x60"}, ["SchedulePaused"]),
    "skipped runs behind two slow ones": ({SKIPPED: "1+1x13 stale 1+1x13 stale"}, []),
    "skipping for a quarter of an hour": ({SKIPPED: "1x15 stale"}, ["ScheduleSkipping"]),
    "missed run just before the next": ({MISSED: "_x30 3600 stale"}, ["ScheduleMissed"]),
}


def test_alerts_wait_out_what_is_normal(tmp_path):
    fired = 'max by (alertname) (max_over_time(ALERTS{alertstate="firing",queue="q"}[1h]))'
    tests = [
        {
            "name": name,
            "interval": "1m",
            "input_series": [{"series": each, "values": values} for each, values in series.items()],
            "promql_expr_test": [
                {
                    "expr": fired,
                    "eval_time": "1h",
                    "exp_samples": [{"labels": f'{{alertname="Sybline{each}"}}', "value": 1} for each in alerts],
                }
            ],
        }
        for name, (series, alerts) in HOURS.items()
    ]
    rules = write_job_rules(tmp_path / "rules.yaml", waits=True)
    (tmp_path / "hours.yaml").write_text(json.dumps({"rule_files": [str(rules)], "tests": tests}))
    program = shutil.which("promtool") or needs.missing("no promtool in PATH")
    subprocess.run([program, "test", "rules", tmp_path / "hours.yaml"], check=True)


def test_failed_jobs_raise_an_alert_while_most_of_the_disk_is_still_free(tmp_path):
    program = shutil.which("promtool") or needs.missing("no promtool in PATH")
    firing = 'count(ALERTS{alertstate="firing",alertname="SyblineDeadLettersPileUp"})'

    def series(free_gib, queues):
        for pod in "abc":  # Every member reports every queue.
            yield f'sybline_disk_free_bytes{{pod="{pod}"}}', free_gib << 30
            for name, (messages, size_mib) in queues.items():
                yield f'sybline_queue_bytes{{pod="{pod}",queue="{name}"}}', size_mib << 20
                yield f'sybline_queue_messages{{pod="{pod}",queue="{name}",state="ready"}}', messages

    tests = [
        {
            "interval": "1m",
            "input_series": [{"series": name, "values": f"{value}x10"} for name, value in series(free_gib, queues)],
            "promql_expr_test": [{"expr": firing, "eval_time": "10m", "exp_samples": [{"value": 1}] * fires}],
        }
        for free_gib, queues, fires in (
            (10, {"a-dlq": (50_000, 600), "backlog": (900_000, 5_000)}, False),
            (10, {"a-dlq": (100, 600), "b.XQ": (100, 600)}, True),
            (1, {"a-dlq": (90_000, 20)}, True),
            (500, {"a-dlq": (60_000, 1), "b.XQ": (60_000, 1)}, True),
        )
    ]
    (tmp_path / "test.json").write_text(json.dumps({"rule_files": [str(ALERTS)], "tests": tests}))
    subprocess.run([program, "test", "rules", tmp_path / "test.json"], check=True, timeout=60)


def test_alerts_are_silent_without_an_operator_and_report_one_that_has_gone(tmp_path):
    program = shutil.which("promtool") or needs.missing("no promtool in PATH")
    firing = 'count by (alertname) (ALERTS{alertstate="firing"})'
    gone = [{"labels": '{alertname="SyblineOperatorNobodyActs"}', "value": 1}]
    tests = [
        {
            "interval": "1m",
            "input_series": series,
            "promql_expr_test": [{"expr": firing, "eval_time": "1h", "exp_samples": alerts}],
        }
        for series, alerts in (([], []), ([{"series": "sybline_operator_acts", "values": "1 1"}], gone))
    ]
    (tmp_path / "test.json").write_text(json.dumps({"rule_files": [str(ALERTS)], "tests": tests}))
    subprocess.run([program, "test", "rules", tmp_path / "test.json"], check=True, timeout=60)
