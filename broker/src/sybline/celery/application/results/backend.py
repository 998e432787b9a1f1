"""Stores and reads the results of tasks and groups."""

from collections.abc import Iterable, Iterator
from typing import Any, Final

from celery import states
from celery.app.backends import by_url
from celery.exceptions import BackendStoreError, ImproperlyConfigured, TaskRevokedError
from celery.result import result_from_tuple
from kombu.utils.encoding import bytes_to_str, ensure_bytes

from sybline.celery.application.results.chord_runs import ChordRuns
from sybline.celery.application.results.storing import TooLargeError, list_queues, store_in_any
from sybline.celery.application.results.waiting import ResultWaiting
from sybline.celery.channels import uses_amqp
from sybline.client.amqp_workers.results import ResultStore
from sybline.jobs.origins import origin_of
from sybline.v1.results_pb2 import NewResult, Result

_STATUSES: Final = {states.SUCCESS: "succeeded", states.FAILURE: "failed", states.REVOKED: "failed"}
_STATE_CHARACTERS_MAX: Final = 60  # Of the label on a job's page. The value has the whole state.


def create_backend(app: Any, url: str) -> Any:
    """Return an application's backend. In tests without a cluster, that is the configured one, or one in memory."""
    configured = None if str(app.conf.result_backend).startswith(__name__) else app.conf.result_backend
    with app.connection_for_write() as connection:
        has_cluster = uses_amqp(connection)
    if not has_cluster or (configured and app.conf.task_always_eager):
        kind, own_url = by_url(configured or "cache+memory://", app.loader)
        return kind(app=app, url=own_url)
    if configured:
        raise ImproperlyConfigured(
            "this application has two result backends: remove either the option results of sybline.celery.setup, or "
            "the setting result_backend, which may also come from Celery(backend=…) or CELERY_RESULT_BACKEND"
        )
    return ClusterBackend(app, url=url)


class ClusterBackend(ChordRuns, ResultWaiting):
    """Its URL is `sybline://MILLISECONDS`, which says how long results are kept."""

    supports_autoexpire = supports_result_compression = True

    def __init__(self, app: Any, url: str) -> None:
        ttl_ms = int(url.partition("://")[2])
        super().__init__(app, url=url, expires=ttl_ms / 1000)
        self.store = ResultStore(app.amqp.sybline_tunnel, ttl_ms)

    def __reduce__(self) -> Any:
        return super().__reduce__(kwargs={"url": self.url})

    def as_uri(self, include_password: bool = False) -> str:
        return "sybline://"

    def _store_result(
        self, task_id: Any, result: Any, state: str, traceback: Any = None, request: Any = None, **_: Any
    ) -> Any:
        key = _to_key(task_id)
        meta = self._get_result_meta(result, state, traceback, request) | {"task_id": key}
        new = NewResult(key=key, status=_STATUSES.get(state, "running"), keep_first=state == states.SUCCESS)
        new.state, new.content_type = str(state)[:_STATE_CHARACTERS_MAX], self.content_type
        if getattr(request, "id", None) == task_id:
            new.origin = origin_of(getattr(request, "__dict__", None))
        self.store_meta(list_queues(self.app, request), new, meta)
        return result

    def store_meta(self, queues: Iterable[str], new: NewResult, meta: dict[str, Any]) -> int:
        """Store a task's state, and return its counter. A failure that is too large becomes the error for that."""
        new.value, queues = ensure_bytes(self.encode(meta)), list(queues)
        try:
            return store_in_any(self.store, queues, new)
        except TooLargeError as error:
            if meta["status"] not in states.PROPAGATE_STATES:
                raise BackendStoreError(f"the result of the task {meta['task_id']} is too large: {error}") from None
            failure = BackendStoreError(f"the error of the task {meta['task_id']} is too large: {error}")
        new.value = ensure_bytes(self.encode(self._describe_end(meta["task_id"], meta["status"], failure)))
        return store_in_any(self.store, queues, new)

    def _describe_end(self, task_id: str, state: str, error: Exception) -> dict[str, Any]:
        return dict(
            self._get_result_meta(self.prepare_exception(error), state, None, None), task_id=task_id, children=[]
        )

    def read_meta(self, found: Result) -> dict[str, Any]:
        """Return a result as Celery describes it, with its exception still encoded."""
        if found.status == "cancelled":
            return self._describe_end(found.key, states.REVOKED, TaskRevokedError(f"cancelled by {found.cancelled_by}"))
        return dict(self.decode(found.value))

    def _get_task_meta_for(self, task_id: Any) -> Any:
        found = self.store.get([key := _to_key(task_id)]).get(key)
        return self.meta_from_decoded(self.read_meta(found)) if found else {"status": states.PENDING, "result": None}

    def task_result_exists(self, task_id: Any) -> bool:
        return bool(self.store.get([_to_key(task_id)]))

    def is_cancelled(self, task_id: Any) -> bool:
        """Return whether the broker has cancelled a task. An earlier run that expired is revoked, but not cancelled."""
        return any(each.status == "cancelled" for each in self.store.get([_to_key(task_id)]).values())

    def _forget(self, task_id: Any) -> None:
        self.store.forget([_to_key(task_id)])

    def get_many(self, task_ids: Iterable[Any], max_iterations: int | None = None, **options: Any) -> Iterator[Any]:
        """Yield the ids and results of tasks as they end. With `max_iterations`, only those that have ended."""
        keys = list(map(_to_key, task_ids))
        if not max_iterations:
            return self.iter_native(self.app.ResultSet([self.app.AsyncResult(each, self) for each in keys]), **options)
        ended = (each for each in self.store.get(keys).values() if each.status != "running")
        return ((each.key, self.meta_from_decoded(self.read_meta(each))) for each in ended)

    def _save_group(self, group_id: Any, result: Any) -> Any:
        value = ensure_bytes(self.encode({"result": result.as_tuple()}))
        store_in_any(self.store, list_queues(self.app), NewResult(key=f"group:{group_id}", value=value))
        return result

    def _restore_group(self, group_id: Any) -> Any:
        found = self.store.get([key := f"group:{group_id}"]).get(key)
        return found and {"result": result_from_tuple(self.decode(found.value)["result"], self.app)}

    def _delete_group(self, group_id: Any) -> None:
        self.store.forget([f"group:{group_id}"])


def _to_key(task_id: Any) -> str:
    if not task_id:
        raise ValueError(f"task_id must not be empty. Got {task_id} instead.")  # Celery's backends have this text.
    return str(bytes_to_str(task_id))
