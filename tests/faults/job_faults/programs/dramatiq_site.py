"""The application on dramatiq, which has neither chords nor a scheduler."""

import time

import dramatiq
from dramatiq.middleware import CurrentMessage
from dramatiq.results import ResultFailure, ResultMissing, Results
from dramatiq.results.backends import RedisBackend
from site_base import COUNTDOWN_S, DEADLINE_S, OUTAGE_LIMIT_S, PART_S, SCENE, URLS, note, parts_of, serve, stay_long

from sybline.dramatiq import SyblineBroker

broker = SyblineBroker(url=URLS, **({"send_timeout": DEADLINE_S} if DEADLINE_S else {}))
broker.add_middleware(CurrentMessage())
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
    return {name: work.send_with_options(kwargs={"name": name}, delay=COUNTDOWN_S * 1000)}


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


def read_result(message):
    try:
        return "SUCCESS", message.get_result()
    except ResultFailure as error:
        return "FAILURE", str(error)
    except ResultMissing:
        return None


def web():
    serve([single, countdown, batch, unique, chained, linked, failing], [linked, failing], read_result)
