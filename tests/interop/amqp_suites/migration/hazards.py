"""Rules of RabbitMQ's queues that would lose messages if `sybline move` ignored them."""

import asyncio
import contextlib
import os
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Final

import pika

from tests.interop.amqp_suites.migration import celery_tasks
from tests.support.cluster import ROOT
from tests.support.moves import Side, move, moving, numbered
from tests.support.waiting import wait_for

_LARGE: Final = bytes(5_000_000)
_EXPIRES_S: Final = 15


def rejected_messages_outlast_the_delivery_limit(rabbitmq: Side, sybline: Side) -> None:
    limits = {f"limit-{limit}": limit for limit in (0, 1, 2)}
    for name, limit in limits.items():
        rabbitmq.fill(name, [_LARGE, *numbered(19)], queue_type="quorum", delivery_limit=limit)
        sybline.fill(name)
    for _ in range(5):
        reports = move(rabbitmq, sybline, *limits)
        assert [each["left"] for each in reports.values()] == [1] * len(limits), reports
    for name in limits:
        assert [(each.routing_key, body) for each, _, body in rabbitmq.drain(name)] == [(f"key.{name}", _LARGE)]
        assert sybline.bodies(name) == numbered(19)


def killed_moves_lose_nothing(rabbitmq: Side, sybline: Side) -> None:
    bodies = numbered(20_000)
    rabbitmq.fill("killed", bodies, queue_type="quorum", delivery_limit=2)
    sybline.fill("killed")
    for _ in range(5):
        goal = min(sybline.depth("killed") + 600, len(bodies))
        with moving(rabbitmq, sybline, "--queue=killed"):
            asyncio.run(wait_for(lambda goal=goal: sybline.depth("killed") >= goal, what="it moves"))
    began_s, moved = time.monotonic(), move(rabbitmq, sybline, "killed")["killed"]["moved"]
    took_s, arrived = time.monotonic() - began_s, sybline.bodies("killed")
    print(f"5 kills: {len(arrived) - len(bodies)} duplicates; the other {moved:,} took {took_s:.1f} s", flush=True)
    assert sorted({*arrived}) == bodies
    assert len(arrived) <= len(bodies) + 5 * 256


def full_queues_of_rabbitmq_drop_nothing(rabbitmq: Side, sybline: Side) -> None:
    limits = {
        f"{kind}-{name}-{overflow}": {"queue_type": kind, name: value, "overflow": overflow}
        for kind in ("classic", "quorum")
        for name, value in (("max_length", 5), ("max_length_bytes", 55))
        for overflow in ("drop-head", "reject-publish")
    }
    rabbitmq.put("policies/%2F/short", {"pattern": "-policy$", "definition": {"max-length": 5}})
    limits |= {f"{kind}-policy": {"queue_type": kind} for kind in ("classic", "quorum")}
    for name, arguments in limits.items():
        sybline.fill(name, numbered(20))
        rabbitmq.fill(name, **arguments)
    for _ in range(2):
        reports = move(sybline, rabbitmq, *limits)
        assert {each["left"] for each in reports.values()} == {15}, reports
    for name in limits:
        assert rabbitmq.bodies(name) + sybline.bodies(name) == numbered(20), name


def waiting_queues_do_not_expire(rabbitmq: Side, sybline: Side) -> None:
    for way, source, target in (("there", rabbitmq, sybline), ("back", sybline, rabbitmq)):
        kinds = {f"{kind}-{way}": kind for kind in ("classic", "quorum")}
        for name, kind in kinds.items():
            source.fill(name, numbered(3), queue_type=kind, expires=_EXPIRES_S * 1000)
            target.fill(name, queue_type=kind, expires=_EXPIRES_S * 1000)
        with moving(source, target, "--follow", *(f"--queue={each}" for each in kinds)):
            time.sleep(2 * _EXPIRES_S)
        move(source, target, *kinds)
        assert [target.bodies(each) for each in kinds] == [numbered(3)] * len(kinds)


