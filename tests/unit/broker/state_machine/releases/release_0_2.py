"""What release 0.2.0 does where state version 3 has another rule."""

from sybline.state_machine import commands as c
from sybline.state_machine.replies import Reason
from tests.support.replicas import LEASE_MS, reason_of
from tests.unit.broker.state_machine.releases.script import before


@before("DELIVERY_FEATURES")
def state_has_no_exchanges_timers_or_owners(log):
    log.queue("q")
    log.publish("q")
    log.send("q")
    log.fetch(log.root, "q", 1, lease_ms=1_000)
    log.tick(1_000)
    assert log.counts("q") == (2, 0, 0)


@before("TOPOLOGY_PERMISSIONS")
def role_cannot_name_the_queues_that_it_may_create(log):
    role = c.CreateRole(log.root, "r", "{}", (c.Permission("CreateQueue", ("orders",), ()),))
    assert reason_of(log.apply(role)) is Reason.INTERNAL


@before("OPEN_REPLY_QUEUES")
def reply_queue_needs_a_grant(log):
    ann = log.role("ann", ("GetMessages", ("orders",)), ("SubmitMessage", ("orders",)))
    assert reason_of(log.apply(c.LeaseMessages(ann, "amq.gen-1", 1, 1_000, LEASE_MS))) is Reason.FORBIDDEN


@before("SEPARATE_TICK_BUDGETS")
def delays_can_use_up_a_whole_tick(log):
    log.queue("q")
    log.publish("q", 1_000)
    log.login("root", "brief", token_ms=1)
    log.give_back(log.root, "q", log.fetch(log.root, "q"), delays_ms=range(1, 1_001))
    log.one_tick(10**9)
    assert log.counts("q") == (999, 0, 0)  # The check of the leases has taken one unit.
    assert log.machine.session_count() == 2  # The expired one waits for the next tick.


@before("FLEET_LIMITS")
def user_and_queue_have_at_most_10_000_sessions(log):
    log.queue("q")
    log.publish("q", 10_001)
    ann = log.user("ann", "CONSUMER")
    callers = [log.session(f"s{number}") for number in range(9_999)]
    log.now_ms += 60_000
    log.publish("q")
    callers.append(log.session("one more"))
    assert log.machine.session_count() == 10_001  # The login has evicted one session, and not a hundredth of them.
    for caller in (log.root, *callers[1:]):
        log.fetch(caller, "q", 1)
    assert reason_of(log.apply(c.LeaseMessages(ann, "q", 1, 1_000, LEASE_MS))) is Reason.LIMIT
