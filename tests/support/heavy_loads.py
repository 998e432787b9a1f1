"""The heaviest loads of the state machine, at any size. A test counts their calls, and a benchmark times them.

Each function builds its state with `size` queues, messages or bindings, and returns the step to measure. The ticks that
follow are measured too.
"""

from collections.abc import Callable

from sybline import limits
from sybline.state_machine import commands as c
from sybline.state_machine.declared.stored_options import QueueFeatures
from sybline.state_machine.metadata.headers import join_headers
from sybline.state_machine.patterns.matcher import compile_pattern
from tests.support.plain_log import PlainLog
from tests.support.queue_definitions import stream_declaration
from tests.support.replicas import FOR_EVER_MS, PASSWORD, header_set, ranges_of, token_named
from tests.support.schedules import occurrence

Step = Callable[[], object]
Load = Callable[[PlainLog, int], Step]
LARGEST = limits.QUEUES_MAX - 10  # It leaves room for the other queues of a load.
PROCESS = b"process1"
NO_LIMIT = limits.QUEUE_NUMBER_MAX
_TICKS = 2  # Every later tick of a backlog does the same.
TO_DEAD = {"dead_letter_routing_key": "dead"}


def take_step(log: PlainLog, step: Step) -> None:
    """Run the step of a load, and the first ticks after it."""
    step()
    for _ in range(_TICKS):
        log.now_ms += 20
        log.apply(c.Tick())


def declare(log, name, size=NO_LIMIT, *, by=None, max_bytes=0, attempts=-1, dead_letter=False, **features):
    log.apply(
        c.DeclareQueue(by or log.root, name, name, size, attempts, dead_letter, max_bytes, QueueFeatures(**features))
    )


def declare_many(log, count, size=NO_LIMIT, **options):
    names = [f"q{number}" for number in range(count)]
    for name in names:
        declare(log, name, size, **options)
    return names


def fan_out(log, names):
    log.apply(c.DeclareExchange(log.root, "all", "fanout"))
    for name in names:
        log.apply(c.AddBinding(log.root, "all", "", name))


def publish(log, key, count=1, marks=None, *, exchange=""):
    """Publish messages that are a run each, as single publishes are. `marks` returns those of each number."""
    for first in range(0, count, limits.MARKED_ROWS_MAX):
        numbers = range(first, min(count, first + limits.MARKED_ROWS_MAX))
        runs = tuple(c.EnqueueRun(0, 1, 1 + number % 2) for number in numbers)
        bodies, all_marks = bytes(sum(run.size_bytes for run in runs)), tuple(map(marks, numbers)) if marks else ()
        log.apply(c.EnqueueFrame(log.root, (key,), runs, bodies, exchanges=(exchange,), delivery_options=all_marks))


def connect(log, name):
    consumer, info = name.encode().ljust(8, b".") + PROCESS, c.ConnectionInfo("AMQP", "", "", 1)
    epoch = log.machine.credential("root").epoch
    log.apply(c.OpenSession("root", epoch, consumer, consumer, FOR_EVER_MS, connection=info))
    return c.Caller("root", consumer)


def after(log, milliseconds):
    return lambda: setattr(log, "now_ms", log.now_ms + milliseconds)


# --- loads whose work must not grow with their size ---
def messages_expire(log, size):
    declare(log, "dead")
    declare(log, "q", **TO_DEAD)
    publish(log, "q", size, lambda number: c.DeliveryOptions(ttl_ms=100, group=f"g{number % 9}"))
    return lambda: (after(log, 100)(), log.fetch(log.root, "q"))


def one_batch_expires(log, size):
    declare(log, "q", message_ttl_ms=100, dead_letter=True)
    log.publish("q", 2 * size)
    return after(log, 100)


def messages_with_unique_keys_expire(log, size):
    declare(log, "q", message_ttl_ms=100, unique_until="ack", unique_for_ms=100)
    for first in range(0, 2 * size, 1_000):
        headers = join_headers((1, header_set({"x-deduplication-header": first + each})) for each in range(1_000))
        log.apply(c.EnqueueFrame(log.root, ("q",), (c.EnqueueRun(0, 1_000, 1),), bytes(1_000), headers=headers))
    return after(log, 2_000)


