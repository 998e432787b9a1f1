"""What a worker may get beside the messages that it has (N-11, N-12). Each session of the model is a worker."""

from dataclasses import dataclass

from tests.simulation.queue_model.message import Message
from tests.simulation.queue_model.queue import Queue


@dataclass
class Worker:
    consumer: bytes
    queues: dict[str, Queue]
    drained_for: Queue | None = None
    drained_until_ms: int = 0
    is_unlimited: bool = False  # For the rest of this lease command.

    @property
    def held(self) -> list[Message]:
        return [each for queue in self.queues.values() if queue.isolates for each in queue.held_by(self.consumer)]

    def survived(self, now_ms: int) -> list[Message]:
        return [each for each in self.held if now_ms - each.leased_ms >= each.probation_ms]

    def has_survived_suspect(self, now_ms: int) -> bool:
        return any(each.suspects_max is not None for each in self.survived(now_ms))

    def has_waited_enough(self, message: Message, now_ms: int) -> bool:
        return bool(self.survived(now_ms)) if message.suspects_max == 0 else self.has_survived_suspect(now_ms)

    def is_reserved(self, queue: Queue, now_ms: int) -> bool:
        is_drained = self.drained_for is not queue and now_ms < self.drained_until_ms
        runs_alone = any(each.suspects_max == 0 for each in self.held) and not self.has_survived_suspect(now_ms)
        return queue.isolates and (is_drained or runs_alone) and not self.is_unlimited

    def may_get(self, queue: Queue, message: Message, now_ms: int) -> bool:
        if message.suspects_max is None or not queue.isolates or self.is_unlimited:
            return True
        on_probation = [each for each in self.held if each not in self.survived(now_ms)]
        acked = {
            id(each): other.acked_suspects for other in self.queues.values() for each in other.held_by(self.consumer)
        }
        limits = [  # N-14
            each.suspects_max and max(each.suspects_max, 10 * acked.get(id(each), queue.acked_suspects))
            for each in (*on_probation, message)
            if each.suspects_max is not None
        ]
        return not self.held or len(limits) <= min(limits)

    def is_drained_for(self, message: Message, now_ms: int) -> bool:
        return (
            message.suspects_max == 0
            and not self.has_survived_suspect(now_ms)
            and all(10 * (now_ms - m.leased_ms) < now_ms - message.lost_ms for m in self.held)
        )

    def passes(self, queue: Queue, now_ms: int, message: Message) -> bool:
        if self.may_get(queue, message, now_ms) or self.is_drained_for(message, now_ms):
            return False
        is_serial = queue.options.single_active_consumer or queue.options.max_unacked == 1
        return queue.takes_turns or (message.suspects_max == 0 and not is_serial)
