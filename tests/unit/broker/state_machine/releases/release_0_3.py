"""What release 0.3.0 does where state version 4 has another rule."""

from sybline.state_machine import commands as c
from sybline.state_machine.replies import Moved, Reason
from tests.support.replicas import LEASE_MS, PASSWORD, batch, ranges_of, reason_of
from tests.unit.broker.state_machine.releases.script import PROCESS, before, upgrading_to


def publish_singly(log, key, count):
    """Each message gets a range of its own."""
    for _ in range(count):
        log.publish(key)


# --- topology and accounts ---
@before("VHOSTS")
def declaration_is_stored_without_being_read(log):
    log.do(c.DeclareQueue(log.root, "q", "q", 10, 3, False, declaration=b"\xc1 is not msgpack"))


@before("HEADERS_EXCHANGES")
def amq_headers_is_not_predeclared(log):
    log.queue("q")
    assert reason_of(log.apply(c.AddBinding(log.root, "amq.headers", "", "q"))) is Reason.EXCHANGE_NOT_FOUND


@before("BINDING_ARGUMENTS")
def binding_does_not_record_that_it_has_no_arguments(log):
    log.queue("q")
    log.do(c.AddBinding(log.root, "amq.direct", "key", "q"))


@before("LARGE_TOPOLOGIES")
def cluster_has_at_most_1_000_exchanges(log):
    for number in range(1_000):
        log.do(c.DeclareExchange(log.root, f"x{number}", "direct"))
    assert reason_of(log.apply(c.DeclareExchange(log.root, "one more", "direct"))) is Reason.LIMIT


@before("USER_GENERATIONS")
def deleting_a_user_deletes_its_idempotency_keys(log):
    log.queue("q")
    for _ in range(2):
        log.do(batch(log.user("ann", "PRODUCER"), ("q", b"body"), key="once"))
        log.do(c.DeleteUser(log.root, "ann"))
    assert log.counts("q") == (2, 0, 0)


@before("DISABLED_AFTER_RESTORE")
def restore_leaves_managed_users_enabled(log):
    log.queue("q")
    log.do(c.ApplyUser(log.root, "ann", c.Owner("operator", ""), "", ("PRODUCER",), "{}", (), PASSWORD, "1", 0))
    log.do(c.ResetAccess("root", None))
    assert log.publish("q", by=log.login("ann", "ann"))


@before("DEFERRED_SESSION_CLEANUP")
def one_entry_removes_any_number_of_sessions_and_exclusive_queues(log):
    log.user("ann", "ROOT")
    connection = log.connect("amqp", "ann")
    for number in range(201):
        log.queue(f"q{number}", by=connection, exclusive=True)
    for number in range(1_000):
        log.login("ann", f"s{number}")
    log.do(c.DeleteUser(log.root, "ann"))
    assert (log.machine.session_count(), log.machine.queue_names()) == (1, {})


@before("ENDLESS_CONNECTION_LEASES")
def lease_of_a_connection_ends_after_an_hour(log):
    log.queue("q")
    log.publish("q")
    connection, consumer = log.connect("amqp"), c.Caller("root", b"consumer" + PROCESS)
    log.do(c.LeaseMessages(consumer, "q", 1, 1_000, 3_000_000, login=connection.consumer))
    log.now_ms += 2_000_000
    log.do(c.RenewSubscriptions(PROCESS))
    log.do(c.RenewAll(PROCESS, b"", b"\xff", 3_000_000))
    log.now_ms += 1_600_000
    log.do(c.RenewSubscriptions(PROCESS))
    log.tick()
    assert log.counts("q") == (1, 0, 0)


# --- ticks ---
@before("QUEUES_TAKE_TURNS")
def backlog_of_timers_in_one_queue_holds_up_other_queues(log):
    for name, count, ms in (("busy", 1_100, 1_000), ("quiet", 1, 5_000)):
        for kind in ("expiring", "scheduled", "delayed"):
            log.queue(f"{name}-{kind}", dlq=True)
        log.send(f"{name}-expiring", [b"x"] * count, ttl_ms=ms)
        log.send(f"{name}-scheduled", [b"x"] * count, delay_ms=ms)
        log.publish(f"{name}-delayed", count)
        leased = log.fetch(log.root, f"{name}-delayed", count)
        log.give_back(log.root, f"{name}-delayed", leased, delays_ms=range(ms, ms + count))
    log.one_tick(10_000)
    assert log.counts("quiet-expiring") == (1, 0, 0)
    assert (log.stats("quiet-scheduled").scheduled, log.stats("quiet-delayed").delayed) == (1, 1)


