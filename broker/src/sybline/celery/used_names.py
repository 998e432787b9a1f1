"""What else this package relies on in Celery and its libraries, beside the attributes of `patches.py`.

`check` runs at the start, so that an unknown release fails there, and not in the middle of a task.
"""

import inspect
import logging
import re
from collections.abc import Iterator, Sequence
from functools import cache
from importlib import import_module
from pkgutil import resolve_name
from typing import Any, Final

from sybline.util.signatures import read_signature

TESTED: Final = {"celery": ("5.6", "5.7"), "kombu": ("5.6", "5.7"), "django_celery_beat": ("2.8", "2.9")}
# By our part, and their owner: private names, and methods whose parameters an override takes by position.
# `name` is a value, and `name(a,b)` a function with exactly these parameters. `*` stands for any further ones.
USED: Final = {
    "sender": {
        "celery._state": "_task_stack",
        "celery.app.defaults": "_TO_OLD_KEY",
        "celery.app.utils:Settings": "_to_keys(key) maps prefix",
        "celery:Celery": "_get_backend() send_task(name,*)",
        "celery.app.amqp:AMQP": "_create_task_sender()",
        "celery.backends.base:Backend": "store_result(task_id,result,state,*) "
        "mark_as_revoked(task_id,reason,request,*) mark_as_failure(task_id,exc,*) mark_as_retry(task_id,*) "
        "apply_chord(header_result_args,*) on_chord_part_return(request,state,*) chord_error_from_stack(callback,exc)",
        "celery.backends.base:BaseBackend": "_get_result_meta(result,state,traceback,request,*) _ensure_not_eager()",
        "celery.result:AsyncResult": "_cache _get_task_meta() _maybe_set_cache(meta)",
        "celery.app.control:Control": "broadcast(command,arguments,destination,connection,reply,*)",
        "celery.backends.base:KeyValueStoreBackend": "_get_task_meta_for(task_id,*) _set_with_state(key,value,*)",
        "celery.canvas:Signature": "apply(args,kwargs,*) clone(args,kwargs,*)",
        "kombu:Producer": "publish(body,*)",
        "kombu.pidbox:Mailbox": "producer_or_acquire(*)",
        "kombu.transport.pyamqp:Transport": "verify_connection(connection) register_with_event_loop(connection,loop)",
        "amqp:Connection": "dispatch_method(method_sig,payload,content) drain_events(timeout) blocking_read(timeout) "
        "send_method(sig,format,args,*) Transport(host,*)",
        "amqp.transport:SSLTransport": "_wrap_socket(sock,context,*)",
    },
    "worker": {
        "celery.backends.base:Backend": "_call_task_errbacks(request,exc,traceback) get_state(task_id) "
        "mark_as_done(task_id,*)",
        "billiard.queues:_SimpleQueue": "_reader",
        "celery.concurrency.base:BasePool": "apply_async(target,*) on_apply(*)",
        "ssl:SSLSocket": "_sslobj",
        "kombu:Consumer": "_active_tags",
        "kombu.pidbox:Node": "handle_message(body,*) listen(channel,callback)",
        "amqp:Channel": "basic_ack(delivery_tag,multiple,*) basic_reject(delivery_tag,requeue,*) "
        "dispatch_method(method_sig,payload,content)",
        "celery.concurrency.prefork:TaskPool": "_pool Pool BlockingPool",
        "billiard.pool:Pool": "TimeoutHandler",
        "billiard.pool:TimeoutHandler": "on_soft_timeout(job) on_hard_timeout(job)",
        "celery.concurrency.asynpool:AsynPool": "_cache _active_writers _writer _scheduled_for _sentinel_poll",
        "celery.bootsteps:Blueprint": "start(parent)",
        "billiard.pool:ApplyResult": "_accepted _soft_timeout _time_accepted _timeout _timeout_callback _worker_pid",
        "celery.worker.pidbox:gPidbox": "loop(c)",
        "celery.events.dispatcher:EventDispatcher": "send(type,*)",
        "celery.worker.request:Request": "on_timeout(soft,timeout) on_failure(exc_info,*) reject(requeue) "
        "send_event(type,*) cancel(pool,*) _apply_result",
        "celery.worker.consumer:Consumer": "__init__(on_task_request,*) _schedule_bucket_request(bucket) "
        "on_close() on_connection_error_after_connected(exc) Blueprint "
        "ensure_connected(conn) cancel_task_queue(queue) register_with_event_loop(hub) call_soon(p,*) "
        "on_unknown_task(body,message,exc) on_invalid_task(body,message,exc) on_decode_error(message,exc)",
    },
    "beat": {
        "celery:Task": "_get_exec_options()",
        "celery.schedules:crontab": "_orig_minute _orig_hour",
        "celery.beat:Scheduler": "__init__(app,*) _do_sync() _ensure_connected() is_due(entry) reserve(entry) "
        "apply_entry(entry,producer) apply_async(entry,*)",
    },
    "django": {
        "django_celery_beat.schedulers:DatabaseScheduler": "_schedule _dirty all_as_schedule()",
        "django_celery_beat.schedulers:ModelEntry": "_default_now()",
        "django_celery_beat.models:PeriodicTask": "_default_manager _meta",
    },
}
log = logging.getLogger(__name__)


