"""Changes of the state that random logs and the scenarios of rules do not make. `test_dirty_marks.py` checks them."""

from unittest import mock

from sybline import limits
from sybline.state_machine import commands as c
from sybline.state_machine.accounts import lineage
from sybline.state_machine.declared.stored_options import QueueFeatures
from sybline.state_machine.dedup import producers
from sybline.state_machine.queues import deletion, flow_control, orphans
from sybline.state_machine.queues.dead_lettering import dead_letters
from sybline.state_machine.queues.enqueue import overflow
from sybline.state_machine.queues.error_budget import set_error
from sybline.state_machine.queues.structures import ranges
from sybline.state_machine.queues.structures.ranges import MessageRange
from sybline.state_machine.streams import history
from sybline.state_machine.streams.segments import IndexPage
from tests.support.checkpoints import PageStore
from tests.support.queue_definitions import stream_declaration
from tests.support.replicas import FOR_EVER_MS, batch, frame, ranges_of
from tests.support.schedules import occurrence
from tests.unit.broker.state_machine.releases.script import PROCESS

CASES = []


def case(steps):
    CASES.append(steps)


def queue_of(log, name):
    return log.machine._state.queues[name]


# --- queues ---
@case
def access_list_is_set_and_loses_a_deleted_user(log):
    log.queue("q")
    log.user("ann")
    log.do(c.SetQueueAccess(log.root, "q", ("ann", "root"), ()))
    log.do(c.DeleteUser(log.root, "ann"))


@case
def job_defaults_are_turned_on_and_off(log):
    log.queue("q")
    for enabled in (True, False):
        log.do(c.SetJobDefaults(log.root, "q", enabled))
        log.do(c.SetQueueAccess(log.root, "q", (), ("root",)))


@case
def failed_job_outlives_its_restricted_queue(log):
    log.queue("q")
    log.queue("q.XQ")
    log.publish("q.XQ")
    log.do(c.SetQueueAccess(log.root, "q", (), ("root",)))
    log.do(c.DeleteQueue(log.root, "q"))


@case
def job_limits_are_set_and_removed(log):
    log.queue("q")
    for own in ((("rate_limit", 5),), ()):
        log.do(c.SetJobDefaults(log.root, "q", enabled=True, limits=own))


@case
def ended_orphan_is_swept(log):
    log.queue("q", attempts=1, dlq=True)
    log.do(c.SetJobDefaults(log.root, "q", enabled=True))
    log.publish("q")
    log.fetch(worker := log.session("worker"), "q")
    log.do(c.CloseSession(worker, is_broken=True))
    log.do(c.Purge(log.root, "q-dlq", False))
    with mock.patch.object(orphans, "sweep_due_ms", return_value=0):
        log.change(lambda: orphans.sweep(log.machine._state))


@case
def parked_orphan_moves_and_is_claimed(log):
    log.queue("q", size=1, attempts=1, dlq=True)
    log.do(c.SetJobDefaults(log.root, "q", enabled=True))
    for name in ("first", "second"):
        [job] = log.publish("q")
        log.fetch(worker := log.session(name), "q")
        log.do(c.CloseSession(worker, is_broken=True))
    log.do(c.Purge(log.root, "q-dlq", False))
    log.tick(1_000)
    for is_done in (False, True):
        assert log.do(c.ClaimOrphan(log.root, "q", job, is_done)).count


@case
def results_are_counted_swept_and_merged(log):
    def store(numbers, ttl_ms, counter=b""):
        writes = tuple(
            c.ResultWrite("q", each.to_bytes(16, "little"), 3, ttl_ms, 0, False, counter, 1) for each in numbers
        )
        runs, bodies = (c.EnqueueRun(0, 1, 1),) * len(writes), memoryview(bytes(len(writes)))
        log.do(c.StoreResults(log.root, ("",), runs, bodies, results=writes))

    def forget(numbers):
        log.do(c.ForgetResults(log.root, tuple(each.to_bytes(16, "little") for each in numbers)))

    store([1], 1_000, b"c" * 16)
    store(range(2, 600), 900_000)
    store([600], 900_000, b"c" * 16)
    log.one_tick(20_000)
    forget(range(2, 500))
    forget([599])


@case
def job_history_is_merged(log):
    log.queue("q")
    log.do(c.SetJobDefaults(log.root, "q", enabled=True, history_ms=5_000))
    stream, size = log.machine.job_history("q").number, 150_000
    runs, bodies = (c.EnqueueRun(0, 1, size),) * 3, memoryview(bytes(3 * size))
    log.do(c.RecordJobRuns(log.root, ("",), runs, bodies, streams=(stream,) * 3))
    log.do(c.MergeJobRuns(log.root, ("",), runs[:1], bodies[:size], stream=stream, batches=2))
    assert log.machine.job_history("q").size_bytes == 2 * size