def groups_get_their_tokens(log, size):
    declare(log, "q", group_max_unacked=2, group_rate_limit=1, group_rate_burst=1)
    publish(log, "q", 2 * size, lambda number: c.DeliveryOptions(group=str(number % size)))
    while ids := log.fetch(log.root, "q"):
        log.settle(log.root, "q", ids)
    return after(log, 1_000)


def leased_batch_expires(log, size):
    declare(log, "q", message_ttl_ms=100)
    log.publish("q", size)
    for _ in range(size):
        log.fetch(log.root, "q", 1)
    return after(log, 100)


def messages_expire_in_many_queues(log, size):
    declare(log, "dead")
    fan_out(log, declare_many(log, size, message_ttl_ms=100, **TO_DEAD))
    publish(log, "", exchange="all")
    return after(log, 100)


def delays_end(log, size):
    declare(log, "q", max_priority=255)
    publish(
        log, "q", size, lambda number: c.DeliveryOptions(delay_ms=100, ttl_ms=9_000, priority=number % 10, group="g")
    )
    return after(log, 100)


def retries_end(log, size):
    declare(log, "q", retry_delay_ms=100)
    publish(log, "q", size)
    log.give_back(log.root, "q", log.fetch(log.root, "q", size))
    return after(log, 200)


def leases_expire(log, size):
    declare(log, "q", attempts=1, dead_letter=True)
    publish(log, "q", size)
    for _ in range(size):
        log.now_ms += 1
        log.fetch(log.root, "q", 1, lease_ms=60_000)
    return after(log, 60_000)


def consumer_with_many_leases_leaves(log, size):
    declare(log, "q")
    publish(log, "q", size)
    consumer = log.session("consumer")
    log.fetch(consumer, "q", size)
    return lambda: log.apply(c.CloseSession(consumer, is_broken=True))


def batch_is_rejected(log, size):
    declare(log, "dead")
    declare(log, "q", **TO_DEAD)
    ids = log.publish("q", size)
    log.fetch(log.root, "q", size)
    return lambda: log.discard(log.root, "q", ids)


def batch_replaces_single_messages(log, size):
    declare(log, "dead")
    declare(log, "q", size, overflow="drop_oldest", **TO_DEAD)
    publish(log, "q", size)
    return lambda: log.publish("q", size)


def large_message_replaces_small_ones(log, size):
    declare(log, "q", max_bytes=2 * size, overflow="drop_oldest")
    publish(log, "q", size)
    return lambda: log.publish("q", body=bytes(2 * size))


def urgent_group_overflows(log, size):
    declare(log, "q", size, overflow="drop_oldest", max_priority=9)
    publish(log, "q", size, lambda number: c.DeliveryOptions(priority=9 if number < size - 1 else 1, group="g"))
    return lambda: publish(log, "q", 1, lambda _: c.DeliveryOptions(priority=9))


def _park_in_many_queues(log, size):
    declare(log, "dead", 1)
    log.publish("dead")
    fan_out(log, declare_many(log, size, **TO_DEAD))
    publish(log, "", 1, lambda _: c.DeliveryOptions(ttl_ms=50), exchange="all")
    log.tick(50)


def publish_beside_parked_dead_letters(log, size):
    declare(log, "unrelated")
    _park_in_many_queues(log, size)
    return lambda: log.publish("unrelated")


def a_binding_wakes_many_unroutable_keys(log, size):
    declare(log, "q", message_ttl_ms=100, dead_letter_exchange="amq.direct")
    fan_out(log, ["q"])
    for number in range(size):
        publish(log, str(number), exchange="all")
    log.tick(100)
    return lambda: log.apply(c.AddBinding(log.root, "amq.direct", "other", "q"))


def shared_target_gets_room(log, size):
    _park_in_many_queues(log, size)
    return lambda: (log.settle(log.root, "dead", log.fetch(log.root, "dead")), declare(log, "new"))


