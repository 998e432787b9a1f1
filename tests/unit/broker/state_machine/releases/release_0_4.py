"""What release 0.4.0 does where state version 5 has another rule."""

from sybline import limits
from sybline.state_machine import commands as c
from sybline.state_machine.accounts.outside import RANDOM_BYTES, external_consumer
from sybline.state_machine.declared.stored_options import QueueFeatures
from sybline.state_machine.replies import Reason
from tests.support.replicas import batch, reason_of
from tests.unit.broker.state_machine.releases.script import before, upgrading_to


@before("SHARES", QUEUES_MAX=4)
def full_cluster_has_no_reserve_for_a_small_virtual_host(log):
    log.do(c.PutVhost(log.root, "small", c.VhostSettings()))
    ann = log.user("ann", "PRODUCER")
    for number in range(limits.QUEUES_MAX):
        log.queue(f"q{number}")
    small = log.root.in_vhost(log.machine.vhost_number("small"))
    assert reason_of(log.apply(c.DeclareQueue(small, "q", "q", 10, 3, False))) is Reason.LIMIT
    reply_queue = c.DeclareQueue(ann, "amq.gen-1", "amq.gen-1", 10, 3, False, 0, QueueFeatures(exclusive=True))
    assert reason_of(log.apply(reply_queue)) is Reason.FORBIDDEN


@before("SHARES", ENDED_SESSIONS_MAX=4)
def full_list_of_revoked_sessions_has_no_reserve(log):
    sessions = [c.Caller("root", external_consumer(bytes([each]) * RANDOM_BYTES, log.now_ms)) for each in range(5)]
    for caller in sessions[:4]:
        log.do(c.CloseSession(caller))
    assert reason_of(log.apply(c.CloseSession(sessions[4]))) is Reason.LIMIT


@before("COUNTED_HEADERS")
def headers_do_not_count_toward_the_bytes_of_a_virtual_host(log):
    log.do(c.PutVhost(log.root, "", c.VhostSettings(max_bytes=100)))
    log.queue("q")
    log.send("q", headers={"large": "x" * 10_000})
    assert log.counts("q") == (1, 0, 0)


def park_before_a_routable_dead_letter(log):
    log.queue("q", dead_letter_exchange="amq.direct")
    log.queue("target")
    log.do(c.Bind(log.root, "q", "routable"))
    log.do(c.AddBinding(log.root, "amq.direct", "routable", "target"))
    log.do(batch(log.root, ("q", b"a"), ("routable", b"b")))
    log.reject_all("q")
    log.tick()


@before("DEAD_LETTER_LANES")
def parked_dead_letter_holds_back_those_with_other_routes(log):
    park_before_a_routable_dead_letter(log)
    assert log.counts("q") == (0, 0, 2)


@upgrading_to("DEAD_LETTER_LANES")
def upgrade_retries_parked_dead_letters(log):
    park_before_a_routable_dead_letter(log)
    log.do(c.RaiseVersion(5))
    log.tick()
    assert log.counts("q") == (0, 0, 1)


@before("NACKS_ARE_REJECTIONS")
def skip_that_fails_the_publish_of_a_connection_is_counted_as_a_skip(log):
    log.queue("q", size=1, overflow="skip")
    log.send("q", [b"a", b"b"], by=log.connect("amqp"))
    assert log.stats("q").counters.refused == {"skipped": 1}


@before("COPIES_TRAVEL_TOGETHER")
def cc_keys_are_routed_alone_and_dead_letters_lose_them(log):
    log.do(c.DeclareExchange(log.root, "x", "direct", "amq.fanout"))
    log.queue("q", dead_letter_exchange="amq.direct")
    log.queue("unrouted")
    log.do(c.AddBinding(log.root, "x", "key", "q"))
    log.do(c.AddBinding(log.root, "amq.fanout", "", "unrouted"))
    log.send("key", exchange="x", headers={"CC": ["other"]})
    assert log.counts("q") == log.counts("unrouted") == (1, 0, 0)


@before("JOINED_PUBLISHES")
def publishes_of_different_sizes_get_ranges_of_their_own(log):
    log.queue("q")
    log.do(c.EnqueueBatch(tuple(batch(log.root, ("q", b"x" * size)) for size in range(1, 6))))


@before("BISECTED_OVERFLOW")
def frame_ends_at_the_first_size_that_does_not_fit(log):
    log.queue("target", size=2)
    log.do(c.AddBinding(log.root, "amq.direct", "routable", "target"))
    log.queue("q", size=2, max_priority=1, overflow="drop_oldest", dead_letter_exchange="amq.direct")
    log.do(c.Bind(log.root, "q", "routable"))
    log.send("routable", priority=1)
    log.send("q")
    old = log.ids("q")
    # Only the route of the oldest dropped message counts. So one new message does not fit, but two would.
    log.send("q", [b"a", b"bb", b"ccc"])
    assert log.ids("q") == old


@before("QUEUE_DEFINITIONS")
def queue_has_options_but_no_definition(log):
    log.do(c.PutPolicy(log.root, c.Policy("p", "", '{"max-length": 5}')))
    log.queue("q")
    assert not log.stats("q").declared.definitions


@before("QUEUE_DEFINITIONS")
def change_of_options_does_not_apply_a_pending_policy(log):
    for number in range(1_000):
        log.queue(f"q{number}")
    log.do(c.PutPolicy(log.root, c.Policy("p", "", '{"max-length": 5}')))
    log.configure("q999", size=10)
    assert log.stats("q999").size == 10


@upgrading_to("QUEUE_DEFINITIONS")
def upgrade_gives_each_queue_a_definition(log):
    log.queue("q")
    log.do(c.RaiseVersion(5))
    log.tick()
    assert log.stats("q").declared.definitions


@before("PCRE_PATTERNS")
def policy_pattern_has_the_syntax_of_version_4(log):
    log.do(c.PutPolicy(log.root, c.Policy("p", "^q", '{"max-length": 5}')))


@before("EVALUATED_PERMISSIONS")
def administrator_tag_has_no_effect(log):
    ann = log.user("ann")
    log.do(c.SetUserTags(log.root, "ann", ("administrator",)))
    assert reason_of(log.apply(c.PutVhost(ann, "new", c.VhostSettings()))) is Reason.FORBIDDEN


@before("IDENTITY_LOGINS")
def subject_of_a_token_is_an_unknown_user(log):
    assert reason_of(log.apply(c.EndSessions(log.root, "oidc:ann"))) is Reason.USER_NOT_FOUND
