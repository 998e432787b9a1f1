"""The targets of `make test SUITE=fuzz-amqp` pass on their seed corpus and on regression inputs."""

import pytest

from tests.simulation.amqp_fuzz import codec_target, connection_target
from tests.simulation.amqp_fuzz.conversations import FLUSH, LEADER, LOGIN, SEPARATOR, WAIT, publish, send


def test_codec_fuzz_target_accepts_its_seed_corpus() -> None:
    for seed in codec_target.list_seeds():
        codec_target.check(seed)


@pytest.mark.slow
def test_connection_fuzz_seeds_pass_and_cover_delivery() -> None:
    received = [b"".join(connection_target.check(seed)) for seed in connection_target.list_seeds()]
    assert not [each for each in received if b"\5\0\x0a\0\x29" not in each]  # connection.open-ok
    for text in (b"body", b"x-death", b"x-delivery-count", b"NO_ROUTE", b"amq.rabbitmq.reply-to.", b"disk is almost"):
        assert any(text in each for each in received), text


def test_connection_fuzz_target_passes_when_the_leader_is_lost_during_consuming() -> None:
    consuming = [LOGIN, send("queue.declare", queue="q"), *publish(), send("basic.consume", queue="q"), FLUSH]
    (received,) = connection_target.check(SEPARATOR.join([*consuming, LEADER, WAIT + b"\x14"]))
    assert b"body" in received
    assert b"this member has no leader" in received
