"""Applies each command to the replicas and to the model, and compares the replies and the contents of all queues."""

from collections import Counter
from collections.abc import Iterator
from typing import Any

from sybline import limits
from sybline.state_machine import commands as c
from sybline.state_machine import replies as r
from sybline.state_machine.meta import Meta
from sybline.state_machine.permissions.actions import Action
from sybline.state_machine.permissions.messages import PerformAction
from sybline.state_machine.queues.enqueue.publishing import WITHOUT_ROOM
from sybline.state_machine.queues.peeking import PeekedMessage
from sybline.state_machine.queues.structures.moves import COPY
from sybline.state_machine.reads.statistics import QueueStats
from sybline.state_machine.replies import AnyReply, Reason, Rejected
from tests.simulation.queue_model.message import BLOCKED, DELAYED, LEASED, PARKED, READY, SCHEDULED, Message
from tests.simulation.queue_model.model import Model
from tests.simulation.queue_model.permissions import Role, is_reply_queue
from tests.simulation.queue_model.queue import Queue
from tests.simulation.queue_model.streams import STREAM
from tests.support.replicas import Replicas, check_live_bodies, failures_of, positions_of


class RarelyRestarted(Replicas):
    """Its incremental checkpoints span many entries. That also makes it several times faster."""

    def apply(self, command: c.AnyCommand, **_: int) -> AnyReply:
        if self.index % 20 == 19:
            return super().apply(command)
        self.index += 1
        meta = Meta(self.index, 1, self.now_ms)
        reply = self.machine.apply(meta, command)
        assert self._restored.apply(meta, command) == self._decoding.apply(meta, command) == reply
        return reply

    def check(self) -> None:
        super().check()
        check_live_bodies(self._restored)


