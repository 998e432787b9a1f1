"""A stream's retention by bytes and its virtual host's `max_bytes` count the same bytes, however a message enters."""

import pytest
from msgspec import structs

from sybline.state_machine import commands as c
from sybline.state_machine.declared.stored_options import QueueFeatures
from sybline.state_machine.metadata.headers import shared_headers
from sybline.state_machine.replies import AnyReply, Done, Enqueued, Moved, PartlyEnqueued, Reason
from tests.support.queue_definitions import stream_declaration
from tests.support.replicas import Replicas, frame, header_set

BODY, HEADERS = b"b" * 100, header_set({"h": "x" * 300})
MESSAGE_BYTES = len(BODY) + len(HEADERS)
RETENTION_BYTES = 2 * MESSAGE_BYTES


class Site(Replicas):
    """The stream `s` in a virtual host with a byte limit, and queues from which messages get there."""

    def __init__(self, max_share: int | None, version: int = 6, retention_bytes: int = RETENTION_BYTES) -> None:
        super().__init__(version=version)
        self.apply(c.PutVhost(self.root, "", c.VhostSettings(max_bytes=3 * RETENTION_BYTES), max_share=max_share))
        self.apply(stream_declaration(self.root, "s", retention_bytes=retention_bytes))
        self.declare("with-dlq", dead_letter=True)
        for name, target in (("q", "s"), ("first", "q")):
            self.declare(name)
            self.configure(name, 1, dead_letter_routing_key=target, message_ttl_ms=1_000, overflow="drop_oldest")
        self.stream = self.machine._state.vhost_of(self.root).queues["s"]

    def configure(self, name: str, size: int = 1_000, **options: object) -> None:
        assert self.apply(c.ConfigureQueue(self.root, name, size, -1, 0, QueueFeatures(**options))) == Done()

    def message(self, key: str, count: int = 1, **fields: object) -> c.EnqueueFrame:
        return frame(self.root, *[(key, BODY)] * count, headers=shared_headers(HEADERS), **fields)

    def send(self, key: str, count: int = 1, **fields: object) -> None:
        assert isinstance(self.apply(self.message(key, count, **fields)), Enqueued)

    def send_and_reject(self, queue: str) -> None:
        self.send(queue)
        self.apply(c.Reject(self.root, queue, (c.PositionRange(*self.fetch(self.root, queue), 1),)))

    def redrive(self) -> None:
        self.send_and_reject("with-dlq")
        assert self.apply(c.Redrive(self.root, queue="with-dlq-dlq", target="s", amount=1)) == Moved(1)

    def unblock_dead_letter(self) -> None:
        self.configure("q", dead_letter_routing_key="nowhere")
        self.send_and_reject("q")
        self.configure("q", dead_letter_routing_key="s")

    def move(self) -> AnyReply:
        return self.apply(c.EnqueueMigrated(**structs.asdict(self.message("s")), queue="s"))

    def run_timers(self) -> None:
        """Let all messages reach the stream, with the leader's help, and let retention act."""
        for _ in range(3):
            self.tick(1_000)
            if self.machine.has_dead_letters_awaiting_routing_keys():
                queue, wanted = self.machine.dead_letters_awaiting_routing_keys(100)
                self.apply(c.RouteDeadLetters(queue, tuple((key, "q", HEADERS) for key, _ in wanted)))
                self.tick()

    def compare_counts(self) -> int:
        """Return the bytes that the virtual host counts, after checking that retention counts and bounds them."""
        history, by_limit = self.stream.history, self.stream.shared.bytes
        by_retention = sum(history.retention_of(self.stream.options).size_of(each.summary) for each in history.segments)
        assert by_limit == by_retention <= RETENTION_BYTES + MESSAGE_BYTES
        return by_limit


WAYS = {
    "published": lambda site: site.send("s"),
    "published in a batch": lambda site: site.send("s", 2),
    "delayed": lambda site: site.send("s", delivery_options=(c.DeliveryOptions(delay_ms=500),)),
    "moved from another broker": Site.move,
    "rejected": lambda site: site.send_and_reject("q"),
    "expired": lambda site: site.send("q"),
    "expired twice": lambda site: site.send("first"),
    "dropped": lambda site: site.send("q", 2),
    "parked": Site.unblock_dead_letter,
    "redriven": Site.redrive,
}
pytestmark = pytest.mark.parametrize("max_share", [None, 50])


@pytest.mark.slow
@pytest.mark.parametrize("way", WAYS)
def test_retention_bounds_the_bytes_that_the_vhost_counts(way: str, max_share: int | None) -> None:
    site = Site(max_share)
    for _ in range(10):
        WAYS[way](site)
        site.run_timers()
        counted = site.compare_counts()
    assert site.stream.history.next_offset >= 10
    assert counted >= RETENTION_BYTES
    assert counted == site.stream.retained * (len(BODY) if way == "redriven" and not max_share else MESSAGE_BYTES)


def test_retention_bounds_the_bytes_of_messages_from_before_it_was_set(max_share: int | None) -> None:
    site = Site(max_share, retention_bytes=0)
    for _ in range(5):
        site.send("s")
    site.configure("s", retention_bytes=RETENTION_BYTES)
    site.apply(c.TrimStream(site.root, "s", site.stream.number))
    for _ in range(3):
        site.run_timers()
        site.compare_counts()
        site.send("s")
    assert site.stream.history.first_offset == 5


@pytest.mark.slow
@pytest.mark.parametrize("way", ["published", "delayed", "rejected", "redriven"])
def test_upgrade_keeps_a_stream_that_only_its_headers_put_above_its_retention(way: str, max_share: int | None) -> None:
    site = Site(max_share, version=5)
    for _ in range(5):
        WAYS[way](site)
        site.run_timers()
    before = site.stream.shared.bytes
    site.apply(c.RaiseVersion(6))
    site.tick(3_600_000)
    assert not list(site.machine.find_grace_periods(site.now_ms))
    assert (site.stream.retained, site.stream.shared.bytes) == (5, before)


def test_publish_is_rejected_if_the_headers_that_a_stream_counts_exceed_the_vhost_limit(max_share: int | None) -> None:
    site = Site(max_share)
    reply = site.apply(site.message("s", 7))
    assert isinstance(reply, PartlyEnqueued)
    assert reply.keys[0].refused.reason is Reason.VHOST_FULL
    site.send("s", 6)
