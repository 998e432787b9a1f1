"""What the steps are made of. The pools are small, so that steps meet; odd values are rare, so that sequences go deep.

A new exchange type, argument or property is one more entry here.
"""

from collections.abc import Sequence
from typing import Any

from hypothesis import strategies as st

from tests.interop.amqp_suites.brokers import GUEST
from tests.interop.amqp_suites.differential.client import DIRECT_REPLY_TO
from tests.interop.amqp_suites.sequences.steps import CHANNELS, GENERATED

HOUR_MS = 3_600_000  # Nothing expires during a sequence, unless its TTL is 0.


def mostly[T](usual: Sequence[T], odd: Sequence[T], one_in: int = 12) -> st.SearchStrategy[T]:
    """Return a strategy that takes an odd value about once in so many draws."""
    return st.sampled_from([*usual] * max(1, (one_in - 1) * len(odd) // len(usual)) + [*odd])


def rarely(one_in: int) -> st.SearchStrategy[bool]:
    return mostly([False], [True], one_in)


def each_of(name: str, *values: Any) -> list[dict[str, Any]]:
    return [{name: value} for value in values]


def merged(*parts: st.SearchStrategy[dict[str, Any]]) -> st.SearchStrategy[dict[str, Any]]:
    return st.tuples(*parts).map(lambda tables: {name: value for each in tables for name, value in each.items()})


# --- names ---
QUEUES = ("q1", "q2", "dead")
EXCHANGES = ("x1", "x2")
ODD_NAMES = (
    "Shop.Order, Shop",
    "*",
    "#",
    " padded ",
    "a\nb\r",
    "a/b",
    "a\tb",
    "größe",
    "n" * 255,
    "amq.mine",
    "",
)
channels = st.sampled_from(["A", *CHANNELS])
queues = mostly(QUEUES, [*ODD_NAMES, GENERATED, GENERATED, "", "q1\n", "missing", DIRECT_REPLY_TO])
exchanges = mostly(EXCHANGES, [*ODD_NAMES, "x1\n", "missing"])
new_queues = mostly(QUEUES, [*ODD_NAMES, "", "", "q1\n", DIRECT_REPLY_TO], 2)
new_exchanges = mostly(EXCHANGES, [*ODD_NAMES, "x1\n", "amq.direct"], 2)
sources = st.one_of(exchanges, exchanges, st.sampled_from(["amq.direct", "amq.fanout", "amq.topic", "amq.headers"]))
routing_keys = mostly(["a", "a.b", "b", ""], [*ODD_NAMES, "a..b", ".", "a.b.c", "a.", "q1"], 6)
binding_keys = mostly(
    ["a", "a.b", "#", "a.*", "*.b", "a.#", "", "1"], [*ODD_NAMES, "#.#", "*.#.*", "#.a.#.b.#", "a*", "."], 6
)

# --- declarations ---
exchange_types = mostly(["direct", "fanout", "topic", "headers", "x-consistent-hash"], ["unknown", "", "Direct"], 30)
exchange_arguments = mostly(
    [{}, {}, {}, *each_of("alternate-exchange", "x2", "amq.fanout")],
    [*each_of("alternate-exchange", "", "x1", "missing", "*", "a/b", 5, None), {"x-priority": 1}, {"own": 1}],
)
binding_arguments = merged(
    mostly([{}, {}, {"a": 1}, {"a": 2}, {"a": 1, "b": "c"}], [*each_of("a", None, "1", 1.0, True), {"x-a": 1}], 5),
    mostly([{}, {}, {"x-match": "any"}], each_of("x-match", "all", "all-with-x", "any-with-x", "some", 1), 6),
)
_LIMITS = [
    limit | overflow
    for limit in (*each_of("x-max-length", 0, 1, 2, 2, 3, 3), *each_of("x-max-length-bytes", 0, 8, 10))
    for overflow in ({}, *each_of("x-overflow", "drop-head", "reject-publish"))
]
_DEAD_LETTERS = [
    *({"x-dead-letter-exchange": "", "x-dead-letter-routing-key": key} for key in ("dead", "dead", "q1", "*")),
    *({"x-dead-letter-exchange": "x2"} | key for key in ({}, *each_of("x-dead-letter-routing-key", "a", "", "a,b"))),
    *each_of("x-dead-letter-exchange", "", "missing"),
]
ODD_QUEUE_ARGUMENTS = [
    *each_of("x-max-length", -1, "2", 2.0, True, None, 2**40),
    *each_of("x-max-length-bytes", -1, "8", 2**40),
    *each_of("x-overflow", "reject-publish", "reject-publish-dlx", "unknown", "", 1),
    *each_of("x-message-ttl", -1, "60000", 2**32, 2**50, None),
    *each_of("x-expires", 0, -1, "60000", HOUR_MS, 2**50),
    *each_of("x-max-priority", 0, -1, 256, "5"),
    *each_of("x-dead-letter-exchange", 1, "a/b", "*", None),
    *each_of("x-dead-letter-routing-key", "a", 1),
    *each_of("x-dead-letter-strategy", "at-most-once", "unknown"),
    *each_of("x-single-active-consumer", False, "true", 1),
    *each_of("x-consumer-timeout", HOUR_MS // 2, HOUR_MS, 24 * HOUR_MS, "long", -1),
    *each_of("x-queue-type", "classic", "unknown", "", 1),
    *each_of("x-queue-mode", "lazy", "default", "unknown"),
    *each_of("x-queue-version", 2, 3),
    *each_of("x-queue-leader-locator", "balanced", "unknown"),
    {"x-delivery-limit": 1},
    {"x-priority": 1},
    {"x-stream-offset": "first"},
    {"x-ha-policy": "all"},
    {"own": {"nested": [1]}},
]
usual_queue_arguments = merged(
    mostly([{}], _LIMITS, 4),
    mostly([{}], _DEAD_LETTERS, 2),
    mostly([{}], each_of("x-max-priority", 1, 5, 255), 4),
    mostly([{}], [*each_of("x-message-ttl", 0, HOUR_MS), *each_of("x-single-active-consumer", True, True)], 5),
)
queue_arguments = merged(usual_queue_arguments, mostly([{}], ODD_QUEUE_ARGUMENTS, 3))
queue_flags = st.fixed_dictionaries({"durable": st.booleans(), "exclusive": rarely(6), "auto_delete": rarely(6)})
exchange_flags = st.fixed_dictionaries({"durable": st.booleans(), "internal": rarely(8), "auto_delete": rarely(6)})
no_wait = mostly([{}], [{"nowait": True}], 10)

# --- messages and consumers ---
_ODD_PROPERTIES = [
    *each_of("expiration", "0", f"+{HOUR_MS}", f"0{HOUR_MS}", "-1", "-0", "", "soon", "1.5", " 60000", "9" * 15),
    *each_of("user_id", GUEST, "other", ""),
    *each_of("reply_to", DIRECT_REPLY_TO),
    *each_of("headers", {}, {"x-delay": "PT5S"}, {"x-delay": 0}, {"CC": ["q2"]}, {"CC": "q2"}, {"BCC": []}),
    *each_of("headers", {"x-death": "own"}, {"x-first-death-queue": "own"}, {"": None}),
]
properties = merged(
    mostly([{}], each_of("priority", 0, 1, 3, 9, 255), 2),
    mostly([{}], [{"delivery_mode": 2}, {"expiration": str(HOUR_MS)}, {"message_id": "m", "content_type": "a/b"}], 4),
    mostly([{}], each_of("headers", {"text": "ü", "n": -1, "list": [True, 1.5], "table": {"a": None}}), 6),
    mostly([{}], each_of("headers", {"a": 1}, {"a": 2, "b": "c"}, {"a": 1, "b": "c", "x-a": 1}), 3),
    mostly([{}], each_of("headers", {"CC": ["q2", "a"]}, {"BCC": ["q1", "a.b", 1], "a": 1}), 8),
    mostly([{}], _ODD_PROPERTIES, 10),
)
body_bytes = mostly([4], [0, 0, 9, 140_000], 16)
header_bytes = mostly([0], [100_000], 50)
consumer_tags = mostly(["", "", "", "c1", "c2"], ["t" * 255, "a,b\n", "amq.ctag-mine"])
consumer_arguments = mostly(
    [{}, {}, {}, *each_of("x-priority", 1, -1)],
    [
        *each_of("x-priority", 0, 5, "high"),
        {"x-cancel-on-ha-failover": True},
        {"x-consumer-timeout": HOUR_MS},
        {"o": 1},
    ],
    20,
)

# --- policies ---
_POLICY_LIMITS = [{name.removeprefix("x-"): value for name, value in each.items()} for each in _LIMITS]
policy_definitions = merged(
    st.sampled_from([*_POLICY_LIMITS[3:], *each_of("message-ttl", 0, HOUR_MS), *each_of("expires", HOUR_MS)]),
    mostly([{}], [{name.removeprefix("x-"): value for name, value in each.items()} for each in _DEAD_LETTERS], 2),
    mostly([{}], each_of("alternate-exchange", "x2", "amq.fanout", "missing"), 4),
    mostly([{}], [*each_of("max-length", -1, "2"), {"unknown": 1}, {"delivery-limit": 1}, {"queue-mode": "lazy"}]),
)
policy_patterns = mostly(["^q1$", "^q", "", "1", "^(?!dead|q2)", "^x"], ["(", "^(q1|x1)$", r"\d"])
policy_targets = mostly(["all", "queues"], ["exchanges", "classic_queues", "quorum_queues", "unknown"], 4)
logins = st.fixed_dictionaries(
    {},
    optional={
        "password": st.just("wrong"),
        "virtual_host": st.sampled_from(["other", ""]),
        "capabilities": st.just({}),
        "frame_max": st.just(8_192),
    },
)