def unacked_messages_are_counted(rabbitmq: Side, sybline: Side) -> None:
    rabbitmq.fill("polled", numbered(5))
    sybline.fill("polled")
    with rabbitmq.channel() as channel:
        channel.basic_get("polled")
        assert move(rabbitmq, sybline, "polled")["polled"]["left"] == 1
    assert move(rabbitmq, sybline, "polled")["polled"]["reasons"] == []


def _log_in_as(side: Side, user: str) -> Side:
    return Side(f"amqp://{user}:secret@{side.amqp_url.partition('@')[2]}", side.management_port)


@contextlib.contextmanager
def _celery_worker(url: str) -> Iterator[None]:
    command = [sys.executable, "-m", "celery", "-q", "-A", celery_tasks.__name__, "worker", "--pool=solo"]
    environment = {**os.environ, "CELERY_BROKER_URL": url}
    with subprocess.Popen([*command, "--without-gossip", "--without-mingle"], cwd=ROOT, env=environment) as worker:
        try:
            yield
        finally:
            worker.kill()


def celery_tasks_move_back_only_once_their_worker_may_retry_them(rabbitmq: Side, sybline: Side) -> None:
    def permit(write: str) -> None:
        rabbitmq.put("permissions/%2F/worker", {"configure": "^celery", "write": write, "read": "^celery"})

    queue, keys = celery_tasks.QUEUE, [celery_tasks.QUEUE, "tasks.touch"] * 5
    rabbitmq.put("users/worker", {"password": "secret", "tags": ""})
    permit(r"^(celery.*|amq\.default)$")
    rabbitmq.fill(queue)
    with tempfile.TemporaryDirectory() as done, _celery_worker(_log_in_as(rabbitmq, "worker").amqp_url):
        with celery_tasks.app.connection_for_write(sybline.amqp_url) as connection:
            for number, key in enumerate(keys):
                celery_tasks.touch.apply_async((f"{done}/{number}",), routing_key=key, connection=connection)
        report = move(sybline, rabbitmq, queue)[queue]
        assert (report["moved"], report["left"], sybline.depth(queue)) == (0, len(keys), len(keys)), report
        assert "let worker write to the exchange moved.celery" in report["reasons"][0], report
        with moving(sybline, rabbitmq, "--follow", f"--queue={queue}", stderr=subprocess.PIPE) as process:
            assert any("let worker write" in line for line in process.stderr or ())
            permit(r"^(celery.*|amq\.default|moved\.celery)$")
            asyncio.run(wait_for(lambda: len([*Path(done).iterdir()]) == len(keys), what="all retries have run"))


def celery_tasks_move_with_a_notice_if_the_user_may_not_list_permissions(rabbitmq: Side, sybline: Side) -> None:
    rabbitmq.put("users/monitor", {"password": "secret", "tags": "monitoring,impersonator"})
    rabbitmq.put("permissions/%2F/monitor", dict.fromkeys(("configure", "write", "read"), ".*"))
    for each in (rabbitmq, sybline):
        each.fill("tasks")
    with sybline.channel() as channel:
        channel.confirm_delivery()
        channel.basic_publish("amq.direct", "key.tasks", b"1", pika.BasicProperties(headers={"task": "add"}))
    report = move(sybline, _log_in_as(rabbitmq, "monitor"), "tasks")["tasks"]
    assert (report["moved"], report["exchange"]) == (1, "moved.tasks"), report


HAZARDS: Final = (
    celery_tasks_move_with_a_notice_if_the_user_may_not_list_permissions,
    celery_tasks_move_back_only_once_their_worker_may_retry_them,
    unacked_messages_are_counted,
    rejected_messages_outlast_the_delivery_limit,
    killed_moves_lose_nothing,
    full_queues_of_rabbitmq_drop_nothing,
    waiting_queues_do_not_expire,
)