class Comparison:
    def __init__(self, replicas: Replicas, roles: dict[str, Role]) -> None:
        self.replicas = replicas
        self.model = Model(replicas.machine.version, roles)
        self.model.now_ms = replicas.now_ms
        self._roles = roles
        self.history = [repr(roles)]
        self.is_sweeping = False  # Ticks are still applying changed limits to the groups (F-17).

    def apply(self, command: c.AnyCommand) -> None:
        """Apply one log entry, which may be a batch."""
        reply = self.replicas.apply(command)
        self.history.append(f"{self.replicas.index} at {self.model.timer_ms}: {command}: {reply}")
        pairs: list[tuple[c.AnyCommand, AnyReply]] = [(command, reply)]
        if isinstance(command, c.EnqueueBatch | c.ConsumerBatch):
            assert isinstance(reply, r.Replies)
            pairs = list(zip(command.commands, reply.replies, strict=True))
        position = self.replicas.index * limits.BATCH_MESSAGES_MAX
        for each, each_reply in pairs:
            if self._is_permitted(each, each_reply):
                _compare_reply(each_reply, self.model.apply(each, position))
            position += sum(run.count for run in each.runs) if isinstance(each, c.Enqueue) else 0
        self.model.end_entry()
        self._compare_contents()

    def supply_routing_keys(self) -> None:
        """Do what the leader does for dead letters whose routing keys are only in the log."""
        machine = self.replicas.machine
        if machine.has_dead_letters_awaiting_routing_keys():
            self.model.names = {stats.number: stats.name for stats in machine.queue_stats()}
            number, wanted = machine.dead_letters_awaiting_routing_keys(1_000)
            keys = {each.body: each.published_key for each in self.model.queues[self.model.names[number]].parked}
            self.apply(c.RouteDeadLetters(number, tuple((key, keys[position], b"") for key, position in wanted)))

    def pass_time(self, milliseconds: int) -> None:
        self.replicas.now_ms += milliseconds
        self.model.pass_time(milliseconds)

    def compare_permissions(self, caller: c.Caller) -> None:
        """Ask for each queue, because few random commands meet both a deny and a queue that inherits it."""
        for name in (each for each in self.model.queues if not is_reply_queue(each)):
            for action in (Action.GET_MESSAGES, Action.CREATE_QUEUE, Action.DELETE_QUEUE):
                is_allowed = self.replicas.machine.decide(caller, PerformAction(action, (name,))) is None
                assert is_allowed == self._roles[caller.user].allows_queue(action, name, self.model), (action, name)

    def _is_permitted(self, command: c.AnyCommand, reply: AnyReply) -> bool:
        caller = getattr(command, "caller", None)
        if caller is None or caller.user not in self._roles or isinstance(command, c.Enqueue):
            return True
        is_permitted = not (isinstance(reply, Rejected) and reply.reason is Reason.FORBIDDEN)
        assert self._roles[caller.user].verdict(command, self.model) in (None, is_permitted), (command, reply)
        return is_permitted

    def _compare_contents(self) -> None:
        machine = self.replicas.machine
        all_stats = [stats for stats in machine.queue_stats() if stats.name != STREAM]
        assert [stats.name for stats in all_stats] == list(self.model.queues)
        if (stream := self.model.stream) is not None:
            view = machine.stream(machine.queue_number(STREAM))
            assert view.first_offset in stream.first_offsets, stream
            assert view.next_offset == len(stream.entered)
            stream.first_offsets = range(view.first_offset, view.first_offset + 1)
        for stats, queue in zip(all_stats, self.model.queues.values(), strict=True):
            listed = list(machine.peek(queue.name, 0))
            bodies = [machine.body_position(queue.name, each.position) for each in listed]
            assert bodies == [each.body for each in queue.messages], queue.name
            assert [each.key for each in listed] == sorted({each.key for each in listed})
            for message, peeked in zip(queue.messages, listed, strict=True):
                self._compare_message(queue, message, peeked)
            for holder in {each.holder for each in listed if each.holder}:
                assert list(machine.peek(queue.name, 0, holder)) == [each for each in listed if each.holder == holder]
            if not self.is_sweeping:
                self._compare_states(queue, stats, [each.state for each in listed])
            self._compare_stats(queue, stats)
            self._check_limits(queue)
        check_live_bodies(machine)

    def _compare_states(self, queue: Queue, stats: QueueStats, states: list[str]) -> None:
        machine, counts, now_ms = self.replicas.machine, Counter(states), self.model.now_ms
        assert states == list(map(queue.listed_state, queue.messages)), queue.name
        assert (stats.ready, stats.blocked) == (counts[READY] + counts[BLOCKED], counts[BLOCKED])
        assert (stats.scheduled, stats.leased) == (counts[SCHEDULED], counts[LEASED])
        assert (stats.delayed, stats.parked) == (counts[DELAYED], counts[PARKED])
        assert machine.ready_messages(queue.name) == counts[READY]
        if not queue.options.expires_ms:
            assert machine.has_leasable_messages(queue.name, b"new", now_ms) == bool(queue.next_for(b"new", now_ms))

    def _compare_stats(self, queue: Queue, stats: QueueStats) -> None:
        assert not queue.is_dlq or stats.size == queue.max_messages
        assert stats.bytes == sum(message.size for message in queue.messages)
        excluded = queue.in_state(LEASED) if queue.options.limits_exclude_unacked else []
        assert stats.excluded_bytes == sum(message.size for message in excluded)
        assert Counter(stats.counters.removed) == queue.removed
        rows, own = self.replicas.machine.vhost(0).schedules().get(queue.name, {}), queue.schedule
        expected = [] if own is None else [(len(own.ran), len(own.skipped), own.expected_ms, own.paused)]
        assert [(each.runs, each.skipped, each.next_ms, each.paused) for each in rows.values()] == expected
        assert stats.counters.refused.get("duplicate", 0) == queue.duplicates
        assert not queue.subscriptions or stats.consumers == len(queue.subscriptions)
        assert set(stats.keys) == self.model.keys_of(queue)
        assert stats.source == next((each.name for each in self.model.queues.values() if each.own_dlq is queue), "")
        assert all(self.replicas.machine.next_due_ms() <= each.deadline_ms for each in queue.in_state(LEASED))

    def _compare_message(self, queue: Queue, message: Message, peeked: PeekedMessage) -> None:
        where, offset_ms = (queue.name, message, peeked), self.model.first_offset_ms
        if message.id is None:
            assert peeked.position & COPY, where
            message.id = peeked.position
        assert (peeked.position, peeked.size_bytes) == (message.id, message.size), where
        assert (peeked.failures, peeked.acquired_count) == (message.failures, message.leases), where
        assert peeked.holder == (message.holder if message.state == LEASED else b""), where
        deaths = () if peeked.dead_letter_info is None else peeked.dead_letter_info.history()
        assert tuple((each.queue, each.reason, each.count) for each in deaths) == message.deaths, where
        assert peeked.expires_at_ms == (0 if message.expires_ms is None else message.expires_ms + offset_ms), where
        if message.state in (SCHEDULED, DELAYED):
            due_ms = peeked.ready_at_ms - offset_ms
            assert message.due_ms <= due_ms <= max(message.due_ms, message.latest_due_ms), where
            message.due_ms = message.latest_due_ms = due_ms

    def _check_limits(self, queue: Queue) -> None:
        """Only what it has dropped and cannot move takes a queue beyond its limits (F-7), unless they were lowered."""
        sizes = [each.size for each in queue.messages if (each.state, each.reason) != (PARKED, "overflow")]
        count, body_bytes = len(sizes), sum(sizes)
        is_own_target = any(each.deaths and each.deaths[0][0] == queue.name for each in queue.messages)
        has_left_out_parked = queue.options.overflow == "drop_oldest" and queue.parked
        if not (queue.options.limits_exclude_unacked or is_own_target or has_left_out_parked):  # and D-8.
            assert count <= max(queue.max_messages, queue.checked[0]), queue
            assert not queue.max_bytes or body_bytes <= max(queue.max_bytes, queue.checked[1]), queue
        queue.checked = count, body_bytes


def _reason(rejected: Rejected) -> Reason:
    return Reason.QUEUE_FULL if rejected.reason in WITHOUT_ROOM else rejected.reason


def _rejections(reply: r.Enqueued | r.PartlyEnqueued) -> Iterator[tuple[int, Reason, str, int]]:
    for key in getattr(reply, "keys", ()):
        reason, queue, bounds = _reason(key.refused), key.refused.subject, key.refused.values
        if reason is Reason.DUPLICATE:
            for start, end in zip(bounds[::2], bounds[1::2], strict=True):
                yield from ((key.key_number, reason, queue, place) for place in range(start, end))
        else:
            yield key.key_number, reason, queue if reason is Reason.SKIPPED else "", key.stored


def _compare_reply(reply: AnyReply, expected: Any) -> None:
    match reply:
        case Rejected():
            assert _reason(reply) == expected
        case r.Enqueued() | r.PartlyEnqueued():
            assert set(_rejections(reply)) == expected
        case r.Leased():
            for position, message in zip(positions_of(reply), expected, strict=True):
                assert position & COPY if message.id is None else position == message.id
        case r.AckResult():
            failed = failures_of(reply)
            assert all(failed.get(each) in expected[each] for each in expected | failed), expected
            assert reply.settled == len(expected) - len(failed)
        case r.Moved():
            assert reply.count == expected
        case _:
            assert (type(reply), expected) == (r.Done, None)