@case
def job_history_gets_a_gap_and_another_retention(log):
    log.queue("q")
    log.do(c.SetJobDefaults(log.root, "q", enabled=True, history_ms=5_000))
    gap = log.machine.job_history("q").number, c.HistoryGap("alarm", 0, 0, 1, 2)
    log.do(c.RecordJobRuns(log.root, (), (), memoryview(b""), gaps=(gap,)))
    for history_ms in (9_000, 0):
        log.do(c.SetJobDefaults(log.root, "q", enabled=True, history_ms=history_ms))


@case
def new_queue_adopts_the_dead_letter_queue_of_a_deleted_one(log):
    log.queue("q", dlq=True)
    log.publish("q")
    log.reject_all("q")
    log.do(c.DeleteQueue(log.root, "q"))
    log.queue("q", size=5, dlq=True)


@case
def error_text_is_inserted_without_another_change_of_its_queue(log):
    log.queue("q")
    for _ in range(2):
        log.publish("q")
    for position in reversed(log.fetch(log.root, "q", 2)):
        log.change(lambda position=position: set_error(log.machine._state, queue_of(log, "q"), position, 1, "Timeout"))
    log.change(lambda: queue_of(log, "q").errors.count_trimmed("Timeout", 1))


@case
def frames_with_mixed_sizes_share_a_chunk(log):
    log.queue("q")
    for _ in range(2):
        log.send("q", [b"x" * size for size in range(1, 6)])
    log.settle(log.root, "q", log.fetch(log.root, "q", 5))


@case
def first_of_several_scheduled_messages_is_due(log):
    log.queue("q")
    for delay_ms in (1_000, 2_000, 3_000):
        log.send("q", delay_ms=delay_ms)
    log.tick(1_000)


@case
def tick_drops_the_rest_of_an_overflow(log):
    log.queue("q", max_bytes=12, overflow="drop_oldest")
    for _ in range(3):
        log.publish("q")
    with mock.patch.object(overflow, "DROPPED_PER_ENTRY_MAX", 1):
        log.publish("q", body=bytes(12))
        log.tick()


@case
def tick_applies_a_changed_group_limit(log):
    log.queue("q")
    log.send("q", [b"a", b"b"], group="g")
    log.fetch(log.root, "q")
    log.configure("q", group_max_unacked=1)
    log.tick()


@case
def unique_keys_are_taken_and_freed(log):
    log.queue("q", unique_until="delivery", unique_for_ms=1_000)
    for offset_ms, key in ((0, "a"), (5_000, "b")):
        log.do(c.SetClock(offset_ms))
        log.send("q", headers={"x-deduplication-header": key})
    log.settle(log.root, "q", log.fetch(log.root, "q", 1))
    log.tick(10_000)
    unique = queue_of(log, "q").unique
    log.change(lambda: unique.record_publish(bytes(16), 0))
    log.change(lambda: unique.of_messages.keep_only([]))
    log.change(lambda: unique.of_messages.append(1, bytes(16), True))
    log.change(lambda: unique.of_messages.remove(0, 2))
    log.queue("other")
    log.change(queue_of(log, "other").ensure_unique_keys)


@case
def schedule_is_announced_and_paused(log):
    log.queue("q")
    log.send("q", headers=occurrence(0, log.now_ms))
    log.do(c.ChangeSchedule(log.root, "q", "nightly", "pause"))
    log.do(c.RunSchedule(log.root, "q", "nightly", "key"))


@case
def job_that_was_leased_ahead_returns(log):
    log.queue("q")
    log.send("q")
    log.do(c.NackUnsent(log.root, "q", ranges_of(log.fetch(log.root, "q")), undelivered=True))


@case
def discarded_job_returns_its_token(log):
    log.queue("q", rate_limit=1, rate_burst=1)
    log.send("q")
    log.do(c.MarkEnding(log.root, "q", ranges_of(log.fetch(log.root, "q")), is_unstarted=True, is_unstored=False))


@case
def worker_takes_over_its_exclusive_queue(log):
    worker, epoch = lineage.derive_worker("root", 0, "secret"), log.machine.credential("root").epoch
    former, later = (c.Caller("root", b"%8d" % number + PROCESS) for number in (1, 2))
    for number, each in enumerate((former, later), 1):
        token, info = lineage.with_connection_number(worker, number), c.ConnectionInfo("amqp", "host:1", "", 1)
        log.do(c.OpenSession("root", epoch, token, each.consumer, FOR_EVER_MS, connection=info))
    log.queue("own", by=former, exclusive=True)
    log.do(c.TakeOverQueue(later, "own", former.consumer))


