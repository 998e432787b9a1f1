"""The consumer of a dramatiq worker whose messages outlast its connection (ADR-0071)."""

import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from itertools import batched
from typing import Any, Final

from dramatiq.common import iter_queue
from dramatiq.errors import ConnectionClosed
from dramatiq.worker import ConsumerThread
from pika.exceptions import AMQPError, ChannelClosedByBroker

from sybline.amqp_codec import extensions
from sybline.client.amqp_workers.failover import Send
from sybline.client.amqp_workers.leases import Lease, LeaseChannel, Verdict
from sybline.client.amqp_workers.resuming import Resumer
from sybline.dramatiq.cancelling import is_cancelled, watch_cancels
from sybline.dramatiq.connections import abandon, watch_of
from sybline.dramatiq.consumer import ActorConsumer
from sybline.jobs.cancelling import LINEAGE_HEADER
from sybline.jobs.frameworks import DRAMATIQ, field_of
from sybline.jobs.origins import origin_of

_PAUSE_POLL_S: Final = 0.25
_TAGS_MAX: Final = 1_000  # They must fit into a frame.
_sorting_work: Final = threading.Lock()  # The consumers of a worker share its queue, and pause together.


class ResumableConsumer(ActorConsumer):
    """dramatiq keeps the received messages across a reconnect, and passes their acks to the queue's next consumer."""

    def __init__(self, inner: Any, resumer: Resumer, leased: LeaseChannel, prefetch: int) -> None:
        super().__init__(inner)
        self._resumer, self._leases, self._leased = resumer, resumer.leases, leased
        self._prefetch = self._slots = prefetch
        self._earlier = self._list_leases()  # Those of lost connections, which take a part of the prefetch.
        watch_of(inner.connection).set_worker_limit(resumer.silence_s)
        with self._watching():
            watch_cancels(self.channel, self._leases, partial(self.connection.call_later, 0, self._drop_cancelled))
            self.channel.queue_declare(extensions.RESUME_QUEUE, passive=True, arguments=resumer.arguments)
        if isinstance(thread := threading.current_thread(), ConsumerThread):
            self._release_paused(thread.work_queue)

    def _list_leases(self) -> list[Lease]:
        """Return those of this queue's lost connections. Another worker of the process keeps its own."""
        jobs = ((each, each.job) for each in self._leases.list_open())
        return [each for each, job in jobs if job and job.queue == self.queue_name and job.channel.is_lost]

    @contextmanager
    def _watching(self) -> Iterator[None]:
        """Resume at once after an error, because dramatiq waits for seconds."""
        try:
            yield
        except (AMQPError, ConnectionClosed) as error:
            if isinstance(getattr(error, "message", error), ChannelClosedByBroker):
                self._give_up_jobs()
            self._lose()
            raise ConnectionClosed(error) from None

    def _give_up_jobs(self) -> None:
        """Let the next deliveries of this channel's jobs start. After a consumer timeout, one of them hangs."""
        for lease in self._leases.list_open():
            if lease.is_on(self._leased):
                self._leases.settle(lease, "release")

    def _lose(self) -> None:
        self._resumer.lose(self._leased, watch_of(self.connection).silent_s)
        abandon(self.connection)
        self._release_dropped()

    def _release_dropped(self) -> None:
        """Dramatiq drops the messages that wait for their ETA, and so does the timer of an unknown actor."""
        for lease in self._list_leases():
            if (job := lease.job) and not job.is_queued:
                self._leases.settle(lease, "release")

    def __next__(self) -> Any:
        with self._watching():
            if self._earlier:
                self._share_prefetch()
            message = super().__next__()
        lease = getattr(message, "sybline_lease", None)
        if lease is not None and (job := lease.job) is not None:
            job.is_queued = message.options.get(field_of(DRAMATIQ.eta)) is None
        return message

    def _share_prefetch(self) -> None:
        self._earlier = [each for each in self._earlier if each.verdict is None and not each.is_on(self._leased)]
        if (slots := max(0, self._prefetch - len(self._earlier))) != self._slots:
            self._slots = slots
            self.channel.queue_declare(extensions.SLOTS_QUEUE, passive=True, arguments={"slots": slots})

    def _receive(self) -> Any:
        try:
            message = super()._receive()
        except StopIteration:  # The member has cancelled the consumer, because its queue was deleted.
            for each in self._leases.list_open():
                each.is_deleted |= each.is_on(self._leased)
            raise
        if message is None:
            return None
        if extensions.RECEIPT_HEADER not in (headers := self._delivery[1].headers or {}):
            return message
        headers[LINEAGE_HEADER], receipt = str(origin_of(headers)), headers.pop(extensions.RECEIPT_HEADER)
        if message.options.get(field_of(DRAMATIQ.eta)) is not None:  # dramatiq sends a copy, which has only these.
            message.options[LINEAGE_HEADER] = headers[LINEAGE_HEADER]
        if (lease := self._leases.receive(self._leased, receipt, partial(self._send_or_lose, message))) is None:
            return None
        message.sybline_lease, lease.job = lease, _Job(self.queue_name, self._leased, message)
        message.sybline_settle = partial(self._leases.settle, lease)
        if self._leases.cancellation_of(lease) is not None:
            self._leases.settle(lease, "ack")
            return None
        return message

    def _drop_cancelled(self) -> None:
        """Forget the delayed messages that were cancelled. Their ETA may be later than the cluster remembers that."""
        if isinstance(thread := threading.current_thread(), ConsumerThread):
            self._release_waiting(thread.delay_queue, is_cancelled, "ack")

    def _send_or_lose(self, message: Any, verdict: Verdict, error: str) -> None:
        try:
            self._send(message, verdict, error)
        except ConnectionClosed:  # The verdict is sent again on another connection.
            self._resumer.lose(self._leased, watch_of(self.connection).silent_s)

    def close(self) -> None:
        """Close the connection only once it has nothing left that another one must resume."""
        if isinstance(thread := threading.current_thread(), ConsumerThread) and thread.paused:
            self._release_waiting(thread.work_queue, self._is_of_queue)
        if not self._leased.is_lost and self.connection.is_open and not self._has_running():
            with self._watching(), Send():
                self.connection.process_data_events(0)  # This sends the last acks.
                self.channel.queue_declare(extensions.RESUME_QUEUE, passive=True)
            try:
                with Send():
                    super().close()
            finally:
                self._resumer.finish(self._leased)
                self._release_dropped()
        else:
            self._lose()

    def _release_paused(self, work_queue: Any) -> None:
        """Requeue the jobs that wait for a thread, once one of them is paused. Other queues may have all threads."""
        if self._leased.is_lost or not self.channel.is_open:
            return
        declare = partial(self.channel.queue_declare, passive=True)
        if tags := [each.message._tag for each in list(work_queue.queue) if self._is_of_channel(each.message)]:
            reply = declare(extensions.SLOTS_QUEUE, arguments={"slots": self._slots, "waiting": tags[:_TAGS_MAX]})
            if reply.method.message_count:
                tags = [each._tag for each in self._release_waiting(work_queue, self._is_of_channel)]
                self.known_tags.difference_update(tags)
                for batch in batched(tags, _TAGS_MAX, strict=False):
                    declare(extensions.RESUME_QUEUE, arguments={"release": list(batch)})
        self.connection.call_later(_PAUSE_POLL_S, partial(self._release_paused, work_queue))

    def _is_of_channel(self, message: Any) -> bool:
        """Return whether a message has one delivery, which is on this channel."""
        lease = getattr(message, "sybline_lease", None)
        return lease is not None and message.sybline_channel is self.channel and len(lease.carriers) == 1

    def _is_of_queue(self, message: Any) -> bool:
        lease = getattr(message, "sybline_lease", None)
        return bool(lease and (job := lease.job) and job.queue == self.queue_name)

    def _release_waiting(
        self, work_queue: Any, is_chosen: Callable[[Any], bool], verdict: Verdict = "release"
    ) -> list[Any]:
        """Leave some of the jobs that wait for a thread to other workers, and return their messages."""
        released = []
        with _sorting_work:
            for item in list(iter_queue(work_queue)):
                if is_chosen(item.message):
                    self._leases.settle(item.message.sybline_lease, verdict)
                    released.append(item.message)
                else:
                    work_queue.put(item)
                work_queue.task_done()
        return released

    def _has_running(self) -> bool:
        return any(
            each.is_on(self._leased) and (job := each.job) and job.is_queued for each in self._leases.list_open()
        )


class _Job:
    """What the worker does with a leased message."""

    def __init__(self, queue: str, channel: LeaseChannel, message: Any) -> None:
        self.queue, self.channel = queue, channel  # It has arrived on that.
        self.message = message
        self.is_queued = False  # It waits for a worker thread, or runs on one.
