"""Gives taskiq's receiver its jobs, and ends each one by its outcome.

The receiver only knows the ack, which it also sends after a failure. Two middlewares report the outcome.
"""

import asyncio
import inspect
import os
import socket
import sys
from collections import deque
from collections.abc import AsyncGenerator
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, Any, Final

from taskiq import AckableMessage, TaskiqMessage, TaskiqMiddleware, TaskiqResult
from taskiq.cli.worker.args import WorkerArgs

from sybline.amqp_codec.properties import DELAY_HEADER
from sybline.client.consuming.consumer import PREFETCH_MAX
from sybline.client.consuming.message import Confirmation
from sybline.client.errors import BrokerError
from sybline.client.publishing.publish_options import PublishKeywords
from sybline.jobs.cancelling import LINEAGE_HEADER
from sybline.jobs.frameworks import TASKIQ
from sybline.jobs.retries import read_counter
from sybline.jobs.unknown_jobs import WAITED_HEADER, headers_of_copy
from sybline.taskiq.orphans import poll_orphans
from sybline.taskiq.results import SyblineResultBackend, failed_with
from sybline.taskiq.runs import Run, current_run, log, outlast_outage
from sybline.taskiq.sending import Outgoing, find_debounce_key
from sybline.util.error_texts import describe_error

if TYPE_CHECKING:
    from sybline.taskiq.broker import SyblineBroker

_PROBE_S: Final = 0.1  # The prefetch doubles with each round trip in this time.
_ACK_PERIOD_S: Final = 0.005
_CANNOT_STOP: Final = "its worker can interrupt only the tasks that are `async def`"


def _count_threads(broker: "SyblineBroker") -> int:
    """Return how many plain functions `taskiq worker` can run. It leaves its arguments in `sys.argv`."""
    if not broker.is_worker_process or sys.argv[:1] != ["worker"]:
        return PREFETCH_MAX
    given, cpus = WorkerArgs.from_cli(sys.argv[1:]), os.process_cpu_count() or 1
    if given.use_process_pool:
        return given.max_process_pool_processes or cpus
    return given.max_threadpool_threads or min(32, cpus + 4)  # These are the defaults of `concurrent.futures`.


class Outcomes(TaskiqMiddleware):
    """The last middleware. taskiq calls these hooks in reverse order, so no other one comes between."""

    def on_error(self, message: TaskiqMessage, result: TaskiqResult[Any], exception: BaseException) -> None:
        if (run := current_run.get()) is not None:
            is_interrupted = isinstance(exception, asyncio.CancelledError) and run.task and run.task.cancelling()
            if is_interrupted and not run.message.is_cancelled:  # Its event loop ends, which is no failure of the job.
                raise exception
            run.result, run.error = result, exception

    def post_execute(self, message: TaskiqMessage, result: TaskiqResult[Any]) -> None:
        if (run := current_run.get()) is not None:
            run.result, run.has_returned = result, True

    def post_save(self, message: TaskiqMessage, result: TaskiqResult[Any]) -> None:
        if (run := current_run.get()) is not None:
            run.is_saved = True


