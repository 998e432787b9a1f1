"""The translation of RabbitMQ's `x-` arguments."""

from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from sybline import limits
from sybline.amqp_codec.fields import Timestamp
from sybline.conventions.exchange_kinds import BY_QUEUE_NAME
from sybline.queue_options import QueueOptions
from sybline.state_machine.declared import arguments

DLX, DLK = "x-dead-letter-exchange", "x-dead-letter-routing-key"
LIMITED = {"overflow": "drop_oldest", "limits_exclude_unacked": True}
DROPS = {"drop_unroutable_dead_letters": True}
TRANSLATED = [
    ({}, {}),
    ({"x-priority": 5, "x-stream-offset": "first"}, {}),
    ({"x-unknown": [1], "x-queue-mode": "lazy", "x-queue-type": "quorum", "x-message-ttl": None}, {}),
    ({"x-message-ttl": 5_000}, {"message_ttl_ms": 5_000}),
    ({"x-message-ttl": 0}, {"message_ttl_ms": limits.TTL_MS_MIN}),
    ({"x-expires": 600_000}, {"expires_ms": 600_000}),
    ({"x-expires": 1}, {"expires_ms": limits.QUEUE_EXPIRY_MS_MIN}),
    ({"x-max-length": 5}, {**LIMITED, "max_messages": 5}),
    ({"x-max-length": 2**40}, {**LIMITED, "max_messages": limits.QUEUE_NUMBER_MAX}),
    ({"x-max-length-bytes": 9, "x-overflow": "reject-publish"}, {**LIMITED, "max_bytes": 9, "overflow": "skip"}),
    ({"x-overflow": "reject-publish"}, {}),
    ({"x-delivery-limit": 0}, {"max_attempts": 1}),
    ({"x-delivery-limit": -1}, {"max_attempts": 0}),
    ({"x-max-priority": 31}, {"max_priority": 31}),
    ({"x-single-active-consumer": True}, {"single_active_consumer": True}),
    ({DLX: "dead"}, {**DROPS, "dead_letter_exchange": "dead"}),
    ({DLX: "dead", DLK: "key"}, {**DROPS, "dead_letter_exchange": "dead", "dead_letter_routing_key": "key"}),
    ({DLX: ""}, {**DROPS, "dead_letter_exchange": BY_QUEUE_NAME}),
    ({DLX: "", DLK: "key"}, {**DROPS, "dead_letter_routing_key": "key"}),
    ({DLX: "sybline", DLK: "key"}, {**DROPS, "dead_letter_routing_key": "key"}),
]
REFUSED = [
    ("x-message-ttl", -1, "integer from 0"),
    ("x-message-ttl", limits.TTL_MS_MAX + 1, "integer from 0"),
    ("x-message-ttl", "5", "integer"),
    ("x-message-ttl", True, "integer"),
    ("x-expires", 0, "integer from 1"),
    ("x-max-length", -1, "integer"),
    ("x-delivery-limit", -2, "integer from -1"),
    ("x-consumer-timeout", 0, "integer from 1"),
    ("x-single-active-consumer", 1, "boolean"),
    ("x-overflow", "reject-publish-dlx", "use drop-head or reject-publish"),
    ("x-queue-type", "mqtt", "classic, quorum or stream"),
    (DLX, b"\xff", "string"),
    (DLX, "sybline", f"needs {DLK}"),
    (DLK, "key", f"needs {DLX}"),
]


def test_x_arguments_are_translated_to_queue_options() -> None:
    for given_arguments, options in TRANSLATED:
        assert arguments.queue_options(given_arguments) == QueueOptions(**options), given_arguments


def test_invalid_argument_error_names_the_argument_and_what_it_needs() -> None:
    for name, value, remedy in REFUSED:
        with pytest.raises(ValueError, match=f"invalid arg '{name}': .*{remedy}"):
            arguments.queue_options({name: value})


def test_consumer_arguments_accept_a_priority_but_no_offset() -> None:
    assert (arguments.consumer_priority({}), arguments.consumer_priority({"x-priority": -5})) == (0, -5)
    with pytest.raises(ValueError, match=r"invalid arg 'x-stream-offset': .*not a stream"):
        arguments.check_queue_consumer({"x-stream-offset": 5})


def test_x_delay_is_ignored_unless_it_is_a_positive_number() -> None:
    for value in (7, 6.5, "7"):
        assert arguments.delay_ms({"x-delay": value}) == 7
    for value in (None, -7, "PT5S", "inf", float("nan"), True, [7], b"\xff"):
        assert arguments.delay_ms({"x-delay": value}) == 0


VALUES = (
    st.integers(-2, 300)
    | st.sampled_from([2**31 - 1, 2**31, 2**32, 2**63 - 1, Timestamp(5), 1.0, True, None, b"", [], {}])
    | st.sampled_from(["", "a", "sybline", "quorum", "drop-head", "reject-publish"])
)


@given(st.dictionaries(st.sampled_from(arguments.COMPARED_ARGUMENTS), VALUES, max_size=2))
def test_arbitrary_arguments_are_rejected_or_give_valid_options(values: dict[str, Any]) -> None:
    try:
        options, refusal = arguments.queue_options(values), ""
    except ValueError as error:
        options, refusal = QueueOptions(), str(error)
    assert not refusal or any(f"invalid arg '{name}'" in refusal for name in values)
    options.check()


def test_exchange_kind_comes_from_its_type_or_x_delayed_type() -> None:
    for kind in ("direct", "fanout", "topic"):
        assert arguments.exchange_kind(kind, {"x-delayed-type": "other"}) == kind
        assert arguments.exchange_kind("x-delayed-message", {"x-delayed-type": kind}) == kind
    for name, text in {"x-delayed-message": "x-delayed-type", "x-random": "direct", "": "unknown"}.items():
        with pytest.raises(ValueError, match=text):
            arguments.exchange_kind(name, {})


def test_default_exchange_cannot_be_an_alternate_exchange() -> None:
    assert arguments.alternate_exchange({}) == arguments.alternate_exchange({"alternate-exchange": ""}) == ""
    assert arguments.alternate_exchange({"alternate-exchange": "other"}) == "other"
    for name in ("sybline", BY_QUEUE_NAME, 5):
        with pytest.raises(ValueError, match="invalid arg 'alternate-exchange'"):
            arguments.alternate_exchange({"alternate-exchange": name})
