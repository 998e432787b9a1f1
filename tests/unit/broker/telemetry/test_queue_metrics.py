"""The metrics of queues that use delivery features."""

from msgspec.structs import replace

from sybline import limits
from sybline.state_machine.commands import DeclareQueue, PutVhost, VhostSettings
from sybline.state_machine.declared.stored_options import QueueFeatures
from sybline.state_machine.queues.queue import QueueCounters
from sybline.state_machine.reads.statistics import QueueStats
from sybline.state_machine.timing.calendar import LogTimeConverter
from sybline.telemetry.queue_metrics import QueueMetrics
from sybline.telemetry.vhost_metrics import render_vhost_metrics
from tests.support.monitored import queue
from tests.support.replicas import Replicas

VHOSTS = {0: "", 1: "shop"}


def scrape(*queues: QueueStats, table: QueueMetrics | None = None, now_ms=0, deleted=None) -> dict[str, float]:
    return samples(
        (table or QueueMetrics()).render(
            queues, now_ms=now_ms, age_ms=LogTimeConverter().ages_at(now_ms), deleted=deleted or {}, vhosts=VHOSTS
        )
    )


def samples(page: str) -> dict[str, float]:
    lines = page.splitlines()
    return {name: float(value) for name, value in (line.rsplit(" ", 1) for line in lines if not line.startswith("#"))}


def test_scheduled_messages_count_toward_limits_but_not_the_backlog() -> None:
    page = scrape(queue("q", ready=3, blocked=2, scheduled=5))
    assert page['sybline_queue_messages{queue="q",state="scheduled"}'] == 5
    assert page['sybline_queue_blocked_messages{queue="q"}'] == 2
    assert sum(value for name, value in page.items() if name.startswith("sybline_queue_messages{")) == 8
    assert page['sybline_queue_fill_ratio{queue="q",limit="messages"}'] == 0.8
    assert page['sybline_queue_backlog{queue="q"}'] == 1


def test_unacked_messages_do_not_fill_a_queue_whose_limits_exclude_them() -> None:
    features = QueueFeatures(limits_exclude_unacked=True)
    page = scrape(queue("q", ready=3, leased=20, bytes=230, excluded_bytes=200, max_bytes=100, options=features))
    assert page['sybline_queue_fill_ratio{queue="q",limit="messages"}'] == 0.3
    assert page['sybline_queue_fill_ratio{queue="q",limit="bytes"}'] == 0.3


def test_temporary_queues_are_aggregated_with_a_separate_fill_ratio_per_overflow_mode() -> None:
    page = scrape(
        queue("reply", number=1, ready=10, options=QueueFeatures(exclusive=True, overflow="skip")),
        queue("idle", number=2, scheduled=2, options=QueueFeatures(expires_ms=1_000)),
    )
    assert [name for name in page if 'queue="_other"' not in name] == []
    assert page['sybline_queue_messages{queue="_other",state="scheduled"}'] == 2
    assert page['sybline_queue_fill_ratio{queue="_other",limit="messages"}'] == 0.2
    assert page['sybline_queue_fill_ratio{queue="_other",limit="messages",overflow="skip"}'] == 1


def test_queue_that_becomes_temporary_adds_only_later_counts_to_the_series_labelled_other() -> None:
    table = QueueMetrics()
    scrape(queue("q", counters=QueueCounters(published=5_000)), table=table)
    page = scrape(
        queue("q", counters=QueueCounters(published=5_007), options=QueueFeatures(expires_ms=1_000)), table=table
    )
    assert page['sybline_messages_published_total{queue="_other"}'] == 7


def test_expiry_and_overflow_counters_are_exported_from_the_start_if_the_queue_enables_them() -> None:
    page = scrape(
        queue("a", options=QueueFeatures(message_ttl_ms=50, overflow="skip")),
        queue("b", options=QueueFeatures(overflow="drop_oldest"), dead_letters="b-dlq"),
    )
    names = [name for name in page if "_other" not in name]
    assert {name for name in names if any(reason in name for reason in ('"expired"', '"skipped"', '="overflow"'))} == {
        'sybline_messages_removed_total{queue="a",reason="expired"}',
        'sybline_publish_refused_total{queue="a",reason="skipped"}',
        'sybline_messages_dead_lettered_total{queue="b",reason="overflow"}',
    }


def removals(page):
    return {name.partition("{")[2]: value for name, value in page.items() if "removed_total" in name and value}


def test_removal_counter_of_a_deleted_queue_is_exported_for_ten_more_minutes() -> None:
    table = QueueMetrics()
    scrape(queue("q", number=1), table=table)
    deleted = {1: QueueCounters(removed={"queue_deleted": 5})}
    expected = {'queue="q",reason="queue_deleted"}': 5}
    assert removals(scrape(table=table, deleted=deleted)) == removals(scrape(table=table, now_ms=599_000)) == expected
    assert removals(scrape(table=table, now_ms=600_000)) == {}


