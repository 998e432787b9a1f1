"""Every attribute of Celery or its libraries that `setup` replaces, and why no signal, bootstep or class can do that.

Code replaces an attribute only through an entry of this module, and a replacement calls the original. `check` runs at
the start, so that a release of Celery which has changed one of them stops there, and not in the middle of a task.
"""

from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from typing import Any, Final, Literal

from celery.utils.imports import symbol_by_name

from sybline.celery import used_names

Role = Literal["sender", "worker", "beat"]  # Every process is a sender.


@dataclass(frozen=True)
class Patch:
    """An attribute that is replaced on a class, or on some of its instances."""

    role: Role
    owner: str  # The class, as `module:name`.
    attribute: str
    reason: str
    parameters: tuple[str, ...] = ()  # Its first ones, in order, as far as the replacement reads them.
    is_added: bool = False  # The class has no such attribute of its own.

    def apply(self, target: Any, value: Any) -> None:
        """Replace the attribute on the class or an instance."""
        setattr(target, self.attribute, value)

    @contextmanager
    def applied(self, target: Any, value: Any) -> Iterator[None]:
        """Replace the attribute for the time of a block."""
        original = getattr(target, self.attribute)
        self.apply(target, value)
        try:
            yield
        finally:
            self.apply(target, original)

    def fits(self) -> bool:
        """Return whether the installed class has the attribute, with its parameters."""
        try:
            owner = symbol_by_name(self.owner)
            original: Any = None if self.is_added else getattr(owner, self.attribute)
        except ImportError, AttributeError:
            return False
        return not self.parameters or used_names.has_parameters(original, self.parameters)


def list_patches() -> list[Patch]:
    """Return the entries of this module."""
    return [each for each in globals().values() if isinstance(each, Patch)]


def check(role: Role) -> None:
    """Raise RuntimeError if an attribute that this kind of process replaces or uses has changed."""
    used_names.check(role)
    for each in list_patches():
        if each.role == role and not each.fits():
            raise used_names.changed_error(each.owner, each.attribute)


# --- senders ---
TASK_SENDER: Final = Patch(
    "sender",
    "celery.app.amqp:AMQP",
    "_create_task_sender",
    "Our subclass overrides it. A receiver of `before_task_publish` can neither reject a call nor await a confirm.",
)
CONFIRMS: Final = Patch(
    "sender",
    "amqp:Channel",
    "basic_publish",
    "py-amqp turns confirms on in the same way, but only for all channels of a connection.",
)
CONNECT: Final = Patch(
    "sender",
    "kombu:Connection",
    "_establish_connection",
    "kombu's pools and its failover keep neither a subclass nor a transport, which must notice a silent member.",
)
BACKEND: Final = Patch(
    "sender",
    "celery:Celery",
    "_get_backend",
    "Our subclass overrides it. Settings choose the backend's class, and no signal precedes the wait for a result.",
)
SEND_GROUP: Final = Patch(
    "sender",
    "celery:group",
    "apply_async",
    "No signal marks the end of a group, where its confirms are awaited.",
    ("args", "kwargs", "add_to_parent", "producer", "link", "link_error"),
)
SEND_CHORD: Final = Patch(
    "sender",
    "celery:chord",
    "run",
    "The task that polls a chord is sent before the header, and does not name it, although it needs its tenant.",
    ("header", "body", "partial_args"),
)
RETRY: Final = Patch(
    "sender",
    "celery:Task",
    "retry",
    "The signal `task_retry` has the exception only after the retry is sent, and tasks may have any base class.",
    ("args", "kwargs", "exc"),
)
EAGER_TASK: Final = Patch(
    "sender",
    "celery:Task",
    "apply_async",
    "Eager mode skips `send_task`, and a receiver of a signal cannot reject a call.",
    ("args", "kwargs"),
)
EAGER_SIGNATURE: Final = Patch(
    "sender",
    "celery.canvas:Signature",
    "apply",
    "In eager mode, the parts of a group, chain or chord skip `apply_async` too.",
)
EAGER_CHAIN: Final = Patch(
    "sender",
    "celery.canvas:_chain",
    "apply_async",
    "In eager mode it calls `apply`, which must check nothing when the application calls that itself.",
)
EAGER_CHORD: Final = Patch("sender", "celery:chord", "apply_async", EAGER_CHAIN.reason)
IS_DUPLICATE: Final = Patch(
    "sender",
    "celery.result:ResultBase",
    "is_duplicate",
    "Eager mode and groups create results from fixed classes.",
    is_added=True,
)

# --- schedulers ---
IS_DUE: Final = Patch(
    "beat",
    "celery.schedules:BaseSchedule",
    "is_due",
    "An application's own `is_due` calls it, and must get the answer on which all schedulers agree.",
)
TICK: Final = Patch(
    "beat",
    "celery.beat:Scheduler",
    "tick",
    "A subclass that calls `DatabaseScheduler.tick(self)` by name skips every class that is put beneath it.",
)
DEFAULT_NOW: Final = Patch(
    "beat",
    "celery.beat:ScheduleEntry",
    "_default_now",
    "django-celery-beat starts and expires an entry by this machine's clock, which may be wrong.",
)
BEAT_CONNECTION: Final = Patch(
    "beat",
    "celery.beat:Scheduler",
    "_ensure_connected",
    "Our subclass overrides this private method, because Celery's pauses between attempts would outlast a claim.",
)

# --- workers ---
REJECT_ON_WORKER_LOST: Final = Patch(
    "worker",
    "celery:Task",
    "reject_on_worker_lost",
    "Celery reads it from the task, so a request cannot turn it off for its own last attempt.",
)
DRAIN_EVENTS: Final = Patch(
    "worker",
    "kombu:Connection",
    "drain_events",
    "If a greenlet's ack notices a lost connection first, kombu reconnects silently, without any consumer.",
)
RETRY_SLEEP: Final = Patch(
    "worker",
    "kombu.utils:functional",
    "sleep",
    "gevent imports this module while it patches, so a pause between two connects would stop every running task.",
)
CONSUME: Final = Patch(
    "worker",
    "kombu:Consumer",
    "consume",
    "No hook runs between the declaration of an added queue and its first task, or once all consumers have started.",
)
FRAME_WRITER: Final = Patch(
    "worker",
    "amqp:Connection",
    "frame_writer",
    "A second thread sends heartbeats, and py-amqp 5.3 shares one buffer without a lock.",
)
SOFT_SHUTDOWN: Final = Patch(
    "worker",
    "celery.worker:WorkController",
    "wait_for_soft_shutdown",
    "It blocks the worker's loop, and its heartbeats, before any signal is sent.",
)
REVOKED: Final = Patch(
    "worker",
    "celery.worker.request:Request",
    "_announce_revoked",
    "Our subclass overrides this private method to tell the job history why, because the signal comes after the ack.",
    ("reason", "terminated", "signum", "expired"),
)
CANCELLED: Final = Patch(
    "worker",
    "celery.worker.request:Request",
    "_announce_cancelled",
    "Our subclass overrides this private method, because it would wait for the result backend in the worker's loop.",
)
RATE_LIMIT: Final = Patch(
    "worker",
    "celery.worker.consumer:Consumer",
    "_schedule_bucket_request",
    "Our subclass overrides this private method, because nothing else reports that a task waits for its `rate_limit`.",
    ("bucket",),
)
