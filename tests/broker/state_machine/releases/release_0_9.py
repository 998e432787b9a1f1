"""What release 0.9.0 does where state version 10 has another rule."""

from tests.broker.state_machine.releases.script import before


@before("KEY_EXPIRY")
def waiting_message_keeps_its_key_whatever_its_header_says(log):
    log.queue("q", unique_until="ack")
    for _ in range(2):
        log.send("q", headers={"x-deduplication-header": "k", "x-unique-expires": 1_000})
        log.one_tick(2_000)
    assert len(log.ids("q")) == 1