@case
def groups_get_exceptions_and_use_tokens(log):
    log.queue("q", group_rate_limit=1, group_rate_burst=1)
    log.send("q", [b"a", b"b"], group="g")
    log.fetch(log.root, "q")
    log.tick(1_000)
    log.queue("plain")
    for queue in ("q", "plain"):
        log.do(c.ChangeGroups(log.root, queue, (("other", (("paused", True),)),)))
    own = queue_of(log, "q").group_limits
    log.change(lambda: own.spend_tokens(1, 1, log.now_ms, ()))
    own.next_wake_ms()
    log.change(own.wake_next)


@case
def refilled_buckets_are_swept(log):
    log.queue("q", group_rate_limit=1, group_rate_burst=1)
    log.send("q", group="g")
    log.fetch(log.root, "q")
    log.tick(1_000)
    with mock.patch.object(flow_control, "_BUCKET_SWEEP_PERCENT", 0):
        log.change(lambda: flow_control.sweep_buckets(log.machine._state))


@case
def idempotency_keys_come_and_expire(log):
    log.queue("q")
    for key in "ab":
        log.do(batch(log.root, ("q", b"body"), key=key))
        log.tick(limits.IDEMPOTENCY_WINDOW_MS // 2)


# --- leases and subscriptions ---
@case
def tick_finds_that_a_lease_was_renewed(log):
    log.queue("q")
    log.publish("q")
    log.fetch(log.root, "q", lease_ms=1_000)
    log.do(c.Renew(log.root, "q", 5_000))
    log.tick(1_000)


@case
def tick_has_no_budget_for_an_expired_lease(log):
    log.queue("q")
    log.publish("q")
    log.fetch(log.root, "q", lease_ms=1_000)
    with mock.patch.object(limits, "EXPIRIES_PER_TICK_MAX", 1):
        log.one_tick(2_000)


@case
def purge_remembers_a_leased_message(log):
    log.queue("q")
    log.publish("q")
    log.fetch(log.root, "q")
    log.do(c.Purge(log.root, "q", include_leased=True))


@case
def subscription_waits_for_its_client(log):
    log.queue("q", single_active_consumer=True)
    log.do(c.Subscribe(log.root, "q", b"consumer" + PROCESS, "name"))
    log.do(c.Unsubscribe("q", b"consumer" + PROCESS, 5_000))


@case
def tick_has_no_budget_for_an_expired_queue(log):
    log.queue("q", expires_ms=1_000)
    with mock.patch.object(deletion, "RETIRED_PER_ENTRY_MAX", 0):
        log.one_tick(1_000)


# --- dead letters ---
@case
def dead_letter_needs_its_cc_keys_from_the_log(log):
    log.queue("q", dead_letter_exchange="amq.direct")
    log.send("q", headers={"CC": ["other"]})
    log.reject_all("q")
    number, wanted = log.machine.dead_letters_awaiting_routing_keys(1)
    log.do(c.RouteDeadLetters(number, tuple((key, "q", b"") for key, _ in wanted)))


@case
def routing_keys_are_forgotten_when_nothing_is_parked(log):
    log.queue("q")
    queue_of(log, "q").found_keys = {1: ("key", b"")}
    log.change(lambda: dead_letters.register_dead_letter_waits(log.machine._state, queue_of(log, "q")))


@case
def purge_splits_a_parked_range(log):
    log.queue("q", dead_letter_routing_key="nowhere")
    published = log.publish("q", 3)
    log.reject_all("q")
    log.do(c.Purge(log.root, "q", positions=ranges_of(published[1:2])))


@case
def lanes_are_retried_in_several_ticks(log):
    log.queue("q", dead_letter_exchange="amq.direct")
    for key in "abc":
        log.do(c.Bind(log.root, "q", key))
    log.do(batch(log.root, *[(key, b"x") for key in "abc"]))
    log.reject_all("q")
    with mock.patch.object(limits, "MOVES_PER_COMMAND_MAX", 1):
        log.queue("another")
        log.tick()


@case
def upgrade_notes_from_where_on_routing_keys_were_kept(log):
    log.begin_at(3)
    log.queue("q")
    log.configure("q", dead_letter_exchange="amq.direct")
    log.do(c.RaiseVersion(4))


# --- streams ---
def stream_with_a_closed_segment(log):
    log.do(stream_declaration(log.root, "s", retention_ms=3_600_000))
    with mock.patch.object(history, "SEGMENT_RUNS", 1):
        published = log.publish("s") + log.publish("s")
    return log.machine.queue_number("s"), published


@case
def stream_is_trimmed_and_deleted(log):
    number, _ = stream_with_a_closed_segment(log)
    log.do(c.ConfigureQueue(log.root, "s", 1_000, -1, 0, QueueFeatures(retention_ms=60_000)))
    log.do(c.TrimStream(log.root, "s", number))
    log.do(c.DeleteQueue(log.root, "s"))


@case
def reader_is_released_and_deleted(log):
    number, _ = stream_with_a_closed_segment(log)
    log.do(c.OpenReader(log.root, "s", number, "r", b"holder" * 3, 0))
    log.do(c.ReleaseReader(number, "r", b"holder" * 3, 0))
    log.do(c.DeleteReader(log.root, "s", number, "r"))


@case
def stream_discards_a_lost_body_and_a_lost_segment(log):
    number, (_, second) = stream_with_a_closed_segment(log)
    log.do(c.DiscardLost(log.root, number, ((second, second + 1),), (), 1))
    log.do(c.DiscardLost(log.root, number, (), ((0, 1),), 0))


@case
def damaged_pages_are_written_again(log):
    number, _ = stream_with_a_closed_segment(log)
    log.queue("q")
    log.publish("q")
    machine, disk, page = log.machine, PageStore(), IndexPage(number, 0, 1)
    expected, peers_copy = machine.dump(), machine.index_segment(page).dump()

    def save():
        disk.finish(machine.begin_checkpoint(disk.next_page, lambda each: disk.pages[each], disk.pages), saved=True)

    save()
    del disk.pages[queue_of(log, "q")._pages[0]]
    save()
    machine.restore_index_page(page, peers_copy)  # The damaged page is still in its file.
    disk.pages[queue_of(log, "s")._pages[0]] = b"damaged"
    save()
    assert disk.load().dump() == expected


@case
def closed_segment_leaves_memory_with_the_next_checkpoint(log):
    log.do(stream_declaration(log.root, "s"))
    log.publish("s")
    machine, disk = log.machine, PageStore()
    disk.save(machine)
    with mock.patch.object(history, "SEGMENT_RUNS", 1):
        log.apply_unchecked(batch(log.root, ("s", b"body")))
    disk.finish(machine.begin_checkpoint(disk.next_page, lambda each: disk.pages[each]), saved=True)
    assert machine.index_segment(IndexPage(machine.queue_number("s"), 0, 1)).is_evicted


# --- structures, which mark their own changes although most commands have marked the queue before ---
def structure_case(change):
    """Register a direct change of a queue that has fresh, leased, grouped and dead-lettered messages."""

    def steps(log):
        log.queue("source", dead_letter_routing_key="q")
        log.queue("q", group_max_unacked=1)
        log.publish("source", 2)
        log.reject_all("source")
        log.send("q", [b"a", b"b"], group="g", ttl_ms=60_000)
        log.fetch(log.root, "q", 1)
        log.publish("q", 2)
        log.change(lambda: change(queue_of(log, "q")), is_consistent=False)

    steps.__name__ = change.__name__
    case(steps)


@structure_case
def run_is_extended(queue):
    last = [*queue.fresh.iterate()][-1]
    queue.fresh.append(last.end, 1, last.size_bytes, last.entered_s)


@structure_case
def head_of_runs_is_dropped(queue):
    queue.fresh.drop_head(1, 0)


@structure_case
def runs_are_cleared(queue):
    queue.fresh.clear()


@structure_case
def range_is_added(queue):
    queue.returned.add(MessageRange(1, 1, 1, 0))


@structure_case
def ranges_are_cleared(queue):
    queue.leased.clear()


@structure_case
def move_is_recorded(queue):
    queue.moves.add(queue.last_key + 1, 1, None)


@structure_case
def move_is_forgotten(queue):
    queue.moves.forget(next(iter(queue.moves)), 1)


@structure_case
def moves_are_cleared(queue):
    queue.moves.clear()


@structure_case
def marks_are_cleared(queue):
    queue.marked.marks.keep_only([])


@structure_case
def ungrouped_messages_take_a_turn(queue):
    queue.turns.rotate_ungrouped_to_back(0)


@structure_case
def turns_are_cleared(queue):
    queue.turns.clear()


@case
def range_is_added_inside_a_full_chunk(log):
    with mock.patch.object(ranges, "CHUNK_RANGES", 2):
        log.queue("q")
        first, second, third = (log.publish("q") for _ in range(3))
        log.fetch(log.root, "q")
        for each in (first, third, second):
            log.give_back(log.root, "q", each)


@case
def idle_producers_are_packed_and_return(log):
    with mock.patch.object(producers, "UNPACKED_MAX", 1):
        log.queue("q")
        for name, after in ((b"a", 0), (b"b", 0), (b"c", 0), (b"a", 1)):
            log.do(frame(log.root, ("q", b"1"), producer=name, sequence=after + 1, after=after))
