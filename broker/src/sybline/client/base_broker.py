"""The asyncio implementation of the client, on which both `Broker` and `BlockingBroker` are built."""

import asyncio
import warnings
from collections.abc import Generator, Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import partial
from types import TracebackType
from typing import Any, Literal, NoReturn, Self, Unpack
from weakref import finalize

from sybline.client.connections.access import Access
from sybline.client.connections.connection import DEFAULT_TIMEOUT_S, Connection
from sybline.client.connections.members import OpenChannel
from sybline.client.connections.status import log
from sybline.client.connections.timeouts import check_timeout, effective_timeout_s
from sybline.client.connections.url import format_path
from sybline.client.consuming.consumer import Consumer, check_prefetch, check_priority, read_consumer_timeout_ms
from sybline.client.consuming.message import Message
from sybline.client.consuming.stream_cursor import StreamCursor, StreamStart
from sybline.client.consuming.subscription import ConsumerOptions, Subscription
from sybline.client.declarations import build_declaration
from sybline.client.errors import BrokerError
from sybline.client.exchanges import ExchangeMethods
from sybline.client.headers import NO_HEADERS, Headers
from sybline.client.job_views.filters import build_run_now_filter
from sybline.client.job_views.methods import JobMethods
from sybline.client.job_views.scans import Scan
from sybline.client.listing import list_all
from sybline.client.publishing.frame import Skipped
from sybline.client.publishing.idempotent_publish import publish_idempotently
from sybline.client.publishing.payload import Body
from sybline.client.publishing.publish_options import DEFAULT_OPTIONS, Duration, PublishKeywords, read_options
from sybline.client.publishing.publisher import Publisher
from sybline.client.queue_info import QueueInfo
from sybline.client.resources import Resources
from sybline.client.results import ResultMethods
from sybline.queue_options import QueueKeywords, QueueOptions
from sybline.v1 import accounts_pb2, admin_pb2, mq_pb2, queues_pb2