class Worker(TaskiqMiddleware):
    """One consumer, and the first middleware while that is open.

    A broker is not told how many jobs the receiver may run. But the receiver asks for a job only when it has a free
    slot, so each request shows a lower bound, which becomes the prefetch. Short jobs would never fill the slots. So a
    job keeps its slot until its ack is stored, and a little longer while the bound still rises. That ends once the
    receiver has had all its slots filled.

    Any further job may be a plain function. So the prefetch exceeds the `async def` jobs by at most the threads.
    """

    broker: "SyblineBroker"

    def __init__(self, broker: "SyblineBroker") -> None:
        self.broker = broker
        name = TASKIQ.worker.format(pid=os.getpid(), host=socket.gethostname())
        self._consumer = broker.client.consume(broker.queue, prefetch=1, client_name=name)
        self._consumer.subscription.asks_for_grace = True
        self._cancels = self._consumer.subscription.cancels
        self._unstarted: deque[Run] = deque()
        self._runs = self._acked_early = 0
        self._slots, self._threads = 1, PREFETCH_MAX
        self._is_asked = self._knows_slots = False  # The first says that the receiver is waiting for a job.
        self._on_loop: set[Run] = set()  # The `async def` jobs, if the threads are a limit.
        self._failing: set[asyncio.Task[None]] = set()

    async def listen(self) -> AsyncGenerator[AckableMessage]:
        """Yield jobs until the receiver stops. The consumer stays open for the acks of those that still run."""
        broker = self.broker
        await broker.prepare_queue()
        others = [each for each in broker.middlewares if not isinstance(each, Worker | Outcomes)]
        broker.middlewares = [self, *others, Outcomes()]
        if has_plain := not all(map(self._is_async, broker.get_all_tasks())):
            self._threads = _count_threads(broker)
        self._cancels.cannot_stop = _CANNOT_STOP if has_plain else ""
        orphans = asyncio.create_task(poll_orphans(broker))
        try:
            async for message in self._consumer:
                task_id = message.headers.get(TASKIQ.id)
                self._unstarted.append(run := Run(message, task_id if isinstance(task_id, str) else None, self._slots))
                self._runs += 1
                self._is_asked = False
                yield AckableMessage(data=message.body, ack=partial(self._end, run))
                self._is_asked = True
                if self._slots <= self._runs < PREFETCH_MAX:
                    self._slots = self._runs + 1
                    self._set_prefetch()
        finally:
            orphans.cancel()
            self._consumer.stop()
            self._close_if_done()

    def _is_async(self, name: str) -> bool:
        return (task := self.broker.find_task(name)) is not None and inspect.iscoroutinefunction(task.original_func)

    def _set_prefetch(self) -> None:
        if not self._consumer.subscription.is_stopped:
            slots = min(self._slots, self._threads + len(self._on_loop))
            self._consumer.set_prefetch(max(0, slots - self._acked_early))

    def _leave_loop(self, run: Run) -> None:
        if run in self._on_loop:
            self._on_loop.remove(run)
            self._set_prefetch()

    def _close_if_done(self) -> None:
        if self._consumer.subscription.is_stopped and not (self._runs or self._failing):
            self._consumer.subscription.close_soon()

    async def pre_execute(self, message: TaskiqMessage) -> TaskiqMessage:
        # The receiver starts jobs in the order in which it got them.
        if (run := next((each for each in self._unstarted if each.task_id in (message.task_id, None)), None)) is None:
            return message
        run.task_id, task = message.task_id, self._begin(run)
        if run.message.is_cancelled:
            raise asyncio.CancelledError
        if self._is_async(message.task_name):
            self._cancels.stops[run.message.id] = task.cancel
            if self._threads < PREFETCH_MAX:
                self._on_loop.add(run)
                self._set_prefetch()
        current_run.set(run)
        key = find_debounce_key(self.broker, message.task_name, run.message.headers)
        if key and isinstance(backend := self.broker.result_backend, SyblineResultBackend):
            note = partial(backend.note_start, message.task_id, key, run.origin)
            await outlast_outage(note, "A job waits for the cluster")
        return message

    def _begin(self, run: Run) -> asyncio.Task[Any]:
        self._unstarted.remove(run)
        run.task = asyncio.current_task()
        assert run.task is not None
        run.task.add_done_callback(partial(self._on_done, run))
        return run.task

    async def _end(self, run: Run) -> None:
        """Ack or reject a job, when the receiver acks it. An error here makes it a dead letter too."""
        if run.task is None:
            self._begin(run)
            confirmation = await self._pass_on(run)
        else:
            if not run.has_returned:
                run.is_acked_early = True
                self._acked_early += 1
                self._set_prefetch()
            elif run.task_id is not None and run.result is not None and run.has_result and not run.is_saved:
                await self._store(run.task_id, run.result)  # The receiver has tried only once.
            if self._consumer.subscription.messages:  # More jobs are about to end, and their acks share one request.
                await asyncio.sleep(-asyncio.get_running_loop().time() % _ACK_PERIOD_S)
            if not run.is_acked_early:
                self._leave_loop(run)
            confirmation = self._settle(run, run.failure)
        if self._knows_slots and run.has_returned:  # An early ack must be stored before its job starts.
            return
        with suppress(BrokerError):  # The client logs that, and keeps an ack for the member at which it resumes.
            await confirmation
        slots, is_full = self._slots, not self._is_asked and self._runs >= self._slots
        if run.has_returned and (is_full or slots > run.slots):
            await asyncio.sleep(_PROBE_S)
            self._knows_slots |= is_full and self._slots == slots

    def _settle(self, run: Run, failure: BaseException | None) -> Confirmation:
        return run.message.ack() if failure is None else run.message.reject(error=self.broker.describe(failure))

    async def _pass_on(self, run: Run) -> Confirmation:
        """End a job that the receiver has skipped. If its task is unknown, a newer worker may know it."""
        broker, message = self.broker, run.message
        (call := broker.formatter.loads(message.body)).parse_labels()
        error = LookupError(f"this worker has no task {call.task_name}")
        waited = {WAITED_HEADER: read_counter(str(message.headers.get(WAITED_HEADER)))}
        if (headers := headers_of_copy({**message.headers, **waited}, broker.describe(error))) is None:
            raise error
        delay_s = headers.pop(DELAY_HEADER) / 1000
        headers[LINEAGE_HEADER] = run.origin
        options: PublishKeywords = {"delay": delay_s, "group": message.group, "priority": message.priority}
        await broker.send_follow_up(message.body, Outgoing.of(broker.queue, headers, options))
        return message.ack()

    def _on_done(self, run: Run, task: asyncio.Task[Any]) -> None:
        """Free a job's slot, and end it if the receiver has not. Only a message's first ack, nack or reject counts."""
        self._runs -= 1
        self._leave_loop(run)
        self._cancels.stops.pop(run.message.id, None)
        if run.is_acked_early:
            self._acked_early -= 1
            self._set_prefetch()
        if run.message.is_cancelled:
            run.message.ack()
        elif task.cancelled():
            run.message._ack_or_nack_on_exit(asyncio.CancelledError)
        else:
            self._end_unacked(run, task.exception())
        self._close_if_done()

    def _end_unacked(self, run: Run, error: BaseException | None) -> None:
        if error is not None:
            log.error("The job %s has failed outside its function", run.task_id, exc_info=error)
        if error is not None and not run.is_retried:
            self._failing.add(failing := asyncio.create_task(self._fail(run, run.failure or error)))
            failing.add_done_callback(self._failing.discard)
            failing.add_done_callback(lambda _: self._close_if_done())
        elif run.is_retried or run.failure is not None:
            self._settle(run, run.failure)
        else:
            run.message.nack(error="The task has ended without the manual ack that its ack_type asks for")

    async def _fail(self, run: Run, error: BaseException) -> None:
        """Reject a job for which the receiver has stored no result."""
        for each in (error, RuntimeError(describe_error(error))):  # The first may be too large for the backend.
            try:
                if run.task_id is not None:
                    await self._store(run.task_id, failed_with(each))
                break
            except Exception:  # noqa: BLE001 - each backend has errors of its own
                log.exception("The failure of the job %s could not be stored", run.task_id)
        self._settle(run, error)

    async def _store(self, task_id: str, result: TaskiqResult[Any]) -> None:
        store = partial(self.broker.result_backend.set_result, task_id, result)
        await outlast_outage(store, f"The job {task_id} waits for its result backend")
