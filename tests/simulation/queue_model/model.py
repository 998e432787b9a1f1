"""The rules of queues once more, as plainly as possible: one object for each message of each queue, and no indexes.

`Model.apply` takes a command and returns the essence of its reply. Where a rule leaves a choice, such as the order of
the work in a tick, the model makes that of the state machine.
"""

from collections import defaultdict
from dataclasses import replace
from itertools import islice
from typing import Any

from msgspec import structs

from sybline import limits
from sybline.state_machine import commands as c
from sybline.state_machine.accounts.lineage import is_older_id_of_same_consumer
from sybline.state_machine.commands.messages import NO_DELIVERY_OPTIONS, uniform_size_runs
from sybline.state_machine.declared.stored_options import DEFAULT_FEATURES, FIXED_FIELDS, QueueFeatures
from sybline.state_machine.metadata.header_values import digest_of_key, read_values
from sybline.state_machine.metadata.headers import NO_HEADERS, HeaderRows
from sybline.state_machine.replies import Reason
from tests.simulation.conservation.routing import Binding, Exchange
from tests.simulation.queue_model.message import (
    DELAYED,
    HELD,
    LATER,
    LEASED,
    NO_RULE,
    PARKED,
    READY,
    SCHEDULED,
    Message,
    Rule,
    UnspecifiedError,
)
from tests.simulation.queue_model.messages import Messages, moved_copy
from tests.simulation.queue_model.permissions import Role
from tests.simulation.queue_model.queue import Queue
from tests.simulation.queue_model.schedules import Schedule
from tests.simulation.queue_model.streams import STREAM, Stream
from tests.simulation.queue_model.subscriptions import Subscriptions
from tests.support.replicas import header_set

# The key number, the reason, the queue that skipped or dropped, and the place of the first such message or duplicate.
KeyRejections = set[tuple[int, Reason, str, int]]
Settled = dict[int, set[Reason | None]]  # The results that each id may get; None is success.
# A rejection; success; the number of purged or moved messages; the leased messages; or one of the above.
Outcome = Reason | None | int | list[Message] | KeyRejections | Settled
Runs = list[tuple[int, list[Message]]]  # With their key numbers.

RULES = (  # The headers of a message, and what they mean.
    ({}, NO_RULE),
    ({"x-unique-until": "ack"}, Rule("ack")),
    ({"x-unique-until": "delivery", "x-unique-for": 0}, Rule("delivery", 0)),
    ({"x-unique-until": "none"}, Rule("")),
    ({"x-unique-for": 300}, Rule(for_ms=300)),
    ({"x-unique-for": "2000"}, Rule(for_ms=2_000)),
    ({"x-unique-retry": True, "x-unique-until": "ack"}, Rule("ack", is_retry=True)),
    ({"x-unique-retry": "true", "x-unique-replace": True}, Rule(is_retry=True)),
    ({"task": "sync", "retries": 2, "x-unique-replace": True}, Rule(is_retry=True)),
    ({"x-unique-replace": True}, Rule(replaces=True)),
    ({"x-unique-replace": True, "x-unique-until": "ack"}, Rule("ack", replaces=True)),
)
DIGESTS = {digest_of_key(key.encode()): key for key in "uvwxyz"}
UNIQUE_KEYS = {
    header_set({"x-deduplication-header": key, **headers}): (key, rule)
    for key in DIGESTS.values()
    for headers, rule in RULES
}
_CHECKS = (Reason.FORBIDDEN, Reason.KEY_NOT_FOUND, Reason.QUEUE_FULL)  # In the order of P-1.


