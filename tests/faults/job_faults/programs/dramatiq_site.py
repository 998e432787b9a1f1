"""The application on dramatiq, which has no scheduler. A group with a completion callback is its chord."""

import time
from functools import partial

import dramatiq
from dramatiq.middleware import CurrentMessage
from dramatiq.results import ResultFailure, ResultMissing, Results
from dramatiq.results.backends import RedisBackend
from site_base import (
    CANCELS,
    COUNTDOWN_S,
    DEADLINE_S,
    IN_CLUSTER,
    OUTAGE_LIMIT_S,
    PART_S,
    RETRY_S,
    SCENE,
    URLS,
    WAIT_S,
    await_result,
    cancel,
    note,
    parts_of,
    serve,
    should_retry,
    stay_long,
)

from sybline.dramatiq import SyblineBroker

broker = SyblineBroker(url=URLS, send_timeout=DEADLINE_S, results="1h" if IN_CLUSTER else None)
broker.add_middleware(CurrentMessage())
if not IN_CLUSTER:
    broker.add_middleware(Results(backend=RedisBackend(host="127.0.0.1", port=SCENE["redis"]), store_results=True))
dramatiq.set_broker(broker)


def run(name, inputs=(), duration_s=0):
    redelivered = CurrentMessage.get_current_message().redelivered
    note("start", name, is_redelivered=redelivered, value=[each[0] for each in inputs])
    stay_long(name)
    time.sleep(duration_s)
    note("end", name, value=(result := [name, time.monotonic_ns()]))
    return result


@dramatiq.actor
def work(*inputs, name):
    return run(name, inputs)


@dramatiq.actor(queue_name="reports")
def part(name):
    return run(name, duration_s=PART_S)


@dramatiq.actor
def body(parts, name):
    return run(name, [dramatiq.Message(**each).get_result() for each in parts])


@dramatiq.actor(max_retries=None)
def repeat(name):
    if should_retry(name):
        raise dramatiq.Retry(delay=int(RETRY_S * 1000))


@dramatiq.actor(unique=["key"], unique_for=3600)
def sync(key, name):
    return run(name)


@dramatiq.actor(max_retries=0)
def fail(name):
    run(name)
    raise LookupError(name)


@dramatiq.actor(store_results=False)
def on_success(message, _result):
    run(f"{message['kwargs']['name']}/success")


@dramatiq.actor(store_results=False)
def on_failure(message, _error):
    run(f"{message['kwargs']['name']}/error")


def single(name):
    return {name: work.send(name=name)}


def countdown(name):
    message = work.send_with_options(kwargs={"name": name}, delay=COUNTDOWN_S * 1000)
    await_result(name, partial(message.get_result, block=True, timeout=WAIT_S * 1000))
    return {name: message}


def batch(name):
    messages = {each: part.message(each) for each in parts_of(name)}
    dramatiq.group(messages.values()).run()
    return messages


def unique(name):
    first = sync.send(name, name)
    sync.send(name, f"{name}/duplicate")
    return {name: first}


def chained(name):
    messages = {f"{name}/0": part.message(f"{name}/0"), name: work.message(name=name)}
    dramatiq.pipeline(messages.values()).run()
    return messages


def send_with_callbacks(actor, name, delay_s, **options):
    callbacks = {"on_success": on_success, "on_failure": on_failure}
    return {
        name: actor.send_with_options(kwargs={"name": name}, delay=delay_s and delay_s * 1000, **callbacks, **options)
    }


def linked(name, delay_s=None):
    return send_with_callbacks(work, name, delay_s, time_limit=delay_s and OUTAGE_LIMIT_S * 1000)


def failing(name, delay_s=None):
    return send_with_callbacks(fail, name, delay_s)


def joined(name, delay_s=None):
    parts = {each: part.message(each) for each in parts_of(name)}
    group = dramatiq.group(parts.values())
    group.add_completion_callback(last := body.message([each.asdict() for each in parts.values()], name=name))
    group.run(delay=delay_s and delay_s * 1000)
    return parts | {name: last}


def send_and_cancel(name):
    sent_s, message = time.monotonic(), work.send_with_options(kwargs={"name": name}, delay=COUNTDOWN_S * 1000)
    return message, cancel(name, partial(broker.cancel_jobs, message.message_id), sent_s)


def cancelled(name):
    return {name: send_and_cancel(name)[0]}


def resent(name):
    message, is_early = send_and_cancel(f"{name}/cancelled")
    return {name: broker.enqueue(message.copy(kwargs={"name": name}))} if is_early else {}


def retrying(name):
    message = repeat.send(name)
    time.sleep(2 * RETRY_S)
    cancel(name, partial(broker.cancel_jobs, message.message_id))
    return {name: message}


def abandoned(name):
    """The callback of a group with a failed part gets no result."""
    sent_s, message = time.monotonic(), joined(name, COUNTDOWN_S)[first := f"{name}/0"]
    cancel(first, partial(broker.cancel_jobs, message.message_id), sent_s)
    return {first: message}


def read_result(message):
    try:
        return "SUCCESS", message.get_result()
    except ResultFailure as error:
        return "REVOKED" if error.orig_exc_type == "JobCancelled" else "FAILURE", str(error)
    except ResultMissing:
        return None


def web():
    views, groups = [single, countdown, batch, unique, chained, linked, failing], [joined] if IN_CLUSTER else []
    views += [cancelled, resent, retrying, abandoned] if CANCELS else []
    serve(views + 2 * groups, [linked, failing, *groups], read_result)
