"""Finds the imports of private modules in a test, and follows those that have moved since its release."""

import ast
import re

from tests.support.repository import ROOT

PUBLIC_MODULES = re.findall(r"^\| `(sybline.*?)`", (ROOT / "docs/stability.md").read_text(), re.MULTILINE)
# Private modules and names that the tests of the last release import, and where they are now.
MOVED = {
    "sybline.client.access": "sybline.client.connections.access",
    "sybline.client.channels": "sybline.client.connections.channels",
    "sybline.client.connection": "sybline.client.connections.connection",
    "sybline.client.environment": "sybline.client.connections.environment",
    "sybline.client.http2": "sybline.client.connections.http2",
    "sybline.client.login": "sybline.client.connections.login",
    "sybline.client.members": "sybline.client.connections.members",
    "sybline.client.status": "sybline.client.connections.status",
    "sybline.client.streams": "sybline.client.connections.streams",
    "sybline.client.timeouts": "sybline.client.connections.timeouts",
    "sybline.client.url": "sybline.client.connections.url",
    "sybline.client.frame": "sybline.client.publishing.frame",
    "sybline.client.idempotent_publish": "sybline.client.publishing.idempotent_publish",
    "sybline.client.publish_options": "sybline.client.publishing.publish_options",
    "sybline.client.publisher": "sybline.client.publishing.publisher",
    "sybline.client.consume_stream": "sybline.client.consuming.consume_stream",
    "sybline.client.consumer": "sybline.client.consuming.consumer",
    "sybline.client.handlers": "sybline.client.consuming.handlers",
    "sybline.client.message": "sybline.client.consuming.message",
    "sybline.client.prefetch": "sybline.client.consuming.prefetch",
    "sybline.client.subscription": "sybline.client.consuming.subscription",
    "sybline.client.job_queues": "sybline.client.job_views.queues",
    "sybline.client.job_failover": "sybline.client.amqp_workers.failover",
    "sybline.client.job_leases": "sybline.client.amqp_workers.leases",
    "sybline.client.job_resuming": "sybline.client.amqp_workers.resuming",
    "sybline.celery.application.commands": "sybline.celery.application.senders.commands",
    "sybline.celery.application.outgoing": "sybline.celery.application.senders.outgoing",
    "sybline.celery.application.pipeline": "sybline.celery.application.senders.pipeline",
    "sybline.celery.application.settings": "sybline.celery.application.senders.settings",
    "sybline.celery.application.acks": "sybline.celery.application.workers.acks",
    "sybline.celery.application.broker_calls": "sybline.celery.application.workers.broker_calls",
    "sybline.celery.application.consuming": "sybline.celery.application.workers.consuming",
    "sybline.celery.application.eta_events": "sybline.celery.application.workers.eta_events",
    "sybline.celery.application.given_up": "sybline.celery.application.workers.given_up",
    "sybline.celery.application.locks": "sybline.celery.application.workers.locks",
    "sybline.celery.application.requests": "sybline.celery.application.workers.requests",
    "sybline.celery.application.result_guards": "sybline.celery.application.workers.result_guards",
    "sybline.celery.application.result_keys": "sybline.celery.application.workers.result_keys",
    "sybline.celery.application.resuming": "sybline.celery.application.workers.resuming",
    "sybline.celery.application.unknown_tasks": "sybline.celery.application.workers.unknown_tasks",
}
# Those that are gone. Without a stand-in, no test of a file that imports one could run.
GONE = ("sybline.celery.transport.", "sybline.celery.links.", "sybline.client.errors.make_rpc_error")


def find_private_imports(source: str) -> set[str]:
    """Return the private modules of the package that a file imports."""
    modules = set()
    for node in ast.walk(ast.parse(source)):
        if isinstance(node, ast.Import):
            modules.update(each.name for each in node.names)
        elif isinstance(node, ast.ImportFrom):
            names = (f"{node.module}.{each.name}" for each in node.names)
            modules.update(name if _is_module(name) else str(node.module) for name in names)
    return {each for each in modules if re.match(r"sybline\.(?!v1\.)", each) and each not in PUBLIC_MODULES}


def _is_module(name: str) -> bool:
    path = ROOT / "broker/src" / name.replace(".", "/")
    return path.is_dir() or path.with_suffix(".py").exists()


def _locate(name: str) -> str:
    return "unittest.mock.Mock" if name.startswith(GONE) else MOVED.get(name, name)


def follow_moves(source: str) -> str:
    """Return a file with the current places of what it imports. Its other lines, and their numbers, stay."""

    def rewrite(statement: re.Match[str]) -> str:
        imports = []
        for words in map(str.split, statement[2].split(", ")):
            module, _, name = _locate(f"{statement[1]}.{words[0]}").rpartition(".")
            imports.append(f"from {module} import {name} as {words[-1]}")
        return "; ".join(imports)

    source = re.sub(r"from (sybline[\w.]*) import ([\w, ]+)$", rewrite, source, flags=re.MULTILINE)
    for old, new in MOVED.items():
        source = re.sub(rf"\b{re.escape(old)}\b", new, source)
    return source
