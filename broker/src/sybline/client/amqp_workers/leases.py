"""The deliveries that a worker process has not settled, whichever connection has them now (ADR-0071)."""

import json
import math
import os
import socket
import threading
from collections import OrderedDict, deque
from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress
from itertools import islice
from time import monotonic
from typing import Any, Final, Literal

from sybline.amqp_codec.extensions import ERROR_QUEUE, RECEIPT_HEADER, RESUME_CAPABILITY, error_arguments
from sybline.jobs.cancelling import CancelNotice
from sybline.jobs.endings import flags_of
from sybline.jobs.orphans import CAUSE_HEADER

# "release" requeues a message that the worker has not started, without a failed attempt.
type Verdict = Literal["ack", "requeue", "reject", "release"]
type Settle = Callable[[Verdict, str], object]  # Sends the verdict of one delivery, with its error text.
# No frame confirms an ack, so a channel remembers this many, or twice as many as the worker has ever had unacked.
_RECENT_MIN: Final = 1_000
_CANCELLED_MAX: Final = 20_000
_UNCONFIRMED_PER_RECENT: Final = 10  # The worker remembers those of about this many lost channels.


def send_verdict(tag: int, error: str, declare: Callable[..., object], settle: Callable[[], object]) -> None:
    """Send the error text of a delivery, if it has one, and then call `settle` for its ack, nack or reject.

    Those frames have no field for a text, so it travels in the `arguments` of a passive `declare` on their channel.
    """
    if error:
        declare(ERROR_QUEUE, arguments=error_arguments(tag, error, *flags_of(error)))
    settle()


class Lease:
    """A message that the worker has received."""

    __slots__ = ("carriers", "error", "is_deleted", "job", "message", "receipt", "settled_at_s", "verdict", "was_sent")

    def __init__(self, receipt: str) -> None:
        self.receipt, self.message = receipt, _message_of(receipt)
        # Its deliveries. It has two if its lease has expired on an open connection, and none while it has no channel.
        self.carriers: list[tuple[LeaseChannel, Settle]] = []
        self.job: Any = None  # The framework's object, until it is settled.
        self.error = ""
        self.verdict: Verdict | None = None
        self.was_sent = False
        self.is_deleted = False  # Its queue has gone, so no other worker can get it.
        self.settled_at_s = 0.0

    def is_on(self, channel: "LeaseChannel | None") -> bool:
        """Return whether the member counts it among the unacked messages of this channel."""
        return any(each is channel for each, _ in self.carriers)


class LeaseChannel:
    """A channel whose deliveries have receipts."""

    def __init__(self, client_properties: Mapping[str, Any], descriptor: int) -> None:
        """The arguments describe its connection."""
        self.number = client_properties[RESUME_CAPABILITY]["connection"]
        self.is_lost = False
        self.recent: deque[Lease] = deque()  # The last that were settled on it.
        # A member requeues the messages of a closed socket at once. So this one stays open until they are taken over.
        self._socket = socket.socket(fileno=os.dup(descriptor))

    def close_socket(self) -> None:
        """End the connection, also if a child process has inherited it."""
        with self._socket, suppress(OSError):
            self._socket.shutdown(socket.SHUT_RDWR)


