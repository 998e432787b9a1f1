"""The synchronous client, for Django, Flask and scripts: `sybline.connect(…).blocking()`.

An event loop in a background thread does the work. All threads and greenlets of a program may share one broker;
concurrent publishes are batched.
"""

import atexit
import inspect
import warnings
from collections import Counter
from collections.abc import Callable, Coroutine, Iterable, Iterator
from contextlib import suppress
from functools import partial, wraps
from typing import Any, Concatenate, Final, Unpack
from weakref import finalize

from sybline.client import forks
from sybline.client.base_broker import BaseBroker
from sybline.client.consuming.blocking_consumer import BlockingConsumer, BlockingMessage
from sybline.client.consuming.stream_cursor import StreamStart
from sybline.client.errors import BrokerError, ClosedError
from sybline.client.headers import NO_HEADERS, Headers
from sybline.client.job_views.filters import JobFilter
from sybline.client.job_views.methods import begin_listing
from sybline.client.job_views.values import StoredJob
from sybline.client.loop_thread import LoopThread
from sybline.client.publishing.frame import MESSAGE_COST, Skipped
from sybline.client.publishing.payload import Body, to_batch, to_bytes
from sybline.client.publishing.publish_options import Duration, PublishKeywords, PublishOptions, read_options
from sybline.client.publishing.publisher import BUFFERED_BYTES_MAX, Publisher

__all__ = ["BlockingBroker", "BlockingConsumer", "BlockingMessage", "BlockingPublisher", "LoopThread"]

HANDED_BYTES_MAX: Final = 1024 * 1024  # bytes that `send` passes to the loop's thread between backpressure checks


class BlockingPublisher:
    """A publisher for a `with` block. Leaving the block waits for all confirms, or raises the first error."""

    def __init__(self, loop: LoopThread, publisher: Publisher, broker: "BlockingBroker") -> None:
        self._loop = loop
        self._publisher = publisher
        self._broker = broker  # keeps the broker from being collected, which would close it
        self._handed_bytes = 0  # since the last backpressure check

    @property
    def skipped(self) -> Counter[str]:
        """The number of confirmed messages that a queue did not store because it was full, by queue name."""
        return self._publisher.skipped.copy()

    @property
    def duplicates(self) -> Counter[str]:
        """The number of messages from `send` that a queue dropped because their unique key was taken, by queue name."""
        return self._publisher.duplicates.copy()

    def send(self, key: str, body: Body, headers: Headers = NO_HEADERS, **options: Unpack[PublishKeywords]) -> None:
        """Publish a message without waiting for its confirm. This blocks only while the buffer is full.

        If the message fails later, `flush` or `close` raises the error.

        Args:
            key: The routing key.
            body: At most the cluster's `limits.body_bytes_max`.
            headers: A mapping of names to strings or bytes.
            options: Exchange, delay, TTL and so on; see `PublishKeywords`.
        """
        if self._publisher.is_closed:
            raise ClosedError("the publisher is closed")
        chosen = read_options(options) if options else None
        if type(body) is not bytes:
            body = to_bytes(body)  # here, because the program may change its buffer before the loop reads it
        if self._handed_bytes >= HANDED_BYTES_MAX or self._publisher._bytes >= BUFFERED_BYTES_MAX:
            self._loop.run(self._publisher.wait_for_room)
            self._handed_bytes = 0
        self._handed_bytes += len(body) + MESSAGE_COST
        headers = dict(headers) if headers else NO_HEADERS  # likewise
        self._loop.call(partial(_put_or_record_error, self._publisher, key, body, headers, chosen))

    def flush(self, *, timeout: float | None = None) -> None:
        """Wait until all messages sent so far are confirmed. Raise the first publish error since the last flush.

        Args:
            timeout: Seconds to wait. Default: until each message is confirmed or has reached the broker's timeout.
        """
        self._loop.run(self._publisher.flush, timeout=timeout)

    def close(self) -> None:
        """Stop accepting messages, flush, and end the RPC."""
        if not self._loop.is_inherited:
            self._loop.run(self._publisher.close)

    def __enter__(self) -> "BlockingPublisher":
        return self

    def __exit__(self, *_: object) -> None:
        self.close()


def _put_or_record_error(
    publisher: Publisher, key: str, body: bytes, headers: Headers, options: PublishOptions | None
) -> None:
    try:
        publisher.put(key, body, headers, options)
    except (BrokerError, TypeError) as error:
        publisher.keep_error(error)