@before("QUEUES_TAKE_TURNS")
def backlog_of_expired_leases_holds_up_other_queues(log):
    for name, count, lease_ms in (("busy", 1_000, 1_000), ("quiet", 1, 5_000)):
        log.queue(name, attempts=1, dlq=True)
        for number in range(count):
            log.publish(name)
            log.fetch(log.root, name, lease_ms=lease_ms + number)
    log.one_tick(10_000)
    assert log.counts("quiet") == (0, 1, 0)


@before("QUEUE_EXPIRY_WAITS")
def queue_expires_together_with_its_due_messages(log):
    log.queue("target")
    log.queue("q", expires_ms=1_000, message_ttl_ms=1_000, dead_letter_routing_key="target")
    log.publish("q")
    log.tick(60_000)
    assert (log.machine.queue("q"), log.ids("target")) == (None, [])


# --- dead letters ---
@before("WAIT_LISTS")
def parked_dead_letters_are_polled(log):
    log.queue("q", dead_letter_routing_key="target")
    log.publish("q")
    log.reject_all("q")
    log.queue("target")
    log.tick()
    assert (log.counts("q"), log.counts("target")) == ((0, 0, 0), (1, 0, 0))

    log.queue("own", dlq=True)
    log.configure("own-dlq", size=1, limits_exclude_unacked=True)
    log.publish("own", 3)
    log.reject_all("own")
    log.fetch(log.root, "own-dlq")  # The lease makes room.
    log.tick()
    assert log.counts("own") == (0, 0, 1)


def overflow_in_a_tick(log):
    """A message of `source` expires into the full queue `q`."""
    log.queue("source", message_ttl_ms=1_000, dead_letter_routing_key="q")
    log.publish("source")
    log.one_tick(1_000)


@before("WAIT_LISTS")
def tick_polls_the_dead_letters_that_it_has_dropped_itself(log):
    log.queue("target")
    log.queue("q", size=1, overflow="drop_oldest", dead_letter_routing_key="target")
    dropped = log.publish("q")
    overflow_in_a_tick(log)
    assert log.ids("target") == dropped


@before("WAIT_LISTS")
def dead_letter_behind_a_dropped_one_starts_the_polling(log):
    log.queue("q", size=2, attempts=1, overflow="drop_oldest", dlq=True)
    expired, dropped = log.publish("q", 2)
    log.fetch(log.root, "q", 1, lease_ms=1_000)
    overflow_in_a_tick(log)
    assert log.ids("q-dlq") == [dropped, expired]


@before("DEAD_LETTER_LANES", version=3)
def dead_letter_beyond_the_budget_waits_for_a_tick_although_the_others_were_merged(log):
    log.queue("q", dlq=True)
    log.do(c.Bind(log.root, "q-dlq", "q"))
    log.publish("q", 1_001)
    log.reject_all("q")
    assert log.counts("q") == (0, 0, 1)


@upgrading_to("WAIT_LISTS")
def upgrade_puts_parked_dead_letters_on_wait_lists(log):
    log.queue("q", dead_letter_routing_key="target")
    log.publish("q")
    log.reject_all("q")
    log.do(c.RaiseVersion(4))
    log.queue("target")
    log.tick()
    assert log.counts("target") == (1, 0, 0)