class WorkerLeases:
    """Routes each verdict to the channel that has its message, or keeps it until one does. It is thread-safe."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._open: dict[str, Lease] = {}  # By message. The prefetch bounds them.
        self._unconfirmed: OrderedDict[str, Lease] = OrderedDict()  # Their verdicts may have been lost.
        self._recent_max = _RECENT_MIN
        self._cancelled: dict[str, CancelNotice] = {}  # By the start of a receipt. A notice may precede its message.
        self._late_acks: dict[str, None] = {}  # Those of them that are acked, until `take_late_acks` returns them.
        self.settled_at_s = -math.inf  # The time of the last verdict.

    def list_open(self) -> list[Lease]:
        with self._lock:
            return list(self._open.values())

    def note_cancelled(self, body: bytes | str) -> list[Lease]:
        """Take the body of a basic.return from CANCELS_QUEUE, and return the open leases that it names."""
        fields = json.loads(body)
        named = dict.fromkeys(fields["messages"], CancelNotice(fields["by"], fields["terminate"]))
        with self._lock:
            self._cancelled |= named
            for each in list(islice(self._cancelled, max(0, len(self._cancelled) - _CANCELLED_MAX))):
                del self._cancelled[each]
            return [each for message, each in self._open.items() if message.rpartition("-")[0] in named]

    def cancellation_of(self, lease: Lease) -> CancelNotice | None:
        """Return the notice of a job that was cancelled since its delivery. Check it right before the job starts."""
        return self._cancelled.get(lease.message.rpartition("-")[0]) if self._cancelled else None

    def end_orphan(self, headers: Mapping[str, Any] | None, store_failure: Callable[[], bool]) -> bool:
        """Return whether an orphan has a result now. This worker stores no failure if it has run the job itself."""
        if (headers or {}).get(CAUSE_HEADER):  # It was cancelled, or a worker of 0.11.0 could store no result.
            return store_failure()
        message = _message_of((headers or {}).get(RECEIPT_HEADER, ""))
        with self._lock:
            own = self._open.get(message) or self._unconfirmed.get(message)
        return store_failure() if own is None or own.verdict in ("release", "requeue") else own.verdict is not None

    def receive(self, channel: LeaseChannel, receipt: str, settle: Settle, *, is_resumed: bool = False) -> Lease | None:
        """Note a delivery, and return its lease if its job is to start. One that `is_resumed` starts none."""
        message = _message_of(receipt)
        with self._lock:
            if channel.is_lost:  # Its successor releases the message.
                return None
            if (lease := self._open.get(message)) is not None:
                lease.receipt = receipt
                lease.carriers.append((channel, settle))
                return None
            lease = self._unconfirmed.pop(message, None)
            self._late_acks.pop(message, None)
            # After a requeue, or a reject and a redrive, a new delivery is meant to run again.
            if lease is not None and (lease.verdict == "ack" or (is_resumed and lease.receipt == receipt)):
                lease.receipt, lease.was_sent = receipt, True
                self._remember(channel, lease)
            elif not is_resumed:
                lease = self._open[message] = Lease(receipt)
                lease.carriers.append((channel, settle))
                self._recent_max = max(self._recent_max, 2 * len(self._open))
                return lease
            else:
                lease = Lease(receipt)
        settle(lease.verdict or "release", lease.error)
        return None

    def settle(self, lease: Lease, verdict: Verdict, error: str = "") -> None:
        """Send a verdict now, or when its message is delivered again. Only the first one counts."""
        with self._lock:
            if lease.verdict is not None:
                return
            carriers, lease.carriers, lease.job = lease.carriers, [], None
            lease.verdict, lease.was_sent, lease.error = verdict, bool(carriers), error or lease.error
            self.settled_at_s = lease.settled_at_s = monotonic()
            del self._open[lease.message]
            if carriers:
                self._remember(carriers[-1][0], lease)
            else:
                self._keep_unconfirmed((lease,))
        for _, send in carriers:
            send(verdict, lease.error)

    def lose(self, channel: LeaseChannel) -> bool:
        """Note that a channel delivers and settles nothing any more. Return False if that was known."""
        with self._lock:
            if channel.is_lost:
                return False
            channel.is_lost = True
            for lease in self._open.values():
                lease.carriers = [each for each in lease.carriers if each[0] is not channel]
            self._keep_unconfirmed(channel.recent)
            channel.recent.clear()
            return True

    def list_stranded(self) -> set[str]:
        """Return the messages that have no channel, and whose verdict no member has got."""
        with self._lock:
            running = [each for each in self._open.values() if not each.carriers]
            ended = [each for each in self._unconfirmed.values() if not each.was_sent and each.verdict != "release"]
            return {each.message for each in running + ended if not (each.is_deleted or self.cancellation_of(each))}

    def take_late_acks(self, most: int) -> list[str]:
        """Return acked messages whose leases may have been lost, each once. They may have become dead letters."""
        with self._lock:
            taken = list(islice(self._late_acks, most))
            for message in taken:
                del self._late_acks[message]
            return taken

    def expects_late_acks(self) -> bool:
        """Return whether there are such messages, or jobs without a channel that may still succeed."""
        with self._lock:
            return bool(self._late_acks) or any(not (each.carriers or each.is_deleted) for each in self._open.values())

    def _remember(self, channel: LeaseChannel, lease: Lease) -> None:
        channel.recent.append(lease)
        if len(channel.recent) > self._recent_max:
            channel.recent.popleft()

    def _keep_unconfirmed(self, leases: Iterable[Lease]) -> None:
        for lease in leases:  # Another channel may have a later run of the same message.
            if self._unconfirmed.get(lease.message, lease).settled_at_s <= lease.settled_at_s:
                self._unconfirmed[lease.message] = lease
                if lease.verdict == "ack":
                    self._late_acks[lease.message] = None
        while len(self._unconfirmed) > _UNCONFIRMED_PER_RECENT * self._recent_max:
            self._late_acks.pop(self._unconfirmed.popitem(last=False)[0], None)


def _message_of(receipt: str) -> str:
    return receipt.partition(":")[0]
