"""Writes the leased messages of a connection's consumers, round-robin, and only as fast as the client reads."""

from collections import OrderedDict
from collections.abc import Awaitable, Callable

from sybline.amqp.consumer import AmqpConsumer
from sybline.amqp.context import Client
from sybline.service.amqp_model.errors import FAILURES
from sybline.util.tasks import Wakeup

SendSlice = Callable[[AmqpConsumer], Awaitable[None]]


class Sender:
    """Sends for all consumers of a connection from one task, which starts with the first delivery."""

    def __init__(self, client: Client) -> None:
        self._client = client
        self._ready: OrderedDict[AmqpConsumer, SendSlice] = OrderedDict()
        self._wakeup: Wakeup | None = None

    def schedule_send(self, owner: AmqpConsumer, send_slice: SendSlice) -> None:
        """Call `send_slice` once, when it is this consumer's turn and the socket has room."""
        self._ready[owner] = send_slice
        if self._wakeup is None:
            self._wakeup = Wakeup()
            self._client.spawn(self._run(self._wakeup))
        else:
            self._wakeup.wake()

    def close(self) -> None:
        """Drop the consumers that are waiting to send."""
        self._ready.clear()

    async def _run(self, wakeup: Wakeup) -> None:
        ready, wire = self._ready, self._client.wire
        try:
            while wire.is_open:
                if not ready:
                    await wakeup.wait()
                elif not wire.writable.is_set():
                    await wire.writable.wait()
                else:
                    owner, send_slice = ready.popitem(last=False)
                    await send_slice(owner)
        except FAILURES as failure:
            self._client.fail(failure)
