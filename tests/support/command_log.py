"""Random logs of every kind of command, for tests that replay them. A seed names a log.

Commands are plausible rather than valid: most take effect, some are refused, and refusals must replay as well.
"""

import random
from collections.abc import Callable, Iterable

from msgspec import structs
from msgspec.structs import replace

from sybline import limits
from sybline.conventions.exchange_kinds import BY_QUEUE_NAME, FIRST_KINDS, KINDS
from sybline.jobs.cancelling import LINEAGE_HEADER
from sybline.state_machine import versions
from sybline.state_machine.accounts import lineage
from sybline.state_machine.accounts.outside import RANDOM_BYTES, external_consumer
from sybline.state_machine.commands import (
    Ack,
    AddBinding,
    AddDeadLetterQueue,
    AdoptSettings,
    AnnounceConsumers,
    AnnouncePriority,
    AnyCommand,
    ApplyUser,
    AssignRole,
    BatchedChange,
    Bind,
    BootstrapAdmin,
    Caller,
    CancelByKey,
    CancelJobs,
    ChangeBatch,
    ChangeGroups,
    ChangePassword,
    ChangeQueue,
    ChangeRoles,
    ChangeSchedule,
    ChooseSettings,
    ClaimCancelled,
    ClaimOrphan,
    ClientIdentity,
    CloseSession,
    ConfigureExchange,
    ConfigureQueue,
    ConnectionInfo,
    ConsumerBatch,
    CreateRole,
    CreateUser,
    DeclareExchange,
    DeclareQueue,
    DeleteExchange,
    DeleteOwnedQueue,
    DeletePolicy,
    DeleteQueue,
    DeleteReader,
    DeleteRole,
    DeleteUser,
    DeleteVhost,
    DiscardLost,
    EndGracePeriods,
    EndSessions,
    Enqueue,
    EnqueueBatch,
    EnqueueFrame,
    EnqueueMigrated,
    EnqueueNumbered,
    EnqueuePart,
    EnqueueRun,
    Expressions,
    ForgetResults,
    FoundJob,
    FreeKey,
    FreeLeasedKey,
    FreeUniqueKeys,
    HistoryGap,
    KeepExchange,
    LeaseMessages,
    MarkEnding,
    MarkHeld,
    MergeJobRuns,
    Nack,
    NackUnsent,
    NackWithError,
    NewRole,
    OpenIdentitySession,
    OpenReader,
    OpenSession,
    Owner,
    Permission,
    Policy,
    Purge,
    PutPolicy,
    PutVhost,
    RaiseVersion,
    RecordJobRuns,
    Redrive,
    Reject,
    RejectWithError,
    ReleaseReader,
    ReleaseUser,
    RemoveBinding,
    Renew,
    RenewAll,
    RenewPasswordHash,
    RenewSession,
    RenewSubscriptions,
    ReplaceRole,
    Replay,
    ReplayedMessage,
    Reschedule,
    ResetAccess,
    ResetReader,
    ResultWrite,
    ResumeConsumer,
    ResumeExpiry,
    RouteDeadLetters,
    RunNow,
    RunSchedule,
    Scope,
    SetClaim,
    SetClock,
    SetIdentities,
    SetJobDefaults,
    SetLowDiskCaps,
    SetPassword,
    SetPermissions,
    SetQueueAccess,
    SetQueueOwner,
    SetTopicPermissions,
    SetUserTags,
    StoreOffset,
    StoreResults,
    Subscribe,
    SuspendExpiry,
    TakeOverQueue,
    Tick,
    TokenPermissions,
    TopicExpressions,
    TrimStream,
    UnassignRole,
    Unbind,
    Unsubscribe,
    VerifiedLogin,
    VhostSettings,
)
from sybline.state_machine.declared.declarations import write_declaration
from sybline.state_machine.declared.stored_options import QueueFeatures
from sybline.state_machine.machine import StateMachine
from sybline.state_machine.meta import Meta
from sybline.state_machine.metadata.header_values import digest_of_key
from sybline.state_machine.metadata.headers import join_headers
from sybline.state_machine.permissions.actions import Action
from sybline.state_machine.permissions.messages import PerformAction
from sybline.state_machine.replies import SessionOpened
from sybline.state_machine.results.table import hash_key
from sybline.state_machine.table_shares import SPARE_BYTES_SETTING
from tests.support.delivery_options import changed_features, random_features, random_marks
from tests.support.queue_definitions import declaration_of, random_definition, stream_declaration
from tests.support.replicas import PASSWORD, START_MS, batch, consumer_named, frame_of, header_set, ranges_of
from tests.support.schedules import occurrence

Log = list[tuple[Meta, AnyCommand]]
USERS = ("root", "ann", "bob")
_UNIQUE_RULES = (("x-unique-until", "ack"), ("x-unique-for", 2_000), ("x-unique-retry", 1), ("x-unique-replace", 1))
QUEUES = ("a", "b", "a-dlq", "b-dlq")
KEYS = ("k1", "k2", "k3")
ROLES = ("ADMIN", "PRODUCER", "CONSUMER", "narrow")
LEASE_MS = 20_000
DEARER = replace(PASSWORD, cost_p=3)
PROCESS = b"process1"
TARGETS = (("x", ""), ("y", "k1"), ("", "k2"), (BY_QUEUE_NAME, "b"))  # of dead letters
PREAMBLE = 8  # commands that make people; none of them is a repeat

_PARTS = versions.KNOWN + 2


