"""The commands of docs/rabbitmq-migration.md, typed while applications run: to Sybline, and back to RabbitMQ.

PAUSE sets the seconds between the steps.
"""

import asyncio
import contextlib
import json
import os
import signal
import subprocess
import time
import traceback
from collections import Counter
from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import Any, Final
from urllib.parse import urlsplit

from pika.exceptions import AMQPError

from sybline.cli.member_client import connected
from sybline.client.connections.access import Access
from sybline.v1.queues_pb2 import GetQueueRequest
from tests.interop.amqp_suites.brokers import ERLANG_FLAGS, GUEST, Broker, Sybline
from tests.interop.amqp_suites.migration.applications import APPLICATIONS, PASSWORD, PAUSE_S, Load
from tests.interop.amqp_suites.migration.hazards import HAZARDS
from tests.interop.amqp_suites.outcomes import FAILED, PASSED, SKIPPED, Outcomes, Selection
from tests.support.cluster import SYBLINE
from tests.support.installing import install_rabbitmq
from tests.support.moves import Side
from tests.support.pages import session
from tests.support.ports import free_port
from tests.support.rabbitmq_nodes import RabbitMQNodes
from tests.support.waiting import wait_for

PAGE: Final = "docs/rabbitmq-migration.md"
_TEST: Final = "there and back"
_STEP_S: Final = 180.0 + 3 * PAUSE_S
_ALL: Final = {"configure": ".*", "write": ".*", "read": ".*"}
_DEFINITIONS: Final = {
    "vhosts": [{"name": "billing"}, {"name": "eu/west", "metadata": {"default_queue_type": "quorum"}}],
    "users": [{"name": name, "password": PASSWORD, "tags": []} for name in ("shop", "billing")],
    "permissions": [
        *({"user": each.user, "vhost": each.vhost, **_ALL} for each in APPLICATIONS if each.user == "shop"),
        {"user": "billing", "vhost": "billing", **dict.fromkeys(_ALL, "^(documents|invoices)$")},
    ],
    "exchanges": [{"vhost": "/", "name": "dead", "type": "fanout", "durable": True, "auto_delete": False}],
    "policies": [
        {"vhost": vhost, "name": name, "pattern": pattern, "apply-to": "queues", "priority": 0, "definition": keys}
        for vhost, name, pattern, keys in (
            (
                "/",
                "retries",
                "^orders$",
                {"delivery-limit": 50, "dead-letter-exchange": "dead", "message-ttl": 3_600_000},
            ),
            ("billing", "bounded", "^inv", {"max-length": 900_000, "overflow": "reject-publish"}),
        )
    ],
    "parameters": [
        {"vhost": "billing", "component": "vhost-limits", "name": "limits", "value": {"max-queues": 10}},
        {
            "vhost": "billing",
            "component": "operator_policy",
            "name": "cap",
            "value": {"pattern": "", "apply-to": "queues", "priority": 0, "definition": {"max-length": 500_000}},
        },
    ],
}


class _Node(RabbitMQNodes):
    """One node, with the environment in which RabbitMQ's own commands reach it."""

    environment: Mapping[str, str] = {}

    def start(self, command: Sequence[str | Path], log: Path, environment: Mapping[str, str] | None = None) -> None:
        self.environment = environment or {}  # The node is started last.
        super().start(command, log, environment)


@contextlib.contextmanager
def _running_rabbitmq(directory: Path) -> Iterator[_Node]:
    directory.mkdir()
    node = _Node(install_rabbitmq(print), size=1, erlang_flags=ERLANG_FLAGS, management=True)
    try:
        node.start_all(directory)
        asyncio.run(wait_for(node.all_listen, what="RabbitMQ listens", deadline_s=_STEP_S, poll_s=0.2))
        yield node
    finally:
        node.stop()