class _ProcessRuntime:
    """The event loop thread and the asyncio broker behind a `BlockingBroker`. Each forked process gets its own."""

    def __init__(self, broker: BaseBroker) -> None:
        self.broker = broker
        self.loop = LoopThread()
        self._is_abandoned = False
        _runtimes.add(self)

    def close(self) -> None:
        if self.loop.has_stopped:
            return
        try:
            self.loop.run(self.broker.close)
        finally:
            self.loop.stop()
            _runtimes.discard(self)

    def abandon(self) -> None:
        """Close in the background after the broker was garbage-collected. Any thread may call this."""
        if not (self.loop.is_inherited or self.loop.has_stopped):
            self._is_abandoned = True
            self.loop.start(self.broker._resources.close_abandoned, self._on_closed)
            warnings.warn(f"unclosed Sybline broker {self.broker._describe()}", ResourceWarning, stacklevel=3)

    def _on_closed(self, _: object) -> None:
        self.loop.stop_soon()
        _runtimes.discard(self)

    def flush(self) -> None:
        """Wait until buffered messages and acks are stored."""
        with suppress(ClosedError):  # it is the parent's, or has just closed
            self.loop.run(self.broker._resources.flush)
            if self._is_abandoned:
                self.loop.join()


_runtimes: set[_ProcessRuntime] = set()


@atexit.register
def _flush_all() -> None:
    """Flush all brokers at exit, for scripts that do not call `close`.

    They stay open for the program's own exit hooks.
    """
    for runtime in list(_runtimes):
        runtime.flush()


def _make_blocking[**P, T](
    method: Callable[Concatenate[BaseBroker, P], Coroutine[Any, Any, T]],
) -> Callable[Concatenate["BlockingBroker", P], T]:
    """Return the blocking form of an asyncio method, with the same signature and docstring."""

    @wraps(method)
    def call(self: "BlockingBroker", /, *values: P.args, **options: P.kwargs) -> T:
        result: T = self._loop.run(getattr(self._async_broker, method.__name__), *values, **options)
        return result

    # From Python 3.13 on, `Mock(spec=…)` follows `__wrapped__`, and would return coroutines.
    del vars(call)["__wrapped__"]
    vars(call)["__signature__"] = inspect.signature(method)  # noqa: TID251 - our own annotations, which `help` shows
    return call


