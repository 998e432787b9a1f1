"""A parked dead letter holds back only those with its route (D-11)."""

import random
from typing import Any

import pytest

from sybline import limits
from sybline.state_machine import commands as c
from sybline.state_machine import versions
from sybline.state_machine.declared.binding_arguments import write_arguments
from sybline.state_machine.declared.stored_options import QueueFeatures
from sybline.state_machine.metadata.headers import join_headers
from sybline.state_machine.queues.dead_lettering import moving
from sybline.state_machine.queues.structures import lanes, parking
from sybline.state_machine.replies import Done, Enqueued
from tests.support.replicas import Replicas, header_set, ranges_of

TTL_MS = 100


class DelayQueue(Replicas):
    """The queue `q`, whose messages expire into the exchange `x`. A route is a routing key, a header or a CC key."""

    def __init__(self, by: str = "key", version: int = versions.KNOWN, **options: Any) -> None:
        super().__init__(version=version)
        self._by = by
        self._logged: dict[int, tuple[str, bytes]] = {}
        features = QueueFeatures(message_ttl_ms=TTL_MS, dead_letter_exchange="x", **options)
        assert self.apply(c.DeclareQueue(self.root, "q", "q", 100_000, -1, False, features=features)) == Done()
        self.apply(c.AddBinding(self.root, "amq.fanout", "", "q"))

    def bind(self, route: str, queue: str, command: Any = c.AddBinding) -> None:
        self.apply(c.DeclareExchange(self.root, "x", "headers" if self._by == "header" else "direct", ""))
        if self.machine.queue(queue) is None:
            self.declare(queue)
        assert isinstance(
            self.apply(command(self.root, "x", route, queue, arguments=write_arguments({"to": route}))), Done
        )

    def send(self, *routes: str) -> list[int]:
        """Publish a message for each route, and let their TTL pass without a tick."""
        keys = routes if self._by == "key" else ("other",) * len(routes)
        sets = [header_set({"key": {}, "header": {"to": each}, "cc": {"CC": [each]}}[self._by]) for each in routes]
        runs = tuple(c.EnqueueRun(number, 1, 0) for number in range(len(routes)))
        fields = {"exchanges": ("amq.fanout",) * len(keys), "headers": join_headers((1, each) for each in sets)}
        assert self.apply(c.EnqueueFrame(self.root, keys, runs, memoryview(b""), **fields)) == Enqueued(self.index)
        ids = [self.index * limits.BATCH_MESSAGES_MAX + number for number in range(len(routes))]
        self._logged.update(zip(ids, zip(keys, sets, strict=True), strict=True))
        self.now_ms += TTL_MS
        return ids

    def step(self) -> bool:
        """Do the next thing that a leader would, and return whether there was any."""
        if self.machine.has_dead_letters_awaiting_routing_keys():
            queue, wanted = self.machine.dead_letters_awaiting_routing_keys(5)
            self.apply(c.RouteDeadLetters(queue, tuple((key, *self._logged[position]) for key, position in wanted)))
        due_ms = self.machine.next_due_ms()
        return due_ms is not None and due_ms <= self.now_ms and self.apply(c.Tick()) is not None

    def take(self, queue: str, *, waits: bool = True) -> list[int]:
        """Consume what is in a queue, after all ticks unless told otherwise."""
        assert not (waits and all(self.step() for _ in range(1_000))), "ticks without end"
        if ids := self.fetch(self.root, queue, 1_000):
            self.settle(self.root, queue, ids)
        return ids


@pytest.mark.parametrize("by", ["key", "header", "cc"])
def test_unroutable_dead_letter_blocks_only_dead_letters_with_the_same_routing_keys_and_headers(by: str) -> None:
    delays = DelayQueue(by)
    delays.declare("mail")
    ids = delays.send("report", "mail", "report", "mail")
    assert delays.take("mail") == []
    delays.bind("mail", "mail")
    assert delays.take("mail") == ids[1::2]
    later = delays.send("report")
    delays.bind("report", "reports")
    assert delays.take("reports") == ids[::2] + later


def test_full_dead_letter_queue_blocks_only_messages_routed_to_it_and_later_gets_them_in_order() -> None:
    delays = DelayQueue()
    delays.declare("small", size=1)
    for route, queue in (("a", "small"), ("b", "small"), ("c", "small"), ("mail", "mail")):
        delays.bind(route, queue)
    *ids, mail = delays.send(*"aaab", "mail")
    assert delays.take("mail") == [mail]
    received = delays.take("small")
    ids += delays.send("c")  # It expires in the tick that would use the room.
    assert received + [each for _ in range(4) for each in delays.take("small")] == ids