class BaseBroker(ExchangeMethods, JobMethods, ResultMethods):
    """All methods of `Broker` except `blocking`, so that the blocking client can build on it."""

    def __init__(
        self, access: Access, *, timeout: float = DEFAULT_TIMEOUT_S, open_channel: OpenChannel | None = None
    ) -> None:
        self._access = access
        self._timeout = check_timeout(timeout)
        self._open_channel = open_channel
        self._connection = Connection(access, open_channel=open_channel, is_monitored=True, checks_cluster=True)
        self._resources = Resources(self._connection, timeout)
        self._publisher = self._resources.publisher
        finalize(self, _close_unreferenced_broker, self._resources, self._describe()).atexit = False

    def _describe(self) -> str:
        return f"{self._access.user}@{','.join(self._access.addresses)}{format_path(self._access.vhost)}"

    def __repr__(self) -> str:
        state = "closed" if self._connection.is_closed else "connected" if self.is_connected else "disconnected"
        return f"<Broker {self._describe()} {state}>"

    def _copy(self) -> Self:
        """Return a new broker for the same cluster and user."""
        return type(self)(self._access, timeout=self._timeout, open_channel=self._open_channel)

    @property
    def is_connected(self) -> bool:
        """Whether the latest call reached a member that knows a leader. This does no I/O, so it suits health probes."""
        connection = self._connection
        is_usable = not (connection.is_closed or connection.is_login_rejected or connection.is_inherited)
        return is_usable and connection.status.is_connected

    async def open(self, *, timeout: float | None = None) -> Self:
        """Log in and return this broker, as `await broker` does. If the login fails, the broker is closed.

        Args:
            timeout: Seconds for the whole call.

        Raises:
            AuthenticationError: the user name or the password is wrong.
            BrokerError: with the reason `VHOST_NOT_FOUND` if the virtual host does not exist or the user has no role in
                it, or `MEMBERS_TOO_OLD` if the members must be upgraded before this client can use them.
        """
        try:
            await self._connection.session(self._timeout_s(timeout))
        except BrokerError, asyncio.CancelledError:
            await self.close()
            raise
        return self

    async def ping(self, *, timeout: float | None = None) -> None:
        """Check that the cluster is available, by making a call that needs a leader.

        Args:
            timeout: Seconds for the whole call.
        """
        await self._call("Accounts.WhoAmI", accounts_pb2.WhoAmIRequest(), timeout)

    async def publish(
        self,
        key: str,
        body: Body,
        headers: Headers = NO_HEADERS,
        *,
        timeout: float | None = None,
        idempotency_key: str | None = None,
        **options: Unpack[PublishKeywords],
    ) -> Skipped | None:
        """Publish a message and wait until a majority of members has fsynced it. Concurrent publishes are batched.

        Args:
            key: The routing key.
            body: At most the cluster's `limits.body_bytes_max`.
            headers: Strings or bytes by name, which consumers get with the body.
            timeout: Seconds for the whole call.
            idempotency_key: The same user's publishes with this key are stored once within five minutes, so the call
                may be retried after any error. Such a message is not batched. A retry must have the same body,
                headers and options. It needs the permission `SubmitMessage`; with headers, options or an empty body,
                it needs `SubmitBatchedMessages` instead.
            options: Exchange, delay, TTL and so on; see `PublishKeywords`.

        Returns:
            None, or a `Skipped` with the queues that were full, or for which the message was a duplicate.

        Raises:
            ValueError: an option is out of range.
            PublishError: the message was rejected, for instance because no queue has this routing key.
            UnavailableError: no member confirmed it in time. `outcome_unknown` says whether it may be stored.
        """
        chosen = read_options(options) if options else None
        if idempotency_key is None:
            return await self._publisher.publish_checked(key, body, headers, chosen, timeout)
        chosen, timeout_s = chosen or DEFAULT_OPTIONS, self._timeout_s(timeout)
        return await publish_idempotently(
            self._connection, key, body, headers, chosen, idempotency_key=idempotency_key, timeout_s=timeout_s
        )

    async def publish_many(
        self,
        key: str,
        bodies: Iterable[Body],
        headers: Headers = NO_HEADERS,
        *,
        timeout: float | None = None,
        **options: Unpack[PublishKeywords],
    ) -> dict[int, Skipped] | None:
        """Publish a batch of messages, and wait until a majority of members has fsynced all of them.

        Args:
            key: The routing key.
            bodies: The messages, in order.
            headers: The headers of each message.
            timeout: Seconds for the whole call.
            options: The options of each message; see `PublishKeywords`.

        Returns:
            None, or a `Skipped` for each message that some queue did not store, by the index of the message.

        Raises:
            BatchPublishError: some were not confirmed. `errors` has the error of each, by its index.
        """
        return await self._publisher.publish_many(key, bodies, headers, timeout=timeout, **options)

    async def request(
        self,
        key: str,
        body: Body,
        headers: Headers = NO_HEADERS,
        *,
        timeout: float | None = None,
        exchange: str = "",
        priority: int = 0,
        group: str = "",
    ) -> Message:
        """Publish a request, and return the first reply that a consumer sends with `message.reply`.

        The reply is acked already. The first request creates this broker's reply queue, and `close` removes it.

        Args:
            key: The routing key.
            body: The body of the request.
            headers: Its headers.
            timeout: Seconds for the whole call. The request expires if no consumer gets it in this time.
            exchange: The exchange that routes the request.
            priority: The priority of the request.
            group: The ordering group of the request.

        Raises:
            RequestTimeoutError: no reply came in time. It is also a `TimeoutError`.
            PublishError: the request was rejected, for instance because no queue has this routing key.
        """
        options = read_options({"exchange": exchange, "priority": priority, "group": group}) or DEFAULT_OPTIONS
        timeout_s = effective_timeout_s(timeout, self._timeout)
        return await self._resources.requester.request(key, body, headers, options, timeout_s)

    def publisher(self) -> "SendingPublisher":
        """Return a publisher that does not wait for each confirm: `async with broker.publisher() as orders`."""
        publisher = SendingPublisher(self)
        self._resources.publishers.add(publisher)
        return publisher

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
    ) -> Consumer:
        """Return a consumer of a queue. Several consumers of one queue share its messages.

        Args:
            queue: The name of the queue.
            prefetch: Maximum number of unacked messages. By default it adapts to about 50 ms of work, or to the number
                of messages that the program processes concurrently, up to 100.
            prefetch_bytes: Delivery pauses while the unacked messages total this many bytes. 0 means no limit.
            priority: This consumer gets messages only while those with a higher priority are at their prefetch limit.
            consumer_timeout: Seconds for which this consumer may hold a message. Default: the queue's consumer timeout,
                or else an hour.
            start: Where to begin in a stream: `"first"`, `"last"`, `"next"` (the default), an offset, a datetime, or an
                age such as `"1h"`. Every consumer of a stream gets every message.
            reader: A name under which the cluster stores the progress in a stream. If it has a stored offset, `start`
                is ignored. This consumer replaces any running consumer with that name.
            filters: Only the messages of a stream whose header `x-stream-filter-value` has one of these values.
            match_unfiltered: With `filters`, also the messages without that header.
            client_name: The name of this worker, which the console shows beside its running jobs. It is cut to 200
                characters.
            send_exceptions: If a handler or a `with message:` block raises, store the exception with its last frames as
                the error of the message. Everyone who may peek at the queue can read it.
        """
        if prefetch is not None:
            check_prefetch(prefetch, least=1)
        if prefetch_bytes < 0:
            raise ValueError(f"prefetch_bytes must be 0 or more, not {prefetch_bytes}")
        check_priority(priority)
        if not isinstance(client_name, str):
            raise TypeError(f"client_name must be a string, not {type(client_name).__name__}")
        options = ConsumerOptions(priority, read_consumer_timeout_ms(consumer_timeout), send_exceptions, client_name)
        cursor = StreamCursor(start, reader, filters, match_unfiltered=match_unfiltered)
        subscription = Subscription(
            self._connection, self._publisher, queue, prefetch, prefetch_bytes, self._timeout, options, cursor
        )
        self._resources.subscriptions.add(subscription)
        return Consumer(subscription, self)

    async def create_queue(
        self,
        name: str,
        *,
        key: str = "",
        dead_letters: bool = False,
        queue_type: str = "",
        arguments: Mapping[str, Any] | None = None,
        defaults: Mapping[str, int] | None = None,
        timeout: float | None = None,
        **options: Unpack[QueueKeywords],
    ) -> None:
        """Create a queue. It is not an error if the queue exists with the options that you specify.

        A limit that you leave out has the cluster's default: the settings `queues.max_messages`, `queues.max_bytes`
        and `queues.max_attempts`. With `dead_letters`, `max_attempts` is 1 if the cluster has no default for it. An
        option in milliseconds also takes a timedelta, or a text such as `"30s"`.

        Args:
            name: The name of the queue.
            key: The routing key to bind. Default: the name.
            dead_letters: Create the dead-letter queue `NAME-dlq` now, and keep expired and dropped messages there too.
                Otherwise a lasting queue without `queue_type` gets it for the first message that fails for good.
            queue_type: `classic` or `quorum`, for a queue with RabbitMQ's defaults instead, as AMQP declares it.
                `stream` for one that keeps its messages after they are read.
            arguments: RabbitMQ's arguments, such as `{"x-max-length": 10}`. They require `queue_type`.
            defaults: Limits in place of the cluster's defaults, such as `{"max_messages": 500}`. A policy may raise
                them, and they are not compared with those of an existing queue.
            timeout: Seconds for the whole call.

        Keyword Args:
            max_messages (int): Maximum queue length, including scheduled messages, and by default unacked ones.
            max_bytes (int): Maximum total size of the message bodies. 0 means no limit.
            max_attempts (int): Failed attempts until a message is dead-lettered. 0 means no limit.
            overflow (str): What a full queue does: `reject` the publish (the default), `skip` this queue only, or
                `drop_oldest`. Exclusive and auto-delete queues skip by default, and cannot reject.
            limits_exclude_unacked (bool): Do not count unacked messages toward `max_messages` and `max_bytes`.
            message_ttl_ms (int): Time from when a message is first ready until it expires.
            max_priority (int): The highest priority level, at most 255. It cannot change later.
            retry_delay_ms (int): Backoff after the first failed attempt. A nack's own delay overrides it.
            retry_delay_max_ms (int): The longest backoff. Default: one hour.
            retry_factor (int): Multiplies the backoff after each further failed attempt. Default: 2.
            retry_jitter_percent (int): Each backoff is longer by up to this many percent. Default: 20.
            dead_letter_exchange (str): The exchange that receives dead letters, in place of `dead_letters`.
            dead_letter_routing_key (str): The routing key of dead letters. Default: they keep theirs.
            empty_dead_letter_routing_key (bool): Give dead letters the empty routing key.
            drop_unroutable_dead_letters (bool): Drop dead letters that reach no queue, instead of parking them.
            single_active_consumer (bool): Deliver only to the oldest consumer, until it ends.
            exclusive (bool): Allow one consumer, of this user, and delete the queue when it ends.
            auto_delete (bool): Delete the queue when its last consumer ends.
            expires_ms (int): Delete the queue after this long without a consumer, fetch or declaration.
            retention_ms (int): Streams only: delete the messages that are older than this.
            retention_bytes (int): Streams only: keep this many bytes of the newest bodies, and delete older messages.
            paused (bool): Deliver no messages. Publishes and acks go on.
            rate_limit (int | str): The most deliveries per period to all consumers together, such as `"100/m"`.
            rate_period_ms (int): The period of a `rate_limit` that is a number. Default: one second.
            rate_burst (int): The most deliveries at once. Default: one second's worth, and at least 2.
            max_unacked (int): The most messages that all consumers together hold.
            group_max_unacked (int): The most unacked messages per group. Groups are served round-robin.
            consumer_timeout_ms (int): How long a consumer may hold a message. Default: an hour, or a day over AMQP.
            unique_until (str): Drop a publish while a message with its `unique_key` awaits its first `delivery`, or
                its `ack`.
            job_figures (str): Count outcomes and times by job name: `always`, `never`, or `auto` with job defaults.
            job_history_ms (int | timedelta | str): Keep a record of each finished run for this long, such as `"7d"`.
            unique_for_ms (int): Drop a publish for this long after a message with its `unique_key` was stored.
            group_rate_limit (int | str): Like `rate_limit`, for each group. Groups are served round-robin.
            group_rate_period_ms (int): Like `rate_period_ms`, for each group.
            group_rate_burst (int): Like `rate_burst`, for each group.

        Raises:
            ValueError: an option is out of range.
            BrokerError: with the reason `QUEUE_EXISTS` if the queue exists with other options, or `INVALID_ARGUMENT`
                if options conflict.
        """
        requested, unset = QueueOptions.read(options), QueueOptions.read(defaults or {})
        if unset.non_limit_options():
            raise ValueError(f"defaults may contain only queue limits, not {', '.join(unset.non_limit_options())}")
        ends_s = asyncio.get_running_loop().time() + self._timeout_s(timeout)
        implies_one_attempt = (
            dead_letters
            and not (queue_type or arguments)
            and requested.with_defaults(unset).max_attempts is None
            and not (await self.queue_defaults(timeout=timeout)).max_attempts
        )
        request = build_declaration(
            name,
            [key or name],
            requested,
            dead_letters=dead_letters,
            queue_type=queue_type,
            arguments=arguments,
            defaults=replace(unset, max_attempts=1) if implies_one_attempt else unset,
        )
        left_s = max(0.0, ends_s - asyncio.get_running_loop().time())
        queue = (await self._call_and_log_warnings("Queues.DefineQueue", request, left_s)).queue
        if implies_one_attempt and queue.options.max_attempts == 1:
            log.warning("queue %s: the first failed attempt dead-letters a message; set max_attempts to choose", name)

    async def update_queue(self, name: str, *, timeout: float | None = None, **options: Unpack[QueueKeywords]) -> None:
        """Change options of a queue, and keep the others. Its messages are kept, even above a new limit.

        Redeclaring the queue with its original options still succeeds afterwards.

        Args:
            name: The name of the queue.
            timeout: Seconds for the whole call.
            **options: As in `create_queue`. `max_priority`, `exclusive` and `auto_delete` cannot change.

        Raises:
            ValueError: no option is given, or one is out of range.
            BrokerError: with the reason `QUEUE_NOT_FOUND`, `OPTION_FIXED` or `INVALID_ARGUMENT`.
        """
        requested = QueueOptions.read(options)
        if not requested.specified():
            raise ValueError("update_queue() needs at least one option to change")
        request = queues_pb2.ConfigureQueueRequest(name=name, options=requested.specified())
        queue = (await self._call_and_log_warnings("Queues.ConfigureQueue", request, timeout)).queue
        if requested.paused is False and (source := queue.option_sources.get("paused")):
            log.warning("queue %s is still paused by its %s; remove the key paused there", name, source)
        for warning in queue.flow.warnings if requested.paused else ():
            log.warning("queue %s: %s", name, warning)

    async def update_group(
        self, queue: str, group: str | int, *, timeout: float | None = None, **options: Unpack[QueueKeywords]
    ) -> None:
        """Pause or resume one group of a queue, or give it limits of its own. The group needs no messages yet.

        Args:
            queue: The name of the queue.
            group: The name of the group. An integer means its digits, as in the header `x-sybline-group`.
            timeout: Seconds for the whole call.
            **options: `paused`, `rate_limit`, `rate_period_ms`, `rate_burst` or `max_unacked`; the others are kept. A
                limit of 0 leaves the group with the queue's limit for all groups.

        Raises:
            ValueError: an option is out of range.
            BrokerError: with the reason `QUEUE_NOT_FOUND`, `INVALID_ARGUMENT` or `LIMIT`.
        """
        if isinstance(group, bool) or not isinstance(group, str | int):
            raise TypeError(f"group must be a string or an integer, not {type(group).__name__}")
        change = queues_pb2.GroupException(
            group=group if isinstance(group, str) else str(group), options=QueueOptions.read(options).specified()
        )
        request = queues_pb2.ConfigureGroupsRequest(name=queue, groups=[change])
        await self._call_and_log_warnings("Queues.ConfigureGroups", request, timeout)

    async def group_overrides(self, queue: str, *, timeout: float | None = None) -> dict[str, QueueOptions]:
        """Return what `update_group` has set in a queue, by the name of the group.

        Args:
            queue: The name of the queue.
            timeout: Seconds for each page of a thousand groups.
        """
        call = partial(self._call, timeout=timeout)
        request, empty = queues_pb2.ListGroupExceptionsRequest(name=queue), queues_pb2.ListGroupExceptionsResponse()
        found = await list_all(call, "Queues.ListGroupExceptions", request, empty)
        return {each.group: QueueOptions.from_proto(each.options) for each in found.groups}

    async def _call_and_log_warnings(self, method: str, request: Any, timeout: float | None) -> Any:
        response = await self._call(method, request, timeout)
        for warning in response.warnings:
            log.warning("queue %s: %s", request.name, warning)
        return response

    async def queue_defaults(self, *, timeout: float | None = None) -> QueueOptions:
        """Return the limits that the cluster gives new queues by default.

        Args:
            timeout: Seconds for the whole call.
        """
        listed = await self._call("ListSettings", admin_pb2.ListSettingsRequest(), timeout)
        return QueueOptions.from_settings({each.name: each.value for each in listed.settings})

    async def delete_queue(self, name: str, *, timeout: float | None = None) -> None:
        """Delete a queue and all its messages. It is not an error if the queue does not exist.

        Args:
            name: The name of the queue.
            timeout: Seconds for the whole call.
        """
        try:
            await self._call("DeleteQueue", mq_pb2.DeleteQueueInfo(queueName=name), timeout)
        except BrokerError as error:
            if error.reason != "QUEUE_NOT_FOUND":  # otherwise an earlier attempt may have deleted it
                raise

    async def purge(self, queue: str, *, timeout: float | None = None) -> int:
        """Delete all messages of a queue except unacked ones, and return how many were deleted.

        Args:
            queue: The name of the queue.
            timeout: Seconds for the whole call.
        """
        response = await self._call("Queues.PurgeQueue", queues_pb2.PurgeQueueRequest(name=queue, all=True), timeout)
        return int(response.purged)

    async def cancel(self, queue: str, *, unique_key: str, timeout: float | None = None) -> int:
        """Cancel the waiting jobs that take a unique key, and return how many. With 0, the job may have started.

        Args:
            queue: The name of the queue.
            unique_key: The key with which the job was published.
            timeout: Seconds for the whole call.

        Raises:
            UnavailableError: with `outcome_unknown`, if the response was lost. The call is then not retried.
        """
        request = queues_pb2.CancelByKeyRequest(name=queue, unique_key=unique_key)
        return int((await self._call_once("Queues.CancelByKey", request, timeout)).cancelled)

    async def free_key(self, queue: str, *, unique_key: str, timeout: float | None = None) -> bool:
        """Free a unique key without deleting a message, and return whether it was taken. It fails as `cancel` does.

        Args:
            queue: The name of the queue.
            unique_key: The key.
            timeout: Seconds for the whole call.
        """
        request = queues_pb2.FreeKeyRequest(name=queue, unique_key=unique_key)
        return bool((await self._call_once("Queues.FreeKey", request, timeout)).was_taken)

    async def run_now(
        self,
        /,
        queue: str,
        *,
        headers: Mapping[str, str] | None = None,
        states: Sequence[Literal["scheduled", "delayed"]] = (),
        timeout: float | None = None,
        **conditions: str,
    ) -> int:
        """End the delay or the backoff of the messages that meet all conditions, and return how many.

        Args:
            queue: The name of the queue.
            headers: Headers that a message must have.
            states: "scheduled" selects delayed publishes, and "delayed" selects retries. Default: both.
            timeout: Seconds for each step of the scan.
            **conditions: `unique_key`, or those of a filter: `job`, `job_id`, `group`, `contains` and `error`.

        Raises:
            BrokerError: with the reason `INVALID_ARGUMENT`, if there is no condition. To select all, name both states.
        """
        scan = Scan(queues_pb2.RunMatchingRequest(name=queue, filter=build_run_now_filter(headers, states, conditions)))
        return int((await scan.collect(partial(self._call, timeout=timeout))).released)

    async def queue_info(self, queue: str, *, timeout: float | None = None) -> QueueInfo:
        """Return the message counts and the options of a queue.

        Args:
            queue: The name of the queue.
            timeout: Seconds for the whole call.

        Raises:
            BrokerError: with the reason `QUEUE_NOT_FOUND`, if the queue does not exist.
        """
        found = (await self._call("Queues.GetQueue", queues_pb2.GetQueueRequest(name=queue), timeout)).queue
        return QueueInfo.from_proto(found)

    async def _call(self, method: str, request: object, timeout: float | None) -> Any:
        return await self._connection.call(method, request, timeout_s=self._timeout_s(timeout))

    async def _call_once(self, method: str, request: object, timeout: float | None) -> Any:
        """After a lost response, a retry would report that there was nothing to do, or hit a newer job."""
        return await self._connection.call(method, request, timeout_s=self._timeout_s(timeout), is_idempotent=False)

    def _timeout_s(self, timeout: float | None) -> float:
        return self._timeout if timeout is None else check_timeout(timeout)

    async def close(self) -> None:
        """Flush buffered messages, stop all consumers, log out, and close the connection.

        Raises:
            BrokerError: a message passed to a publisher's `send` was not confirmed, and no `flush` reported it.
        """
        await self._resources.close()

    def __await__(self) -> Generator[Any, None, Self]:
        return self.open().__await__()

    def __enter__(self) -> NoReturn:
        raise TypeError(
            "this client is asynchronous: use `async with`, or `with sybline.connect(…).blocking() as broker`"
        )

    def __exit__(self, *_: object) -> None: ...  # Python looks for it before it calls `__enter__`

    async def __aenter__(self) -> Self:
        return await self.open()

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        await self.close()


class SendingPublisher(Publisher):
    """A publisher for an `async with` block. Leaving the block waits for all confirms, or raises the first error."""

    def __init__(self, broker: BaseBroker) -> None:
        super().__init__(broker._connection, broker._timeout)
        self._broker = broker  # keeps the broker from being collected, which would close it

    async def __aenter__(self) -> "SendingPublisher":
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        await self.close()


_closing: set["asyncio.Task[None]"] = set()  # the event loop holds only weak references to tasks


def _close_unreferenced_broker(resources: Resources, description: str) -> None:
    """Close a broker that was garbage-collected while open. Any thread may call this."""
    connection = resources.connection
    if connection.bound_loop is None or connection.is_closed or connection.is_inherited:
        return

    def close() -> None:
        task = asyncio.create_task(resources.close_abandoned())
        _closing.add(task)
        task.add_done_callback(_closing.discard)

    with suppress(RuntimeError):  # the loop has ended, and with it the streams
        connection.bound_loop.call_soon_threadsafe(close)
    warnings.warn(f"unclosed Sybline broker {description}", ResourceWarning, stacklevel=3)
