"""Turns a task's options and labels into the headers and the options of a publish."""

from collections.abc import Callable, Mapping
from functools import partial
from typing import Any, Final, NamedTuple

from taskiq import AsyncBroker, AsyncTaskiqDecoratedTask, BrokerMessage
from taskiq.labels import LabelType
from taskiq_dependencies import DependencyGraph

from sybline.amqp_codec.properties import GROUP_HEADER, UNIQUE_KEY_HEADER, UNIQUE_RETRY_HEADER
from sybline.client.publishing.publish_options import PublishKeywords
from sybline.jobs.cancelling import LINEAGE_HEADER
from sybline.jobs.frameworks import TASKIQ
from sybline.jobs.options import KEY_HEADERS, OPTION_NAMES, JobOptions, is_next_run, read_tenant, to_delay_ms
from sybline.jobs.retries import read_counter
from sybline.taskiq.runs import current_run, find_run
from sybline.util.signatures import read_signature

_COUNTERS: Final = (TASKIQ.retries, "X-Taskiq-requeue")  # The labels of the retry middlewares, and of `requeue`.


class Outgoing(NamedTuple):
    """What a publish needs beside its body."""

    queue: str
    headers: dict[str, str | bytes]
    options: PublishKeywords

    @classmethod
    def of(cls, queue: str, headers: Mapping[str, object], options: PublishKeywords) -> "Outgoing":
        """Convert AMQP's typed headers, as `jobs/` builds them."""
        texts = {key: v if isinstance(v, bytes) else "true" if v is True else str(v) for key, v in headers.items()}
        return cls(queue, texts, options)


class JobTask(AsyncTaskiqDecoratedTask[Any, Any]):
    """A task whose options are checked when it is declared. They are no labels, which taskiq would send as text."""

    def __init__(self, *args: Any, **kwargs: Any) -> None:
        super().__init__(*args, **kwargs)
        self.job_options = _read_options(self)
        self.labels = _without_options(self.labels)


def _without_options(labels: Mapping[str, Any]) -> dict[str, Any]:
    return {name: value for name, value in labels.items() if name not in OPTION_NAMES}


def _read_options(task: AsyncTaskiqDecoratedTask[Any, Any]) -> JobOptions | None:
    if task.labels.keys().isdisjoint(OPTION_NAMES):
        return None
    function: Callable[..., Any] = task.original_func
    injected = {each.param_name for each in _list_dependencies(function)}
    signature, called = read_signature(function), partial(function)
    passed = [each for name, each in signature.parameters.items() if name not in injected]
    vars(called)["__signature__"] = signature.replace(parameters=passed)
    return JobOptions(task.task_name, called, task.labels, declared=function)


def _list_dependencies(function: Callable[..., Any]) -> list[Any]:
    graph = DependencyGraph(function)
    return next((found for user, found in graph.dependencies.items() if user.dependency is function), [])


def prepare(broker: AsyncBroker, message: BrokerMessage, default_queue: str) -> Outgoing:
    """Return how a job is published, or raise TypeError or ValueError for a label or an argument that does not fit."""
    name, labels = message.task_name, _read_labels(broker, message)
    # Labels that are named like AMQP's headers mean the same as with taskiq-aio-pika.
    headers: dict[str, Any] = {key: value for key, value in labels.items() if key.startswith("x-")}
    headers |= {TASKIQ.name: name, TASKIQ.id: message.task_id}
    if retries := sum(read_counter(str(labels.get(each, ""))) for each in _COUNTERS):
        headers[TASKIQ.retries] = retries
    delay_s = _read_number(name, labels, "delay")
    if (run := find_run(message.task_id)) is not None:
        headers |= {key: value for key, value in run.message.headers.items() if key in KEY_HEADERS}
        headers |= {LINEAGE_HEADER: run.origin, GROUP_HEADER: run.message.group}
        if UNIQUE_KEY_HEADER in headers:
            headers[UNIQUE_RETRY_HEADER] = True
    else:
        own, labels = _find_options(broker, name, labels)
        headers |= _build_headers(broker, message, own, labels)
        if own is not None and "delay" not in labels:
            delay_s = own.debounce_s
    options: PublishKeywords = {"group": headers.pop(GROUP_HEADER), "delay": to_delay_ms(name, delay_s) / 1000}
    if "priority" in labels:
        options["priority"] = int(_read_number(name, labels, "priority"))
    return Outgoing.of(labels.get("queue_name") or default_queue, headers, options)


def _read_labels(broker: AsyncBroker, message: BrokerMessage) -> dict[str, Any]:
    """Leave out those that were None, which taskiq has made a text. Only a tenant may really have that name."""
    labels = {key: value for key, value in message.labels.items() if value != "None"}
    if message.labels.get("tenant") == "None":
        types = broker.formatter.loads(message.message).labels_types or {}
        labels |= {} if types.get("tenant") == LabelType.ANY else {"tenant": "None"}
    return labels


def _read_number(job: str, labels: Mapping[str, Any], name: str) -> float:
    try:
        return float(labels.get(name, 0))
    except ValueError:
        raise ValueError(f"{job}: the label {name} must be a number, not {labels[name]!r:.60}") from None


def _find_options(broker: AsyncBroker, name: str, labels: dict[str, Any]) -> tuple[JobOptions | None, dict[str, Any]]:
    """Return the options of a job's task, and the labels that are not among those."""
    if (task := broker.find_task(name)) is None or isinstance(task, JobTask):
        return None if task is None else task.job_options, labels
    # A shared task belongs to no broker, so its options are still labels. Its kicker even writes into them.
    if "job_options" not in vars(task):
        vars(task)["job_options"] = _read_options(task)
        labels = _without_options(labels)
    task.labels = _without_options(task.labels)
    return vars(task)["job_options"], labels


def find_debounce_key(broker: AsyncBroker, name: str, headers: Mapping[str, object]) -> str:
    """Return the unique key of a debounced call or of its retry, and otherwise ""."""
    own, _ = _find_options(broker, name, {})
    return str(headers.get(UNIQUE_KEY_HEADER, "")) if own is not None and own.debounce_s else ""


def _build_headers(
    broker: AsyncBroker, message: BrokerMessage, own: JobOptions | None, labels: Mapping[str, Any]
) -> dict[str, Any]:
    """Return the tenant and the unique key of a new job."""
    if misplaced := [name for name in OPTION_NAMES if name != "tenant" and name in labels]:
        raise TypeError(f"{message.task_name}: {misplaced[0]} is an option of the task, not a label of one call")
    running = current_run.get()
    given = labels.get("tenant", labels.get(GROUP_HEADER))
    tenant = read_tenant(message.task_name, given)
    if given is None and running is not None and (own is None or own.inherits_tenant):
        tenant = running.message.group
    if own is None:
        return {GROUP_HEADER: tenant}
    call = broker.formatter.loads(message.message)
    if given is None:
        tenant = own.tenant_of(call.args, call.kwargs) or tenant
    headers = (own.debounce_headers if own.debounce_s else own.unique_headers)(call.args, call.kwargs, tenant)
    if headers and running is not None and is_next_run(headers[UNIQUE_KEY_HEADER], running.message.headers):
        headers[UNIQUE_RETRY_HEADER] = True
    return headers | {GROUP_HEADER: tenant}
