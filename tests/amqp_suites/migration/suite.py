"""The commands of docs/rabbitmq-migration.md, typed while applications run: to Sybline, and back to RabbitMQ."""

import asyncio
import contextlib
import json
import os
import re
import subprocess
import time
import traceback
from collections import Counter
from collections.abc import Callable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any, Final
from urllib.parse import urlsplit

from pika.exceptions import AMQPError

from sybline.cli.member_client import connected
from sybline.client.access import Access
from sybline.v1.queues_pb2 import GetQueueRequest
from tests.amqp_suites.brokers import ERLANG_FLAGS, GUEST, Broker, Sybline
from tests.amqp_suites.migration.applications import APPLICATIONS, PASSWORD, Load
from tests.amqp_suites.outcomes import FAILED, PASSED, SKIPPED, Outcomes, Selection
from tests.bench.peers.installing import install_rabbitmq
from tests.bench.peers.rabbitmq_nodes import RabbitMQNodes
from tests.support.cluster import SYBLINE
from tests.support.pages import session
from tests.support.ports import free_port
from tests.support.waiting import wait_for

PAGE: Final = "docs/rabbitmq-migration.md"
_TEST: Final = "there and back"
_BACKLOG: Final = 2_000  # for each application
_STEP_S: Final = 180.0
_STAY: Final = 100  # An application publishes this many messages at a broker before the next step.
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
            "RABBITMQ": f"http://{GUEST}@127.0.0.1:{node.management_ports['m1']}",
            "RABBITMQ_PASSWORD": GUEST,
            "SYBLINE_AMQP": sybline.urls[-1].removesuffix("/"),
            "SYBLINE_URL": f"sybline://{GUEST}:{GUEST}@{sybline.cluster[1].address}",
        }

    def run(self) -> None:
        self._prepare()
        with contextlib.ExitStack() as running:
            for load in self._loads:
                load.start()
                running.callback(load.stop)
            self._move_to_sybline()
            self._move_back()
        for load in self._loads:
            load.join(_STEP_S)
        self._report()

    def _prepare(self) -> None:
        (self._directory / "start.json").write_text(json.dumps(_DEFINITIONS))
        self._type(
            "rabbitmq-plugins enable rabbitmq_consistent_hash_exchange; rabbitmqctl import_definitions < start.json"
        )
        self._wait(
            "RabbitMQ has the definitions", lambda: "cap" in self._type("rabbitmqctl list_operator_policies -p billing")
        )
        for load in self._loads:
            load.publish_backlog(_BACKLOG)

    def _move_to_sybline(self) -> None:
        dry_run = session(PAGE, 'sybline definitions import "$RABBITMQ" --dry-run')
        # RabbitMQ updates the figures of its management API every 5 s.
        self._wait("the dry run reports a backlog", lambda: "Messages are not imported" in self._type(dry_run))
        report = self._type(dry_run)
        print(report[report.index("Carries over") :], flush=True)
        assert "  vhosts: 3\n  queues: 4\n  exchanges: 4\n  bindings: 4\n  policies: 3\n  users: 2\n" in report
        assert "orders" not in self._type("sybline queues list"), "a dry run changes nothing"
        self._type(session(PAGE, 'sybline definitions import "$RABBITMQ" --output'))
        orders = asyncio.run(self._fetch_effective_options("/", "orders"))
        assert (orders.message_ttl_ms, orders.max_attempts, orders.dead_letter_exchange) == (3_600_000, 51, "dead")
        invoices = asyncio.run(self._fetch_effective_options("billing", "invoices"))
        assert (invoices.max_messages, invoices.overflow) == (500_000, "skip")
        print(f"backlog on RabbitMQ: {self._count_on_rabbitmq():,}", flush=True)
        self._type(session(PAGE, "rabbitmq-plugins enable"))
        self._switch_clients(self._sybline)
        self._wait("RabbitMQ's queues are empty", lambda: not self._count_on_rabbitmq())
        self._wait_until_received()

    async def _fetch_effective_options(self, vhost: str, queue: str) -> Any:
        async with connected(self._access, timeout_s=_STEP_S) as client:
            return (
                await client.call("Queues.GetQueue", GetQueueRequest(name=queue), vhost=vhost)
            ).queue.effective_options

    def _move_back(self) -> None:
        for load in self._loads:
            load.is_slow = True
        self._stay()
        print(f"backlog on Sybline: {sum(load.count_missing() for load in self._loads):,}", flush=True)
        function = re.search(r"^shovels\(\).*^}$", session(PAGE, "shovels()"), re.DOTALL | re.MULTILINE)
        assert function is not None
        self._type(function[0] + "\n" + session(PAGE, 'shovels "$SYBLINE_AMQP"'))
        self._switch_clients(self._rabbitmq)
        for load in self._loads:
            load.stop_producer(_STEP_S)
        self._wait_until_received()
        self._type(session(PAGE, "jq -r"))
        assert "move-" not in self._type("rabbitmqctl export_definitions -")

    def _switch_clients(self, address: str) -> None:
        """Switch the consumers, and the producers only after the shovels have carried their new messages too."""
        for load in self._loads:
            load.consumer_address = address
        self._wait(
            "the consumers have switched", lambda: all(each.connected["consumer"] == address for each in self._loads)
        )
        for load in self._loads:
            load.is_slow = False
        self._stay()
        for load in self._loads:
            load.producer_address = address
        self._wait(
            "the producers have switched", lambda: all(each.connected["producer"] == address for each in self._loads)
        )
        self._stay()

    def _stay(self) -> None:
        goals = [(load, len(load.confirmed) + _STAY) for load in self._loads]
        self._wait("the producers publish", lambda: all(len(load.confirmed) >= goal for load, goal in goals))

    def _wait_until_received(self) -> None:
        """Wait for the messages that are confirmed by now."""
        due = [(load, {*load.confirmed}) for load in self._loads]
        self._wait("all confirmed messages arrive", lambda: all(n <= dict(load.received[:]).keys() for load, n in due))

    def _count_on_rabbitmq(self) -> int:
        counts = re.findall(r"\t(\d+)$", self._type(session(PAGE, "rabbitmqctl -s list_vhosts")), re.MULTILINE)
        assert len(counts) == sum(len(each.queues) for each in APPLICATIONS)
        return sum(map(int, counts))

    def _report(self) -> None:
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
            print(f"vhost {load.application.vhost}: {_show(counts)}", flush=True)
            assert not counts["lost"]
            assert routes[there] > _BACKLOG / 2, "the shovel has moved the backlog"
            assert routes[back] >= _STAY, "the shovel has moved messages back"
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
            ["bash", "-euo", "pipefail", "-c", lines],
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


def _show(counts: Mapping[str, int]) -> str:
    return ", ".join(f"{count:,} {what}" for what, count in counts.items())


def run(broker: Broker, work_dir: Path, selection: Selection) -> Outcomes:
    """Migrate from one RabbitMQ node to the broker and back, and print the counts."""
    if not selection.includes(_TEST):
        return {}
    if not isinstance(broker, Sybline):
        return {_TEST: SKIPPED}
    with _running_rabbitmq(work_dir / "rabbitmq") as node:
        try:
            _Migration(broker, node, work_dir).run()
        except (AssertionError, AMQPError):
            traceback.print_exc()
            return {_TEST: FAILED}
    return {_TEST: PASSED}