@before("SHARED_MOVE_BUDGET")
def each_dead_letter_queue_has_a_budget_of_its_own(log):
    log.queue("target")
    log.queue("a", dlq=True)
    log.queue("b", dead_letter_routing_key="target")
    log.queue("c", dlq=True)
    rejects = []
    for name in "abc":
        log.publish(name, 1_000)
        rejects.append(c.Reject(log.root, name, ranges_of(log.fetch(log.root, name))))
    log.do(c.ConsumerBatch(tuple(rejects)))
    assert [log.stats(name).ready for name in ("a-dlq", "target", "c-dlq")] == [1_000] * 3

    log.send("a", [b"x"] * 301, ttl_ms=1_000)
    log.one_tick(1_000)
    assert log.counts("a") == (1, 0, 0)  # Each message that expires into a dead letter counts toward the tick's 300.


@before("SHARED_MOVE_BUDGET")
def each_ack_of_an_entry_unparks_up_to_1_000_dead_letters(log):
    log.queue("q", dlq=True)
    log.configure("q-dlq", size=2_000)
    log.publish("q", 4_000)
    log.reject_all("q")
    log.tick()
    acks = (c.Ack(log.root, "q-dlq", ranges_of(log.fetch(log.root, "q-dlq", 1_000)), True) for _ in range(2))
    log.do(c.ConsumerBatch(tuple(acks)))
    assert log.counts("q") == (0, 0, 0)


@before("MOVES_CHECK_ONE_TARGET")
def move_into_a_queue_that_drops_depends_on_the_target_of_that_queue(log):
    log.queue("last", size=1)
    log.queue("middle", size=1, overflow="drop_oldest", dead_letter_routing_key="last")
    log.queue("first", dlq=True)
    for name in ("last", "middle", "first"):
        log.publish(name)
    log.reject_all("first")
    assert log.do(c.Redrive(log.root, "first-dlq", 1, "middle")) == Moved(0)


@before("SKIPPING_TARGETS_PARK")
def full_target_that_skips_loses_the_dead_letter(log):
    log.queue("target", size=1, overflow="skip")
    log.queue("q", size=1, overflow="drop_oldest", dead_letter_routing_key="target")
    log.publish("target")
    log.publish("q")
    newest = log.publish("q")
    assert (log.ids("q"), log.counts("target")) == (newest, (1, 0, 0))


@before("ORIGINAL_ROUTING_KEYS")
def message_older_than_its_dead_letter_exchange_gets_the_queue_name_as_key(log):
    log.queue("q", "key")
    log.queue("target")
    log.do(c.AddBinding(log.root, "amq.direct", "q", "target"))
    log.queue("source", dead_letter_routing_key="key")
    log.publish("key")
    log.publish("source")
    log.reject_all("source")
    log.configure("q", dead_letter_exchange="amq.direct")
    log.reject_all("q")
    assert log.counts("target") == (2, 0, 0)


@before("DEAD_LETTERS_BY_NAME")
def dead_letter_routing_key_does_not_name_a_queue(log):
    log.queue("target", "another key")
    ann = log.role("ann", ("CreateQueue", ("q",)), ("SubmitMessage", ("target",)), has_names=True)
    log.queue("q", by=ann, dead_letter_routing_key="target")  # The right to publish with the key suffices.
    log.publish("q")
    log.reject_all("q")
    assert log.counts("q") == (0, 0, 1)


@before("REDRIVE_NEVER_DROPS")
def redrive_makes_a_full_target_drop(log):
    log.queue("q", dlq=True)
    log.queue("target", size=1, overflow="drop_oldest")
    log.publish("target")
    published = log.publish("q")
    log.reject_all("q")
    log.do(c.Redrive(log.root, "q-dlq", 1, "target"))
    assert log.ids("target") == published


@before("REDRIVE_BEHIND_EXCHANGES")
def only_a_dead_letter_queue_can_be_redriven(log):
    log.queue("target")
    log.queue("q", dead_letter_routing_key="target")
    published = ranges_of(log.publish("q"))
    log.reject_all("q")
    assert reason_of(log.apply(c.Redrive(log.root, "target", 1, positions=published))) is Reason.NOT_DEAD_LETTER

    log.queue("own", dlq=True)
    log.publish("own")
    log.reject_all("own")
    redrive = c.Redrive(log.root, "own-dlq", 5, idempotency_key="once")
    log.do(redrive)
    log.do(c.DeleteQueue(log.root, "own"))
    log.apply(c.DeleteQueue(log.root, "own-dlq"))
    log.queue("own-dlq")
    assert reason_of(log.apply(redrive)) is Reason.NOT_DEAD_LETTER  # A retry is no exception.