def test_messages_deleted_with_a_queue_count_in_the_series_labelled_other_if_its_name_is_reused() -> None:
    table = QueueMetrics()
    scrape(queue("q", number=1, counters=QueueCounters(removed={"purged": 2})), table=table)
    deleted = {1: QueueCounters(removed={"purged": 2, "queue_deleted": 5})}
    page = scrape(queue("q", number=2), table=table, deleted=deleted)
    assert removals(page) == {'queue="_other",reason="queue_deleted"}': 5}


def test_messages_removed_from_temporary_queues_are_counted_even_if_the_queue_was_never_scraped() -> None:
    replicas, table = Replicas(), QueueMetrics()
    machine = replicas.machine

    def scrape_state():
        return scrape(*machine.queue_stats(), table=table, deleted=machine.take_deleted_queues())

    def fill(name):
        features = QueueFeatures(expires_ms=1_000, overflow="drop_oldest")
        replicas.apply(DeclareQueue(replicas.root, name, name, 2, -1, False, features=features))
        replicas.publish(name, 3)

    assert scrape_state()['sybline_messages_removed_total{queue="_other",reason="queue_expired"}'] == 0
    fill("scraped")
    scrape_state()
    fill("never scraped")
    replicas.tick(1_000)
    assert removals(scrape_state()) == {
        'queue="_other",reason="overflow"}': 2,
        'queue="_other",reason="queue_expired"}': 4,
    }


def test_vhost_label_distinguishes_queues_and_is_omitted_for_the_default() -> None:
    default, shop = replace(queue("q", ready=3), number=1), replace(queue("q", ready=5), number=2, vhost=1)
    page = scrape(default, shop)
    assert page.items() >= scrape(default).items()
    assert page['sybline_queue_backlog{queue="q",vhost="shop"}'] == 5
    own = [name.replace(',vhost="shop"', "") for name in page if "vhost=" in name]
    assert own == [name for name in scrape(default) if 'queue="q"' in name]


def test_removal_counter_of_a_deleted_queue_is_not_merged_with_a_same_named_queue_of_another_vhost() -> None:
    default, shop, table = replace(queue("q"), number=1), replace(queue("q"), number=2, vhost=1), QueueMetrics()
    scrape(default, shop, table=table)
    page = scrape(default, table=table, deleted={2: QueueCounters(removed={"queue_deleted": 4})})
    removed = {name: value for name, value in page.items() if "queue_deleted" in name}
    assert removed == {'sybline_messages_removed_total{queue="q",vhost="shop",reason="queue_deleted"}': 4}


def test_queues_of_a_deleted_vhost_are_counted_in_the_series_labelled_other() -> None:
    page = scrape(replace(queue("q", ready=5), vhost=7))
    assert {name: n for name, n in page.items() if "backlog" in name} == {'sybline_queue_backlog{queue="_other"}': 5}


def test_a_virtual_host_has_series_for_its_usage_and_for_the_limits_that_are_set() -> None:
    replicas = Replicas()
    machine = replicas.machine
    replicas.apply(PutVhost(replicas.root, "shop", VhostSettings(max_queues=3, max_connections=0)))
    replicas.apply(DeclareQueue(replicas.root.in_vhost(machine.vhost_number("shop")), "q", "q", 10, 1, True))
    assert samples(render_vhost_metrics(map(machine.vhost, machine.vhost_names()))) == {
        "sybline_vhost_share": 0,
        'sybline_vhost_share{vhost="shop"}': 0,
        "sybline_vhost_connections": 0,
        "sybline_vhost_queues": 0,
        "sybline_vhost_bytes": 0,
        'sybline_vhost_connections{vhost="shop"}': 0,
        'sybline_vhost_queues{vhost="shop"}': 2,
        'sybline_vhost_bytes{vhost="shop"}': 0,
        'sybline_vhost_max_connections{vhost="shop"}': 0,
        'sybline_vhost_max_queues{vhost="shop"}': 3,
    }


def test_vhost_with_too_many_queues_does_not_use_up_the_per_queue_metric_series_of_other_vhosts() -> None:
    leaked = [queue(f"leak-{number}", number=number) for number in range(2, limits.QUEUE_METRIC_SERIES_MAX + 2)]
    page = scrape(*leaked, queue("orders", number=1, vhost=1, ready=3))
    assert page['sybline_queue_backlog{queue="orders",vhost="shop"}'] == 3


def test_other_queues_show_their_highest_share_of_unique_keys_and_the_sum_of_their_error_texts() -> None:
    used = {"unique_keys": 1_000_000, "error_text_bytes": 7, "trimmed_error_texts": 3}
    others = [queue(f"t{each}", number=each, options=QueueFeatures(exclusive=True), **used) for each in (2, 3)]
    page = scrape(queue("q", number=1, **used), *others)
    families = ("unique_keys_fill_ratio", "error_text_bytes", "trimmed_error_texts")
    assert [page[f'sybline_queue_{each}{{queue="q"}}'] for each in families] == [0.5, 7, 3]
    assert [page[f'sybline_queue_{each}{{queue="_other"}}'] for each in families] == [0.5, 14, 6]
