"""Every way to create queues in a virtual host, and every way to copy them to another one."""

import asyncio
import io
import json
import os
from contextlib import closing, redirect_stderr, redirect_stdout
from unittest.mock import patch

import pika
import yaml
from pydantic.alias_generators import to_camel
from structlog.testing import capture_logs

import sybline
from sybline.cli.main import main
from sybline.client.connections.access import Access
from sybline_operator.topology.brokers import Brokers
from tests.interop.amqp_suites.brokers import GUEST
from tests.interop.amqp_suites.queues.probing import http
from tests.unit.operator.topology_world import KEY, World


def _address(site):
    return site.broker.cluster[1].address


def command(site, *words):
    """Run `sybline` in this process, and return what it printed."""
    out, err = io.StringIO(), io.StringIO()
    with patch.dict(os.environ, SYB_PASSWORD=GUEST), redirect_stdout(out), redirect_stderr(err):
        status = main([*map(str, words), "--server", _address(site), "--user", GUEST])
    assert status == 0, (words, out.getvalue(), err.getvalue())
    return out.getvalue()


def _load(site, verb, text, *flags):
    file = site.broker.cluster[1].data_dir.with_name("definitions")
    file.write_text(text)
    command(site, "definitions", verb, file, *flags)


def _as_text(options):
    """Return options as flags and resources have them: durations have a unit."""
    return {
        name.removesuffix("_ms"): f"{value}ms" if name.endswith("_ms") else value for name, value in options.items()
    }


def _fields(example):
    return {"arguments": example.arguments} if example.arguments else example.options


def _rabbitmq_file(examples):
    queues = [{"name": each.name, "durable": True, "auto_delete": False, **_fields(each)} for each in examples]
    return {"rabbit_version": "4.2.5", "queues": queues, "exchanges": [], "bindings": []}


def amqp(site, examples):
    with pika.BlockingConnection(pika.URLParameters(site.url)) as connection:
        channel = connection.channel()
        for each in examples:
            channel.queue_declare(each.name, durable=True, arguments=each.arguments)


def grpc(site, examples):
    with sybline.connect(_address(site), username=GUEST, password=GUEST, vhost=site.vhost).blocking() as broker:
        for each in examples:
            broker.create_queue(each.name, **_fields(each))


def http_put(site, examples):
    for each in examples:
        http(site, "PUT", "queues", each.name, {"durable": True, **_fields(each)})


def command_line(site, examples):
    for each in examples:
        values = {"arguments": json.dumps(each.arguments)} if each.arguments else _as_text(each.options)
        flags = (f"--{name.replace('_', '-')}={value}" for name, value in values.items())
        command(site, "queues", "create", each.name, "--vhost", site.vhost, *flags)


def own_file(site, examples):
    queues = {each.name: _fields(each) for each in examples}
    _load(site, "apply", json.dumps({"vhosts": {site.vhost: {"queues": queues}}}))


def import_command(site, examples):
    _import(site, _rabbitmq_file(examples))


def _import(site, content):
    queues = [each | {"vhost": site.vhost} for each in content["queues"]]
    head = {key: content[key] for key in ("rabbit_version", "product_name") if key in content}
    _load(site, "import", json.dumps({**head, "vhosts": [{"name": site.vhost}], "queues": queues}), "--all-vhosts")


def import_route(site, examples):
    http(site, "POST", "definitions", body=_rabbitmq_file(examples))


def resource(site, examples):
    """Run the operator's reconciler against an API server in memory."""
    access = Access((_address(site),), GUEST, GUEST)
    with patch.object(Brokers, "_read_access", lambda *_, **__: access), closing(World(None)) as world, capture_logs():
        paths = []
        for each in examples:
            spec = {to_camel(name): value for name, value in _as_text(_fields(each)).items()}
            spec |= {"vhost": site.vhost, "onDelete": "Retain"}
            paths.append(world.put("SyblineQueue", each.name, spec, KEY[0]))
        asyncio.run(world.settle())
        for status in map(world.status, paths):
            assert status["conditions"][0]["status"] == "True", status
            assert not status.get("lastDrift"), status
        for path in paths:  # An export leaves out what the operator owns.
            world.delete(path)
        asyncio.run(world.settle())


def yaml_export(source, target):
    content = yaml.safe_load(command(source, "definitions", "export"))
    _load(target, "apply", yaml.safe_dump({"vhosts": {target.vhost: content["vhosts"][source.vhost]}}))


def json_export(source, target):
    content = json.loads(command(source, "definitions", "export", "--output", "json"))
    _load(target, "apply", json.dumps({"vhosts": {target.vhost: content["vhosts"][source.vhost]}}))


def rabbitmq_export_by_route(source, target):
    http(target, "POST", "definitions", body=http(source, "GET", "definitions"))


def rabbitmq_export_by_command(source, target):
    _import(target, http(source, "GET", "definitions"))


# Each way, and whether its queues have a type. The others are compared with `amqp` if so, and otherwise with `grpc`.
WAYS = (
    *((way, True) for way in (grpc, http_put, command_line, own_file, import_command, import_route, resource)),
    *((way, False) for way in (command_line, own_file, resource)),
)
COPIES = (yaml_export, rabbitmq_export_by_route, json_export, rabbitmq_export_by_command)