class Model(Messages):
    def __init__(self, version: int, roles: dict[str, Role]) -> None:
        """`roles`: of the users that may not do everything."""
        super().__init__(version)
        self.subscriptions = Subscriptions(self)
        self.stream: Stream | None = None
        self.position = 0
        self.names: dict[int, str] = {}  # Of the queues, by the numbers that the state machine has given them.
        self._roles = roles
        self._passed_over: list[Queue] = []  # Those that do not take the occurrence that is being published.

    def apply(self, command: Any, position: int) -> Outcome:
        """Apply a command, which may be one of a batch. A publish has its first message at `position`."""
        self.position = position
        of_queue: dict[type, Any] = {
            **dict.fromkeys((c.Ack, c.Nack, c.Reject), self._settle),
            **dict.fromkeys((c.Bind, c.Unbind), self._change_key),
            **dict.fromkeys((c.AddDeadLetterQueue, c.SetJobDefaults), self._ask_for_dead_letters),
            c.ConfigureQueue: self._configure,
            c.ChangeQueue: lambda q, _: self._change(q, structs.replace(q.options, **dict(command.changes))),
            c.ChangeGroups: self._change_group,
            c.ChangeSchedule: self._change_schedule,
            c.CancelByKey: self._cancel,
            c.FreeKey: self._free_key,
            c.FreeLeasedKey: self._free_leased_key,
            c.RunNow: self._run_now,
            c.Reschedule: self._reschedule,
            c.Purge: self._purge,
            c.Redrive: self._redrive,
            c.Subscribe: self.subscriptions.subscribe,
            c.LeaseMessages: self._fetch,
        }
        others: dict[type, Any] = {
            **dict.fromkeys((c.Enqueue, c.EnqueueFrame), self._publish),
            **dict.fromkeys((c.DeclareExchange, c.ConfigureExchange, c.DeleteExchange), self._change_exchange),
            **dict.fromkeys((c.AddBinding, c.RemoveBinding), self._change_binding),
            c.RouteDeadLetters: self._find_keys,
            c.Tick: lambda _: self._tick(),
            c.SetClock: self._set_clock,
            c.CloseSession: self._close_session,
            c.RenewAll: self.renew_all,
            c.Unsubscribe: self.subscriptions.unsubscribe,
            c.RenewSubscriptions: lambda _: self.subscriptions.renew(command.process),
            c.DeclareQueue: self._declare,
            c.DeleteQueue: lambda _: self._delete(command.queue),
        }
        if type(command) not in of_queue:
            return others[type(command)](command)
        if command.queue not in self.queues:
            return Reason.BIND_QUEUE_NOT_FOUND if isinstance(command, c.Bind | c.Unbind) else Reason.QUEUE_NOT_FOUND
        return of_queue[type(command)](self.queues[command.queue], command)

    def pass_time(self, milliseconds: int) -> None:
        self.now_ms += milliseconds
        for queue in self.queues.values():
            queue.refill(milliseconds)
            queue.free_expired_keys(self.timer_ms)

    def _set_clock(self, command: c.SetClock) -> None:
        before_ms = self.timer_ms
        self.offsets_ms.append(command.offset_ms)
        if any(self.timer_ms < each <= before_ms for q in self.queues.values() for each in q.taken_until_ms.values()):
            raise UnspecifiedError("whether a key whose time has passed is taken again when the clock steps back")
        self.pass_time(0)

    def _find_keys(self, command: c.RouteDeadLetters) -> None:
        for message in self.queues[self.names[command.queue]].parked:
            message.is_key_known = True

    def _tick(self) -> None:
        self.expire(list(self.queues.values()))
        self.subscriptions.expire()
        self.release_scheduled()
        self.expire_leases()
        self.end_delays()
        self.unpark_all()
        for queue in self.queues.values():
            queue.wake_groups()
        if self.stream is not None:
            self.stream.trim(self.timer_ms)

    # --- publishing ---
    def _queues_of(self, command: c.Enqueue, number: int) -> list[Queue]:
        """Every message for the delayed exchange has a delay."""
        exchange, key = command.destination(number)
        if exchange != LATER:
            return [each for each in self.route(exchange, key) if each not in self._passed_over]
        if not self.route(exchange, key):
            return []
        options = QueueFeatures(dead_letter_exchange=LATER, drop_unroutable_dead_letters=True)
        return [self.queues.setdefault(HELD, Queue(HELD, 10_000_000, 0, -1, "", options=options))]

    def _publish_occurrence(self, command: c.Enqueue, due_ms: int, *, is_catch_up: bool) -> KeyRejections:
        now_ms, queues = self.timer_ms + self.first_offset_ms, self._queues_of(command, 0)
        if reason := self._check_key(command, 0) or (due_ms > now_ms + 1_000 and Reason.WRONG_CLOCK):
            return {(0, reason, "", 0)}
        rows = {each: each.schedule or Schedule() for each in queues}
        new = [each for each, row in rows.items() if row.is_new(due_ms, now_ms, is_catch_up=is_catch_up)]
        self._passed_over = others = [each for each in queues if each not in new or rows[each].paused]
        rejections = set() if others == queues else self._publish_one_by_one(command, self._runs(command))
        self._passed_over = []
        if (0, Reason.QUEUE_FULL, "", 0) in rejections:
            return rejections
        for queue, row in rows.items():
            if (0, Reason.SKIPPED, queue.name, 0) not in rejections:
                row.note(due_ms, (row.skipped if row.paused else row.ran) if queue in new else None)
                queue.schedule = row
        return rejections | {(0, Reason.DUPLICATE, each.name, 0) for each in others}

    def _change_schedule(self, queue: Queue, command: c.ChangeSchedule) -> Reason | None:
        if command.change == "forget":
            queue.schedule = None
        elif queue.schedule is None:
            return Reason.SCHEDULE_NOT_FOUND
        else:
            queue.schedule.paused = command.change == "pause"
        return None

    def _publish(self, command: c.Enqueue) -> Outcome:
        if self.stream is not None and command.routing_keys == (STREAM,):
            self.stream.append(self.timer_ms, len(command.bodies))
            return set()
        for stored in getattr(command, "headers", NO_HEADERS).sets:
            if due := (headers := read_values(stored).headers).get("x-sybline-due"):
                return self._publish_occurrence(command, int(due), is_catch_up=headers["x-sybline-catch-up"] == "True")
        runs = self._runs(command)
        if any(message.unique_key for _, run in runs for message in run):
            return self._publish_one_by_one(command, runs)
        rejections: KeyRejections = set()
        accepted: dict[Queue, list[Message]] = defaultdict(list, {queue: [] for queue in self.queues.values()})
        for number in dict.fromkeys(number for number, _ in runs):
            messages = [message for each, run in runs if each == number for message in run]
            earlier = {queue: accepted[queue] for queue in self._queues_of(command, number)}
            reason, count = self._admit(command, number, earlier, messages)
            if reason is not None:
                rejections.add((number, reason, "", count))
            for queue in earlier:
                accepted[queue] += messages[:count]
        is_frame = isinstance(command, c.EnqueueFrame)
        if not is_frame and rejections:
            return next(reason for reason in _CHECKS if any(each[1] is reason for each in rejections))
        self._store_runs(runs, accepted, rejections)
        return rejections if is_frame else set()

    def _publish_one_by_one(self, command: c.Enqueue, runs: Runs) -> KeyRejections:
        """With unique keys, each message is decided after the earlier ones are stored (F-19)."""
        rejections: KeyRejections = set()
        messages = [(number, message) for number, run in runs for message in run]
        for at, (number, message) in enumerate(messages):
            if any(each[0] == number and not each[2] for each in rejections):
                continue
            queues, place = self._queues_of(command, number), _place(runs, number, message)
            targets = self.route(LATER, message.key) if command.destination(number)[0] == LATER else []
            message.targets_until = min((each.options.unique_until for each in targets), default="")
            takers = [queue for queue in queues if not queue.is_duplicate(message, self.timer_ms)]
            if any(q.is_above_limits() and q.options.limits_exclude_unacked and q.level(message) for q in takers):
                raise UnspecifiedError("after how many new messages a queue returns to its limits")
            dropping = [queue for queue in takers if queue.options.overflow == "drop_oldest" and at]
            is_repeat = (number, message.unique_key) == (messages[at - 1][0], messages[at - 1][1].unique_key)
            if is_repeat and message.unique_key and any(each.until(message) for each in dropping):
                raise UnspecifiedError("unlike F-19, adjacent messages may count as duplicates of a dropped one")
            needing_room = {queue: [] for queue in takers if not queue.fits_instead(message)}
            if reason := self._admit(command, number, needing_room, [message])[0]:
                if reason is Reason.QUEUE_FULL and any(each.options.routes_dead_letters for each in dropping):
                    raise UnspecifiedError("for how many messages at once the dead-letter route is checked")
                rejections.add((number, reason, "", place))
                continue
            self._store_runs(runs, {queue: [message] for queue in takers}, rejections)
            _replace_in_targets(message, targets)
            self._spare_retry(message, takers)
            for queue in set(queues).difference(takers):
                queue.duplicates += 1
                rejections.add((number, Reason.DUPLICATE, queue.name, place))
        return rejections

    def _spare_retry(self, message: Message, queues: list[Queue]) -> None:
        """What enters a delay queue while a job with its key runs in the target is that job's retry (F-22)."""
        for queue, copy in [(q, m) for q in queues for m in q.messages if m.body == message.body and m.expires_ms]:
            running = [each.unique_key for t in self._targets(queue, copy) or () for each in t.in_state(LEASED)]
            copy.is_unchecked &= copy.unique_key not in running

    def _runs(self, command: c.Enqueue) -> Runs:
        runs: Runs = []
        all_marks = command.delivery_options if isinstance(command, c.EnqueueFrame) else ()
        sizes = enumerate(run.size_bytes for run in uniform_size_runs(command) for _ in range(run.count))
        headers = HeaderRows(getattr(command, "headers", NO_HEADERS))
        for run, marks in zip(command.runs, all_marks or [NO_DELIVERY_OPTIONS] * len(command.runs), strict=True):
            due_ms = self.timer_ms + marks.delay_ms
            due_ms = marks.deliver_at_ms - self.first_offset_ms if marks.deliver_at_ms else due_ms
            key = command.routing_keys[run.key_number]
            runs.append((run.key_number, []))
            for at, size in islice(sizes, run.count):
                id_, unique = self.position + at, UNIQUE_KEYS.get(next(headers.header_runs(at, 1))[1], ())
                message = Message(id_, id_, size, key, marks.priority, marks.group, marks.ttl_ms, *unique)
                runs[-1][1].append(replace(message, due_ms=due_ms, published_key=key))
        return runs

    def _check_key(self, command: c.Enqueue, number: int) -> Reason | None:
        exchange, key = command.destination(number)
        role = self._roles.get(command.caller.user)
        if role is not None and not role.may_publish(exchange, key):
            return Reason.FORBIDDEN
        if exchange not in self.routing.exchanges:
            return Reason.EXCHANGE_NOT_FOUND
        if not self._queues_of(command, number):
            return Reason.UNROUTABLE if exchange else Reason.KEY_NOT_FOUND
        return None

    def _admit(
        self, command: c.Enqueue, number: int, earlier: dict[Queue, list[Message]], messages: list[Message]
    ) -> tuple[Reason | None, int]:
        """Return why not all messages of a key are accepted, and how many are."""

        def fit(count: int) -> bool:
            return all(self.accepts(queue, before + messages[:count]) for queue, before in earlier.items())

        if reason := self._check_key(command, number):
            return reason, 0
        latest_ms = self.timer_ms + limits.DELAY_MS_MAX + limits.CLOCK_SKEW_MS_MAX
        in_time = next((at for at, each in enumerate(messages) if each.due_ms > latest_ms), len(messages))
        if in_time and messages[0].rule.replaces and command.caller.user in self._roles:  # No such role may purge.
            return Reason.FORBIDDEN, 0
        if fit(in_time):
            return Reason.DELAY_TOO_LONG if in_time < len(messages) else None, in_time
        fitting = [fit(count + 1) for count in range(in_time)]
        if any(fitting[fitting.index(False) :]):
            raise UnspecifiedError("how many messages are accepted if a few do not fit, but more do")
        return Reason.QUEUE_FULL, fitting.index(False)

    def _store_runs(self, runs: Runs, accepted: dict[Queue, list[Message]], rejections: KeyRejections) -> None:
        """Store the accepted messages in the order of the frame, and add what queues skip to `rejections`."""
        for number, run in runs:
            for queue, messages in accepted.items():
                new, skip = [message for message in run if message in messages], (number, Reason.SKIPPED, queue.name)
                if queue.options.overflow != "skip":
                    self.store(queue, [queue.copy_published(message, self.timer_ms) for message in new])
                    continue
                for message in new:
                    if any(each[:3] == skip for each in rejections):
                        break
                    if not message.size and queue.max_bytes and queue.is_above_limits():
                        raise UnspecifiedError("whether an empty body fits above the byte limit")
                    if queue.has_room([message.size]) or queue.fits_instead(message):
                        self.store(queue, [queue.copy_published(message, self.timer_ms)])
                    else:
                        rejections.add((*skip, _place(runs, number, message)))

    # --- consuming ---
    def _fetch(self, queue: Queue, command: c.LeaseMessages) -> Outcome:
        verdict = self.subscriptions.may_lease(queue, command.caller.consumer)
        if isinstance(verdict, Reason):
            return verdict
        return self.lease(queue, command) if verdict else []

    def _settle(self, queue: Queue, command: c.Ack | c.Nack | c.Reject) -> Settled:
        """Ack, nack or reject what the caller leases, and then what it leased until the lease expired (L-6)."""
        ids, consumer = _ids(command.ranges), command.caller.consumer
        held = queue.in_state(LEASED, READY, DELAYED)
        own = {each.id: each for each in held if each.holder == consumer and not each.avoids_until_ms}
        results = {each: {None} if each in own else self._results_without_lease(queue, command, each) for each in ids}
        named = sorted((own[each] for each in ids if each in own), key=lambda message: message.state != LEASED)
        for message in named:
            message.holder, message.has_slot = b"", True
            queue.place(message.group)
        for message in named:
            if not getattr(command, "is_final", False):
                queue.settled_ms[consumer, type(command), message.id] = self.now_ms
            if isinstance(command, c.Ack):
                queue.acked_suspects += message.suspects_max is not None and not queue.takes_turns
                queue.leave(message)
            elif isinstance(command, c.Reject):
                self.dead_letter(queue, message, "discarded")
            else:
                self._nack(queue, message, command)
        if isinstance(command, c.Ack) and not self.is_first_version:
            self._ack_dead_letters(queue, command, results)
        if named:
            self.room_made(queue)
        return results

    def _ack_dead_letters(self, queue: Queue, command: c.Ack, results: Settled) -> None:
        """Delete the dead letters that the caller's expired leases have made (L-6)."""
        consumer = command.caller.consumer

        def is_own(message: Message, holder: bytes) -> bool:
            is_missing = Reason.MESSAGE_NOT_FOUND in results.get(message.id, ())
            return is_missing and (holder == consumer or is_older_id_of_same_consumer(holder, consumer))

        found = [(queue, each) for each in queue.parked if not each.avoids_until_ms and is_own(each, each.holder)]
        for target, each in [(q, m) for q in self.queues.values() for m in q.messages]:
            if (
                each.state != LEASED
                and each.deaths
                and each.deaths[0][0] == queue.name
                and is_own(each, each.late_holder)
            ):
                if target not in (self._targets(queue, replace(each, is_key_known=True, owed=None)) or ()):
                    raise UnspecifiedError("whether a late ack finds a dead letter whose route has changed")
                found.append((target, each))
        if any(None in results[each.id] for _, each in found):
            raise UnspecifiedError("whether the ack is still taken for a retry")
        for target, each in found:
            results[each.id] = {None}
            target.acked_suspects += each.suspects_max is not None and each.state != PARKED and not target.takes_turns
            target.leave(each)
            if not command.is_final:
                queue.settled_ms[consumer, c.Ack, each.id] = self.now_ms
        for target in dict(found):
            self.unpark(target)
            self.room_made(target)
        if found:
            self.room_made(queue)

    def _results_without_lease(self, queue: Queue, command: c.Ack | c.Nack | c.Reject, id_: int) -> set[Reason | None]:
        """Only a retry succeeds (N-1, G-4). One that shares a range with a later one is remembered a little longer."""
        is_leased = any(each.id == id_ for each in queue.in_state(LEASED))
        reason = Reason.LEASE_LOST if is_leased else Reason.MESSAGE_NOT_FOUND
        if (at_ms := queue.settled_ms.get((command.caller.consumer, type(command), id_))) is None:
            return {reason}
        return {None} if self.now_ms <= at_ms + limits.RETRY_WINDOW_MS else {None, reason}

    def _nack(self, queue: Queue, message: Message, command: c.Nack) -> None:
        delays = zip(command.ranges, command.delays_ms, strict=False)
        delay_ms = next((delay_ms for each, delay_ms in delays if message.id in _ids((each,))), 0)
        if command.others_polling and not (delay_ms or queue.options.retry_delay_ms):
            message.holder, message.avoids_until_ms = command.caller.consumer, self.now_ms + limits.AVOID_NACKER_MS
        if message.state == LEASED:
            message.batch_max = 0
            self.fail(queue, message, by_client=True, delay_ms=delay_ms)
        else:
            if not delay_ms and message.state == DELAYED:  # It keeps its backoff.
                delay_ms = max(0, message.due_ms - self.timer_ms)
            self.requeue(queue, message, delay_ms, delay_ms)

    def _close_session(self, command: c.CloseSession) -> None:
        was_alone = len(self.worker(command.caller.consumer).held) == 1
        for queue in self.queues.values():
            queue.lease_checks_ms.pop(command.caller.consumer, None)
            held = queue.held_by(command.caller.consumer)
            if command.is_broken:
                self.lose_consumer(queue, held, was_alone=was_alone)
                continue
            for message in held:
                message.holder, message.batch_max = b"", 0
                self.requeue(queue, message)

    # --- administration ---
    def _declare(self, command: c.DeclareQueue) -> Reason | None:
        """Create a queue. A redeclaration must have the features that it was created with."""
        name, user, features = command.name, command.caller.user, command.features or DEFAULT_FEATURES
        if name == STREAM:
            self.stream = Stream(features)
            return None
        attempts = command.retry_limit or (1 if command.dead_letter or self.is_first_version else -1)  # N-4
        declared = command.size, command.retry_limit if self.is_first_version else attempts, command.dead_letter
        if (queue := self.queues.get(name)) is not None:
            if queue.options.exclusive and queue.user != user:
                return Reason.QUEUE_LOCKED
            changed = (*queue.declared[:2], queue.is_dlq_added or queue.declared[2])
            if declared not in (queue.declared, changed) or command.routing_key not in self.keys_of(queue):
                return Reason.QUEUE_EXISTS
        else:
            queue = Queue(name, command.size, command.max_bytes, attempts, user, options=features)
            self.queues[name], queue.declared, queue.is_tracked = queue, declared, queue.tracks_consumers
            self.routing = self.routing.with_binding(Binding("", command.routing_key, name))
            if command.dead_letter:
                self._attach_dlq(queue, 0, 0)
                queue.own_dlq.max_messages, queue.own_dlq.max_bytes = queue.max_messages, queue.max_bytes
        self.subscriptions.use(queue)
        return None

    def _attach_dlq(self, queue: Queue, max_messages: int, max_bytes: int) -> None:
        name = queue.name + limits.DEAD_LETTER_SUFFIX
        new = Queue(name, max_messages, max_bytes, -1, queue.user, options=DEFAULT_FEATURES, is_dlq=True)
        queue.own_dlq = self.queues.setdefault(name, new)

    def _ask_for_dead_letters(self, queue: Queue, command: c.AddDeadLetterQueue | c.SetJobDefaults) -> Reason | None:
        """Everybody gets the same dead-letter queue, and only the first chooses its limits (Q-10)."""
        if queue.is_dlq:
            return Reason.NOT_FOR_DEAD_LETTERS
        if isinstance(command, c.AddDeadLetterQueue):
            self._attach_dlq(queue, queue.max_messages, queue.max_bytes)
            queue.is_dlq_added = True
            return None
        self._attach_dlq(queue, limits.QUEUE_NUMBER_MAX, 0)
        queue.has_job_defaults = True
        queue.max_attempts = queue.max_attempts if queue.max_attempts > 0 else 5
        if not queue.options.group_max_unacked:
            self._change(queue, structs.replace(queue.options, group_max_unacked=10_000))
        return None

    def _configure(self, queue: Queue, command: c.ConfigureQueue) -> Reason | None:
        features = command.features or queue.options
        if any(getattr(features, name) != getattr(queue.options, name) for name in FIXED_FIELDS):
            return Reason.OPTION_FIXED
        queue.max_messages, queue.max_bytes = command.size, command.max_bytes
        self._change(queue, features)
        return None

    def _change(self, queue: Queue, features: QueueFeatures) -> None:
        if features != queue.options:
            grace_ms = 0 if queue.tracks_consumers else limits.SUBSCRIPTION_MS
            if features.keeps_routing_keys and not queue.options.keeps_routing_keys:
                queue.keys_kept_from = self.position
            queue.options, queue.idle_until_ms = features, 0
            queue.free_expired_keys(self.timer_ms)
            queue.apply_limits()
            queue.is_tracked |= queue.tracks_consumers
            self.subscriptions.use(queue, grace_ms)
            self.watch(queue)
        self.room_made(queue)

    def _change_group(self, queue: Queue, command: c.ChangeGroups) -> None:
        [(group, changes)] = command.groups
        before = queue.exceptions.get(group, DEFAULT_FEATURES)
        if (after := structs.replace(before, **dict(changes))) == before:
            return
        queue.exceptions[group], queue.idle_until_ms = after, 0
        queue.apply_limits([group])
        if after == DEFAULT_FEATURES:
            del queue.exceptions[group]
            queue.apply_limits()
        self.subscriptions.use(queue)

    def _delete(self, name: str) -> Reason | None:
        if name in self.queues:
            if any(each.own_dlq is self.queues[name] for each in self.queues.values()):
                return Reason.DEAD_LETTER_OWNED
            self.subscriptions.delete(self.queues[name])
        return None

    def _purge(self, queue: Queue, command: c.Purge) -> int:
        purged = [message for message in queue.messages if command.include_leased or message.state != LEASED]
        if is_partial := command.only_backlog and queue.in_state(SCHEDULED, DELAYED, PARKED):
            purged = queue.droppable()
        if ids := _ids(command.positions):
            purged = [message for each in ids for message in purged if message.id == each]
        had_parked = ids and any(message.state == PARKED for message in purged)
        for message in purged:
            self.remove(queue, message, "purged")
        if had_parked:
            self.unpark(queue)
        if purged and not (command.positions or is_partial):
            self.watch(queue)
        self.room_made(queue)
        return len(purged)

    def _cancel(self, queue: Queue, command: c.CancelByKey) -> int:
        if waiting := queue.waiting_with(key := DIGESTS[command.digest]):
            queue.delete_waiting(key, "cancelled")
            self.room_made(queue)
        return len(waiting)

    def _free_key(self, queue: Queue, command: c.FreeKey) -> int:
        if not queue.is_taken(key := DIGESTS[command.digest], self.timer_ms):
            return 0
        holders = queue.holders(key)
        for message in holders:
            message.takes_key = False
        queue.end_time(key)
        return max(1, len(holders))

    def _free_leased_key(self, queue: Queue, command: c.FreeLeasedKey) -> int:
        oldest = [each for each in queue.holders(DIGESTS[command.digest]) if each.state == LEASED][:1]
        for message in oldest:
            message.takes_key = False
        return len(oldest)

    def _reschedule(self, queue: Queue, command: c.Reschedule) -> int:
        chosen = [m for each in _ids(command.positions) for m in queue.in_state(SCHEDULED, DELAYED) if m.id == each]
        for message in chosen:
            message.due_ms = message.latest_due_ms = self.timer_ms + command.delay_ms
        return len(chosen)

    def _run_now(self, queue: Queue, command: c.RunNow) -> int:
        chosen = [m for each in _ids(command.positions) for m in queue.in_state(SCHEDULED, DELAYED) if m.id == each]
        for message in chosen:
            message.due_ms = 0
            if message.state == DELAYED:
                self.requeue(queue, message)
            else:
                self.release(queue, message)
        return len(chosen)

    def _redrive(self, queue: Queue, command: c.Redrive) -> Reason | int:
        """Move dead letters to their source or a named queue, with their priorities and groups (D-7)."""
        if not queue.is_dlq:
            return Reason.NOT_DEAD_LETTER
        ready, ids = queue.in_state(READY), _ids(command.positions)
        chosen = [message for each in ids for message in ready if message.id == each] if ids else ready
        target = self.queues.get(command.target or queue.name.removesuffix(limits.DEAD_LETTER_SUFFIX))
        if target is None:
            return Reason.QUEUE_NOT_FOUND if command.target or (ready and command.amount and not ids) else 0
        if not (ready and command.amount):  # It changes nothing, so parked messages wait for the next tick.
            return 0
        moved = 0
        for message in chosen[: command.amount]:
            if self.move_in(queue, message, target, moved_copy(message)):
                moved += 1
            elif not ids:
                break
        self.room_made(queue)
        return moved

    # --- routes ---
    def keys_of(self, queue: Queue) -> set[str]:
        return {each.key for each in self.routing.bindings if (each.exchange, each.destination) == ("", queue.name)}

    def _change_key(self, queue: Queue, command: c.Bind | c.Unbind) -> Reason | None:
        if isinstance(command, c.Unbind) and self.keys_of(queue) == {command.routing_key} and not queue.is_dlq:
            return Reason.LAST_BINDING
        change = self.routing.with_binding if isinstance(command, c.Bind) else self.routing.unbind
        self.routing = change(Binding("", command.routing_key, queue.name))
        return None

    def _change_exchange(self, command: c.DeclareExchange | c.ConfigureExchange | c.DeleteExchange) -> Reason | None:
        name, found = command.name, self.routing.exchanges.get(command.name)
        if isinstance(command, c.DeleteExchange):
            self.routing = self.routing.without_exchange(name)
        elif isinstance(command, c.ConfigureExchange):
            if found is None:
                return Reason.EXCHANGE_NOT_FOUND
            self.routing = self.routing.with_exchange(name, found._replace(alternate=command.alternate))
        elif found is None:
            self.routing = self.routing.with_exchange(name, Exchange(command.kind, command.alternate))
        elif command.kind != found.kind or command.alternate not in ("", found.alternate):
            return Reason.EXCHANGE_EXISTS
        return None

    def _change_binding(self, command: c.AddBinding | c.RemoveBinding) -> Reason | None:
        known = self.routing.exchanges
        binding = Binding(command.exchange, command.routing_key, command.destination, command.to_exchange)
        if binding.exchange not in known or (binding.to_exchange and binding.destination not in known):
            return Reason.EXCHANGE_NOT_FOUND
        if not binding.to_exchange and binding.destination not in self.queues:
            return Reason.QUEUE_NOT_FOUND
        if isinstance(command, c.RemoveBinding):
            self.routing = self.routing.unbind(binding)
        elif known[binding.exchange].kind == "topic" and binding.key.split(".").count("#") > limits.TOPIC_HASHES_MAX:
            return Reason.INVALID_PATTERN
        else:
            self.routing = self.routing.with_binding(binding)
        return None


def _ids(ranges: tuple[c.PositionRange, ...]) -> list[int]:
    return [each.position + number for each in ranges for number in range(each.count)]


def _replace_in_targets(held: Message, targets: list[Queue]) -> None:
    if held.rule.replaces:
        for queue in targets:
            queue.delete_waiting(held.unique_key, "replaced")


def _place(runs: Runs, number: int, message: Message) -> int:
    """Return the place of a message among those of its key."""
    return [each for other, run in runs if other == number for each in run].index(message)