def many_queues_wait_for_one_queue_of_a_large_fanout(log, size):
    targets = declare_many(log, size // 2, 1)
    fan_out(log, targets)
    log.publish(max(targets))
    for number in range(size // 2):
        declare(log, f"source{number}", message_ttl_ms=100, dead_letter_exchange="all")
        log.publish(f"source{number}")
    return after(log, 100)


def dead_letters_lack_their_keys(log, size):
    declare(log, "q")
    ids = log.publish("q", size)
    log.apply(c.ConfigureQueue(log.root, "q", NO_LIMIT, -1, 0, QueueFeatures(dead_letter_exchange="amq.default")))
    log.discard(log.root, "q", log.fetch(log.root, "q", len(ids)))

    def supply():
        number, wanted = log.machine.dead_letters_awaiting_routing_keys(500)
        log.apply(c.RouteDeadLetters(number, tuple((key, "q", b"") for key, _ in wanted)))

    return supply


def dead_letters_are_redriven(log, size):
    declare(log, "q", dead_letter=True)
    publish(log, "q", size)
    log.discard(log.root, "q", log.fetch(log.root, "q", size))
    log.tick()
    return lambda: log.apply(c.Redrive(log.root, "q-dlq", size))


def queues_expire(log, size):
    fan_out(log, declare_many(log, size, expires_ms=1_000))
    return after(log, 1_000)


def connection_with_exclusive_queues_closes(log, size):
    connection = connect(log, "client")
    fan_out(log, declare_many(log, size, by=connection, exclusive=True, overflow="skip"))
    return lambda: log.logout(connection)


def member_with_connections_dies(log, size):
    for number in range(size):
        connection = connect(log, str(number))
        declare(log, f"q{number}", by=connection, exclusive=True, overflow="skip")
        log.apply(c.Subscribe(connection, f"q{number}", connection.consumer, ""))
    return after(log, limits.SUBSCRIPTION_MS)


def backlog_is_purged_and_deleted(log, size):
    for name in "ab":
        declare(log, name, max_priority=9)
        publish(
            log, name, size, lambda number: c.DeliveryOptions(ttl_ms=9_000, priority=number % 10, group=str(number))
        )
    log.fetch(log.root, "b", size)
    return lambda: (log.apply(c.Purge(log.root, "a")), log.apply(c.DeleteQueue(log.root, "b")))


def full_fanout_gets_the_largest_part_of_a_frame(log, size):
    """The member cuts a frame by `enqueue_cost_per_run`, so a larger fanout gets fewer messages at a time."""
    names = declare_many(log, size // 40, 10, overflow="drop_oldest")
    fan_out(log, names)
    publish(log, "", 10, exchange="all")
    rows = max(1, limits.PUBLISH_COST_MAX // log.machine.vhost(0).enqueue_cost_per_run("", "all", is_marked=True))
    return lambda: publish(log, "", rows, lambda number: c.DeliveryOptions(ttl_ms=600_000 + number), exchange="all")


def a_policy_changes_all_queues(log, size):
    declare_many(log, size)
    policy = c.Policy("p", "", '{"max-length": 1, "expires": 60000, "dead-letter-exchange": "x"}')
    return lambda: log.apply(c.PutPolicy(log.root, policy))


def the_costliest_patterns_meet_the_longest_names(log, size):
    """The number of calls does not show the time of a search, but the benchmark does."""
    pattern = "a[ab]{100}c"
    for number in range(limits.POLICY_PATTERNS_WEIGHT_MAX // compile_pattern(pattern).weight - 1):
        log.apply(c.PutPolicy(log.root, c.Policy(str(number), pattern, '{"max-length": 1}')))
    for number in range(min(size, 20)):
        declare(log, f"{3**200 // (number + 1):b}"[-255:].replace("0", "a").replace("1", "b"))
    return lambda: log.apply(c.PutPolicy(log.root, c.Policy("last", "", '{"max-length": 1}', priority=-1)))


def a_virtual_host_is_deleted(log, size):
    log.apply(c.PutVhost(log.root, "shop", c.VhostSettings()))
    declare_many(log, size, by=log.root.in_vhost(1))
    return lambda: log.apply(c.DeleteVhost(log.root, "shop"))


def small_commands_in_a_large_cluster(log, size):
    """Every type of command that names a few things, beside `size` of each thing."""
    root, owner, process = log.root, c.Owner("controller", ""), PROCESS
    names = declare_many(log, size, expires_ms=limits.TTL_MS_MAX)
    for number, name in enumerate(names):
        connection = connect(log, str(number))
        log.apply(c.DeclareExchange(root, name, "topic"))
        log.apply(c.AddBinding(root, name, "a.*", name))
        log.apply(c.Subscribe(connection, name, connection.consumer, ""))
        log.apply(c.EnqueueFrame(root, (name,), (c.EnqueueRun(0, 1, 1),), b"x", producer=name.encode(), sequence=1))
        log.fetch(connection, name)
        log.apply(c.CreateUser(root, name, PASSWORD))

    def step() -> None:
        single, grant = c.Enqueue(root, ("q",), (c.EnqueueRun(0, 1, 1),), b"x"), (c.Permission("Ack", ("q",), ()),)
        declare(log, "q", dead_letter=True, single_active_consumer=True)
        log.apply(c.Subscribe(root, "q", connection.consumer[::-1], ""))
        log.apply(c.Unsubscribe("q", connection.consumer[::-1], 0))
        log.apply(c.ConfigureQueue(root, "q", 100, -1, 0, QueueFeatures()))
        log.apply(c.AddDeadLetterQueue(root, "q"))
        log.apply(c.SetJobDefaults(root, "q", enabled=True))
        log.apply(c.ChangeQueue(root, "q", (("max_unacked", 100),)))
        log.apply(c.ChangeGroups(root, "q", (("g", (("paused", True),)),)))
        announcement = join_headers([(1, header_set(occurrence(0, log.now_ms)))])
        log.apply(c.EnqueueFrame(root, ("q",), (c.EnqueueRun(0, 1, 1),), b"x", headers=announcement))
        log.apply(c.RunSchedule(root, "q", "nightly", "key"))
        log.apply(c.ChangeSchedule(root, "q", "nightly", "forget"))
        log.apply(c.CancelByKey(root, "q", bytes(16)))
        log.apply(c.FreeKey(root, "q", bytes(16)))
        log.apply(c.RecordJobRuns(root, (), (), memoryview(b"")))
        log.apply(c.MergeJobRuns(root, ("",), (c.EnqueueRun(0, 1, 1),), memoryview(b"m"), batches=2))
        result = c.ResultWrite("q", bytes(16), 3, 1_000, 0, False, b"", 0)
        log.apply(c.StoreResults(root, ("",), (c.EnqueueRun(0, 1, 1),), memoryview(b"r"), results=(result,)))
        log.apply(c.ForgetResults(root, (bytes(16),)))
        log.apply(c.FreeLeasedKey(root, "q", bytes(16)))
        log.apply(c.ClaimOrphan(root, "q", 1, is_done=False))
        log.apply(c.RunNow(root, "q", ()))
        log.apply(c.CancelJobs(root, (), (bytes(16),), terminate=False))
        log.apply(c.ClaimCancelled(root, "q", (1,), "claim"))
        log.apply(c.Reschedule(root, "q", (), 1))
        log.apply(c.FreeUniqueKeys(root, "q", ()))
        log.apply(c.MarkHeld(root, "q", ()))
        log.apply(c.NackUnsent(root, "q", (), undelivered=True))
        log.apply(c.MarkEnding(root, "q", (), is_unstarted=True, is_unstored=True))
        log.apply(c.EnqueueBatch((single, single, single)))
        ids = log.fetch(root, "q")
        log.apply(c.ConsumerBatch((c.Ack(root, "q", ranges_of(ids[:1])),)))
        log.give_back(root, "q", ids[1:2])
        for kind in (c.NackWithError, c.RejectWithError):
            log.publish("q")
            log.apply(kind(root, "q", ranges_of(log.fetch(root, "q", 1)), error="TimeoutError"))
        log.discard(root, "q", ids[2:])
        log.settle(root, "q", log.fetch(root, "q"))
        log.apply(stream_declaration(root, "stream", "q"))
        stream = root, "stream", log.machine.queue_number("stream")
        user = log.user("ann", "ROOT")
        epoch = log.machine.credential("ann").epoch
        for command in (
            single,
            c.EnqueueFrame(root, ("a.b",), single.runs, b"x", exchanges=(names[0],)),
            c.EnqueueMigrated(root, ("a.b",), single.runs, b"x", exchanges=(names[0],), queue="q"),
            c.EnqueueNumbered(root, ("q",), single.runs, b"x", producer=b"n", sequence=1),
            c.EnqueuePart(root, ("q",), single.runs, b"x", producer=b"p", sequence=1, part_of=2),
            c.Renew(connection, names[-1], 1_000),
            c.RenewAll(process, connection.consumer, connection.consumer, 1_000),
            c.RenewSubscriptions(process),
            c.AnnounceConsumers(process, "q", 1),
            c.Redrive(root, "q-dlq", 1),
            c.RouteDeadLetters(1, ()),
            c.Purge(root, "q"),
            c.OpenReader(*stream, "r", b"holder", 0),
            c.StoreOffset(*stream, "r", b"holder", 1),
            c.ReleaseReader(stream[2], "r", b"holder", 0),
            c.ResumeConsumer(c.Caller(root.principal, b"resumed"), "q", root.consumer, b"former", (), 1_000),
            c.TakeOverQueue(root, "q", b"former"),
            c.ResetReader(*stream, "r", 0),
            c.DeleteReader(*stream, "r"),
            c.Replay(*stream, "q", 0, ()),
            c.SetLowDiskCaps(True),
            c.DiscardLost(root, stream[2], ((0, 1),), (), 0),
            c.TrimStream(*stream),
            c.SuspendExpiry(),
            c.ResumeExpiry(root),
            c.EndGracePeriods((stream[2],), 0),
            c.Bind(root, "q", "key"),
            c.ChangeBatch(root, (c.Bind(root, "q", "other"),)),
            c.Unbind(root, "q", "key"),
            c.SetQueueAccess(root, "q", ("root",), ()),
            c.DeclareExchange(root, "x", "topic"),
            c.ConfigureExchange(root, "x", names[0]),
            c.AddBinding(root, "x", "#", "q"),
            c.RemoveBinding(root, "x", "#", "q"),
            c.KeepExchange(root, "x"),
            c.DeleteExchange(root, "x"),
            c.SetQueueOwner(root, "q", owner, ""),
            c.DeleteOwnedQueue(root, "q", owner.name, False),
            c.DeleteQueue(root, names[0]),
            c.BootstrapAdmin("root", PASSWORD),
            c.CreateRole(root, "role", "{}", grant),
            c.ReplaceRole(root, "role", "{ }", grant),
            c.AssignRole(root, "ann", "role"),
            c.UnassignRole(root, "ann", "role"),
            c.ChangeRoles(root, "ann", ("role",), ()),
            c.ChangeRoles(root, "ann", (), ("role",)),
            c.DeleteRole(root, "role"),
            c.RenewSession(user, token_named("ann"), 1_000),
            c.RenewPasswordHash("ann", epoch, PASSWORD),
            c.ChangePassword(user, PASSWORD, epoch),
            c.CloseSession(user),
            c.SetPassword(root, "ann", PASSWORD),
            c.EndSessions(root, "ann"),
            c.DeleteUser(root, "ann"),
            c.ApplyUser(root, "bob", owner, "", (), "{}", grant, PASSWORD, "1", 0),
            c.ReleaseUser(root, "bob", owner.name, True),
            c.AnnouncePriority(process, "q", 1, 1),
            c.OpenIdentitySession(
                c.VerifiedLogin(c.ClientIdentity("x509", "root"), 2**60), 1_000, b"t", b"c" * 16, 1_000
            ),
            c.SetIdentities(root, "root", (c.ClientIdentity("x509", "root"),)),
            c.SetUserTags(root, "root", ("monitoring",)),
            c.SetPermissions(root, "root", c.Expressions("^a", "^b", "^c")),
            c.SetTopicPermissions(root, "root", "logs", c.TopicExpressions("^a", "^b", "/")),
            c.PutVhost(root, "shop", c.VhostSettings()),
            c.SetClaim(root, "x", owner, ""),
            c.PutPolicy(root.in_vhost(1), c.Policy("p", "", '{"max-length": 1}')),
            c.DeletePolicy(root.in_vhost(1), "p"),
            c.SetClock(5),
            c.AdoptSettings((("queues.messages", "5"),)),
            c.ChooseSettings(root, (("queues.messages", "6"),), ()),
        ):
            log.apply(command)

    return step


BOUNDED: tuple[Load, ...] = (
    messages_expire,
    one_batch_expires,
    messages_with_unique_keys_expire,
    groups_get_their_tokens,
    leased_batch_expires,
    messages_expire_in_many_queues,
    delays_end,
    retries_end,
    leases_expire,
    consumer_with_many_leases_leaves,
    batch_is_rejected,
    batch_replaces_single_messages,
    large_message_replaces_small_ones,
    urgent_group_overflows,
    publish_beside_parked_dead_letters,
    a_binding_wakes_many_unroutable_keys,
    shared_target_gets_room,
    many_queues_wait_for_one_queue_of_a_large_fanout,
    dead_letters_lack_their_keys,
    dead_letters_are_redriven,
    queues_expire,
    connection_with_exclusive_queues_closes,
    member_with_connections_dies,
    backlog_is_purged_and_deleted,
    full_fanout_gets_the_largest_part_of_a_frame,
    a_policy_changes_all_queues,
    the_costliest_patterns_meet_the_longest_names,
    a_virtual_host_is_deleted,
    small_commands_in_a_large_cluster,
)


# --- atomic commands, whose work grows with what they name, up to a documented limit ---
def one_message_to_a_fanout(log, size):
    fan_out(log, declare_many(log, size))
    return lambda: publish(log, "", exchange="all")


def one_message_to_a_fanout_of_subscribers(log, size):
    fan_out(log, declare_many(log, size, auto_delete=True, overflow="skip"))
    return lambda: publish(log, "", exchange="all")


def one_message_to_a_fanout_of_full_queues(log, size):
    fan_out(log, declare_many(log, size, 1, overflow="drop_oldest"))
    publish(log, "", exchange="all")
    return lambda: publish(log, "", exchange="all")


def single_messages_are_fetched_and_acked(log, size):
    declare(log, "q")
    publish(log, "q", size)
    return lambda: log.apply(c.Ack(log.root, "q", ranges_of(log.fetch(log.root, "q", size)), True))


def queue_with_bindings_is_deleted(log, size):
    declare(log, "q")
    for number in range(size):
        log.apply(c.AddBinding(log.root, "amq.direct", str(number), "q"))
    return lambda: log.apply(c.DeleteQueue(log.root, "q"))


def exchange_with_bindings_is_deleted(log, size):
    fan_out(log, declare_many(log, size))
    return lambda: log.apply(c.DeleteExchange(log.root, "all"))


def all_sessions_end_at_a_restore(log, size):
    for number in range(size):
        log.session(str(number))
    return lambda: log.apply(c.ResetAccess("root", PASSWORD))


def a_virtual_host_with_users_is_deleted(log, size):
    """It visits every user of the cluster, of which there are at most USERS_MAX."""
    log.apply(c.PutVhost(log.root, "shop", c.VhostSettings()))
    for number in range(size):
        log.apply(c.CreateUser(log.root, str(number), PASSWORD))
        log.apply(c.AssignRole(log.root.in_vhost(1), str(number), "CONSUMER"))
    return lambda: log.apply(c.DeleteVhost(log.root, "shop"))


def a_user_with_sessions_is_deleted(log, size):
    log.user("ann")
    for number in range(size):
        log.login("ann", str(number))
    return lambda: log.apply(c.DeleteUser(log.root, "ann"))


PROPORTIONAL: tuple[Load, ...] = (
    one_message_to_a_fanout,
    one_message_to_a_fanout_of_subscribers,
    one_message_to_a_fanout_of_full_queues,
    single_messages_are_fetched_and_acked,
    queue_with_bindings_is_deleted,
    exchange_with_bindings_is_deleted,
    all_sessions_end_at_a_restore,
    a_user_with_sessions_is_deleted,
    a_virtual_host_with_users_is_deleted,
)
