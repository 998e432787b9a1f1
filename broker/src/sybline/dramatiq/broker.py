"""The broker class for dramatiq."""

import logging
import os
import socket
from collections.abc import Callable, Mapping
from contextlib import nullcontext, suppress
from contextvars import ContextVar
from datetime import timedelta
from functools import cached_property, partial
from time import sleep
from typing import TYPE_CHECKING, Any, Final

from dramatiq import MessageProxy
from dramatiq.brokers.rabbitmq import RabbitmqBroker
from dramatiq.common import q_name
from dramatiq.errors import ConnectionClosed
from dramatiq.middleware import GroupCallbacks, SkipMessage
from dramatiq.results import Results
from dramatiq.worker import QUEUE_PREFETCH
from pika.adapters.utils.connection_workflow import AMQPConnectorException
from pika.exceptions import AMQPConnectionError, AMQPError, ChannelClosedByBroker

from sybline.amqp_codec import extensions
from sybline.amqp_codec.properties import (
    DELAY_HEADER,
    GROUP_HEADER,
    UNIQUE_KEY_HEADER,
    UNIQUE_RULE_HEADERS,
    UNIQUE_UNTIL_HEADER,
)
from sybline.client.amqp_workers.failover import Send, SendTimeoutError, read_send_timeout
from sybline.client.amqp_workers.producers import ProducerPool
from sybline.client.amqp_workers.resuming import Resumer, read_resume_options
from sybline.dramatiq import cancelling, unsent_links
from sybline.dramatiq.connections import WatchedConsumer, abandon, connect, set_default_tls, watch_of
from sybline.dramatiq.consumer import ActorConsumer
from sybline.dramatiq.headers import (
    build_headers,
    delivered_headers,
    is_worker_consumer,
    remaining_age_ms,
    resend_headers,
    take_lineage,
)
from sybline.dramatiq.job_ends import JobEnd, job_end
from sybline.dramatiq.middleware import JobMiddleware
from sybline.dramatiq.orphans import OrphanPoller
from sybline.dramatiq.publishing import OutgoingJob, current_publish, is_reusable, publishing, wrap_channel
from sybline.dramatiq.resumable_consumer import ResumableConsumer
from sybline.dramatiq.resuming import PikaResumingConnection, open_lease_channel
from sybline.jobs.endings import Ending
from sybline.jobs.frameworks import DRAMATIQ
from sybline.jobs.options import JobOptions, holds_key, without_key
from sybline.jobs.queue_limits import WorkerLimits, read_queue_limits
from sybline.jobs.results import read_ttl_ms
from sybline.jobs.support import UnsupportedBrokerError, apply_job_defaults, check_amqp_server, read_history_ms

if TYPE_CHECKING:
    from sybline.client.amqp_workers.tunnel import Tunnel
    from sybline.client.job_views.cancelling import CancelledJobs

_ADMIN_MIDDLEWARE: Final = ("django_dramatiq.middleware", "AdminMiddleware")
_RESEND_PAUSE_S: Final = 1.0
_member: ContextVar[Any] = ContextVar("member", default=None)  # The parameters with which this thread connects.
log = logging.getLogger(__name__)


