"""Exchanges and bindings in the state machine: routes, changes, limits and publishing (R-7, R-8)."""

import sys

import pytest

from sybline import limits
from sybline.conventions.exchange_kinds import ExchangeKind
from sybline.state_machine import versions
from sybline.state_machine.commands import (
    AddBinding,
    Bind,
    ConfigureExchange,
    DeclareExchange,
    DeleteExchange,
    DeleteQueue,
    RemoveBinding,
    SetQueueAccess,
)
from sybline.state_machine.queues.routing import route_cache
from sybline.state_machine.queues.routing.exchanges import Binding, Exchange, Exchanges
from sybline.state_machine.replies import AnyReply, Done, Enqueued, PartlyEnqueued, Reason, Rejected
from sybline.state_machine.vhosts.policies import Policies
from tests.support.replicas import Replicas, frame, reason_of


@pytest.fixture
def replicas() -> Replicas:
    """Replicas with the queues a, b and c."""
    made = Replicas()
    for name in "abc":
        made.declare(name, size=2)
    return made


def declare(replicas: Replicas, name: str, kind: ExchangeKind, alternate: str = "") -> AnyReply:
    return replicas.apply(DeclareExchange(replicas.root, name, kind, alternate))


def bind(replicas: Replicas, exchange: str, key: str, destination: str) -> AnyReply:
    """Bind one of the queues, or else an exchange."""
    return replicas.apply(AddBinding(replicas.root, exchange, key, destination, destination not in ("a", "b", "c")))


def route(replicas: Replicas, exchange: str, key: str) -> str | None:
    """Return the names of the queues, which a state loaded from a checkpoint must find too."""
    queues = replicas.machine.vhost(0).queues_of(key, exchange)
    assert replicas._restored.vhost(0).queues_of(key, exchange) == queues
    return None if queues is None else "".join(queues)


@pytest.mark.parametrize(
    ("kind", "routes"),
    [("direct", ["b", "c", "", ""]), ("fanout", ["abc"] * 4), ("topic", ["abc", "ac", "ac", "a"])],
)
def test_each_exchange_kind_routes_to_each_matching_queue_once_in_creation_order(
    replicas: Replicas, kind: ExchangeKind, routes: list[str]
) -> None:
    declare(replicas, "x", kind)
    for key, queue in (("k.*", "c"), ("k.1", "b"), ("#", "a"), ("*.1", "a")):
        assert bind(replicas, "x", key, queue) == Done()
    assert [route(replicas, "x", key) for key in ("k.1", "k.*", "k.2", "")] == routes
    assert route(replicas, "unknown", "k.1") is None


def test_a_message_visits_each_exchange_of_a_cycle_once(replicas: Replicas) -> None:
    declare(replicas, "x", "fanout")
    declare(replicas, "y", "topic", alternate="x")
    for binding in (("x", "", "y"), ("y", "k", "x"), ("y", "k", "y"), ("x", "", "b"), ("y", "k", "a")):
        assert bind(replicas, *binding) == Done()
    assert (route(replicas, "x", "k"), route(replicas, "y", "other")) == ("ab", "b")


def test_a_chain_of_exchanges_may_be_longer_than_the_recursion_limit() -> None:
    table, length = Exchanges({}, Policies(), route_cache.RouteCaches(), versions.KNOWN), sys.getrecursionlimit() + 1
    for number in range(length):
        table.add(Exchange(str(number), "fanout", alternate=str(number + 1)))
    assert table.route("0", "k") == ()


def test_alternate_exchange_gets_only_unmatched_messages(replicas: Replicas) -> None:
    declare(replicas, "x", "direct", alternate="rest")
    declare(replicas, "empty", "direct")
    bind(replicas, "x", "k", "a")
    bind(replicas, "x", "dead-end", "empty")
    assert route(replicas, "x", "other") == "", "the alternate does not exist yet"
    declare(replicas, "rest", "fanout")
    bind(replicas, "rest", "", "b")
    assert [route(replicas, "x", key) for key in ("k", "other", "dead-end")] == ["a", "b", ""]
    assert replicas.apply(ConfigureExchange(replicas.root, "x", "")) == Done()
    assert route(replicas, "x", "other") == ""