def check(part: str) -> None:
    """Raise RuntimeError if a release is too old or has changed a name that this part uses, and warn of a newer one."""
    for owner, uses in USED[part].items():
        _check_release(*_find_release(owner))
        for use in uses.split():
            if not _fits(owner, use):
                raise changed_error(owner, use.partition("(")[0])


def changed_error(owner: str, name: str) -> RuntimeError:
    """Return the error for a name that is missing, or has other parameters."""
    return RuntimeError(
        f"Sybline does not work with {' '.join(_find_release(owner))}, because {owner}.{name} has changed; "
        "install the versions that sybline[celery] requires"
    )


def has_parameters(function: Any, names: Sequence[str], *, is_method: bool = True, is_exact: bool = False) -> bool:
    """Return whether a function's parameters begin with these, as far as a tracer's `*args` does not hide them."""
    found = list(read_signature(function).parameters.values())
    if is_method and found and found[0].kind is not found[0].VAR_POSITIONAL:
        del found[0]
    for at, each in enumerate(found[: len(names)]):
        if each.kind is each.VAR_POSITIONAL or each.name != names[at]:
            return each.kind is each.VAR_POSITIONAL
    return len(found) == len(names) if is_exact else len(found) >= len(names)


def _find_release(owner: str) -> tuple[str, str]:
    package = re.split("[.:]", owner)[0]
    return package, str(getattr(import_module(package), "__version__", "?"))


@cache
def _check_release(package: str, version: str) -> None:
    if package in TESTED:
        found, first, last = ([*map(int, re.findall(r"\d+", each)[:2])] for each in (version, *TESTED[package]))
        if found and found < first:  # It has faults that change no name, such as forgetting tasks at a reconnect.
            raise RuntimeError(f"Sybline needs {package} {TESTED[package][0]} or later, not {version}; upgrade it")
        if not found or found > last:
            log.warning("Sybline is not tested with %s %s, only up to %s", package, version, TESTED[package][1])


def _fits(owner: str, use: str) -> bool:
    name, is_function, parameters = use.removesuffix(")").partition("(")
    try:
        found = resolve_name(owner)
        if not is_function:
            return hasattr(found, name) or name in _list_mentioned(found)
        function = getattr(found, name)
    except ImportError, AttributeError:
        return False
    if not (getattr(function, "__module__", None) or "").startswith((*TESTED, "amqp")):
        return True  # The application has replaced it, and may name the parameters as it likes.
    is_method = inspect.isclass(found) and not inspect.ismethod(function)
    return has_parameters(function, re.findall(r"\w+", parameters), is_method=is_method, is_exact="*" not in parameters)


def _list_mentioned(owner: Any) -> Iterator[str]:
    """Yield the names in a class's methods. Before it has an instance, only they show the attributes of one."""
    for base in getattr(owner, "__mro__", ()):
        for method in filter(inspect.isfunction, vars(base).values()):
            yield from getattr(inspect.unwrap(method), "__code__", method.__code__).co_names
