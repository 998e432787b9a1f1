"""The application on taskiq, with its results in the cluster. It has neither callbacks nor chords."""

import asyncio
import functools
import threading
import time

from site_base import COUNTDOWN_S, DEADLINE_S, PART_S, SCENE, URLS, note, parts_of, serve, stay_long
from taskiq.exceptions import ResultBackendError

from sybline.taskiq import SyblineBroker
from sybline.taskiq.runs import current_run

URL = f"sybline://{SCENE['login']}@{','.join(URLS)}"
broker = SyblineBroker(URL, queue="default", results="1h", **({"timeout": DEADLINE_S} if DEADLINE_S else {}))


async def run(name, duration_s=0):
    note("start", name, is_redelivered=current_run.get().message.deliveries > 1, value=[])
    await asyncio.to_thread(stay_long, name)
    await asyncio.sleep(duration_s)
    note("end", name, value=(result := [name, time.monotonic_ns()]))
    return result


@broker.task
async def work(name, duration_s=0):
    return await run(name, duration_s)


@broker.task(unique=["key"], unique_for=3600)
async def sync(key, name):
    return await run(name)


@broker.task
async def fail(name):
    await run(name)
    raise LookupError(name)


@functools.cache
def start_loop():
    """Return the event loop of a web process."""
    threading.Thread(target=(loop := asyncio.new_event_loop()).run_forever, daemon=True).start()
    return loop


def blocking(function):
    @functools.wraps(function)
    def call(*values):
        return asyncio.run_coroutine_threadsafe(function(*values), start_loop()).result()

    return call


@blocking
async def single(name):
    return {name: await work.kiq(name)}


@blocking
async def countdown(name):
    return {name: await work.kicker().with_labels(delay=COUNTDOWN_S).kiq(name)}


@blocking
async def batch(name):
    sent = await asyncio.gather(*(work.kiq(each, PART_S) for each in parts_of(name)))
    return dict(zip(parts_of(name), sent, strict=True))


@blocking
async def unique(name):
    first = await sync.kiq(name, name)
    await sync.kiq(name, f"{name}/duplicate")
    return {name: first}


@blocking
async def failing_alone(name):
    return {name: await fail.kiq(name)}


@blocking
async def read_result(sent):
    try:
        result = await sent.get_result()
    except ResultBackendError:  # The job has not ended, or the cluster is down.
        return None
    return ("FAILURE", str(result.error)) if result.is_err else ("SUCCESS", result.return_value)


def web():
    start_loop()
    serve([single, countdown, batch, unique, failing_alone], [], read_result)