def test_exchange_redeclaration_fails_only_with_another_kind_or_alternate_exchange(replicas: Replicas) -> None:
    declare(replicas, "x", "topic", "rest")
    assert declare(replicas, "x", "topic", "rest") == declare(replicas, "x", "topic") == Done(changed=False)
    assert declare(replicas, "x", "direct") == Rejected(Reason.EXCHANGE_EXISTS, "x", ("kind", "topic", "direct"))
    assert declare(replicas, "x", "topic", "y") == Rejected(Reason.EXCHANGE_EXISTS, "x", ("alternate", "rest", "y"))


def test_bind_and_unbind_are_idempotent_and_need_source_and_destination(replicas: Replicas) -> None:
    root = replicas.root
    declare(replicas, "x", "topic")
    assert [bind(replicas, "x", "#", queue) for queue in "aab"] == [Done(), Done(changed=False), Done()]
    assert route(replicas, "x", "k") == "ab"
    assert [replicas.apply(RemoveBinding(root, "x", "#", "a")) for _ in range(2)] == [Done(), Done(changed=False)]
    assert route(replicas, "x", "k") == "b"
    for command in (AddBinding, RemoveBinding):
        assert replicas.apply(command(root, "y", "k", "a")) == Rejected(Reason.EXCHANGE_NOT_FOUND, "y")
        assert replicas.apply(command(root, "x", "k", "a", True)) == Rejected(Reason.EXCHANGE_NOT_FOUND, "a")
        assert replicas.apply(command(root, "x", "k", "x")) == Rejected(Reason.QUEUE_NOT_FOUND, "x")


def test_a_recreated_queue_or_exchange_inherits_no_bindings(replicas: Replicas) -> None:
    for name in "xy":
        declare(replicas, name, "fanout")
    for binding in (("x", "", "a"), ("x", "", "y"), ("y", "", "b")):
        bind(replicas, *binding)
    assert route(replicas, "x", "") == "ab"
    replicas.apply(DeleteQueue(replicas.root, "a"))
    replicas.declare("a")
    assert route(replicas, "x", "") == "b"
    assert [replicas.apply(DeleteExchange(replicas.root, "y")) for _ in range(2)] == [Done(), Done(changed=False)]
    declare(replicas, "y", "fanout")
    bind(replicas, "y", "", "c")
    assert (route(replicas, "x", ""), route(replicas, "y", "")) == ("", "c")
    assert list(replicas.machine.vhost(0).bindings(Binding("", "", "", False))) == [("y", "", "c", False)]


def test_only_a_topic_exchange_limits_the_wildcards_of_a_pattern(replicas: Replicas) -> None:
    declare(replicas, "topic", "topic")
    declare(replicas, "direct", "direct")
    longest = "a." * (limits.TOPIC_WORDS_MAX - 1)
    for pattern, exceeded in (("#.a.#.b.#", ("'#' wildcards", 2)), (longest + "a.*", ("words", 32))):
        assert bind(replicas, "topic", pattern, "a") == Rejected(Reason.INVALID_PATTERN, pattern, exceeded)
        assert bind(replicas, "direct", pattern, "a") == Done()
    for pattern in ("#.a.#", longest + "*", longest + "a.a"):
        assert bind(replicas, "topic", pattern, "a") == Done()


def test_exchange_and_binding_counts_are_limited(replicas: Replicas, monkeypatch: pytest.MonkeyPatch) -> None:
    for name, value in {"EXCHANGES": 2, "TOPIC_PATTERNS": 1, "BINDINGS_PER_KEY": 2, "BINDINGS": 9}.items():
        monkeypatch.setattr(limits, f"{name}_MAX", value)
    declare(replicas, "t", "topic")
    declare(replicas, "f", "fanout")
    assert declare(replicas, "third", "direct") == Rejected(Reason.LIMIT, "exchanges", (2,))
    for binding in (("t", "#", "a"), ("t", "#", "b"), ("t", "literal", "a"), ("f", "1", "a"), ("f", "2", "a")):
        assert bind(replicas, *binding) == Done()
    assert bind(replicas, "t", "*", "a") == Rejected(Reason.LIMIT, "wildcard patterns of an exchange", (1,))
    assert bind(replicas, "t", "#", "c") == Rejected(Reason.LIMIT, "bindings of a routing key", (2,))
    assert bind(replicas, "f", "3", "a") == Rejected(Reason.LIMIT, "bindings of a fanout exchange", (2,))
    assert bind(replicas, "t", "ninth", "a") == Done()
    full = Rejected(Reason.LIMIT, "bindings", (9,))
    assert bind(replicas, "t", "tenth", "a") == replicas.apply(Bind(replicas.root, "a", "tenth")) == full


