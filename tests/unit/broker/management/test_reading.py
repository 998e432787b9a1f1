"""What the management API shows. `make test SUITE=amqp ONLY=management` compares its routes with a real RabbitMQ's."""

import asyncio
from dataclasses import replace
from itertools import pairwise
from urllib.parse import quote

import pytest

import sybline
from sybline import limits
from sybline.errors import NoLeader
from sybline.state_machine.commands import AddBinding, Bind, DeclareExchange
from tests.support.cluster import ADMIN, ADMIN_PASSWORD
from tests.unit.broker.delivery.call_counts import count_calls
from tests.unit.broker.management.management_site import Site


def connect(site: Site) -> sybline.Broker:
    return sybline.connect(site.api.address, username=ADMIN, password=ADMIN_PASSWORD)


async def test_queue_response_has_message_counts_and_shows_options_as_x_arguments(site: Site) -> None:
    async with connect(site) as broker, site.api.client() as client:
        await broker.create_queue("a/b", max_messages=50, max_attempts=4, message_ttl_ms=60_000)
        for delay in (None, None, None, 30):
            await broker.publish("a/b", b"body", delay=delay)
        await client.fetch("a/b", amount=1)
        queue = await site.get("/queues/%2F/a%2Fb")
    counts = [queue[f"messages{kind}"] for kind in ("", "_ready", "_unacknowledged", "_delayed")]
    assert (counts, queue["vhost"], queue["delivery_limit"]) == ([3, 2, 1, 1], "/", 3)
    assert queue["arguments"] == {
        "x-queue-type": "quorum",
        "x-message-ttl": 60_000,
        "x-max-length": 50,
        "x-overflow": "reject-publish",
        "x-delivery-limit": 3,
    }


async def test_rates_are_measured_between_samples_and_left_out_while_unknown(site: Site) -> None:
    async def published(path: str = "/queues/%2F/q") -> tuple[int, float | None]:
        stats = (await site.get(path))["message_stats"]
        return stats["publish"], stats.get("publish_details", {}).get("rate")

    site.declare("q")
    async with site.api.client() as client:
        await client.publish("q", b"before")
        await site.rates.sample()
        assert await published() == (1, None)
        await client.publish_batch([("q", b"-")] * 10)
    for rate in (2.5, 0.0):
        site.api.log.advance(4)
        await site.rates.sample()
        assert await published() == await published("/overview") == (11, rate)
    site.api.log.error = NoLeader("nobody leads")
    await site.rates.sample()
    site.api.log.error = None
    assert await published() == (11, None)


async def test_lists_support_paging_filtering_sorting_and_columns(site: Site) -> None:
    site.declare("mail", "Orders", "orders.retry", "sms")
    page = await site.get("/queues/%2F?page=2&page_size=1&name=ORDER&columns=name,consumers")
    counts = {"filtered_count": 2, "item_count": 1, "page": 2, "page_count": 2, "page_size": 1, "total_count": 4}
    assert page == {**counts, "items": [{"name": "orders.retry", "consumers": 0}]}
    assert await site.names(f"/queues?page=1&use_regex=true&name={quote('s$')}") == ["Orders", "sms"]
    async with site.api.client() as client:
        await client.publish("mail", b"-")
    assert (await site.names("/queues?sort=message_stats.publish&sort_reverse=true"))[0] == "mail"


@pytest.mark.parametrize(
    ("query", "cause"),
    [
        ("page=0", "page must be"),
        ("page=1&page_size=501", "page_size must be"),
        ("page=2", "beyond the last"),
        ("page=1&use_regex=true&name=(", "regular expression"),
        (f"page=1&name={'a' * 1001}", "exceeds the limit"),
    ],
    ids=lambda value: value[:20],
)
async def test_invalid_query_error_states_the_cause(site: Site, query: str, cause: str) -> None:
    response = await site.ask(f"/queues?{query}")
    assert (response.status, cause in response.data["reason"]) == (400, True)


async def test_regex_filter_has_no_catastrophic_backtracking(site: Site) -> None:
    site.declare("a" * 200 + "!")
    assert await site.names(f"/queues?page=1&use_regex=true&name={quote('^(a+)+$')}") == []


async def test_bindings_are_listed_with_their_amqp_source_exchange_and_properties_key(site: Site) -> None:
    site.declare("q")
    site.api.log.apply(Bind(site.api.admin, "q", "other"))
    site.api.log.apply(DeclareExchange(site.api.admin, "events", "topic", ""))
    site.api.log.apply(AddBinding(site.api.admin, "events", "a.#", "q"))
    bindings = await site.get("/queues/%2F/q/bindings")
    shown = [(each["source"], each["properties_key"]) for each in bindings]
    assert shown == [("", "q"), ("events", "a.%23"), ("sybline", "other")]
    assert await site.get("/bindings") == bindings


async def test_alarm_health_check_reports_a_disk_alarm_even_without_a_leader(site: Site) -> None:
    assert await site.get("/health/checks/alarms") == {"status": "ok"}
    site.resources.append(replace(site.resources[0], alarms=frozenset({"disk"})))
    site.api.log.error = NoLeader("nobody leads")
    (node,) = (each for each in await site.get("/nodes") if "mem_used" in each)
    assert (node["disk_free_alarm"], node["mem_alarm"], node["mem_used"]) == (True, False, 80 << 20)
    check = await site.ask("/health/checks/alarms")
    assert (check.status, check.data["alarms"]) == (503, [{"node": node["name"], "resource": "disk"}])
    assert [(await site.ask(path)).status for path in ("/aliveness-test/%2F", "/queues")] == [503, 503]


@pytest.mark.slow
async def test_listing_the_maximum_number_of_queues_does_not_block_the_loop(site: Site) -> None:
    site.declare(*(f"queue-{number}" for number in range(limits.QUEUES_MAX)))
    await site.get("/whoami")
    paths = ("/queues", "/queues?sort=messages", "/overview", "/bindings", "/vhosts", "/consumers", "/definitions")
    turns: list[int] = []

    async def note_turns() -> None:
        while True:
            turns.append(calls.total)
            await asyncio.sleep(0.001)

    with count_calls() as calls:  # Not CPU time: a virtual machine sometimes adds 100 ms to that of any one step.
        noting = asyncio.create_task(note_turns())
        try:
            responses = [await site.ask(path) for path in paths]
            await site.rates.sample()
        finally:
            noting.cancel()
    assert [len(responses[number].data) for number in (0, 1, 3)] == [limits.QUEUES_MAX] * 3
    longest = max(after - before for before, after in pairwise([0, *turns, calls.total]))
    print(f"longest pause: {longest:,} of {calls.total:,} calls")
    assert longest < 10 * limits.QUEUES_MAX  # Each whole list takes more than 50 calls for a queue.
