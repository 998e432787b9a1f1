"""What happens to messages: publishing, leases, failures, expiry and dead letters (F-1 to F-8, D-8 to D-10)."""

from collections import Counter
from dataclasses import replace
from functools import partial
from itertools import takewhile
from operator import itemgetter

from sybline import limits
from sybline.state_machine import versions
from sybline.state_machine.commands import LeaseMessages, RenewAll
from sybline.state_machine.queues.enqueue.overflow import TRIMMED_PER_ENTRY_MAX
from tests.simulation.conservation.routing import Topology
from tests.simulation.queue_model.message import (
    DELAYED,
    HELD,
    LEASED,
    PARKED,
    READY,
    SCHEDULED,
    Message,
    UnspecifiedError,
)
from tests.simulation.queue_model.queue import Queue
from tests.simulation.queue_model.workers import Worker

_REJECTIONS = ("discarded", "delivery_limit")


class Messages:
    """All queues, in the order of their creation, and the clocks."""

    def __init__(self, version: int) -> None:
        self.is_first_version = version == versions.FIRST  # Otherwise it is the newest.
        self.routing = Topology()
        self.queues: dict[str, Queue] = {}
        self.now_ms = 0
        self.offsets_ms: list[int] = []
        self._overflowing: list[Queue] = []
        self._workers: dict[bytes, Worker] = {}

    def worker(self, consumer: bytes) -> Worker:
        return self._workers.setdefault(consumer, Worker(consumer, self.queues))

    @property
    def first_offset_ms(self) -> int:
        """Return wall time minus timer time (L-10)."""
        return self.offsets_ms[0] if self.offsets_ms else 0

    @property
    def timer_ms(self) -> int:
        return self.now_ms + (self.offsets_ms[-1] if self.offsets_ms else 0) - self.first_offset_ms

    def route(self, exchange: str, key: str) -> list[Queue]:
        names = self.routing.route(exchange, key)
        return [queue for name, queue in self.queues.items() if name in names]

    # --- room (F-7) ---
    def accepts(self, queue: Queue, new: list[Message], *, is_move: bool = False) -> bool:
        """Return whether the messages fit, or the queue skips them, or it can drop enough for them."""
        sizes = [message.size for message in new]
        if queue.options.overflow == "skip" or queue.has_room(sizes):
            return True
        if queue.options.overflow == "reject" or (queue.is_stuck and queue.has_target):
            return False
        over, over_bytes = queue.excess(sizes)
        dropped: list[Message] = []
        for message in queue.droppable():
            if over > 0 or over_bytes > 0:
                dropped.append(message)
                over, over_bytes = over - 1, over_bytes - message.size
        leaving = [message.size for message in (*queue.parked, *dropped)]
        if over > 0 or over_bytes > 0:
            # The new messages replace each other, if each of them fits alone. With bytes, the worst case counts.
            ready = [message.size for message in new if message.due_ms <= self.timer_ms]
            if over >= len(ready) or over_bytes > sum(ready) - max(ready, default=0):
                return False
            leaving += [over_bytes, *[0] * (len(ready) - 2)] if over_bytes > 0 else [0] * over
        if not queue.has_target or is_move:
            return True
        oldest = min(dropped, key=queue.messages.index, default=None)
        targets = self._targets(queue, oldest)
        if not targets:
            return targets is None or oldest is None or queue.options.drop_unroutable_dead_letters
        waited_for = [
            t for t in targets if t.options.overflow != "drop_oldest" and not t.options.skips_dead_letters_when_full
        ]
        return all(target.has_room(leaving) for target in waited_for)

    def _takes(self, target: Queue, letter: Message) -> bool:
        may_drop = target.options.overflow == "drop_oldest"
        return target.has_room_without_dropping(letter.size) or (
            may_drop and self.accepts(target, [letter], is_move=True)
        )

    def store(self, queue: Queue, new: list[Message]) -> None:
        """Append messages that the queue accepts, and drop what it then has too much."""
        over, over_bytes = queue.excess([message.size for message in new])
        drops = queue.options.overflow == "drop_oldest" and (over > 0 or over_bytes > 0)
        trims = drops and queue.options.limits_exclude_unacked and not (queue.has_entered or queue.is_stuck)
        for message in new:
            queue.enter(message, self.timer_ms)
        while drops and (over > 0 or over_bytes > 0) and queue.droppable():
            oldest = queue.droppable()[0]
            over, over_bytes = over - 1, over_bytes - oldest.size
            self._drop(queue, oldest)
        for _ in range(TRIMMED_PER_ENTRY_MAX if trims else 0):
            droppable = queue.droppable()
            if not droppable or droppable[0] in new or not queue.is_above_limits():
                break
            self._drop(queue, droppable[0])

    def _drop(self, queue: Queue, message: Message) -> None:
        if not queue.has_target:
            self.remove(queue, message, "overflow")
            return
        self._park(queue, message, "overflow")
        if queue not in self._overflowing:
            self._overflowing.append(queue)

    def end_entry(self) -> None:
        while self._overflowing:
            self.unpark(self._overflowing[0])
        for queue in self.queues.values():
            queue.has_entered = False

    # --- leases ---
    def lease(self, queue: Queue, command: LeaseMessages) -> list[Message]:
        """Lease ready messages. A repeated fetch first renews what its consumer has (L-1, L-2)."""
        self.expire([queue])
        consumer, amount, deadline_ms = command.caller.consumer, command.amount, self.now_ms + command.lease_ms
        leased = queue.held_by(consumer)[:amount] if command.repeated or self.is_first_version else []
        self._renew(leased, command.lease_ms)
        worker, is_waiting = self.worker(consumer), False
        worker.is_unlimited = False
        passes = partial(worker.passes, queue, self.now_ms)
        while len(leased) < amount and (message := queue.next_for(consumer, self.now_ms, passes)) is not None:
            if worker.is_reserved(queue, self.now_ms):
                break
            if not worker.may_get(queue, message, self.now_ms):
                is_waiting = worker.is_drained_for(message, self.now_ms)
                worker.is_unlimited = not is_waiting and worker.has_waited_enough(message, self.now_ms)
                if not worker.is_unlimited:
                    break
            amount = min(amount, message.batch_max or amount)
            if len(leased) >= amount:
                break
            queue.deliver(message)
            message.holder, message.avoids_until_ms = consumer, 0
            message.leased_ms, message.deadline_ms = self.now_ms, deadline_ms
            message.takes_key &= queue.until(message) == "ack"
            message.is_unchecked = False
            leased.append(message)
            if message.suspects_max == 0 and queue.isolates:
                worker.drained_until_ms = 0
            if not worker.may_get(queue, message, self.now_ms):  # The last suspect that it may have ends the response.
                break
        if is_waiting:
            worker.drained_for, worker.drained_until_ms = queue, self.now_ms + 2_000
        if leased or is_waiting:
            queue.lease_checks_ms[consumer] = min(queue.lease_checks_ms.get(consumer, deadline_ms), deadline_ms)
        return leased

    def _renew(self, leased: list[Message], lease_ms: int, timeout_ms: int = 0) -> None:
        for each in leased:
            latest_ms = each.leased_ms + (timeout_ms or limits.LEASE_RENEWAL_MS_MAX)
            each.deadline_ms = max(each.deadline_ms, min(self.now_ms + lease_ms, latest_ms))

    def renew_all(self, command: RenewAll) -> None:
        """Renew the leases of one consumer up to the timeout of their queue (L-11)."""
        for queue in self.queues.values():
            if held := queue.held_by(command.first):
                self._renew(held, command.lease_ms, queue.options.consumer_timeout_ms)
                queue.lease_checks_ms[command.first] = min(each.deadline_ms for each in held)

    def fail(self, queue: Queue, message: Message, *, by_client: bool, delay_ms: int = 0) -> None:
        """Count a failed attempt (N-3), and requeue the message after its own delay or a backoff (F-5)."""
        message.failures += 1
        if by_client:
            message.lost_ms = message.suspects_max = None
            message.probation_ms = Message.probation_ms
        if 0 < queue.max_attempts <= message.failures and (by_client or queue.has_target):
            self.dead_letter(queue, message, "delivery_limit")
        else:
            self.requeue(queue, message, *((delay_ms, delay_ms) if delay_ms else queue.backoff_ms(message.failures)))

    def requeue(self, queue: Queue, message: Message, delay_ms: int = 0, longest_delay_ms: int = 0) -> None:
        if message.is_overdue:
            self.dead_letter(queue, message, "expired")
            return
        message.state = DELAYED if delay_ms else READY
        message.due_ms, message.latest_due_ms = self.timer_ms + delay_ms, self.timer_ms + longest_delay_ms
        queue.await_turn(message)

    def end_leases(self, queue: Queue, leases: list[Message], *, former: bytes) -> None:
        """End leases without an ack or nack. Only a message that was alone in its response has failed (N-5)."""
        together = Counter(message.deadline_ms for message in leases)
        for message in leases if self.is_first_version else sorted(leases, key=lambda message: message.deadline_ms):
            count = together[message.deadline_ms]
            message.holder, message.batch_max = (
                former,
                0 if queue.is_dlq or self.is_first_version else max(1, count // 10),
            )
            if count == 1 or self.is_first_version:
                self.fail(queue, message, by_client=False)
            else:
                self.requeue(queue, message)

    def lose_consumer(self, queue: Queue, held: list[Message], *, was_alone: bool) -> None:
        """Only a worker's sole message has failed. From their second loss on, messages are kept apart (N-11)."""
        if not queue.isolates:
            self.end_leases(queue, held, former=b"")
            return
        for message in held:
            message.holder, message.batch_max = b"", max(1, len(held) // 10)
            if message.suspects_max == 0 and (ran_ms := self.now_ms - message.leased_ms) >= message.probation_ms:
                message.probation_ms = min(2 * ran_ms, 10 * message.probation_ms)
            if message.suspects_max == 1 and not was_alone:
                message.suspects_max = 0
            elif message.lost_ms is not None and message.suspects_max != 0:
                message.suspects_max = max(1, (message.suspects_max or len(held)) // 10)
            message.lost_ms, queue.acked_suspects = self.now_ms, 0
            if was_alone:
                self.fail(queue, message, by_client=False)
            else:
                self.requeue(queue, message)

    # --- time ---
    def expire_leases(self) -> None:
        queues = list(self.queues.values())
        checks = [(at, n, consumer) for n, q in enumerate(queues) for consumer, at in q.lease_checks_ms.items()]
        for _, number, consumer in sorted(check for check in checks if check[0] <= self.now_ms):
            queue = queues[number]
            held = queue.held_by(consumer)
            del queue.lease_checks_ms[consumer]
            if later := [message.deadline_ms for message in held if message.deadline_ms > self.now_ms]:
                queue.lease_checks_ms[consumer] = min(later)
            self.end_leases(queue, [each for each in held if each.deadline_ms <= self.now_ms], former=consumer)

    def expire(self, queues: list[Queue]) -> None:
        """Dead-letter or remove expired messages, wherever they are in their queues (F-4)."""
        timed = [(message.expires_ms, queue, message) for queue in queues for message in queue.messages]
        due = sorted((each for each in timed if each[0] is not None and each[0] <= self.timer_ms), key=itemgetter(0))
        turns = list(dict.fromkeys(queue for _, queue, _ in due))
        for _, queue, message in sorted(due, key=lambda each: turns.index(each[1])):
            message.expires_ms = None
            if message.state == LEASED:
                message.is_overdue = True
            elif message.state != PARKED and message in queue.messages:
                self.dead_letter(queue, message, "expired")
            self.room_made(queue)

    def release_scheduled(self) -> None:
        """Move the messages that are due to the tail, by due time and position (F-2)."""
        scheduled = [(queue, message) for queue in self.queues.values() for message in queue.in_state(SCHEDULED)]
        for queue, message in sorted(scheduled, key=lambda each: each[1].due_ms):
            if message.due_ms <= self.timer_ms:
                self.release(queue, message)

    def release(self, queue: Queue, message: Message) -> None:
        if queue.name == HELD:
            self._park(queue, message, "due")
        else:
            queue.messages.remove(message)
            queue.enter(message, self.timer_ms)

    def end_delays(self) -> None:
        for queue in self.queues.values():
            for message in sorted(queue.in_state(DELAYED), key=lambda each: each.due_ms):
                if message.due_ms <= self.timer_ms:
                    self.requeue(queue, message)

    # --- dead letters ---
    def remove(self, queue: Queue, message: Message, reason: str) -> None:
        queue.leave(message)
        queue.removed[reason] += 1

    def dead_letter(self, queue: Queue, message: Message, reason: str) -> None:
        if not queue.has_target:
            self.remove(queue, message, reason)
        elif queue.line():
            self._park(queue, message, reason)
        elif not self._move(queue, message, reason):
            self._park(queue, message, reason)
            self._set_aside(queue, message)
            self.watch(queue)

    def _park(self, queue: Queue, message: Message, reason: str) -> None:
        message.state, message.reason, message.lane, message.awaited = PARKED, reason, None, frozenset()
        message.takes_key = False
        queue.parked.append(message)
        queue.place(message.group)

    def room_made(self, letters: Queue) -> None:
        for queue in self.queues.values():
            if queue.own_dlq is letters and queue.parked:
                self.unpark(queue)

    def unpark(self, queue: Queue) -> None:
        if queue in self._overflowing:
            self._overflowing.remove(queue)
        while any(self._move(queue, each, each.reason) or self._set_aside(queue, each) for each in queue.firsts()):
            pass
        self.watch(queue)

    def _may_set_aside(self, queue: Queue, message: Message) -> bool:
        return message.lane is None and queue.options.keeps_routing_keys and queue.letter_key(message) is not None

    def _set_aside(self, queue: Queue, message: Message) -> bool:
        """Let dead letters with other routing keys pass one that cannot move, and return whether that is new (D-11)."""
        if not self._may_set_aside(queue, message):
            return False
        message.lane = queue.letter_key(message)
        self._can_move(queue, message)  # It records the queues that the lane waits for.
        return True

    def watch(self, queue: Queue) -> None:
        if not queue.options.keeps_routing_keys and any(each.lane is not None for each in queue.parked):
            raise UnspecifiedError("the order of parked dead letters whose routing keys no longer count")
        queue.is_stuck = any(
            each.lane is not None or (self._targets(queue, each) is not None and not self._can_move(queue, each))
            for each in queue.firsts()
        )

    def _can_move(self, queue: Queue, message: Message) -> bool:
        return self._takers(queue, message, _letter(queue, message, message.reason)) is not None

    def can_unpark(self, queue: Queue) -> bool:
        return any(self._can_move(queue, each) or self._may_set_aside(queue, each) for each in queue.firsts())

    def unpark_all(self) -> None:
        for queue in self.queues.values():
            if queue not in self._overflowing and not self.can_unpark(queue):
                self.watch(queue)
        while movable := [
            each for each in self.queues.values() if each not in self._overflowing and self.can_unpark(each)
        ]:
            if len(movable) > 1 or self._overflowing:
                raise UnspecifiedError("the order in which queues get their turns")
            self.unpark(movable[0])

    def _targets(self, queue: Queue, message: Message | None) -> list[Queue] | None:
        """Return the queues of a dead letter's route, or None if its routing key is unknown."""
        if message is not None and message.owed:
            return [each for each in message.owed if each in self.queues.values()]
        if queue.own_dlq is not None:
            return [queue.own_dlq]
        if not queue.options.routes_dead_letters:
            return []
        exchange, key = queue.options.dead_letter_exchange, queue.letter_key(message)
        if key is None:
            return None
        return self.route(exchange, key) or ([self.queues[key]] if not exchange and key in self.queues else [])

    def _takers(self, queue: Queue, message: Message, letter: Message) -> list[Queue] | None:
        """Return the queues that take a dead letter, or None if it has to wait (D-8, D-9, D-12)."""
        routed, message.awaited = self._targets(queue, message), frozenset()
        if not routed:
            may_drop = routed is not None and queue.options.drop_unroutable_dead_letters and queue.has_target
            return [] if may_drop or message.owed else None
        targets = [target for target in routed if not _is_cycle(letter, target) or target is queue.own_dlq]
        targets = [target for target in targets if not self._is_duplicate(letter, target)]
        aside = [each for each in takewhile(lambda each: each is not message, queue.parked) if each.lane is not None]
        fitting = [target for target in targets if target is queue or self._takes(target, letter)]
        takers = [t for t in fitting if t is queue or not any(t.name in each.awaited for each in aside)]
        skipped = [
            t for t in targets if t not in fitting and t.options.skips_dead_letters_when_full and not message.owed
        ]
        if is_split := len(takers + skipped) < len(targets):
            takers = [each for each in takers if each is not queue]
        is_done_with_one = any(self._is_duplicate(letter, t) for t in routed) or len(routed) < len(message.owed or ())
        if targets and not takers and is_done_with_one and not is_split:
            raise UnspecifiedError("when a parked message notices that its key has become free in another target")
        is_behind = not message.owed and any(each.lane == queue.letter_key(message) and not each.owed for each in aside)
        if is_behind or (targets and not takers and not is_done_with_one):
            message.awaited = frozenset(each.name for each in targets if each not in takers)
            return None
        message.awaited = frozenset(each.name for each in targets if each not in takers + skipped)
        return takers

    def _is_duplicate(self, letter: Message, target: Queue) -> bool:
        return letter.is_unchecked and not _is_cycle(letter, target) and target.is_duplicate(letter, self.timer_ms)

    def _move(self, queue: Queue, message: Message, reason: str) -> bool:
        """Dead-letter a message to the queues of its route that have room, and return whether that has changed it."""
        letter = _letter(queue, message, reason)
        if queue.own_dlq is not None:
            return self.move_in(queue, message, queue.own_dlq, letter)
        routed = self._targets(queue, message) or []
        is_above_limit = queue in routed and len(queue.messages) > queue.max_messages
        # The bytes of a whole range count once its lease has ended, while the model ends one lease at a time.
        is_above_limit |= queue in routed and queue.options.limits_exclude_unacked and queue.max_bytes > 0
        if is_above_limit and queue.options.overflow == "drop_oldest" and message.state != PARKED:
            raise UnspecifiedError("whether the messages that are leaving a queue count against its limit")
        takers = self._takers(queue, message, letter)
        if takers is None:
            return False
        letter.key, letter.is_key_known, letter.was_routed = queue.letter_key(message) or "", True, reason != "due"
        dropping = [target for target in routed if self._is_duplicate(letter, target)]
        for target in dropping:
            target.duplicates += 1
        if message.awaited:
            self._keep_for_full_targets(queue, message, reason, [t for t in routed if t.name in message.awaited])
        elif takers:
            queue.leave(message)
        elif dropping:
            self.remove(queue, message, "duplicate")
        else:
            self.remove(queue, message, "cycle" if routed else "unroutable")
        for target in takers:
            self._store_moved(target, replace(letter))
        return True

    def _keep_for_full_targets(self, queue: Queue, message: Message, reason: str, owed: list[Queue]) -> None:
        if message.state != PARKED:
            self._park(queue, message, reason)
        message.owed, message.awaited = owed, frozenset(each.name for each in owed)
        message.lane = queue.letter_key(message) if message.lane is None else message.lane
        queue.is_stuck = True

    def move_in(self, source: Queue, message: Message, target: Queue, moved: Message) -> bool:
        """Move a message to its only target, which never skips it, and does not hold its id twice (P-6)."""
        if not (message.id == message.body and any(each.id == message.id for each in target.messages)):
            if not (self._takes(target, moved) if moved.deaths else target.has_room_without_dropping(moved.size)):
                return False
            self._store_moved(target, moved)
            if not moved.deaths and target.options.keeps_routing_keys:
                target.keys_kept_from = max(target.keys_kept_from, moved.body + 1)
        source.leave(message)
        return True

    def _store_moved(self, target: Queue, moved: Message) -> None:
        if any(each.id == moved.body for each in target.messages):
            if target in self._overflowing:
                raise UnspecifiedError("whether a message has left its queue before its dead letter arrives")
            moved.id = None  # D-10
        moved.takes_key = bool(moved.unique_key and target.until(moved)) and not target.is_dlq
        if moved.is_unchecked:
            target.take_time(moved, self.timer_ms)
            moved.is_unchecked = target.options.routes_dead_letters
        self.store(target, [moved])


def moved_copy(message: Message) -> Message:
    """Return a message as it enters another queue, without its history."""
    key = message.published_key
    moved = Message(message.body, message.body, message.size, key, message.priority, message.group)
    return replace(moved, unique_key=message.unique_key, rule=message.rule, is_key_known=False, published_key=key)


def _is_cycle(letter: Message, target: Queue) -> bool:
    return any(each[0] == target.name for each in takewhile(lambda each: each[1] not in _REJECTIONS, letter.deaths))


def _letter(queue: Queue, message: Message, reason: str) -> Message:
    if reason == "due":
        return replace(moved_copy(message), own_ttl_ms=message.own_ttl_ms, is_unchecked=message.is_unchecked)
    count = 1 + sum(death[2] for death in message.deaths if death[:2] == (queue.name, reason))
    deaths = ((queue.name, reason, count), *(each for each in message.deaths if each[:2] != (queue.name, reason)))
    is_unchecked = message.is_unchecked and reason == "expired" and not queue.has_job_defaults
    holder = b"" if message.avoids_until_ms else message.holder
    return replace(moved_copy(message), deaths=deaths, is_unchecked=is_unchecked, late_holder=holder)