class _Migration:
    """An administrator's shell beside both brokers, and the applications."""

    def __init__(self, sybline: Sybline, node: _Node, directory: Path) -> None:
        self._directory = directory
        self._rabbitmq, self._sybline = f"127.0.0.1:{node.ports[0]}", urlsplit(sybline.urls[0]).netloc.split("@")[1]
        self._loads = [Load(each, self._rabbitmq) for each in APPLICATIONS]
        self._started_s = time.monotonic()
        self._access = Access((sybline.cluster[1].address,), GUEST, GUEST, token="")
        tools_port = str(free_port())
        self._environment = {
            **node.environment,
            "PATH": f"{SYBLINE.parent}:{node.environment['PATH']}:{os.environ['PATH']}",
            "PYTHONPATH": os.environ.get("PYTHONPATH", ""),
            "LANG": "C.UTF-8",
            "RABBITMQ_CTL_ERL_ARGS": f"-kernel inet_dist_use_interface {{127,0,0,1}} {ERLANG_FLAGS}",
            "RABBITMQ_CTL_DIST_PORT_MIN": tools_port,
            "RABBITMQ_CTL_DIST_PORT_MAX": tools_port,
            "RABBITMQ": f"http://mover@127.0.0.1:{node.management_ports['m1']}",
            "CLUSTER": f"http://mover@127.0.0.1:{sybline.management_port}",
            "PASSWORD": "of the mover",
            "SYBLINE_URL": f"sybline://{GUEST}:{GUEST}@{sybline.cluster[1].address}",
        }

    def run(self) -> None:
        self._prepare()
        with contextlib.ExitStack() as running:
            for load in self._loads:
                load.start()
                running.callback(load.stop)
            running.callback(self._print_counts)
            self._move_to_sybline()
            self._move_back()
        for load in self._loads:
            load.join(_STEP_S)
            routes = load.count_routes()
            assert not load.count_missing()
            assert routes[self._rabbitmq, self._sybline] > load.application.backlog / 2, "messages have moved"
            assert routes[self._sybline, self._rabbitmq], "messages have moved back"

    def _prepare(self) -> None:
        (self._directory / "start.json").write_text(json.dumps(_DEFINITIONS))
        self._type(
            "rabbitmq-plugins enable rabbitmq_consistent_hash_exchange; rabbitmqctl import_definitions < start.json"
        )
        self._wait(
            "RabbitMQ has the definitions", lambda: "cap" in self._type("rabbitmqctl list_operator_policies -p billing")
        )
        self._type(session(PAGE, "rabbitmqctl add_user"))
        for load in self._loads:
            load.publish_backlog()

    def _move_to_sybline(self) -> None:
        self._check_readiness()
        self._pause()
        with self._following('sybline move "$RABBITMQ" "$CLUSTER" --follow'):
            self._check_policies()
            self._switch_clients(self._sybline)
        print(self._type(session(PAGE, 'sybline move "$RABBITMQ" "$CLUSTER" --timeout')), flush=True)
        assert "shop" not in self._type(session(PAGE, "rabbitmqctl list_connections"))

    def _check_readiness(self) -> None:
        dry_run = session(PAGE, 'sybline definitions import "$RABBITMQ" --dry-run').strip()
        # RabbitMQ updates the figures of its management API every 5 s.
        self._wait("the dry run reports the backlog", lambda: "large-messages" in self._type(dry_run))
        risks = json.loads(self._type(f"{dry_run} --output json"))["risks"]
        for application in APPLICATIONS:
            for queue in application.queues:
                assert tuple(each["risk"] for each in risks if each["queue"] == queue) == application.risks, risks
        assert "orders" not in self._type("sybline queues list"), "a dry run changes nothing"

    def _check_policies(self) -> None:
        orders = asyncio.run(self._fetch_effective_options("/", "orders"))
        assert (orders.message_ttl_ms, orders.max_attempts, orders.dead_letter_exchange) == (3_600_000, 51, "dead")
        invoices = asyncio.run(self._fetch_effective_options("billing", "invoices"))
        assert (invoices.max_messages, invoices.overflow) == (500_000, "skip")

    async def _fetch_effective_options(self, vhost: str, queue: str) -> Any:
        async with connected(self._access, timeout_s=_STEP_S) as client:
            return (
                await client.call("Queues.GetQueue", GetQueueRequest(name=queue), vhost=vhost)
            ).queue.effective_options

    def _move_back(self) -> None:
        self._type(
            "sybline vhosts create later; sybline users assign mover CONSUMER --vhost later;"
            """sybline queues create urgent --vhost later --type quorum --arguments '{"x-max-priority": 5}';"""
            """sybline queues create urgent --arguments '{"x-queue-type": "quorum", "x-max-priority": 5}';"""
            "sybline publish urgent first --vhost later"
        )
        for load in self._loads:
            load.is_slow = True
        self._pause()
        with self._following('sybline move "$CLUSTER" "$RABBITMQ" --follow'):
            self._switch_clients(self._rabbitmq)
        print(self._type(session(PAGE, 'sybline move "$CLUSTER" "$RABBITMQ" --timeout')), flush=True)
        for load in self._loads:
            load.stop_producer(_STEP_S)
        self._wait("all confirmed messages arrive", lambda: not any(each.count_missing() for each in self._loads))
        self._type(session(PAGE, "rabbitmqctl delete_user"))

    @contextlib.contextmanager
    def _following(self, command: str) -> Iterator[None]:
        """Type the block that ends with this command, and stop that at the end."""
        self._type(session(PAGE, command).removesuffix(f"{command}\n"))
        with (
            (self._directory / "move.log").open("a") as log,
            subprocess.Popen(_shell(f"exec {command}"), env=self._environment, stdout=log, stderr=log) as process,
        ):
            try:
                self._pause()
                yield
                process.terminate()
                assert process.wait(_STEP_S) == 128 + signal.SIGTERM
            finally:
                process.kill()

    def _switch_clients(self, address: str) -> None:
        """Switch the consumers, and the producers only after their new messages have been moved for a while."""
        for load in self._loads:
            load.consumer_address = address
        self._wait(
            "the consumers have switched", lambda: all(each.connected["consumer"] == address for each in self._loads)
        )
        for load in self._loads:
            load.is_slow = False
        self._pause()
        for load in self._loads:
            load.producer_address = address
        self._wait(
            "the producers have switched", lambda: all(each.connected["producer"] == address for each in self._loads)
        )
        self._pause()

    def _pause(self) -> None:
        ends_s = time.monotonic() + PAUSE_S
        self._wait("the administrator has paused", lambda: time.monotonic() >= ends_s)

    def _print_counts(self) -> None:
        there, back = (self._rabbitmq, self._sybline), (self._sybline, self._rabbitmq)
        total: Counter[str] = Counter()
        for load in self._loads:
            routes = load.count_routes()
            counts: dict[str, int] = {
                "confirmed": len(load.confirmed),
                "of those by Sybline": sum(address == self._sybline for address in load.confirmed.values()),
                "moved to Sybline": routes[there],
                "moved back": routes[back],
                "lost": load.count_missing(),
                "duplicates": len(load.received) - len(dict(load.received)),
            }
            total.update(counts)
            print(f"{load.application.exchange}: {_show(counts)}", flush=True)
        print(f"total: {_show(total)}", flush=True)

    def _wait(self, what: str, is_done: Callable[[], bool]) -> None:
        def poll() -> bool:
            for load in self._loads:
                load.check()
            return is_done()

        asyncio.run(wait_for(poll, what=what, deadline_s=_STEP_S, poll_s=0.2))
        print(f"{time.monotonic() - self._started_s:4.0f} s: {what}", flush=True)

    def _type(self, lines: str) -> str:
        ended = subprocess.run(
            _shell(lines),
            cwd=self._directory,
            env=self._environment,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            timeout=_STEP_S,
            check=False,
        )
        assert ended.returncode == 0, f"{lines}\n{ended.stdout}{ended.stderr}"
        return ended.stdout


def _shell(lines: str) -> list[str]:
    return ["bash", "-euo", "pipefail", "-c", session(PAGE, "export") + lines]


def _show(counts: Mapping[str, int]) -> str:
    return ", ".join(f"{count:,} {what}" for what, count in counts.items())


def run(broker: Broker, work_dir: Path, selection: Selection) -> Outcomes:
    """Migrate from one RabbitMQ node to the broker and back, and print the counts."""
    if not isinstance(broker, Sybline):
        return {_TEST: SKIPPED}
    with _running_rabbitmq(work_dir / "rabbitmq") as node:
        rabbitmq = Side(f"amqp://{GUEST}:{GUEST}@127.0.0.1:{node.ports[0]}/", node.management_ports["m1"])
        sybline = Side(broker.urls[0], broker.management_port)
        tests = {_TEST: _Migration(broker, node, work_dir).run}
        tests |= {each.__name__: partial(each, rabbitmq, sybline) for each in HAZARDS}
        return {name: _try(test) for name, test in tests.items() if selection.includes(name)}


def _try(test: Callable[[], None]) -> str:
    try:
        test()
    except AssertionError, AMQPError:
        traceback.print_exc()
        return FAILED
    return PASSED
