"""Sybline is a replicated message broker for background jobs. This is its Python client.

    async with sybline.connect("sybline://shop:password@localhost:2221") as broker:
        await broker.publish("orders", b"hello")

The client is imported lazily, so that the broker and `sybline.v1` start without loading it.
"""

from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from sybline.client.blocking import BlockingBroker as BlockingBroker
    from sybline.client.blocking import BlockingPublisher as BlockingPublisher
    from sybline.client.broker import Broker as Broker
    from sybline.client.broker import SendingPublisher as SendingPublisher
    from sybline.client.broker import connect as connect
    from sybline.client.consuming.blocking_consumer import BlockingConsumer as BlockingConsumer
    from sybline.client.consuming.blocking_consumer import BlockingMessage as BlockingMessage
    from sybline.client.consuming.consumer import Consumer as Consumer
    from sybline.client.consuming.delivery import DeadLetter as DeadLetter
    from sybline.client.consuming.delivery import Death as Death
    from sybline.client.consuming.message import Confirmation as Confirmation
    from sybline.client.consuming.message import Message as Message
    from sybline.client.errors import AccessError as AccessError
    from sybline.client.errors import AckError as AckError
    from sybline.client.errors import AuthenticationError as AuthenticationError
    from sybline.client.errors import BatchPublishError as BatchPublishError
    from sybline.client.errors import BrokerError as BrokerError
    from sybline.client.errors import ClosedError as ClosedError
    from sybline.client.errors import PermissionDeniedError as PermissionDeniedError
    from sybline.client.errors import PublishError as PublishError
    from sybline.client.errors import RequestTimeoutError as RequestTimeoutError
    from sybline.client.errors import TokenExpiredError as TokenExpiredError
    from sybline.client.errors import UnavailableError as UnavailableError
    from sybline.client.exchanges import Binding as Binding
    from sybline.client.exchanges import ExchangeInfo as ExchangeInfo
    from sybline.client.headers import Headers as Headers
    from sybline.client.job_views.cancelling import CancelledJobs as CancelledJobs
    from sybline.client.job_views.filters import HistoryFilter as HistoryFilter
    from sybline.client.job_views.filters import JobFilter as JobFilter
    from sybline.client.job_views.values import JobChange as JobChange
    from sybline.client.job_views.values import JobCounts as JobCounts
    from sybline.client.job_views.values import JobHistory as JobHistory
    from sybline.client.job_views.values import JobInfo as JobInfo
    from sybline.client.job_views.values import JobRun as JobRun
    from sybline.client.job_views.values import StoredJob as StoredJob
    from sybline.client.publishing.frame import Skipped as Skipped
    from sybline.client.publishing.publish_options import PublishKeywords as PublishKeywords
    from sybline.client.queue_info import QueueInfo as QueueInfo
    from sybline.client.results import JobResult as JobResult

    __version__: str

_MODULES = {
    name: module
    for module, names in {
        "blocking": "BlockingBroker BlockingPublisher",
        "consuming.blocking_consumer": "BlockingConsumer BlockingMessage",
        "broker": "Broker SendingPublisher connect",
        "consuming.consumer": "Consumer",
        "consuming.delivery": "DeadLetter Death",
        "errors": "AccessError AckError AuthenticationError BatchPublishError BrokerError ClosedError "
        "PermissionDeniedError PublishError RequestTimeoutError TokenExpiredError UnavailableError",
        "exchanges": "Binding ExchangeInfo",
        "job_views.filters": "HistoryFilter JobFilter",
        "publishing.frame": "Skipped",
        "headers": "Headers",
        "job_views.cancelling": "CancelledJobs",
        "job_views.values": "JobChange JobCounts JobHistory JobInfo JobRun StoredJob",
        "consuming.message": "Confirmation Message",
        "publishing.publish_options": "PublishKeywords",
        "queue_info": "QueueInfo",
        "results": "JobResult",
    }.items()
    for name in names.split()
}


def __dir__() -> list[str]:
    return sorted({*globals(), *_MODULES, "__version__"} - {"TYPE_CHECKING", "Any"})


def __getattr__(name: str) -> Any:
    from importlib import import_module

    if name == "__version__":
        return import_module("importlib.metadata").version("sybline")
    if name == "celery":
        return import_module("sybline.celery")
    if name == "__all__":
        return sorted(_MODULES)
    if name not in _MODULES:
        raise AttributeError(f"module 'sybline' has no attribute {name!r}")
    return getattr(import_module(f"sybline.client.{_MODULES[name]}"), name)