@before("PURGE_OF_PARKED")
def purge_by_id_spares_a_parked_dead_letter(log):
    log.queue("q", dead_letter_routing_key="nowhere")
    published = log.publish("q")
    log.reject_all("q")
    assert log.do(c.Purge(log.root, "q", positions=ranges_of(published))) == Moved(0)


# --- overflow ---
@before("DEFERRED_DROPS")
def one_entry_drops_any_number_of_ranges(log):
    log.queue("q", max_bytes=2_400, overflow="drop_oldest")
    publish_singly(log, "q", 600)
    newest = log.publish("q", body=bytes(2_400))
    assert log.ids("q") == newest


@before("DEFERRED_DROPS")
def overflow_is_rejected_unless_all_its_dead_letters_can_move_at_once(log):
    log.queue("many", size=1_001, dlq=True, overflow="drop_oldest")
    log.configure("many-dlq")
    log.publish("many", 1_001)
    assert reason_of(log.apply(batch(log.root, *[("many", b"x")] * 1_001))) is Reason.QUEUE_FULL


@before("DEFERRED_DROPS")
def overflow_counts_the_messages_to_drop_exactly(log):
    log.queue("target", size=65)
    log.queue("q", max_bytes=1_400, overflow="drop_oldest", dead_letter_routing_key="target")
    publish_singly(log, "q", 64)
    log.publish("q", body=bytes(1_000))
    publish_singly(log, "q", 35)
    log.publish("q", body=bytes(1_000))  # By the average size, the target would have no room for what this drops.
    assert log.counts("target") == (65, 0, 0)


@before("DEFERRED_DROPS")
def parked_dead_letter_counts_toward_the_limit_of_a_queue_that_drops(log):
    log.queue("q", size=1, overflow="drop_oldest", dead_letter_routing_key="nowhere")
    log.publish("q")
    log.reject_all("q")
    assert reason_of(log.apply(batch(log.root, ("q", b"body")))) is Reason.QUEUE_FULL


@before("DEFERRED_DROPS")
def one_entry_trims_any_number_of_queues(log):
    for name in "abcdef":
        log.queue(name, "key", size=1, overflow="drop_oldest", limits_exclude_unacked=True)
    for _ in range(100):
        log.publish("key")
        log.do(c.ConsumerBatch(tuple(c.LeaseMessages(log.root, name, 1, 1_000, LEASE_MS) for name in "abcdef")))
    for name in "abcdef":
        log.give_back(log.root, name, log.ids(name))
    log.publish("key")
    assert [log.stats(name).ready for name in "abcdef"] == [1] * 6


@before("DEFERRED_DROPS")
def deleted_queue_still_moves_what_it_dropped_in_the_same_entry(log):
    connection = log.connect("amqp")
    log.queue("last")
    log.queue("own", by=connection, size=1, exclusive=True, overflow="drop_oldest", dead_letter_routing_key="last")
    log.queue("first", dead_letter_routing_key="own")
    log.publish("own")
    log.publish("first")
    reject = c.Reject(log.root, "first", ranges_of(log.fetch(log.root, "first")))
    log.do(c.ConsumerBatch((reject, c.CloseSession(connection))))
    assert (log.machine.queue("own"), log.counts("last")) == (None, (1, 0, 0))


@before("DROPS_BY_PRIORITY")
def message_behind_its_group_is_dropped_first_whatever_its_priority(log):
    log.queue("q", size=3, max_priority=5, overflow="drop_oldest")
    log.send("q", [b"a", b"b"], priority=5, group="g")
    low = log.publish("q")
    log.publish("q")
    assert low[0] in log.ids("q")


@before("DROPS_SPARE_LATE_NACKS")
def late_reject_dead_letters_each_range_once(log):
    log.queue("q", dlq=True)
    publish_singly(log, "q", 2)
    leased = log.fetch(log.root, "q", lease_ms=1_000)
    log.tick(1_000)
    log.discard(log.root, "q", leased)
    assert log.ids("q-dlq") == leased