class BlockingBroker:
    """A synchronous connection to a cluster, with automatic failover. Use it in a `with` block, or call `close`.

    Its methods are those of `Broker`, which documents their parameters. After a fork, the child process reconnects
    automatically.
    """

    def __init__(self, broker: BaseBroker) -> None:
        self._broker = broker
        self._process = forks.detect_fork()
        self._runtimes: dict[int, _ProcessRuntime] = {}  # by process id
        self._is_closed = False
        self._start_runtime(broker)

    def _start_runtime(self, broker: BaseBroker) -> _ProcessRuntime:
        runtime = _ProcessRuntime(broker)
        winner = self._runtimes.setdefault(forks.process, runtime)  # no lock: it might be held at a fork
        if winner is runtime:
            finalize(self, runtime.abandon).atexit = False
        else:
            runtime.close()
        return winner

    @property
    def _runtime(self) -> _ProcessRuntime:
        runtime = self._runtimes.get(forks.detect_fork())
        if runtime is None and self._is_closed:
            raise ClosedError
        return runtime or self._start_runtime(self._broker._copy())

    @property
    def _loop(self) -> LoopThread:
        return self._runtime.loop

    @property
    def _async_broker(self) -> BaseBroker:
        return self._runtime.broker

    def __repr__(self) -> str:
        is_connected = forks.detect_fork() in self._runtimes and self.is_connected
        state = "closed" if self._is_closed else "connected" if is_connected else "disconnected"
        return f"<BlockingBroker {self._broker._describe()} {state}>"

    @property
    def is_connected(self) -> bool:
        """Whether the latest call reached a member that knows a leader. Non-blocking, so it suits health probes."""
        if self._is_closed:
            return False
        if forks.detect_fork() not in self._runtimes:
            # A child that gets no traffic until it is ready would otherwise never connect. Failures are logged.
            self._loop.start(self._async_broker.ping, lambda _: None)
        return self._async_broker.is_connected

    def open(self, *, timeout: float | None = None) -> "BlockingBroker":
        """Log in and return this broker, as `with` does. If the login fails, the broker is closed."""
        try:
            self._loop.run(self._async_broker.open, timeout=timeout)
        except BrokerError, KeyboardInterrupt:
            self._is_closed = True
            self._loop.stop()
            _runtimes.discard(self._runtime)
            raise
        return self

    def publish(
        self,
        key: str,
        body: Body,
        headers: Headers = NO_HEADERS,
        *,
        timeout: float | None = None,
        idempotency_key: str | None = None,
        **options: Unpack[PublishKeywords],
    ) -> Skipped | None:
        """Publish a message and wait until a majority of members has fsynced it. See `Broker.publish`."""
        runtime = self._runtime
        return runtime.loop.run(
            runtime.broker.publish, key, body, headers, timeout=timeout, idempotency_key=idempotency_key, **options
        )

    def publish_many(
        self,
        key: str,
        bodies: Iterable[Body],
        headers: Headers = NO_HEADERS,
        *,
        timeout: float | None = None,
        **options: Unpack[PublishKeywords],
    ) -> dict[int, Skipped] | None:
        """Publish a batch and wait until a majority of members has fsynced it. See `Broker.publish_many`."""
        return self._loop.run(
            self._async_broker.publish_many, key, to_batch(bodies), headers, timeout=timeout, **options
        )

    def request(
        self,
        key: str,
        body: Body,
        headers: Headers = NO_HEADERS,
        *,
        timeout: float | None = None,
        exchange: str = "",
        priority: int = 0,
        group: str = "",
    ) -> BlockingMessage:
        """Publish a request and return its reply, or raise as `Broker.request` does."""
        reply = self._loop.run(
            self._async_broker.request,
            key,
            body,
            headers,
            timeout=timeout,
            exchange=exchange,
            priority=priority,
            group=group,
        )
        return BlockingMessage(self._loop, reply, None)

    def publisher(self) -> BlockingPublisher:
        """Return a publisher that does not wait for each confirm: `with broker.publisher() as orders`."""
        return BlockingPublisher(self._loop, self._async_broker.publisher(), self)

    def consume(  # noqa: PLR0913 - a public function lists its parameters
        self,
        queue: str,
        *,
        prefetch: int | None = None,
        prefetch_bytes: int = 0,
        priority: int = 0,
        consumer_timeout: Duration | None = None,
        start: StreamStart | None = None,
        reader: str = "",
        filters: str | Iterable[str] = (),
        match_unfiltered: bool = False,
        send_exceptions: bool = True,
        client_name: str = "",
    ) -> BlockingConsumer:
        """Return a consumer of a queue. See `Broker.consume`."""
        consumer = self._async_broker.consume(
            queue,
            prefetch=prefetch,
            prefetch_bytes=prefetch_bytes,
            priority=priority,
            consumer_timeout=consumer_timeout,
            start=start,
            reader=reader,
            filters=filters,
            match_unfiltered=match_unfiltered,
            send_exceptions=send_exceptions,
            client_name=client_name,
        )
        return BlockingConsumer(self._loop, consumer, self)

    def jobs(
        self,
        /,
        queue: str,
        *,
        newest_first: bool = False,
        timeout: float | None = None,
        **conditions: Unpack[JobFilter],
    ) -> Iterator[StoredJob]:
        """Iterate over the matching messages of a queue; see `Broker.jobs`."""
        scan = begin_listing(queue, newest_first, conditions)
        while not scan.is_over:
            yield from self._loop.run(self._async_broker._read_jobs, scan, timeout)

    ping = _make_blocking(BaseBroker.ping)
    create_queue = _make_blocking(BaseBroker.create_queue)
    update_queue = _make_blocking(BaseBroker.update_queue)
    update_group = _make_blocking(BaseBroker.update_group)
    group_overrides = _make_blocking(BaseBroker.group_overrides)
    queue_defaults = _make_blocking(BaseBroker.queue_defaults)
    delete_queue = _make_blocking(BaseBroker.delete_queue)
    purge = _make_blocking(BaseBroker.purge)
    cancel = _make_blocking(BaseBroker.cancel)
    free_key = _make_blocking(BaseBroker.free_key)
    run_now = _make_blocking(BaseBroker.run_now)
    count_jobs = _make_blocking(BaseBroker.count_jobs)
    count_jobs_by = _make_blocking(BaseBroker.count_jobs_by)
    redrive_jobs = _make_blocking(BaseBroker.redrive_jobs)
    delete_jobs = _make_blocking(BaseBroker.delete_jobs)
    cancel_jobs = _make_blocking(BaseBroker.cancel_jobs)
    job_info = _make_blocking(BaseBroker.job_info)
    job_history = _make_blocking(BaseBroker.job_history)
    store_result = _make_blocking(BaseBroker.store_result)
    get_result = _make_blocking(BaseBroker.get_result)
    wait_for_result = _make_blocking(BaseBroker.wait_for_result)
    forget_result = _make_blocking(BaseBroker.forget_result)
    queue_info = _make_blocking(BaseBroker.queue_info)
    create_exchange = _make_blocking(BaseBroker.create_exchange)
    delete_exchange = _make_blocking(BaseBroker.delete_exchange)
    exchange_info = _make_blocking(BaseBroker.exchange_info)
    bindings = _make_blocking(BaseBroker.bindings)
    bind = _make_blocking(BaseBroker.bind)
    unbind = _make_blocking(BaseBroker.unbind)
    bind_exchange = _make_blocking(BaseBroker.bind_exchange)
    unbind_exchange = _make_blocking(BaseBroker.unbind_exchange)

    def close(self) -> None:
        """Flush buffered messages, stop all consumers, log out, and close the connection.

        In a forked child, the parent's connection stays open.
        """
        self._is_closed = True
        runtime = self._runtimes.get(forks.detect_fork())
        if runtime is not None:
            runtime.close()

    def __enter__(self) -> "BlockingBroker":
        return self.open()

    def __exit__(self, *_: object) -> None:
        self.close()