def test_upgrade_releases_messages_blocked_by_an_unroutable_dead_letter() -> None:
    delays = DelayQueue(version=versions.DEAD_LETTER_LANES - 1)
    delays.bind("mail", "mail")
    _, mail = delays.send("report", "mail")
    assert delays.take("mail") == []
    delays.apply(c.RaiseVersion(versions.DEAD_LETTER_LANES))
    assert delays.take("mail") == [mail]


def test_too_many_unroutable_dead_letter_keys_block_all_dead_lettering_of_the_queue_until_a_purge(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(limits, "PARKED_ROUTES_MAX", 2)
    delays = DelayQueue()
    delays.bind("mail", "mail")
    ids = delays.send("a", "b", "a", "mail", "c", "mail")
    assert delays.take("mail") == [ids[3]]
    delays.apply(c.Purge(delays.root, "q", False, positions=ranges_of([ids[1]])))
    assert delays.take("mail") == [ids[5]]


@pytest.mark.parametrize("options", [{}, {"dead_letter_routing_key": "q"}], ids=["in a lane", "in the line"])
def test_purging_some_blocked_dead_letters_keeps_the_order_of_the_rest(
    monkeypatch: pytest.MonkeyPatch, options: Any
) -> None:
    monkeypatch.setattr(lanes, "_ROWS_PER_PAGE", 2)
    monkeypatch.setattr(parking, "_PARKED_PER_PAGE", 2)
    delays = DelayQueue(**options)
    delays.bind("other", "mail")
    ids = [each for _ in range(3) for each in delays.publish("q", 6)]
    delays._logged.update(dict.fromkeys(ids, ("q", b"")))
    delays.now_ms += TTL_MS
    assert delays.take("mail") == []
    assert (delays.machine._state.queues["q"].parked.lanes is None) == bool(options)
    purged = [ids[at] for at in (1, 3, 5, 8)]
    delays.apply(c.Purge(delays.root, "q", False, positions=ranges_of(purged)))
    delays.bind("q", "mail")
    assert delays.take("mail") == [each for each in ids if each not in purged]


def test_temporary_queue_is_deleted_only_after_its_routable_dead_letters_move(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "MOVES_PER_COMMAND_MAX", 2)
    delays = DelayQueue(auto_delete=True, overflow="skip")
    delays.apply(c.Subscribe(delays.root, "q", delays.root.consumer, ""))
    ids = delays.send("report", *["mail"] * 4)
    delays.tick()
    delays.bind("mail", "mail")
    delays.apply(c.Unsubscribe("q", delays.root.consumer, 0))
    assert delays.take("mail") == ids[1:]
    delays.tick(1)
    assert delays.machine.queue("q") is None


@pytest.mark.slow
def test_each_tick_retries_a_bounded_number_of_blocked_dead_letters_and_none_starves(monkeypatch) -> None:
    monkeypatch.setattr(limits, "MOVES_PER_COMMAND_MAX", 10)
    delays = DelayQueue()
    ids = delays.send(*map(str, range(100)))
    delays.tick()
    tried, waits_for = set[int](), moving.blocking_events
    monkeypatch.setattr(moving, "blocking_events", lambda *given: tried.add(given[2].span.key) or waits_for(*given))
    delays.bind("99", "last")
    for number in range(11):
        delays.bind(f"unused {number}", "last")
        tried.clear()
        delays.step()
        assert 0 < len(tried) <= 10
    assert delays.take("last", waits=False) == ids[-1:]


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(6))
def test_dead_letters_with_the_same_routing_stay_in_order_while_bindings_and_capacity_change(
    seed: int, monkeypatch
) -> None:
    rng = random.Random(seed)
    monkeypatch.setattr(limits, "MOVES_PER_COMMAND_MAX", rng.choice((2, 5, 1_000)))
    delays = DelayQueue(("key", "header", "cc")[seed % 3])
    targets = {"a": "small", "b": "small", "c": "tiny", "d": "large", "never": ""}
    for name, size in (("small", 3), ("tiny", 1), ("large", 1_000)):
        delays.declare(name, size=size)
    delays.bind("d", "large")
    sent: dict[int, str] = {}
    received: list[int] = []
    for _ in range(40):
        route, routes = rng.choice("abcd"), rng.choices([*targets], k=rng.randint(1, 4))
        match rng.randrange(3):
            case 0:
                sent.update(zip(delays.send(*routes), routes, strict=True))
            case 1:
                delays.bind(route, targets[route], rng.choice((c.AddBinding, c.RemoveBinding)))
            case _:
                received += delays.take(targets[route], waits=False)
        for _ in range(rng.randrange(3)):
            delays.step()
    for route in "abcd":
        delays.bind(route, targets[route])
        while ids := delays.take(targets[route]):
            received += ids
        assert [each for each in received if sent[each] == route] == [each for each in sent if sent[each] == route]
