"""A full queue holds back only its own copies of dead letters and of due messages (D-12)."""

import os
from random import Random

import pytest

from sybline.state_machine import commands as c
from sybline.state_machine import versions
from sybline.state_machine.declared.declarations import write_declaration
from tests.unit.broker.state_machine.releases.script import ReplicatedScript

SIZES = {"audit": 2, "mail": 1_000, "billing": 5, "small": 1}
WAYS = ("delayed", "expired", "fixed key")


def build(way, version=versions.KNOWN):
    log = ReplicatedScript(version=version)
    declaration = write_declaration({"x-delayed-type": "fanout"}) if way == "delayed" else b""
    log.do(c.DeclareExchange(log.root, "x", "fanout", declaration=declaration))
    for name, size in SIZES.items():
        log.queue(name, size=size, overflow="skip" if name == "audit" else "reject")
        log.do(c.AddBinding(log.root, "x", "", name))
    log.queue("q", "a", message_ttl_ms=500, dead_letter_exchange="x", dead_letter_routing_key="k" * (way == WAYS[2]))
    log.do(c.Bind(log.root, "q", "b"))
    return log


def send(log, way, count, key="a"):
    log.send(key, (b"job",) * count, **({"exchange": "x", "delay_ms": 500} if way == "delayed" else {}))
    sent = log.ids("amq.delayed.x" if way == "delayed" else "q")[-count:]
    log.tick(1_000)
    return sent


def take(log, name, amount):
    if taken := log.fetch(log.root, name, amount):
        log.settle(log.root, name, taken)
    return taken


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(int(os.environ.get("FLOW_N") or 2)))
@pytest.mark.parametrize("way", WAYS)
def test_each_queue_gets_each_message_once_and_in_order_as_soon_as_it_has_room(way, seed):
    rng, log = Random(seed), build(way, versions.SPLIT_ROUTES - seed % 2)
    sent, got = send(log, way, 7), {name: [] for name in SIZES}
    log.do(c.RaiseVersion(versions.KNOWN))
    log.tick()
    while any(each != sent for each in got.values()):
        for name in rng.sample(list(SIZES), 2):
            got[name] += take(log, name, rng.randint(1, 4))
        if len(sent) < 16 and rng.random() < 0.5:
            sent += send(log, way, rng.randint(1, 3), rng.choice("ab"))
        log.tick()
        for name, size in SIZES.items():
            assert got[name] + log.ids(name) == sent[: len(got[name]) + size], name
    assert not any(each.parked for each in log.machine.queue_stats())


def test_copy_waits_for_its_queue_until_that_is_deleted_whatever_becomes_of_the_route():
    log = build("expired")
    sent = send(log, "expired", 3)
    log.do(c.DeleteExchange(log.root, "x"))
    log.configure("q")
    log.do(c.AddDeadLetterQueue(log.root, "q"))
    log.configure("audit")
    log.tick()
    assert (log.ids("audit"), log.ids("q")) == (sent, sent[1:])
    log.do(c.DeleteQueue(log.root, "small"))
    log.tick()
    assert (log.ids("mail"), log.ids("q"), log.ids("q-dlq")) == (sent, [], [])


@pytest.mark.parametrize("exchange", ["x", ""])
def test_waiting_copy_keeps_its_own_routing_key_when_its_queue_stops_replacing_it(exchange):
    log = ReplicatedScript(version=versions.KNOWN)
    log.do(c.DeclareExchange(log.root, "x", "direct"))
    log.do(c.DeclareExchange(log.root, "next", "direct"))
    log.queue("q", "own", dead_letter_exchange="x", dead_letter_routing_key="fixed")
    log.queue("full", size=1, dead_letter_exchange="next", drop_unroutable_dead_letters=True)
    log.queue("free")
    log.queue("last")
    for name in ("full", "free"):
        log.do(c.AddBinding(log.root, "x", "fixed", name))
    log.do(c.AddBinding(log.root, "next", "own", "last"))
    log.publish("full")
    log.publish("own")
    sent = log.ids("q")
    log.reject_all("q")
    log.configure("q", dead_letter_exchange=exchange)
    take(log, "full", 1)
    log.tick()
    assert (log.ids("q"), log.ids("free"), log.ids("full")) == ([], sent, sent)
    log.reject_all("full")
    assert log.ids("full") == sent  # Only the log has its key.
    number, ((key, position),) = log.machine.dead_letters_awaiting_routing_keys(1)
    assert [position] == sent
    log.do(c.RouteDeadLetters(number, ((key, "own", b""),)))
    log.tick()
    assert (log.ids("full"), log.ids("last")) == ([], sent)