class CommandLog:
    """Writes one log; a state machine goes along, so that logins know credential epochs."""

    def __init__(self, seed: int) -> None:
        self.log: Log = []
        self._rng = random.Random(seed)
        self._machine = StateMachine()
        self._now_ms = START_MS
        self._sequence = 0
        self._positions: list[int] = []
        self._callers: list[Caller] = []
        self._connections: list[Caller] = []
        self._frames: dict[tuple[str, bytes], int] = {}  # newest frame of each producer
        self._makers: list[tuple[Callable[[], AnyCommand], int]] = [
            (self._publish, 6),
            (self._publish_frame, 3),
            (self._checkout, 8),
            (self._answer, 8),
            (self._publish_batch, 3),
            (self._consumer_batch, 5),
            (self._declare, 3),
            (self._administer_queue, 2),
            (self._administer_people, 2),
            (self._set_permissions, 2),
            (self._manage, 3),
            (self._route, 4),
            (self._use_delivery_features, 6),
            (self._use_connection, 2),
            (self._login, 2),
            (self._logout, 2),
            (self._publish_from_outside, 1),
            (self._change_settings, 1),
            (self._administer_vhosts, 3),
            (self._tick_or_merge, 4),
        ]

    def write(self, length: int, first: Iterable[AnyCommand] = ()) -> Log:
        """Return a log of so many commands: those in `first`, the administrator's creation, and random ones."""
        for command in first:
            self._append(command)
        self._append(BootstrapAdmin("root", PASSWORD))
        self._append(self._login("root"))
        for user in USERS[1:]:
            self._append(CreateUser(self._callers[0], user, PASSWORD))
            self._append(AssignRole(self._callers[0], user, "ROOT"))
            self._append(self._login(user))
        makers, weights = zip(*self._makers, strict=True)
        while len(self.log) < length:
            # The rules of each version apply to a part of the log, and those of the newest to the largest part.
            if self._machine.version < min(versions.FIRST + _PARTS * len(self.log) // length, versions.KNOWN):
                self._append(RaiseVersion(self._machine.version + 1))
            if not self._able():
                self._append(self._login("root"))
            self._append(self._vary(self._rng.choices(makers, weights)[0]()))
        return self.log[:length]

    def _vary(self, command: AnyCommand) -> AnyCommand:
        """Replace some frames and ticks by the commands that members propose in their place."""
        machine = self._machine
        if machine.version >= versions.STREAMS and len(self.log) % 10 == 3:
            return self._use_stream()
        if machine.version >= versions.LOST_MESSAGES and len(self.log) % 50 == 7 and self._positions:
            position, number = self._positions[-1], max(machine.queue_names(), default=1)
            return DiscardLost(self._callers[0], number, ((position, position + 1),), (), 0)
        if machine.version >= versions.SUSPENDED_EXPIRY and len(self.log) % 500 in (101, 131):
            return ResumeExpiry(self._callers[0]) if machine.is_expiry_suspended else SuspendExpiry()
        if machine.version >= ChangeBatch.since and isinstance(command, BatchedChange) and len(self.log) % 4 == 0:
            is_too_new = type(command) is Unbind and machine.version < versions.BATCHED_UNBINDS
            if not is_too_new:
                return ChangeBatch(command.caller, (command,))
        if type(command) is EnqueueFrame and machine.version >= EnqueueNumbered.since and len(self.log) % 5 == 1:
            after, count = len(self.log) // 20, sum(run.count for run in command.runs)  # With resends and gaps.
            numbered = structs.replace(command, producer=b"amqp", after=after, sequence=after + count)
            return EnqueueNumbered(*structs.astuple(numbered))
        if machine.version < 4 or len(self.log) % 5:
            return command
        if isinstance(command, EnqueueFrame) and machine.version >= EnqueueMigrated.since and len(self.log) % 2:
            return EnqueueMigrated(*structs.astuple(command), queue=QUEUES[len(self.log) % len(QUEUES)])
        if isinstance(command, EnqueueFrame) and command.producer:
            return EnqueuePart(*structs.astuple(command), part_of=command.sequence)
        if isinstance(command, Tick):
            queue, wanted = (
                machine.dead_letters_awaiting_routing_keys(10)
                if machine.has_dead_letters_awaiting_routing_keys()
                else (1, [])
            )
            return RouteDeadLetters(queue, tuple((key, "a", b"") for key, _ in wanted))
        return command

    def _use_stream(self) -> AnyCommand:
        """Its routing key is also a target of dead letters."""
        rng, caller = self._rng, self._caller()
        if (stream := self._machine.stream(self._machine.queue_number(caller.queue_key("s")))) is None:
            return stream_declaration(caller, "s", "k2", retention_ms=60_000, retention_bytes=rng.choice((0, 20)))
        named, holder = (caller, "s", stream.number), rng.choice((b"1", b"2"))
        offset = rng.randint(stream.first_offset, stream.next_offset)
        found = (ReplayedMessage(each.position + each.shift, 1, 0, 1, "g") for each in stream.read(offset, 1, 1))
        if self._machine.version >= versions.RETENTION_GRACE and len(self.log) % 30 == 3:
            options = QueueFeatures(retention_ms=rng.choice((1_000, 60_000)))
            ending = EndGracePeriods((stream.number,), self._now_ms)
            return rng.choice((ConfigureQueue(caller, "s", 1_000, -1, 0, options), TrimStream(*named), ending))
        return rng.choice(
            (
                OpenReader(*named, "r", holder, offset),
                StoreOffset(*named, "r", holder, offset),
                *(
                    (
                        OpenReader(*named, "r", holder, offset, is_renewed=True, replaces=b"1"),
                        ReleaseReader(stream.number, "r", holder, 0),
                    )
                    if self._machine.version >= ReleaseReader.since
                    else ()
                ),
                ResetReader(*named, "r", offset),
                DeleteReader(*named, "r"),
                Replay(*named, rng.choice(QUEUES), offset, tuple(found)),
                SetLowDiskCaps(rng.random() < 0.3),
            )
        )

    def _append(self, command: AnyCommand) -> None:
        rng = self._rng
        self._now_ms += rng.choices((0, 1, 50, 3_000, 30_000), (8, 8, 8, 4, 1))[0]
        if len(self.log) > PREAMBLE and rng.random() < 0.1:
            sequence = rng.randint(max(1, self._sequence - 3), self._sequence)  # a repeat (P-9)
        else:
            self._sequence += 1
            sequence = self._sequence
        meta = Meta(
            len(self.log) + 1,
            1 + len(self.log) // 50,
            self._now_ms,
            rng.choice((0, 7, 8)),
            sequence,
            max(1, self._sequence - 5),
        )
        self.log.append((meta, command))
        reply = self._machine.apply(meta, command)
        if isinstance(command, OpenSession | OpenIdentitySession) and isinstance(reply, SessionOpened):
            opened = self._machine.session_caller(reply.consumer) or Caller("gone", b"")
            caller = Caller(command.username if isinstance(command, OpenSession) else opened.user, reply.consumer)
            self._callers = [caller, *(c for c in self._callers if c != caller)][:8]

    def _caller(self) -> Caller:
        """Return somebody who is logged in and may do anything, mostly."""
        caller = self._rng.choice((self._able() if self._rng.random() < 0.9 else None) or self._callers)
        vhost = self._machine.vhost_number("shop")
        return caller.in_vhost(vhost) if vhost and len(self.log) // 25 % 2 else caller

    def _able(self) -> list[Caller]:
        return [c for c in self._callers if not self._machine.decide(c, PerformAction(Action.CREATE_ROLE))]

    def _some_positions(self) -> Iterable[int]:
        recent = self._positions[-30:]
        return self._rng.sample(recent, self._rng.randint(0, min(6, len(recent)))) or [1 << 20]

    # --- commands ---
    def _publish(self) -> AnyCommand:
        rng = self._rng
        messages = [(rng.choice(KEYS), rng.randbytes(rng.randint(0, 3))) for _ in range(rng.randint(1, 6))]
        first = (len(self.log) + 1) * limits.BATCH_MESSAGES_MAX
        self._positions += range(first, first + len(messages))
        key = rng.choice(("", "", f"key-{rng.randint(1, 5)}"))
        return batch(self._caller(), *messages, key=key)

    def _publish_frame(self) -> AnyCommand:
        """Return a frame of a stream, which may be a repeat, or lack its predecessor (T-2)."""
        published = self._publish()
        assert isinstance(published, Enqueue)
        if self._machine.version < EnqueueFrame.since:
            return published
        return self._number(published)

    def _number(self, published: Enqueue) -> EnqueueFrame:
        rng, caller, producer = self._rng, published.caller, self._rng.choice((b"one", b"two"))
        newest = self._frames.get((caller.user, producer), 0)
        sequence = max(1, newest + rng.choice((0, 1, 1, 1, 1, 2)))
        self._frames[caller.user, producer] = sequence
        frame = frame_of(published)
        if self._machine.version >= SetClock.since and rng.random() < 0.5:
            frame = replace(frame, delivery_options=tuple(random_marks(rng, self._now_ms) for _ in frame.runs))
        return replace(
            frame,
            producer=producer,
            sequence=sequence,
            after=sequence - 1,
            headers=join_headers([(1, rng.choice((b"", b"x")))]),
        )

    def _checkout(self) -> AnyCommand:
        amount, queue = self._rng.randint(1, 8), self._rng.choice(QUEUES)
        if self._machine.version >= Renew.since and self._rng.random() < 0.1:
            return Renew(self._caller(), queue, LEASE_MS)
        is_repeated = self._rng.random() < 0.2 and self._machine.version > versions.FIRST
        return LeaseMessages(self._caller(), queue, amount, limits.MESSAGE_BYTES_MAX, LEASE_MS, is_repeated)

    def _answer(self) -> AnyCommand:
        rng = self._rng
        caller, queue = self._caller(), rng.choice(QUEUES)
        ranges = ranges_of(self._some_positions())
        command = rng.choice(
            (
                Ack(caller, queue, ranges, True),
                Nack(caller, queue, ranges, True, rng.random() < 0.5, delays_ms=self._delays(len(ranges))),
                Nack(caller, queue, ranges, undelivered=self._machine.version > versions.FIRST),
                Reject(caller, queue, ranges),
            )
        )
        kind = {Nack: NackWithError, Reject: RejectWithError}.get(type(command))
        number = self._machine.applied_index % 4
        if type(command) is Ack and not number and self._machine.version >= FreeUniqueKeys.since:
            return FreeUniqueKeys(caller, queue, ranges)
        if type(command) is Reject and not number and self._machine.version >= MarkHeld.since:
            return MarkHeld(caller, queue, tuple((each.position, LEASE_MS * 2) for each in ranges))
        if type(command) is Nack and not number and self._machine.version >= MarkEnding.since:
            return MarkEnding(caller, queue, ranges, is_unstarted=True, is_unstored=True)
        if getattr(command, "undelivered", False) and number == 1 and self._machine.version >= NackUnsent.since:
            return NackUnsent(*structs.astuple(command))
        if kind is None or not number or self._machine.version < kind.since:
            return command
        return kind(*structs.astuple(command), f"Error: {number}")

    def _publish_batch(self) -> AnyCommand:
        """Return a batch in which neighbours often have the same caller, key and size, as those of a fleet do."""
        if self._machine.version < EnqueueBatch.since:
            return self._publish()
        rng, commands = self._rng, []
        caller, message = self._caller(), (self._rng.choice(KEYS), b"ab")
        for _ in range(rng.randint(2, 8)):
            if rng.random() < 0.3:
                caller, message = self._caller(), (rng.choice(KEYS), rng.randbytes(rng.randint(1, 3)))
            plain = batch(caller, *[message] * rng.choice((1, 1, 2)))
            commands.append(rng.choice((plain, self._number(plain), self._publish_frame(), self._publish())))
        return EnqueueBatch(tuple(commands))

    def _consumer_batch(self) -> AnyCommand:
        """Return what a member's streams do: lease under their own sessions, ack what they hold, renew and close."""
        if self._machine.version < ConsumerBatch.since:
            return self._checkout()
        rng, commands = self._rng, []
        if rng.random() < 0.15:
            renew = RenewAll(PROCESS, rng.choice((b"", b"1")), b"9", LEASE_MS)
            if self._machine.version >= 4 and rng.random() < 0.5:
                renew = replace(renew, end_key=rng.randint(1, len(self.log)) * limits.BATCH_MESSAGES_MAX)
            return rng.choice((renew, renew, AnnounceConsumers(PROCESS, rng.choice(QUEUES), 2)))
        if self._machine.version >= ResumeConsumer.since and rng.random() < 0.1:
            return self._resume()
        for _ in range(rng.randint(2, 6)):
            login, queue = self._caller(), rng.choice("ab")
            holder = self._stream_of(login)
            held = [each.position for each in self._machine.peek(queue, 0, holder.consumer)] if self._has(queue) else []
            ranges = ranges_of(rng.sample(held, rng.randint(1, len(held))) if held else self._some_positions())
            lease = LeaseMessages(
                holder, queue, rng.randint(1, 4), rng.choice((50, 1 << 20)), LEASE_MS, login=login.consumer
            )
            ack, close = Ack(holder, queue, ranges, True, True), CloseSession(holder, rng.random() < 0.5)
            others = self._subscription(login, holder, queue), self._checkout(), self._answer()
            commands += rng.choices((lease, ack, close, *others), (6, 6, 1, 3, 1, 1))
        return ConsumerBatch(tuple(commands))

    def _resume(self) -> AnyCommand:
        login, queue = self._caller(), self._rng.choice("ab")
        former = self._stream_of(login).consumer
        held = [each.position for each in self._machine.peek(queue, 0, former)] if self._has(queue) else []
        holder = Caller(login.user, lineage.resumed_id_prefix(former, self._rng.randint(1, 3)) + PROCESS)
        return ResumeConsumer(holder, queue, login.consumer, former, ranges_of(held[::2]), LEASE_MS)

    def _stream_of(self, login: Caller) -> Caller:
        return Caller(login.user, b"%d%-7s" % (self._rng.randint(0, 2), login.user.encode()[-7:]) + PROCESS)

    def _subscription(self, login: Caller, stream: Caller, queue: str) -> AnyCommand:
        if self._rng.random() < 0.3:
            return Unsubscribe(queue, stream.consumer, self._rng.choice((0, 5_000)))
        return Subscribe(login, queue, stream.consumer, self._rng.choice(("", "name")), self._rng.random() < 0.15)

    def _use_connection(self) -> AnyCommand:
        """Return what AMQP connections do. Their process is renewed only now and then, so some of them lapse."""
        if self._machine.version < OpenSession.fields_since["connection"]:
            return Tick()
        rng = self._rng
        self._connections = [each for each in self._connections if self._machine.has_session(each)]
        if not self._connections or rng.random() < 0.1:
            opening = replace(self._login(rng.choice(USERS)), resume_token_hash=b"")
            self._connections.append(login := Caller(opening.username, b"%8d" % len(self.log) + PROCESS))
            if self._machine.version >= TakeOverQueue.since:
                worker = lineage.derive_worker(opening.username, 0, "secret")
                opening = replace(opening, token_hash=lineage.with_connection_number(worker, len(self.log)))
            self._append(replace(opening, consumer=login.consumer, connection=ConnectionInfo("amqp", "h:1", "", 1)))
        # A connection is short-lived here, so it takes several steps in a row.
        login, queue = rng.choice(self._connections), rng.choice(("own", "own", "a"))
        if not self._has("own"):
            features = QueueFeatures(exclusive=True, auto_delete=rng.random() < 0.3, overflow="skip")
            self._append(
                DeclareQueue(
                    login, "own", rng.choice(KEYS), 50, 2, False, 0, features, write_declaration({"durable": True})
                )
            )
        if self._machine.vhost(0).exchange("z") is None:
            self._append(DeclareExchange(login, "z", "fanout", auto_delete=True, is_internal=rng.random() < 0.5))
            self._append(AddBinding(login, "z", "", "own"))
        exchange = rng.choice((BY_QUEUE_NAME, BY_QUEUE_NAME, "z"))
        published = replace(
            self._number(batch(login, (rng.choice((queue, queue, "a-dlq")), b"ab"))), exchanges=(exchange,)
        )
        self._append(EnqueueBatch((replace(published, producer=b""), published)))
        if self._machine.version >= TakeOverQueue.since and rng.random() < 0.5:
            self._append(TakeOverQueue(login, "own", self._machine.owning_connection("own")))
        holder = self._stream_of(login)
        commands: tuple[AnyCommand, ...] = (
            LeaseMessages(holder, queue, 2, 1 << 20, LEASE_MS, login=login.consumer),
            self._subscription(login, holder, queue),
            AddBinding(login, "amq.fanout", "", queue),
            DeleteQueue(login, queue, if_empty=True),
            CloseSession(login),
        )
        return rng.choices(commands, (5, 2, 1, 1, 1))[0]

    def _use_job_history(self, caller: Caller, queue: str) -> AnyCommand:
        rng, history = self._rng, self._machine.job_history(queue)
        if history is None or rng.random() < 0.2:
            return SetJobDefaults(caller, queue, enabled=True, history_ms=rng.choice((0, 1_000, 60_000, 60_000)))
        number, process = history.number, rng.randrange(3)
        gap = HistoryGap(rng.choice(("unflushed", "alarm")), 1, process, 0, rng.randrange(10))
        fields = {"streams": (number,) * 2, "process": process, "flushed": (number,), "gaps": ((number, gap),)}
        return RecordJobRuns(Caller("", b""), ("",), (EnqueueRun(0, 1, 5),) * 2, memoryview(b"batch" * 2), **fields)

    def _use_results(self, caller: Caller, queue: str) -> AnyCommand:
        rng = self._rng
        hashed, counter = bytes([rng.randrange(1, 4)]) * 16, rng.choice((b"", b"c" * 16))
        if rng.random() < 0.25:
            return ForgetResults(caller, (hashed,))
        write = ResultWrite(queue, hashed, rng.randrange(1, 4), rng.choice((500, 60_000)), 0, False, counter, 1)
        return StoreResults(caller, ("",), (EnqueueRun(0, 1, 6),), memoryview(b"result"), results=(write,))

    def _tick_or_merge(self) -> AnyCommand:
        """Now and then, merge a closed segment of a job history, or else name one that is open or gone."""
        machine = self._machine
        if machine.applied_index % 4 or not (numbers := machine.job_history_numbers()):
            return Tick()
        closed = (segment for number in numbers for _, segment in machine.unmerged_segments(number, 2))
        stream, offset, batches = next(closed, (numbers[0], 0, 2))
        runs, body = (EnqueueRun(0, 1, 6),), memoryview(b"merged")
        return MergeJobRuns(Caller("", b""), ("",), runs, body, stream=stream, offset=offset, batches=batches)

    def _use_delivery_features(self) -> AnyCommand:
        if self._machine.version < SetClock.since:
            return Tick()
        rng, caller, queue = self._rng, self._caller(), self._rng.choice("ab")
        stats = self._machine.queue(queue)
        if stats is None:
            features = random_features(rng, TARGETS)
            has_dlq = not features.routes_dead_letters and rng.random() < 0.7
            return DeclareQueue(caller, queue, rng.choice(KEYS), rng.choice((4, 50)), 2, has_dlq, 0, features)
        if self._machine.version >= StoreResults.since and rng.random() < 0.15:
            return self._use_results(caller, queue)
        if self._machine.version >= RecordJobRuns.since and rng.random() < 0.2:
            return self._use_job_history(caller, queue)
        if self._machine.version >= SetJobDefaults.since and rng.random() < 0.1:
            defaults = SetJobDefaults(caller, queue, enabled=rng.random() < 0.7)
            if self._machine.version >= SetJobDefaults.fields_since["limits"] and rng.random() < 0.5:
                own = rng.choice(((), (("max_attempts", 2), ("rate_limit", 5)), (("group_max_unacked", 2),)))
                defaults = SetJobDefaults(caller, queue, True, limits=own, keeps_limits=rng.random() < 0.3)
            return AddDeadLetterQueue(caller, queue) if rng.random() < 0.2 else defaults
        if self._machine.version >= ChangeQueue.since and rng.random() < 0.5:
            return self._use_keys_and_group_limits(caller, queue)
        features = changed_features(rng, stats.options, () if stats.declared.own.config.dead_letter else TARGETS)
        return rng.choice(
            (
                ConfigureQueue(caller, queue, stats.size, stats.retry_limit, rng.choice((0, 40)), features),
                SetClock(rng.choice((-2_000, 0, 300, 20_000))),
                self._subscription(caller, self._stream_of(caller), queue),
                RenewSubscriptions(PROCESS),
                self._publish_frame(),
            )
        )

    def _cancel_jobs(self, caller: Caller, queue: str, frame: EnqueueFrame) -> AnyCommand:
        rng, digest = self._rng, hash_key(caller.vhost, self._rng.choice("ab"))
        jobs = tuple(FoundJob(queue, each, digest, True) for each in self._some_positions())
        orphans = self._machine.find_cancelled_orphans(caller.queue_key(queue), 1 << 62, 3)
        step = rng.choice(("claim", "done", "release"))
        continued = {"task": "t", "id": rng.choice("ab"), "retries": rng.randrange(2)}
        continued |= rng.choice(({}, {LINEAGE_HEADER: str(rng.choice((1, 1 << 40)))}))
        return rng.choice(
            (
                CancelJobs(caller, jobs, (digest,), terminate=False),
                ClaimCancelled(caller, queue, tuple(each.position for each in orphans), step),
                replace(frame, headers=join_headers([(sum(run.count for run in frame.runs), header_set(continued))])),
            )
        )

    def _use_keys_and_group_limits(self, caller: Caller, queue: str) -> AnyCommand:
        rng, frame = self._rng, self._publish_frame()
        assert isinstance(frame, EnqueueFrame)
        if self._machine.version >= CancelJobs.since and rng.random() < 0.3:
            return self._cancel_jobs(caller, queue, frame)
        keys = rng.choices(("", "u", "v", "w"), k=sum(run.count for run in frame.runs))
        options = {"unique_until": ("", "delivery", "ack"), "unique_for_ms": (0, 3_000), "group_rate_limit": (0, 0, 1)}
        own = {"paused": (False, False, True), "rate_limit": (0, 0, 2), "max_unacked": (0, 2)}
        of_queue, of_group = (
            tuple((name, rng.choice(values)) for name, values in each.items()) for each in (options, own)
        )
        rule = {}
        if self._machine.version >= versions.OWN_UNIQUE_RULES:
            if rng.random() < 0.35:
                kinds = [each for each in (CancelByKey, FreeKey, FreeLeasedKey) if each.since <= self._machine.version]
                by_key = rng.choice(kinds)(caller, queue, digest_of_key(rng.choice((b"u", b"v"))))
                if self._machine.version >= ClaimOrphan.since and not self._machine.applied_index % 4:
                    by_key = ClaimOrphan(caller, queue, 1, is_done=False)
                if self._machine.version >= versions.RESCHEDULING and rng.random() < 0.25:
                    return Reschedule(caller, queue, ranges_of(self._some_positions()), rng.choice((1, 5_000)))
                return rng.choice((by_key, by_key, RunNow(caller, queue, ranges_of(self._some_positions()))))
            rule = dict(rng.sample(_UNIQUE_RULES, rng.randint(0, 2)))
            if rng.random() < 0.3:
                rule |= occurrence(self._machine.now_ms - rng.choice((2_000, 9_000)), self._machine.now_ms)
                if self._machine.version >= versions.SCHEDULE_CLAIMS:
                    claim = {"due": 0, "claim": rule["x-sybline-due"], "outcome": rng.choice(("", "", "missed"))}
                    step = rng.choice((claim, {"part": rng.randrange(3)})) | {"scheduler": rng.choice("ab")}
                    rule |= {f"x-sybline-{key}": str(value) for key, value in step.items()}
                if self._machine.version >= versions.EXTRA_RUNS and rng.random() < 0.3:
                    rule["x-sybline-extra"] = "1"
            elif self._machine.version >= versions.EXTRA_RUNS and rng.random() < 0.4:
                return RunSchedule(caller, queue, "nightly", rng.choice("abc"))
            elif rng.random() < 0.15:
                return ChangeSchedule(caller, queue, "nightly", rng.choice(("pause", "resume", "forget")))
        sets = [header_set({"x-deduplication-header": key, **rule}) for key in keys]
        keyed = replace(frame, headers=join_headers((1, each) for each in sets))
        changes = ChangeQueue(caller, queue, of_queue), ChangeGroups(caller, queue, ((rng.choice("gh"), of_group),))
        return rng.choices((keyed, *changes), (4, 2, 1))[0]

    def _has(self, queue: str) -> bool:
        return self._machine.ready_messages(queue) is not None

    def _delays(self, ranges: int) -> tuple[int, ...]:
        if self._machine.version == versions.FIRST or self._rng.random() < 0.5:
            return ()
        return tuple(self._rng.choices((0, 10, 5_000), k=ranges))

    def _define(self) -> AnyCommand:
        rng, caller, name = self._rng, self._caller(), self._rng.choice("ab")
        new = declaration_of(caller, name, random_definition(rng), rng.choice(KEYS))
        if not self._has(caller.queue_key(name)):
            return new
        change = ConfigureQueue(caller, name, new.size, new.retry_limit, new.max_bytes)
        return rng.choice(
            (replace(change, features=new.features, definition=new.definition), replace(change, explicit=("overflow",)))
        )

    def _declare(self) -> AnyCommand:
        rng = self._rng
        if self._machine.version >= versions.QUEUE_DEFINITIONS and rng.random() < 0.4:
            return self._define()
        return DeclareQueue(
            self._caller(),
            rng.choice("ab"),
            rng.choice(KEYS),
            rng.choice((4, 50)),
            rng.choice((0, 1, 3)),
            rng.random() < 0.7,
            rng.choice((0, 0, 40)),
        )

    def _administer_queue(self) -> AnyCommand:
        rng = self._rng
        caller, queue, key = self._caller(), rng.choice(QUEUES), rng.choice(KEYS)
        some = ranges_of(self._some_positions()) if self._machine.version > versions.FIRST else ()
        only_backlog = key == KEYS[0] and self._machine.version >= versions.PURGE_OF_BACKLOG
        return rng.choice(
            (
                DeleteQueue(caller, queue),
                Purge(caller, queue, positions=some),
                Redrive(caller, queue, 5, positions=some, idempotency_key="k1" if some else ""),
                Purge(caller, queue, rng.random() < 0.5, only_backlog=only_backlog),
                Redrive(caller, queue, rng.randint(1, 5), rng.choice(("", "", "a"))),
                Bind(caller, queue, key),
                Bind(caller, queue, key),
                Unbind(caller, queue, key),
                SetQueueAccess(caller, queue, rng.choice(((), (), ("ann",), ("role:ROOT",))), ()),
                ConfigureQueue(caller, queue, rng.choice((4, 50)), rng.choice((-1, 1, 3)), 0),
            )
        )

    def _route(self) -> AnyCommand:
        """Return a change of exchanges, or a publish to one."""
        if self._machine.version < DeclareExchange.since:
            return Tick()
        rng, caller = self._rng, self._caller()
        name, other = rng.sample(("x", "y", "amq.fanout"), 2)
        if self._machine.vhost(caller.vhost).declared_exchange(name) is None:
            traits = rng.random() < 0.4, rng.random() < 0.2, rng.choice((b"", write_declaration({"durable": True})))
            if traits[2] and not traits[0]:
                traits = *traits[:2], write_declaration({"durable": True, "x-delayed-type": "direct"})
            kinds = KINDS if self._machine.version >= 4 else FIRST_KINDS
            return DeclareExchange(caller, name, rng.choice(kinds), rng.choice(("", other)), *traits)
        if self._machine.version >= KeepExchange.since and rng.random() < 0.15:
            return KeepExchange(caller, name)
        destination = rng.choice((*QUEUES, other))
        binding = name, rng.choice((*KEYS, "#", "*", "1")), destination, destination == other
        arguments = rng.choice((None, b"", b'{"a":1}', b'{"x-match":"any"}')) if self._machine.version >= 4 else None
        published = self._publish()
        assert isinstance(published, Enqueue)
        commands: tuple[AnyCommand, ...] = (
            AddBinding(caller, *binding, arguments or b""),
            replace(self._number(published), exchanges=(name,) * len(published.routing_keys)),
            RemoveBinding(caller, *binding, arguments),
            ConfigureExchange(caller, name, rng.choice(("", other))),
            DeleteExchange(caller, name),
        )
        return rng.choices(commands, (5, 3, 1, 1, 1))[0]

    def _administer_vhosts(self) -> AnyCommand:
        if self._machine.version < PutVhost.since:
            return Tick()
        rng, caller = self._rng, self._caller()
        settings = VhostSettings(max_queues=rng.choice((None, 3)), max_bytes=rng.choice((None, None, 20)))
        if self._machine.vhost_number("shop") is None:
            has_share = self._machine.version >= versions.SHARES and settings.max_bytes
            return PutVhost(caller, "shop", settings, 10 if has_share else None)
        is_operator = rng.random() < 0.3
        definitions = ['{"max-length": 2}', '{"message-ttl": 60, "expires": 5000}', '{"delivery-limit": 0}']
        if not is_operator:
            definitions += '{"dead-letter-exchange": "x", "max-length": 1}', '{"alternate-exchange": "y"}'
        policy = Policy(rng.choice("pq"), rng.choice(("", *QUEUES)), rng.choice(definitions), is_operator=is_operator)
        commands: tuple[AnyCommand, ...] = (
            PutPolicy(caller, policy),
            DeletePolicy(caller, policy.name, is_operator),
            PutVhost(caller, rng.choice(("", "shop")), settings),
            DeleteVhost(caller, "shop"),
            SetClaim(caller, "x", Owner(rng.choice(("", "one")), ""), rng.choice(("", "one"))),
            SetUserTags(caller, rng.choice(USERS), rng.choice(((), ("monitoring",)))),
            AnnouncePriority(b"process1", caller.queue_key(rng.choice(QUEUES)), 1, 1),
        )
        return rng.choices(commands, (6, 2, 1, 1, 1, 1, 1))[0]

    def _set_permissions(self) -> AnyCommand:
        if self._machine.version < SetPermissions.since:
            return Tick()
        if self._rng.random() < 0.4:
            return self._use_identity()
        rng, caller, user = self._rng, self._caller(), self._rng.choice(USERS)
        configure, write, read = rng.choices((".*", "", "^a", "^(?!b)", "x|default"), k=3)
        commands: tuple[AnyCommand, ...] = (
            SetPermissions(caller, user, Expressions(configure, write, read)),
            SetPermissions(caller, user, None),
            SetTopicPermissions(caller, user, rng.choice("xy"), rng.choice((None, TopicExpressions(write, read, "/")))),
            SetUserTags(caller, user, (rng.choice(("policymaker", "administrator")),)),
            SetPassword(caller, user, PASSWORD, keeps_sessions=True),
        )
        return rng.choices(commands, (3, 1, 3, 1, 1))[0]

    def _use_identity(self) -> AnyCommand:
        rng = self._rng
        identity, token = ClientIdentity("https://issuer", rng.choice("uv")), rng.choice((b"jwt1", b"jwt2", b"jwt3"))
        if rng.random() < 0.25:
            return SetIdentities(self._caller(), rng.choice(USERS), rng.choice(((), (identity,))))
        scopes = tuple(Scope(each, ".*", *rng.choices((".*", "a.*"), k=2)) for each in ("configure", "write", "read"))
        claimed = TokenPermissions(f"oidc:{identity.subject}", scopes, (), ((0, rng.choice(ROLES)),), "/")
        login = VerifiedLogin(identity, 2**60, claimed)
        return OpenIdentitySession(login, rng.choice((500, 10**6)), token, rng.randbytes(16), 60_000, token)

    def _administer_people(self) -> AnyCommand:
        rng = self._rng
        caller, user, role = self._caller(), rng.choice(("cid", "dan", "eve")), rng.choice(ROLES)
        permissions = (Permission("GetMessages", ("*",), ("a", "b-*")), Permission("CreateQueue", ("*",), ()))
        if self._machine.version >= versions.CHANGES_OF_ROLES and rng.random() < 0.1:
            if (other := rng.choice(ROLES)) == role:
                new = NewRole(f"user.{user}", "{}", permissions)
                return rng.choice(
                    (
                        CreateUser(caller, user, PASSWORD, roles=(role, new.name), new_role=new),
                        AssignRole(caller, user, new.name, new),
                        DeleteUser(caller, user, with_personal_roles=True),
                        ReplaceRole(caller, "narrow", "{}", permissions, expected=permissions[:1]),
                    )
                )
            return ChangeRoles(caller, user, (role,), (other,))
        return rng.choice(
            (
                CreateUser(caller, user, PASSWORD),
                DeleteUser(caller, user),
                CreateRole(caller, "narrow", "{}", permissions),
                ReplaceRole(caller, "narrow", "{}", permissions[: rng.randint(1, 2)]),
                DeleteRole(caller, "narrow"),
                AssignRole(caller, user, role),
                UnassignRole(caller, user, role),
                ChangePassword(caller, PASSWORD, rng.randint(1, 3), rng.random() < 0.3),
                SetPassword(caller, user, DEARER),
                RenewPasswordHash("root", rng.randint(1, 3), DEARER),
            )
        )

    def _manage(self) -> AnyCommand:
        """Return a command of a controller, which mostly expects the right owner."""
        if self._machine.version < ApplyUser.since:
            return Tick()
        rng = self._rng
        caller, queue, user = self._caller(), rng.choice(QUEUES), rng.choice(("cid", "dan"))
        owner, expected = Owner(rng.choice("xxy"), rng.choice(("", "data"))), rng.choice(("", "x", "x"))
        permissions = (Permission("GetMessages", ("a",), ()),)[: rng.randint(0, 1)]
        password = rng.choice((None, PASSWORD, DEARER, replace(PASSWORD, cost_p=2)))
        rotation = password, rng.choice(("", "1", "2")), rng.choice((0, 5_000, 10**6))
        applied = ApplyUser(caller, user, owner, expected, tuple(rng.sample(ROLES, 1)), "{}", permissions, *rotation)
        return rng.choice(
            (
                SetQueueOwner(caller, queue, owner, expected),
                SetQueueOwner(caller, queue, rng.choice((owner, Owner("", ""))), expected),
                DeleteOwnedQueue(caller, queue, "x", rng.random() < 0.7),
                applied,
                applied,
                ReleaseUser(caller, user, "x", rng.random() < 0.5),
            )
        )

    def _login(self, username: str = "") -> OpenSession:
        rng = self._rng
        username = username or rng.choice((*USERS, "cid"))
        credential = self._machine.credential(username)
        number = len(self.log)
        older = f"token-{rng.randint(0, number)}" if rng.random() < 0.4 else ""
        return OpenSession(
            username,
            credential.epoch if credential is not None else 1,
            _token(f"token-{number}"),
            consumer_named(f"{username}-{number}"),
            rng.choice((10_000, 10**9, 10**9, 10**9)),
            _token(older) if older else b"",
        )

    def _publish_from_outside(self) -> AnyCommand:
        """Return a publish of a new session that is kept outside the log; other commands of it follow."""
        if self._machine.version > versions.FIRST:
            user, began_ms = self._rng.choice(USERS), self._machine.next_session_start_ms()
            caller = Caller(user, external_consumer(self._rng.randbytes(RANDOM_BYTES), began_ms))
            self._callers = [caller, *self._callers][:8]
        return self._publish()

    def _change_settings(self) -> AnyCommand:
        if self._machine.version < AdoptSettings.since:
            return Tick()
        rng = self._rng
        values = ((rng.choice("xyz"), rng.choice(("", "1", "2"))),)
        if rng.random() < 0.3:
            spare = ((SPARE_BYTES_SETTING, values[0][1]),) if self._machine.version >= versions.TABLE_SHARES else ()
            return AdoptSettings(values + spare)
        return ChooseSettings(self._caller(), values, tuple(rng.sample("xyz", rng.randint(0, 2))))

    def _logout(self) -> AnyCommand:
        rng, caller = self._rng, self._caller()
        if self._machine.version >= ResetAccess.since and rng.random() < 0.1:
            return ResetAccess(rng.choice(USERS), rng.choice((None, PASSWORD)))
        if rng.random() < 0.3:
            return RenewSession(caller, _token(f"token-{rng.randint(0, len(self.log))}"), 10_000)
        if rng.random() < 0.3:
            return EndSessions(caller, rng.choice(USERS), rng.choice((b"", self._caller().consumer)))
        if self._machine.version == versions.FIRST:
            return CloseSession(caller)
        return CloseSession(caller, rng.random() < 0.5, rng.choice((0, 10_000)))


def _token(name: str) -> bytes:
    return name.encode().ljust(32, b"#")


def build_log(seed: int, length: int) -> Log:
    """Return the log of a seed."""
    return CommandLog(seed).write(length)