def test_wildcard_pattern_count_is_limited_across_all_exchanges(
    replicas: Replicas, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "ALL_TOPIC_PATTERNS_MAX", 1)
    for name in "xy":
        declare(replicas, name, "topic")
    assert [bind(replicas, "x", "#", queue) for queue in "ab"] == [Done(), Done()]
    assert bind(replicas, "y", "#", "a") == Rejected(Reason.LIMIT, "wildcard patterns", (1,))


def test_the_route_cache_is_bounded(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(route_cache, "_COST_MAX", 10 * route_cache._ROUTE_COST)
    table = Exchanges({}, Policies(), route_cache.RouteCaches(), versions.KNOWN)
    table.add(Exchange("x", "topic", ""))
    for number in range(95):
        table.route("x", str(number))
    assert 0 < len(table._cache) <= 10


# --- publishing ---
def publish(replicas: Replicas, exchange: str, key: str) -> Reason | None:
    """Publish one message, and return why it was rejected."""
    reply = replicas.apply(frame(replicas.root, (key, b"body"), exchanges=(exchange,)))
    if isinstance(reply, Enqueued):
        return None
    return reply.keys[0].refused.reason if isinstance(reply, PartlyEnqueued) else reason_of(reply)


def test_publish_is_enqueued_in_all_matching_queues_or_in_none(replicas: Replicas) -> None:
    declare(replicas, "x", "topic")
    declare(replicas, "y", "fanout")
    for binding in (("x", "k.*", "a"), ("x", "k.#", "a"), ("x", "k.1", "y"), ("y", "", "b")):
        bind(replicas, *binding)
    replicas.publish("b")
    assert [publish(replicas, "x", "k.1") for _ in range(2)] == [None, Reason.QUEUE_FULL]
    assert [replicas.stats(name).ready for name in "abc"] == [1, 2, 0]


def test_a_publish_that_reaches_no_queue_is_rejected(replicas: Replicas) -> None:
    declare(replicas, "x", "direct")
    assert (publish(replicas, "x", "a"), publish(replicas, "y", "a")) == (Reason.UNROUTABLE, Reason.EXCHANGE_NOT_FOUND)
    assert replicas.stats("a").ready == 0, "the key of the default exchange is another one"


def test_publish_is_rejected_if_matching_its_routing_key_exceeds_the_step_limit(
    replicas: Replicas, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "ROUTE_STEPS_MAX", 20)
    declare(replicas, "x", "topic")
    for pattern in ("#", "#.k.#", "#.k.k.#", "#.k.*.#", "#.k.k.k.#", "#.k.*.k.#", "#.k.*.*.#"):
        bind(replicas, "x", pattern, "a")
    assert (publish(replicas, "x", "k.k.k.k"), publish(replicas, "x", "l.l.l.l")) == (Reason.ROUTE_TOO_COMPLEX, None)
    assert replicas.stats("a").ready == 1


def test_batch_over_its_routing_cost_limit_rejects_remaining_keys_except_on_the_default_exchange(
    replicas: Replicas, monkeypatch: pytest.MonkeyPatch
) -> None:
    replicas.declare("d", size=10)
    declare(replicas, "x", "topic")
    replicas.apply(AddBinding(replicas.root, "x", "#", "d", False))
    monkeypatch.setattr(limits, "FRAME_ROUTE_STEPS_MAX", replicas.machine.vhost(0).routing_cost("0", "x"))
    messages = [(key, b"body") for key in "0123a"]  # Only one of the replicas has the first route in its cache.
    reply = replicas.apply(frame(replicas.root, *messages, exchanges=("x", "x", "x", "x", "")))
    assert isinstance(reply, PartlyEnqueued)
    rejected = {each.key_number: each.refused.reason for each in reply.keys}
    assert rejected == dict.fromkeys((2, 3), Reason.ROUTING_BUDGET_EXCEEDED)
    assert (replicas.stats("d").ready, replicas.stats("a").ready) == (2, 1)
    assert ("x", "3", b"") not in replicas.machine._state.vhosts[0].exchanges._cache


def test_an_exchange_does_not_bypass_the_access_list_of_a_queue(replicas: Replicas) -> None:
    declare(replicas, "x", "fanout")
    for queue in "ab":
        bind(replicas, "x", "", queue)
    replicas.apply(SetQueueAccess(replicas.root, "b", ("ann",), ()))
    assert publish(replicas, "x", "k") is Reason.FORBIDDEN
    assert [replicas.stats(name).ready for name in "ab"] == [0, 0]
