"""Small programs whose behaviour a release has changed. Each function notes what its user would see."""

import json
import time

import dramatiq
from celery import Celery, chord, group, signals
from celery.schedules import crontab
from dramatiq.results import Results
from dramatiq.results.backends import StubBackend
from observing import BROKER_URL, REDIS_URL, note
from prometheus_client import Summary

import sybline.celery
from sybline.celery.beat import Scheduler
from sybline.dramatiq import SyblineBroker

app = Celery("upgrade_app", broker=BROKER_URL, backend=REDIS_URL)
sybline.celery.setup(app)
app.conf.update(broker_connection_timeout=60, result_expires=0, beat_max_loop_interval=0.3)
signals.worker_ready.connect(lambda **_: note("_ready"), weak=False)


@app.task(tenant=lambda user, document: user, unique=["document"], queue="idle")
def render(user, document): ...


@app.task(unique=["account"], queue="idle")
@Summary("sync_seconds", "").time()
def sync(account, reason): ...


@app.task(unique=True)
def quote(item):
    return "ran"


@app.task
def plain(*_):
    note("_plain")


def outcome(call):
    try:
        return call()
    except Exception as error:  # Any error is an observation.
        return type(error).__name__


def send_unique_calls():
    note("jobs of three tenants for one document", sum(not render.delay(user, 7).is_duplicate for user in "abc"))
    note("jobs behind a timer", sum(not sync.delay("acme", reason).is_duplicate for reason in "abc"))
    chord([quote.s("part").set(expires=3600, queue="idle")], plain.s()).delay()
    note("drop beside a part of a chord", quote.apply_async(["part"], queue="idle").is_duplicate)


def send_late_run():
    due_s = int(app.now().timestamp()) // 3600 * 3600 - 9 * 3600
    entry = {"task": plain.name, "schedule": crontab(0, time.gmtime(due_s).tm_hour), "options": {"queue": "night"}}
    app.conf.beat_schedule = {"night": entry}
    with app.connection(transport_options={"confirm_publish": True}) as connection:
        # This is the last message of a scheduler that has stopped before that run.
        headers = {"x-sybline-schedule": "night", "x-sybline-due": 0, "x-sybline-next": due_s * 1000}
        connection.Producer().publish("", routing_key="night", headers=headers, declare=[app.amqp.queues["night"]])
        scheduler = Scheduler(app)
        for _ in range(4):
            scheduler.tick()
        note("runs nine hours late", connection.default_channel.queue_declare("night", passive=True).message_count)


def overfill_queue():
    marked = []
    signals.after_task_publish.connect(lambda **_: marked.append(1), weak=False)
    note("group for a full queue", outcome(group(plain.s().set(queue="small") for _ in range(20)).delay))
    # A group stops when its first nack arrives, so the number of signals beyond five varies.
    note("signals for five stored tasks", len(marked) if len(marked) <= 5 else "more")


def send_expiring_task():
    result = quote.apply_async(["late"], expires=0.2)
    time.sleep(2)
    note("drop after an expiry", quote.delay("late").is_duplicate)
    return result, plain.delay()


def read_expired_task(result, last):
    last.get(timeout=60)
    note("result of an expired unique task", result.state)


def run_expiring_actor():
    dramatiq.set_broker(broker := SyblineBroker(url=BROKER_URL))
    broker.add_middleware(Results(backend=StubBackend()))
    price = dramatiq.actor(lambda item: 1, actor_name="price", unique=True, store_results=True)
    message = price.send_with_options(args=("late",), max_age=1000)
    time.sleep(3)
    dramatiq.Worker(broker, worker_threads=1).start()
    price.send("last").get_result(block=True, timeout=60_000)
    note("result of an expired unique actor", outcome(message.get_result))


def apply_eagerly():
    app.conf.task_always_eager = True
    note("apply in eager mode", outcome(lambda: quote.s(object()).apply().get()))


def build_pod():
    from sybline_operator.manifests import common, workload
    from sybline_operator.names import Names
    from sybline_operator.resource.parsing import parse_spec

    spec = parse_spec({"resources": {"limits": {"memory": "512Mi"}}})
    wanted = common.Wanted(spec, Names("shop", "orders"), common.Owner("orders", "1"), "sybline", "system")
    resources = workload.pod_template(wanted)["spec"]["containers"][0]["resources"]
    note("resources beside a memory limit", json.dumps(resources, sort_keys=True))
