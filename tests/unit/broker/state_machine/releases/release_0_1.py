"""What release 0.1.0 does where state version 2 has another rule."""

from sybline.state_machine import commands as c
from sybline.state_machine.accounts.outside import RANDOM_BYTES, external_consumer
from sybline.state_machine.replies import Reason
from tests.support.replicas import LEASE_MS, reason_of
from tests.unit.broker.state_machine.releases.script import before


@before("EXTERNAL_SESSIONS")
def session_in_redis_is_not_accepted(log):
    log.user("ann")
    log.do(c.DeleteUser(log.root, "ann"))  # Neither command records a revocation.
    outside = c.Caller("root", external_consumer(bytes(RANDOM_BYTES), log.now_ms))
    assert reason_of(log.apply(c.CloseSession(outside))) is Reason.UNAUTHENTICATED


@before("ROLE_PATTERNS")
def asterisk_after_a_name_is_no_pattern(log):
    log.queue("orders")
    ann = log.role("ann", ("GetMessages", ("o*",)))
    assert reason_of(log.apply(c.LeaseMessages(ann, "orders", 1, 1_000, LEASE_MS))) is Reason.FORBIDDEN


@before("SESSION_EVICTION", SESSIONS_PER_USER_MAX=2)
def login_at_the_session_limit_is_rejected(log):
    log.session("second")
    log.now_ms += 60_000
    log.queue("q")  # The use of a session is not recorded.
    assert reason_of(log.open_session("root", "one more")) is Reason.LIMIT


@before("DELIVERY_FEATURES", version=1)
def publish_does_not_take_the_fast_path_that_records_the_use_of_its_session(log):
    log.queue("q")
    log.now_ms += 60_000
    log.publish("q")


@before("FETCH_RETURNS_NEW")
def fetch_delivers_the_unacked_messages_of_its_session_again(log):
    log.queue("q")
    first, _ = log.publish("q", 2)
    assert log.fetch(log.root, "q", 1) == log.fetch(log.root, "q", 1) == [first]


@before("SHARED_FAILURES")
def each_unacked_message_of_a_response_counts_an_attempt(log):
    log.queue("q", attempts=1, dlq=True)
    first, second, third = log.publish("q", 3)
    log.fetch(log.root, "q", 3, lease_ms=1_000)
    log.fetch(log.root, "q", 1, lease_ms=2_000)  # The first lease now ends last, and is still dead-lettered first.
    log.tick(2_000)
    assert log.ids("q-dlq") == [first, second, third]

    log.queue("retried")
    published = log.publish("retried", 2)
    log.fetch(log.root, "retried", lease_ms=1_000)
    log.tick(1_000)
    assert log.fetch(log.root, "retried") == published  # They are redelivered together.


@before("ZERO_ATTEMPTS_IS_UNLIMITED")
def nack_drops_the_message_of_a_queue_with_zero_attempts(log):
    log.queue("q", attempts=0)
    log.publish("q")
    log.give_back(log.root, "q", log.fetch(log.root, "q"))
    assert log.ids("q") == []


@before("REJECT_RECORDS_TIME")
def dead_letter_of_a_reject_has_no_time(log):
    log.queue("q", dlq=True)
    log.publish("q")
    log.reject_all("q")
    assert next(log.machine.peek("q-dlq", 0)).dead_letter_info.last_failed_ms == 0
