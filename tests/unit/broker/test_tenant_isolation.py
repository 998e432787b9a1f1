"""No call of any interface reads, changes or reveals anything of another virtual host (V-1).

A user with every permission in `shop` makes random calls. The other virtual hosts have the same names and more.
Each call is made twice: with the names that exist elsewhere, and with names that exist nowhere.
"""

import os
import random
import re
from base64 import b64encode
from urllib.parse import quote

import grpc
import pytest
from google.protobuf import json_format, message_factory
from google.protobuf.descriptor import FieldDescriptor
from msgspec import msgpack

from sybline.management import app
from sybline.state_machine import commands as c
from sybline.state_machine.declared.stored_options import QueueFeatures
from sybline.state_machine.queues.queue_page import dump_queue
from sybline.state_machine.vhosts.names import queue_key
from tests.support.amqp import serving_amqp
from tests.support.replicas import frame
from tests.support.tenants import METHODS, add_tenant, add_vhost, send
from tests.unit.broker.management.management_site import serving_management
from tests.unit.broker.rest.rest_site import request, serving_rest_of

pytestmark = pytest.mark.slow
SEED = int(os.environ.get("SEED", "1"))
ELSEWHERE, NOWHERE, SECRET = "elsewh", "nowher", "classified"
VICTIMS = (0, 1)  # The default virtual host, and `bank`.
NAMES = ["q", "q", "x", "q-dlq", "{}", "{}", "{}", "amq.fanout", *(queue_key(n, "{}") for n in VICTIMS), "\0000\0{}"]
SPARED = ("LogOut", "EndSessions", "ChangePassword", "Login")  # They would end the test's own session.


def fill(api, caller, names, body):
    for name in names:
        features = QueueFeatures(dead_letter_exchange="amq.fanout")
        api.log.apply(c.DeclareQueue(caller, name, name, 100, -1, name == "q", 0, None if name == "q" else features))
        api.log.apply(c.DeclareExchange(caller, name.replace("q", "x"), "fanout"))
        for exchange in ("x", "amq.fanout"):
            api.log.apply(c.AddBinding(caller, exchange, "", name))
        api.log.apply(c.PutPolicy(caller, c.Policy(name, name, '{"max-length": 50}')))
        api.log.apply(c.SetClaim(caller, name, c.Owner(body.decode(), ""), ""))
        api.log.apply(frame(caller, *[(name, body)] * 3))


def victims(api):
    state = api.log.machine._state
    vhosts = [state.vhosts[number] for number in VICTIMS]
    return [msgpack.encode((each.dump(), [dump_queue(queue) for queue in each.queues.values()])) for each in vhosts]


async def check(api, make_call, calls):
    """Set the cluster up, and check the responses that `make_call` returns as text for a generator and a name."""
    print(f"SEED={SEED}")
    for caller in (api.admin, add_vhost(api, ELSEWHERE)):
        fill(api, caller, ("q", ELSEWHERE, SECRET), SECRET.encode())
    shop = add_vhost(api, "shop")
    await add_tenant(api, "ann", shop)
    before, kinds = victims(api), set()
    async with api.client("ann") as client:
        for number in range(calls):
            if number % 20 == 0:
                fill(api, shop, ("q",), b"own")
            responses = []
            for name in (ELSEWHERE, NOWHERE):
                kind, text = await make_call(client, random.Random(f"{SEED}.{number}"), name)
                assert not re.search(f"{SECRET}|INTERNAL", text), (number, text)
                responses.append((kind, text))
            (kind, text), (other_kind, other) = responses
            if ELSEWHERE in text and NOWHERE not in text:  # Otherwise the first call may have changed a shared name.
                kinds.add(kind)
                if kind == other_kind == "error":
                    masked = {re.sub(r"\d+", "", each.replace(ELSEWHERE, NOWHERE)) for each in (text, other)}
                    assert len(masked) == 1, number  # Both may quote a name that the tenant itself has stored.
                assert kind == other_kind or "q" in text or "x" in text, (number, responses)
    assert victims(api) == before
    assert "error" in kinds, "the calls reach the rules"
    api.log.machine.check_invariants()


def random_fields(rng, descriptor, name):
    fields = {}
    for field in descriptor.fields:
        if field.type == FieldDescriptor.TYPE_STRING:
            is_name = re.search("name|queue|exchange|key|target|alternate|prefix|entity|pattern", field.name, re.I)
            value = rng.choice(NAMES).format(name) if is_name else '{"max-length": 9}' * (field.name == "definition")
        elif field.type == FieldDescriptor.TYPE_MESSAGE:
            if field.message_type.GetOptions().map_entry or rng.random() < 0.5:
                continue
            value = random_fields(rng, field.message_type, name)
        else:
            value = {field.TYPE_BYTES: b"1" * 16, field.TYPE_BOOL: True}.get(field.type, rng.choice((1, 2)))
        if rng.random() < (0.9 if field.number <= 2 else 0.3):
            fields[field.name] = [value] if field.is_repeated else value
    return fields


