"""The virtual host of one test: its URLs, its jobs, and their delays."""

import secrets
import time
from collections.abc import Iterator
from contextlib import AbstractContextManager, ExitStack, contextmanager
from typing import Any, Final

from sybline.addresses import format_amqp_url
from sybline.client.broker import Broker
from sybline.client.connections.access import Access
from sybline.client.connections.connection import Connection
from sybline.client.connections.http2 import Http2Channel
from sybline.client.listing import list_all
from sybline.client.loop_thread import LoopThread
from sybline.testing.django_tasks import app_of_backend, thread_worker
from sybline.testing.frameworks import ThreadWorkers, celery_at, dramatiq_at, taskiq_at
from sybline.testing.job_names import JobNames
from sybline.testing.member_process import FixtureMember
from sybline.testing.queued_jobs import STATES, Job, as_test_job
from sybline.testing.real_time import RealTimeLoop
from sybline.v1 import queues_pb2, vhosts_pb2

_TIMEOUT_S: Final = 30.0
_POLL_S: Final = 0.05
_POLLS_BEFORE_ROUTED: Final = 5


class VirtualHost:
    """The value of the fixture `sybline_vhost`.

    Attributes:
        name: The name of the virtual host.
        amqp_url: Its URL for AMQP clients, with the administrator's login.
        url: The same for `sybline.connect`.
        known_names: A set to which a test can add the job names of other applications.
        strict_names: Set it to True, and an unknown name raises `ValueError` even if it may be another application's.
    """

    def __init__(self, member: FixtureMember, stack: ExitStack) -> None:
        self.name = f"test-{secrets.token_hex(6)}"
        login = member.username, member.password
        self.amqp_url = format_amqp_url(member.amqp_address, *login, has_tls=False, virtual_host=self.name)
        self.url = "sybline" + self.amqp_url.removeprefix("amqp").replace(member.amqp_address, member.address)
        self._stack, self._loop = stack, LoopThread(RealTimeLoop)
        self._names, self._workers = JobNames(), list[ThreadWorkers]()
        self.known_names = self._names.seen
        self.strict_names = False
        # grpcio would take its deadlines from the wall clock, which a test may have set back.
        self._connection = Connection(
            Access((member.address,), *login), timeout_s=_TIMEOUT_S, call_s=_TIMEOUT_S, open_channel=Http2Channel
        )
        run, call = self._loop.run, self._connection.call
        stack.callback(self._loop.stop)
        stack.callback(run, self._connection.close)
        run(call, "Vhosts.PutVhost", vhosts_pb2.PutVhostRequest(name=self.name))
        stack.callback(run, call, "Vhosts.DeleteVhost", vhosts_pb2.DeleteVhostRequest(name=self.name))
        access = Access((member.address,), *login, vhost=self.name)
        self._broker = Broker(access, timeout=_TIMEOUT_S, open_channel=Http2Channel)
        stack.callback(run, self._broker.close)

    def use_celery(self, app: Any) -> None:
        """Connect a Celery application to this virtual host until the test ends, whatever its settings name.

        Raises:
            ValueError: The application is in eager mode, or requires TLS.
        """
        self._workers.append(self._stack.enter_context(celery_at(app, self.amqp_url, self._names)))

    def use_django(self, alias: str = "default") -> None:
        """Connect a `SyblineBackend` of Django's `TASKS` to this virtual host until the test ends."""
        self.use_celery(app_of_backend(alias))

    def django_worker(self, alias: str = "default") -> AbstractContextManager[object]:
        """Return a block in which a thread runs that backend's tasks. Call `use_django` first."""
        return thread_worker(app_of_backend(alias), self.amqp_url)

    def use_dramatiq(self, broker: Any) -> None:
        """Connect a `SyblineBroker` to this virtual host until the test ends."""
        self._stack.enter_context(dramatiq_at(broker, self.amqp_url))
        self._names.registries.append(broker.get_declared_actors)

    def use_taskiq(self, broker: Any) -> None:
        """Connect a `sybline.taskiq.SyblineBroker` to this virtual host until the test ends."""
        self._stack.enter_context(taskiq_at(broker, self.url))
        self._names.registries.append(broker.get_all_tasks)

    def jobs(self, name: str | None = None, *, state: str | None = None) -> list[Job]:
        """Return the jobs that are not done, by the name of their queue, and then in its order.

        Args:
            name: Only those of this task or actor, by its full name.
            state: Only those that are "waiting", "scheduled", "running", "retrying" or "failed".

        Raises:
            ValueError: The application has no task or actor of this name.
        """
        found = self._find_jobs(name, state)
        if name is not None:
            self._names.check(name, allows_foreign=not self.strict_names)
        return found

    def _find_jobs(self, name: str | None, state: str | None) -> list[Job]:
        if state is not None and state not in STATES:
            raise ValueError(f"state must be one of {', '.join(STATES)}, not {state!r}")
        if not isinstance(name, str | None):
            raise TypeError(f"name must be a string, such as `task.name`, not {name!r}")
        found = [job for queue in self._list_queues() for job in self._loop.run(self._read_jobs, queue)]
        self._names.seen.update(job.name for job in found)
        return [job for job in found if name in (None, job.name) and state in (None, job.state)]

    def wait_for_jobs(
        self, name: str | None = None, *, state: str | None = None, count: int = 1, timeout: float = _TIMEOUT_S
    ) -> list[Job]:
        """Wait until `jobs` finds exactly `count` jobs, and return them. With 0, wait until they are done.

        Raises:
            TimeoutError: That did not happen within `timeout` seconds. The text lists all jobs.
            ValueError: `count` is 0, and the application has no task or actor of this name.
        """
        before, polls = None, int(timeout / _POLL_S) + 2
        for poll in range(polls):  # A test may have frozen the clock.
            # Queues are read one by one, so a single pass can miss a job that moves between them.
            if len(found := self._find_jobs(name, state)) == count == before:
                if name is not None:
                    self._names.check(name, allows_foreign=not self.strict_names)
                return found
            before = len(found)
            if before != count and poll and poll % _POLLS_BEFORE_ROUTED == 0:
                self._run_routed(name, state, count, is_late=poll > polls / 2)
            time.sleep(_POLL_S)
        listed = "".join(f"\n  {job}" for job in self.jobs()) or " none"
        raise TimeoutError(f"found {before} matching jobs instead of {count} after {timeout:g} s; all jobs:{listed}")

    def _run_routed(self, name: str | None, state: str | None, count: int, *, is_late: bool) -> None:
        """Let idle workers take routed tasks. Unless a test waits in vain, it may expect those to stay queued."""
        jobs = self.jobs()
        awaited = [job for job in jobs if name in (None, job.name) and state in (None, job.state)]
        filling = {job.queue for job in awaited if job.state == "waiting" and len(awaited) <= count}
        busy = {job.queue for job in jobs if job.state in ("waiting", "running")}
        for workers in self._workers:
            workers.take_routed(busy, filling, is_late=is_late)

    def run_now(self, name: str | None = None) -> int:
        """Make the jobs due that wait for a countdown, a debounce or a retry, and return how many.

        Args:
            name: Only those of this task or actor, by its full name.
        """
        wanted: dict[str, Any] = {"states": ("scheduled", "delayed")} if name is None else {"job": name}
        released = sum(self._loop.run(self._broker.run_now, queue, **wanted) for queue in self._list_queues())
        if name is not None and not released:
            self._names.check(name, is_strict=False, allows_foreign=not self.strict_names)
        return released

    async def _read_jobs(self, queue: str) -> list[Job]:
        """Results, events and control messages have no name."""
        return [as_test_job(job) async for job in self._broker.jobs(queue) if job.name]

    def _list_queues(self) -> list[str]:
        request, found = queues_pb2.ListQueuesRequest(), queues_pb2.ListQueuesResponse()
        self._loop.run(list_all, self._call, "Queues.ListQueues", request, found)
        return [queue.name for queue in found.queues if not queue.HasField("stream")]

    async def _call(self, method: str, request: Any) -> Any:
        return await self._connection.call(method, request, vhost=self.name)


@contextmanager
def temporary_vhost(member: FixtureMember) -> Iterator[VirtualHost]:
    """Create a virtual host for the duration of a block."""
    with ExitStack() as stack:
        yield VirtualHost(member, stack)