class SyblineBroker(RabbitmqBroker):  # type: ignore[misc]  # dramatiq is not checked
    """Replaces dramatiq's `RabbitmqBroker`, and takes the same arguments.

    Args:
        confirm_delivery: Whether a send waits until its message is stored.
        send_exceptions: Whether dead letters and retries carry their errors and tracebacks.
        results: How long the cluster keeps the result of each job, such as `"1d"`. This adds the middleware `Results`
            and `GroupCallbacks`.
        history: How long its queues keep a record of each finished run, such as `"7d"`. 0 turns that off again.
        send_timeout: Seconds after which a send raises `ConnectionClosed`, also during an alarm. It does not apply to
            retries, callbacks and the other messages that follow a job. Default: no limit.
        silence_timeout: Seconds after which a worker leaves a silent member. Default: 5.
        resume_grace: Seconds for which a member keeps a worker's messages after its connection was reset. The messages
            of a killed worker return so much later. Default: 5.
        spread_unknown: Whether a flood of unknown jobs may return over 15 minutes instead of one.
        queues: Limits by queue, such as `{"mail": {"rate_limit": "10/s"}}`. A starting worker applies those of its
            queues, and removes those that are no longer given.
    """

    def __init__(  # noqa: PLR0913 - they are the public options
        self,
        *,
        confirm_delivery: bool = True,
        send_exceptions: bool = True,
        results: str | timedelta | float | None = None,
        history: str | timedelta | int | None = None,
        queues: Mapping[str, Mapping[str, object]] | None = None,
        send_timeout: float | timedelta | None = None,
        silence_timeout: float | str | timedelta | None = None,
        resume_grace: float | str | timedelta | None = None,
        spread_unknown: bool = False,
        **options: Any,
    ) -> None:
        self._send_timeout_s, self._producers = read_send_timeout(send_timeout), ProducerPool()
        self._history_ms = read_history_ms(history)
        self._resume_options = read_resume_options(silence_timeout, resume_grace)
        self._resumers: dict[int, Resumer] = {}  # By process, because a fork must not take its parent's messages.
        self._limits = WorkerLimits({} if queues is None else read_queue_limits(queues))
        self._own_groups: object = None
        super().__init__(confirm_delivery=confirm_delivery, **options)
        if (urls := options.get("url")) is not None:  # A context in `ssl_options` is the application's own choice.
            urls = urls.split(";") if isinstance(urls, str) else urls
            for member, url in zip(self._list_members(), urls, strict=True):
                set_default_tls(member, url)
        self.send_exceptions, self.spread_unknown = send_exceptions, spread_unknown
        self._job_options: dict[str, JobOptions] = {}
        self.add_middleware(JobMiddleware())
        if results is not None:
            self._add_results(read_ttl_ms(results))

    def _add_results(self, ttl_ms: int) -> None:
        from sybline.client.amqp_workers.results import ResultStore  # Other applications need not load protobuf.
        from sybline.dramatiq.groups import SyblineGroupCallbacks
        from sybline.dramatiq.results import SyblineBackend

        store = ResultStore(self._tunnel, ttl_ms)
        if not any(isinstance(each, GroupCallbacks) for each in self.middleware):
            self._own_groups = SyblineGroupCallbacks(store)
            self.add_middleware(self._own_groups)
        # The hooks of the last come first, so a result is stored before anything follows its job.
        self.add_middleware(Results(backend=SyblineBackend(store), store_results=True, result_ttl=ttl_ms))

    def add_middleware(self, middleware: Any, **place: Any) -> None:
        if isinstance(middleware, GroupCallbacks) and self._own_groups in self.middleware:
            self.middleware.remove(self._own_groups)  # A group has its barrier only in the first one.
        super().add_middleware(middleware, **place)

    @cached_property
    def _tunnel(self) -> Tunnel:
        from sybline.client.amqp_workers.tunnel import Tunnel
        from sybline.dramatiq.tunnels import PikaLink

        return Tunnel(lambda timeout_s: PikaLink(self._list_members(), timeout_s))

    def _close_tunnel(self) -> None:
        if "_tunnel" in vars(self):
            self._tunnel.close()

    def cancel_jobs(self, *message_ids: str, terminate: bool = False) -> CancelledJobs:
        """Cancel jobs, and return once that is stored. With `terminate`, a running actor gets `JobCancelled`.

        Raises:
            ConnectionError: no member has confirmed it within three minutes.
            ValueError: the cluster has rejected it, as for a missing permission.
        """
        from sybline.client.amqp_workers.cancelling import cancel_jobs

        return cancel_jobs(self._tunnel, message_ids, terminate=terminate)

    @property
    def consumer_class(self) -> Any:
        return WatchedConsumer

    @property
    def _resumer(self) -> Resumer:
        if (process := os.getpid()) not in self._resumers:
            resumer: Resumer = Resumer(
                self._resume_options,
                lambda: PikaResumingConnection(self._list_members(), resumer.leases),
                has_queues=False,
            )
            self._resumers.setdefault(process, resumer)  # The thread of another queue may have been first.
        return self._resumers[process]

    def get_actor(self, actor_name: str) -> Any:
        return (
            unsent_links.create_actor(self) if actor_name == unsent_links.ACTOR_NAME else super().get_actor(actor_name)
        )

    def declare_actor(self, actor: Any) -> None:
        if actor.actor_name == unsent_links.ACTOR_NAME:  # It is none of the application's, and has no queue.
            return
        self._job_options[actor.actor_name] = JobOptions(actor.actor_name, actor.fn, actor.options)
        super().declare_actor(actor)

    @property
    def parameters(self) -> Any:
        """The parameters of all members. dramatiq's own code sees one at a time while it connects."""
        return _member.get() or self._parameters

    @parameters.setter
    def parameters(self, value: Any) -> None:
        self._parameters = value
        self._close_tunnel()  # The fixtures point a broker at another cluster.

    def _list_members(self) -> list[Any]:
        return list(self._parameters) if isinstance(self._parameters, list | tuple) else [self._parameters]

    def _connect(self, open_connection: Callable[[], Any]) -> Any:
        def open_with(member: Any) -> Any:
            token = _member.set(member)
            try:
                return open_connection()
            finally:
                _member.reset(token)

        return connect(self._list_members(), open_with)

    @property
    def connection(self) -> Any:
        if getattr(self.state, "connection", None) is None and _member.get() is None:
            self._connect(lambda: self.connection)
        connection = super().connection
        watch_of(connection)
        return connection

    @connection.deleter
    def connection(self) -> None:
        RabbitmqBroker.connection.fdel(self)

    @property
    def channel(self) -> Any:
        if (known := getattr(self.state, "channel", None)) is not None and not is_reusable(known):
            self._forget_connection()
        if (channel := super().channel) is not known:
            try:
                check_amqp_server(channel.connection._impl.server_properties)
            except UnsupportedBrokerError:
                del self.connection  # A new one may reach a member that has been upgraded.
                raise
            wrap_channel(channel)
        return channel

    @channel.deleter
    def channel(self) -> None:
        RabbitmqBroker.channel.fdel(self)

    def _forget_connection(self) -> Any:
        """Have this thread's next call open another connection, and return the present one."""
        state = self.state.__dict__
        self.channels.discard(state.pop("channel", None))
        self.connections.discard(connection := state.pop("connection", None))
        return connection

    def enqueue(self, message: Any, *, delay: int | None = None) -> Any:
        if (end := job_end.get()) is None:
            return self._enqueue(message, delay)
        with end.sending(message):
            try:
                return self._enqueue(message, delay)
            except ConnectionClosed as error:  # It has outlasted any outage, so the broker has rejected it.
                if message.message_id == end.message.message_id or message.actor_name == unsent_links.ACTOR_NAME:
                    raise
                log.warning("The broker has rejected %s, which becomes a job of its own: %r", message.actor_name, error)
                self._enqueue(unsent_links.wrap_link(end.message, message, delay), None)
                return message

    def _enqueue(self, message: Any, delay: int | None) -> Any:
        headers = build_headers(message, own := self._job_options.get(message.actor_name), delay)
        is_debounced = own is not None and own.debounce_s
        ttl_ms = remaining_age_ms(self, message, delay) if holds_key(headers) and not is_debounced else None
        if ttl_ms == 0:  # It will be too old to run once it is due.
            headers, ttl_ms = without_key(headers), None
        if once := resend_headers(message):
            headers, ttl_ms = {name: headers[name] for name in headers if name not in UNIQUE_RULE_HEADERS} | once, None
        elif UNIQUE_KEY_HEADER in headers and self.confirm_delivery:
            headers[extensions.RETURN_DUPLICATE_HEADER] = True
        headers |= take_lineage(message)
        if GROUP_HEADER in headers:
            message = message.copy(options={"tenant": headers[GROUP_HEADER]})  # Actors do not see headers.
        if not self.send_exceptions and "traceback" in message.options:
            message = message.copy()
            del message.options["traceback"]
        key_ms = remaining_age_ms(self, message) if ttl_ms and self._stores_result(message) else None
        with Send(self._send_timeout_s, continues_job=job_end.get() is not None) as send:
            delay_ms, producer = headers.get(DELAY_HEADER) if delay is None else delay, self._producers.acquire()
            publish = OutgoingJob(headers, delay_ms, ttl_ms, key_ms, producer if self.confirm_delivery else None)
            try:
                with publishing(publish):
                    return self._send(message, send)
            except SendTimeoutError as error:
                raise ConnectionClosed(error) from None
            finally:
                self._producers.release(producer)

    def _send(self, message: Any, send: Send) -> Any:
        while True:
            try:
                return super().enqueue(message)  # With the delay, it would use its delay queue.
            except ConnectionClosed as error:  # dramatiq gives up after six lost connections.
                if not (send.continues_job and isinstance(error.message, AMQPConnectionError)):
                    raise
            except BaseException:  # An interrupt can leave a response on its way, or half a frame.
                if (connection := self._forget_connection()) is not None:
                    with suppress(Exception):  # pika can be in any state, and the interrupt is the error to raise.
                        abandon(connection)
                raise
            sleep(_RESEND_PAUSE_S)

    def _stores_result(self, message: Any) -> bool:
        return any(isinstance(each, Results) and each._lookup_options(self, message)[0] for each in self.middleware)

    def emit_before(self, signal: str, *args: Any, **kwargs: Any) -> None:
        if signal == "enqueue" and (publish := current_publish.get()) is not None:
            args = args[0], publish.delay_ms
        elif signal == "process_message":
            job_end.set(None)  # A hook may have kept the last job from its ack.
        elif signal == "nack":
            self._free_key_before_result(args[0])
        elif signal == "worker_boot":
            self._prepare_worker(args[0])
        with publishing(None):  # A hook may publish on the same channel, and must not take the job's number.
            try:
                super().emit_before(signal, *args, **kwargs)
            except SkipMessage:  # It is too old, or a middleware has aborted it.
                if signal == "process_message":
                    args[0].sybline_ending = Ending.UNSTARTED
                raise
        if signal == "process_message":
            cancelling.start_run(args[0])

    def _prepare_worker(self, worker: Any) -> None:
        # dramatiq's default is two for each thread. The waiting one would start despite a pause, or beyond a rate.
        if not QUEUE_PREFETCH and worker.queue_prefetch == 2 * worker.worker_threads:
            worker.queue_prefetch = worker.worker_threads
        if not self.confirm_delivery:
            log.warning("confirm_delivery is off, so a job can be lost without an error")
        for name in sorted(self._limits.by_queue.keys() - self.get_declared_queues()):
            log.warning("SyblineBroker has limits for the queue %s, but no actor uses it", name)

    def emit_after(self, signal: str, *args: Any, **kwargs: Any) -> None:
        if signal == "enqueue" and (publish := current_publish.get()) is not None:
            with publishing(None):
                super().emit_after(signal, args[0], publish.delay_ms)
            if publish.is_duplicate:
                self._record_as_skipped(args[0])
            return
        if signal == "worker_shutdown" and (resumer := self._resumers.pop(os.getpid(), None)) is not None:
            resumer.close()
        if signal in ("process_message", "skip_message"):
            cancelling.end_run(args[0])
            job_end.set(end := JobEnd(self, args[0], has_raised=kwargs.get("exception") is not None))
            if kwargs.get("exception") is None:
                self._free_key_before_result(args[0])
            end.run_hooks(signal, **kwargs)
        elif signal in ("ack", "nack") and (begun := job_end.get()) is not None and begun.message is args[0]:
            begun.finish(signal)
        else:
            with publishing(None):
                super().emit_after(signal, *args, **kwargs)

    def _record_as_skipped(self, message: Any) -> None:
        """Report a duplicate to django-dramatiq. To other middleware, this hook ends the running job."""
        for middleware in self.middleware:
            if any((each.__module__, each.__name__) == _ADMIN_MIDDLEWARE for each in type(middleware).__mro__):
                middleware.after_skip_message(self, MessageProxy(message))

    def _free_key_before_result(self, message: Any) -> None:
        """Whoever reads a result may send the job again at once, before its ack has freed the key."""
        headers = delivered_headers(message)
        if headers.get(UNIQUE_UNTIL_HEADER) != "ack" or (key := headers.get(UNIQUE_KEY_HEADER)) is None:
            return
        if not self._stores_result(message) or cancelling.is_cancelled(message):  # Another job may have the key now.
            return
        for is_last in (False, True):  # The broker may have closed this thread's idle connection.
            try:
                arguments = {extensions.FREE_KEY_ARGUMENT: key}
                self.channel.queue_declare(message.queue_name, passive=True, arguments=arguments)
            except (AMQPError, AMQPConnectorException, ConnectionClosed, OSError, UnsupportedBrokerError) as error:
                del self.connection
                if is_last:
                    log.warning("The unique key %s stays taken until its message is acked: %r", key, error)
            else:
                return

    def get_queue_message_counts(self, queue_name: str) -> tuple[int, int, int]:
        """Return the numbers of ready, delayed and dead messages. `join` waits until the first two are 0."""
        ready, delayed, dead = super().get_queue_message_counts(queue_name)
        reply = self.channel.queue_declare(
            queue_name, passive=True, arguments={extensions.COUNT_DELAYED_ARGUMENT: True}
        )
        return ready, delayed + max(0, reply.method.message_count - ready), dead

    def consume(self, queue_name: str, prefetch: int = 1, timeout: int = 5000) -> Any:
        self._name_connections()
        # A program that only moves messages is no deployment, and a delay queue has only those of earlier senders.
        if is_job_worker := is_worker_consumer.get() and queue_name == q_name(queue_name):
            self.queues_pending.add(queue_name)  # Somebody may have deleted it, or its dead-letter queue.
        self.declare_queue(queue_name, ensure=True)
        if is_job_worker:
            self._set_job_defaults(queue_name)
        resumer = self._resumer
        with resumer.connecting():
            consumer = self._connect(partial(super().consume, queue_name, prefetch, timeout))
        watch = watch_of(consumer.connection)
        if resumer.options.silence_s:
            watch.set_worker_limit(resumer.options.silence_s)
        if is_job_worker:
            OrphanPoller(consumer, resumer.leases).start()
        resumer.on_reconnect(is_resumable=is_worker_consumer.get())
        if not is_worker_consumer.get():
            return ActorConsumer(consumer)
        return ResumableConsumer(consumer, resumer, open_lease_channel(consumer.connection), prefetch)

    def close(self) -> None:
        """Wait no longer for a silent member than a send does, unless an unconfirmed message may be on its way."""
        self._close_tunnel()
        with Send() if self.confirm_delivery else nullcontext():
            super().close()

    def _name_connections(self) -> None:
        """Give this worker's later connections its name. The constructor may have run in another process."""
        name = DRAMATIQ.worker.format(pid=os.getpid(), host=socket.gethostname())
        for each in self._list_members():
            each.client_properties = {"connection_name": name, **(each.client_properties or {})}

    def _set_job_defaults(self, queue: str) -> None:
        """Raise ConnectionClosed unless the queue keeps failed jobs. dramatiq logs that, and tries again."""
        vhost, request = self._list_members()[0].virtual_host, self._limits.request_for(queue)
        try:
            problem = apply_job_defaults(queue, vhost, self._history_ms, request, partial(self._declare, queue))
        except AMQPConnectionError as error:
            raise ConnectionClosed(error) from None
        finally:
            del self.connection  # Nothing in this thread would send its heartbeats.
        if problem:
            raise ConnectionClosed(problem)
        self._limits.note_deployed(queue)

    def _declare(self, queue: str, arguments: dict[str, object]) -> Exception | None:
        """Return the error if the broker has rejected the arguments."""
        try:
            self.channel.queue_declare(queue, passive=True, arguments=arguments)
        except ChannelClosedByBroker as error:
            del self.channel
            return error  # type: ignore[no-any-return]  # pika is not checked
        return None
