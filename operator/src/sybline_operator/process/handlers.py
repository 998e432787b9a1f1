"""Watches Kubernetes, and wakes the reconcile queue when a SyblineCluster or one of its objects changes.

This is the only module that uses kopf. Handlers only enqueue work. Resources are watched only with `kopf.on.event`,
because kopf's create, update and delete handlers store their state in the watched objects.
"""

import asyncio
import os
import sys
from collections.abc import AsyncIterator, Awaitable, Callable, Collection, Iterator, Mapping
from contextlib import aclosing
from dataclasses import dataclass, field
from itertools import chain, count, repeat
from typing import Any, Final

import aiohttp
import kopf
import structlog
from kopf._cogs.clients import errors, scanning, watching  # private: see `_restart_after_errors`

from sybline.tls.outgoing import outgoing_context
from sybline_operator import limits
from sybline_operator.names import BACKUP_KIND, CLUSTER_LABEL, GROUP, PLURAL, VERSION, plural
from sybline_operator.process.reconcile_queue import ReconcileQueue
from sybline_operator.process.topology import TopologyController
from sybline_operator.topology.resources import KINDS

log = structlog.get_logger(__name__)
STUCK: Final = 4  # exit status
# A ValueError is a response that is not JSON, such as the error page of a proxy.
_API_ERRORS: Final = (errors.APIError, watching.WatchingError, aiohttp.ClientError, TimeoutError, ValueError)
# Changes of these kinds start a reconcile. Each kind is named with its group. Otherwise kopf starts only when every API
# group has listed its kinds, so a group that is down, such as metrics.k8s.io, would stop it from starting.
CHILDREN: Final = (
    ("", "v1", "pods"),
    ("", "v1", "persistentvolumeclaims"),
    ("apps", "v1", "statefulsets"),
    ("apps", "v1", "deployments"),
    ("batch", "v1", "jobs"),
    ("", "v1", "configmaps"),
    ("", "v1", "services"),
)


@dataclass(frozen=True, slots=True)
class Memo:
    """The object that kopf passes to each handler."""

    queue: ReconcileQueue
    topology: TopologyController | None = None
    is_over: asyncio.Event = field(default_factory=asyncio.Event)  # the queue has stopped
    logins: Iterator[int] = field(default_factory=count)


async def watch(
    queue: ReconcileQueue, namespaces: Collection[str], *, identity: str, topology: TopologyController | None = None
) -> None:
    """Watch these namespaces, or all if none is given, until SIGTERM. Errors that stop kopf propagate."""
    memo = Memo(queue, topology=topology)
    # Start it before kopf, which cancels the tasks that start later.
    in_time = asyncio.create_task(_exit_if_stuck(memo.is_over), name="ends in time")
    try:
        await kopf.operator(
            memo=memo,
            standalone=True,  # A Lease elects the active replica, because kopf's peering is not an election.
            # By default, kopf asks the system for a user name, which the container's user does not have.
            identity=identity,  # type: ignore[arg-type]  # a NewType that kopf does not export
            namespaces=namespaces,
            clusterwide=not namespaces,
        )
    finally:
        in_time.cancel()


async def _exit_if_stuck(is_over: asyncio.Event) -> None:
    """Force the process to exit if kopf's shutdown hangs, as it can after an error in one watch."""
    await is_over.wait()
    await asyncio.sleep(limits.STOP_S)
    log.critical("stuck", reason="the watches have not ended")
    sys.stderr.flush()
    os._exit(STUCK)


def _is_api_error(error: Exception) -> bool:
    """A 401 closes the session of all watches. aiohttp has no error class for a response that this cuts off."""
    return isinstance(error, _API_ERRORS) or (type(error) is RuntimeError and error.args == ("Connection closed.",))


def _restart_after_errors(watch_objects: Callable[..., AsyncIterator[Any]]) -> Callable[..., AsyncIterator[Any]]:
    """Wrap kopf's list and watch of one kind, so that both begin anew after any error from the API server.

    kopf retries only some errors. Any other stops the whole operator, for example while etcd has no leader or after the
    deletion of a CRD, and no setting changes that.
    """

    async def watch_until_error(**asked: Any) -> AsyncIterator[Any]:
        try:
            async with aclosing(watch_objects(**asked)) as news:  # type: ignore[type-var]  # it is a generator
                async for event in news:
                    yield event
        except Exception as error:  # kopf calls this function again when it has ended.
            if not _is_api_error(error):
                raise
            log.warning("watch_begins_anew", resource=str(asked["resource"]), reason=repr(error))
            await asyncio.sleep(limits.WATCH_RESTART_S)

    return watch_until_error


def _retry_after_errors(scan: Callable[..., Awaitable[Any]]) -> Callable[..., Any]:
    """Wrap kopf's discovery of kinds in the same way."""

    async def scan_with_retries(**asked: Any) -> Any:
        while True:
            try:
                return await scan(**asked)
            except Exception as error:  # One of these errors has no class of its own.
                if not _is_api_error(error):
                    raise
                log.warning("discovery_begins_anew", reason=repr(error))
                await asyncio.sleep(limits.WATCH_RESTART_S)

    return scan_with_retries