def random_call(rng, name):
    method = rng.choice([each for each in METHODS if each.name not in SPARED])
    message = message_factory.GetMessageClass(method.input_type)(**random_fields(rng, method.input_type, name))
    return rng.choice(("shop",) * 6 + ("", "/", name)), method, message


async def test_tenants_are_isolated_over_grpc(api):
    async def make_call(client, rng, name):
        try:
            return "ok", str(await send(client, *random_call(rng, name)))
        except grpc.aio.AioRpcError as error:
            return "error", f"{error.code().name} {error.details()}"

    await check(api, make_call, 400)


async def test_tenants_are_isolated_over_amqp():
    async with serving_amqp() as amqp:
        connections = []

        async def make_call(_, rng, name):
            if not connections:
                connections.append(await amqp.connect("ann", virtual_host="shop"))
            channel = await connections[0].channel()
            first, second = (rng.choice(NAMES).format(name) for _ in range(2))
            target = {"x-dead-letter-exchange": "", "x-max-length": 1} | rng.choice(
                ({}, {"x-dead-letter-routing-key": second})
            )
            if rng.random() < 0.4:
                channel.publish(first, exchange=rng.choice(("", "sybline", "x", second)), headers={"CC": [second]})
            method, fields = rng.choice(
                (
                    ("queue.declare", {"queue": first, "passive": rng.random() < 0.6, "arguments": target}),
                    ("exchange.declare", {"exchange": first, "passive": rng.random() < 0.6}),
                    ("queue.bind", {"queue": first, "exchange": second}),
                    ("queue.unbind", {"queue": first, "exchange": second}),
                    ("exchange.bind", {"source": first, "destination": second}),
                    ("basic.get", {"queue": first}),
                    ("basic.consume", {"queue": first, "consumer_tag": "c"}),
                    ("queue.purge", {"queue": first}),
                    ("queue.delete", {"queue": first}),
                    ("exchange.delete", {"exchange": first}),
                )
            )
            reply = await channel.ask(method, **fields)
            if reply.name == "channel.close":
                return "error", reply["reply_text"]
            await channel.close()
            return "ok", repr([reply, *channel.inbox])

        await check(amqp.api, make_call, 150)


def outcome(response):
    assert response.status != 500, response.text
    return "error" if response.status >= 400 else "ok", f"{response.status} {response.text}"


def fill_path(rng, path, name, vhost):
    path = re.sub(r"\{vhost}|(?<=vhosts/)\{name}|(?<=permissions/)\{name}", quote(vhost, safe=""), path)
    return re.sub(r"\{\w+}", lambda _: quote(rng.choice(NAMES).format(name), safe=""), path)


async def test_tenants_are_isolated_over_rest(api):
    async with serving_rest_of(api) as site:
        described = (await site.ask("GET", "/openapi.json")).data["paths"]
        routes = [(verb.upper(), path) for path, verbs in described.items() for verb in verbs if verb != "parameters"]
        by_name = [each for each in routes if "{" in each[1] or "definitions" in each[1].lower()]

        async def make_call(_, rng, name):
            vhost, method, fields = random_call(rng, name)
            verb, path = "POST", f"/api/v1/{method.containing_service.name}/{method.name}"
            body = json_format.MessageToDict(fields)
            if rng.random() < 0.5 or (verb, path) not in routes:
                verb, path = rng.choice(by_name)
                body = rng.choice((None, b"body"))
            headers = {"authorization": f"Basic {b64encode(b'ann:ann').decode()}", "syb-vhost": quote(vhost, safe="")}
            return outcome(await request(site.port, verb, fill_path(rng, path, name, vhost), body, headers))

        await check(api, make_call, 150)


async def test_tenants_are_isolated_in_the_management_api(api):
    async with serving_management(api) as site:
        routes = [("GET", path) for path in app._list_get_handlers(site.rates)]
        routes += [(verb, path) for verb, paths in app._list_write_handlers(None).items() for path in paths]

        async def make_call(_, rng, name):
            verb, path = rng.choice(routes)
            first, vhost = rng.choice(NAMES).format(name), rng.choice(("shop",) * 4 + ("/", name))
            body = {"type": "fanout", "pattern": "", "definition": {"max-length": 9}, "value": 5}
            body |= {"routing_key": first, "payload": "1", "payload_encoding": "string", "properties": {}}
            body |= {"count": 1, "ackmode": "ack_requeue_false", "encoding": "auto"}
            body |= {"queues": [{"name": first, "vhost": vhost}]} if "definitions" in path else {}
            sent = body if verb in ("PUT", "POST") else None
            return outcome(await site.ask(fill_path(rng, path, name, vhost), "ann", verb, sent))

        await check(api, make_call, 300)