watching.continuous_watch = _restart_after_errors(watching.continuous_watch)
scanning.scan_resources = _retry_after_errors(scanning.scan_resources)


@kopf.on.login(backoff=limits.WATCH_RESTART_S)
async def log_in(memo: Memo, **asked: Any) -> kopf.AiohttpSession | None:
    """Read the credentials, at the start and after each 401.

    kopf never uses rejected credentials again, although an API server that is starting may reject valid ones. In a
    new session, they count as new.
    """
    if next(memo.logins):
        log.warning("login_begins_anew")
        await asyncio.sleep(limits.WATCH_RESTART_S)
    found = await asyncio.to_thread(kopf.login_via_client, **asked)
    return None if found is None else kopf.AiohttpSession(server=found.server, aiohttp_session=_new_session(found))


def _new_session(login: kopf.ConnectionInfo) -> aiohttp.ClientSession:
    """Return the session that kopf would build, but without its strict TLS context. kopf closes it."""
    context = outgoing_context(ca_file=os.fsdecode(login.ca_path) if login.ca_path else None, verify=not login.insecure)
    if login.certificate_path and login.private_key_path:
        context.load_cert_chain(login.certificate_path, login.private_key_path)
    return aiohttp.ClientSession(
        connector=aiohttp.TCPConnector(limit=0, ssl=context),  # Each watch keeps a connection.
        headers=login.as_http_headers(),
        proxy=login.proxy_url,
        trust_env=login.trust_env,
    )


class RetryDelays:
    """An endless sequence of retry delays, in seconds.

    With a finite sequence, kopf would eventually give up and stop the operator. A watch can fail for a long time, for
    example if its namespace is deleted, along with the operator's RBAC Role, and recreated much later.
    """

    def __iter__(self) -> Iterator[float]:
        return chain((1.0, 2.0, 5.0, 10.0), repeat(limits.WATCH_RETRY_S_MAX))


@kopf.on.startup()
async def configure_kopf(settings: kopf.OperatorSettings, **_: Any) -> None:
    """Configure kopf. The timeouts restart a watch that has gone silent."""
    settings.watching.server_timeout = limits.WATCH_S
    settings.watching.client_timeout = limits.WATCH_S + limits.API_TIMEOUT_S
    settings.watching.connect_timeout = limits.API_TIMEOUT_S
    settings.networking.request_timeout = limits.LIST_TIMEOUT_S
    settings.networking.error_backoffs = RetryDelays()
    for kind in CHILDREN:
        # Without this, kopf fetches and keeps every object of the Kubernetes cluster: handlers filter only afterwards.
        settings.watching.label_selectors[kind] = CLUSTER_LABEL
    settings.scanning.disabled = True  # neither namespaces nor definitions need to be read
    settings.posting.enabled = False  # the operator writes its own events
    log.info("watching")


@kopf.on.cleanup()
async def stop_queues(memo: Memo, **_: Any) -> None:
    """Stop the reconcile queue."""
    await asyncio.gather(memo.queue.stop(), *([memo.topology.queue.stop()] if memo.topology else []))
    memo.is_over.set()


@kopf.on.event(GROUP, VERSION, PLURAL)
async def on_cluster_event(namespace: str | None, name: str | None, memo: Memo, **event: Any) -> None:
    """Handle a SyblineCluster that was created, changed or deleted, or existed when the operator started."""
    assert namespace is not None
    assert name is not None
    if event["type"] == "DELETED":
        memo.queue.remove(namespace, name)
    else:
        memo.queue.add(namespace, name)
    if memo.topology is not None:
        memo.topology.on_cluster(dict(event["body"]), is_deleted=event["type"] == "DELETED")


async def on_topology_event(memo: Memo, **event: Any) -> None:
    """Handle a watch event for a topology resource, such as a queue or a user."""
    if memo.topology is not None:
        memo.topology.on_resource(dict(event["body"]), is_deleted=event["type"] == "DELETED")


for _name in KINDS:
    kopf.on.event(GROUP, VERSION, plural(_name))(on_topology_event)


@kopf.on.event(GROUP, VERSION, plural(BACKUP_KIND))
async def on_backup_event(namespace: str | None, spec: Mapping[str, Any], memo: Memo, **_: Any) -> None:
    """Enqueue a reconcile of the cluster that a SyblineBackup refers to, even if that cluster does not exist."""
    assert namespace is not None
    memo.queue.add(namespace, spec["cluster"]["name"])


async def on_child_event(namespace: str | None, labels: Mapping[str, str], memo: Memo, **_: Any) -> None:
    """Handle a change of an object that belongs to a cluster."""
    assert namespace is not None
    name = labels[CLUSTER_LABEL]
    memo.queue.wake(namespace, name)


for _kind in CHILDREN:
    kopf.on.event(*_kind, labels={CLUSTER_LABEL: kopf.PRESENT})(on_child_event)
