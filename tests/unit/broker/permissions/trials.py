"""Random identities try random operations on all interfaces of a member.

`tests/data/fifth_release/verdicts.xz` has what release 0.5.0 answered to the first seeds, so the draws must not change.
"""

import base64
import contextlib
from collections.abc import AsyncIterator
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from random import Random
from typing import Any, NamedTuple
from urllib.parse import quote

import grpc

from sybline.state_machine import commands as c
from sybline.state_machine.permissions.actions import ENTITY_ACTIONS, NAMED_ACTIONS
from sybline.state_machine.replies import Rejected
from tests.support.client import Client
from tests.support.tenants import METHODS, add_vhost, call
from tests.unit.broker.login.login_site import Site, serving_logins

ATTEMPTS = 25  # For each seed.
VHOSTS = ("/", "eu")
QUEUES = {"jobs": "jobs", "billing/invoices": "billing/invoices", "mail": "post", "listed": "listed"}  # With keys.
EXCHANGES = {"events": "topic", "all": "fanout"}
BINDINGS = (("events", "a", "jobs"), ("events", "secret.a", "listed"), ("all", "a", "mail"))
KEYS = ("a", "secret", "secret.a", "secret.#", "#")
NAMES = (*QUEUES, *EXCHANGES, "*", "*", "j*", "new*", "post", "events/*", "events/a", "events/secret.*", "all/*")
EXPRESSIONS = (".*", ".*", "", "^billing", r"^amq\.default$", "^(jobs|events|new)$", "^(?!jobs)")
TAGS = ("management", "policymaker", "monitoring", "administrator", "impersonator")
CUSTOM, BUILT_IN = ("r0", "r1", "r2"), ("PRODUCER", "CONSUMER", "ADMIN", "ROOT", "DENY")
PUBLISH, BIND, UNBIND = "SubmitBatchedMessages", "AddRoutingKey", "DeleteRoutingKey"


@dataclass(frozen=True)
class Identity:
    vhost: str = "/"  # Where it acts.
    rules: tuple[tuple[str, str, str, str], ...] = ()  # The role, the action, "allow" or "deny", and the name.
    roles: tuple[tuple[str, str], ...] = ()  # Each with its virtual host.
    expressions: tuple[str, ...] | None = None
    topic: tuple[str, ...] | None = None  # On `events`.
    tags: tuple[str, ...] | None = None
    scopes: tuple[str, ...] | None = None  # With these, it is a token.
    listed: tuple[str, ...] = ()  # In the access lists of the queue `listed`.

    @property
    def has_role_without_allow(self) -> bool:
        allowing = {role for role, _, kind, _ in self.rules if kind == "allow"} | {*BUILT_IN} - {"DENY"}
        return any(role not in allowing for role, _ in self.roles)


class Attempt(NamedTuple):
    interface: str
    method: str
    fields: dict[str, Any] = {}
    question: tuple[str, ...] = ()  # The action, entity and target with which CheckAccess asks the same.
    sought: str = ""  # A listing counts as allowed if it has this name.


class Outcome(NamedTuple):
    is_allowed: bool
    error: str = ""  # That of gRPC, which shows the reply of the state machine.


def _draw_rules(random: Random, role: str, kind: str, share: float) -> list[tuple[str, str, str, str]]:
    named = [each.value for each in (*ENTITY_ACTIONS, *NAMED_ACTIONS) if random.random() < share]
    rules = [(role, action, kind, name) for action in named for name in random.sample(NAMES, random.randint(1, 4))]
    plain = ("ListAccounts", "ManageCluster", "ManageQueueAccess")
    return rules + [(role, action, kind, "*") for action in plain if random.random() < share / 4]


def draw_identity(random: Random) -> Identity:
    def some(values: Any, share: float) -> tuple[Any, ...]:
        return tuple(each for each in values if random.random() < share)

    vhost = random.choice(VHOSTS)
    rules = (*_draw_rules(random, "r0", "allow", 0.7), *_draw_rules(random, "r1", "deny", 0.3))
    roles = (*some(CUSTOM[:2], 0.45), *some(BUILT_IN, 0.08))
    placed = tuple((role, random.choice((vhost, vhost, *VHOSTS))) for role in roles)
    identity = Identity(vhost, rules, placed, tags=some(TAGS, 0.2), listed=some(("ann", "role:r0"), 0.3))
    if random.random() < 0.3:
        names = ("*/*", "*", "jobs", "events/a", "events/secret.*", "amq.default")
        scopes = [f"sybline.{side}:*/{name}" for side in ("configure", "write", "read") for name in names]
        return replace(identity, scopes=some(scopes, 0.3))
    return replace(
        identity,
        tags=identity.tags if random.random() < 0.7 else None,
        expressions=tuple(random.choices(EXPRESSIONS, k=3)) if random.random() < 0.6 else None,
        topic=tuple(random.choices(("^a$", "^secret", ""), k=2)) if random.random() < 0.25 else None,
    )


def restrict(random: Random, identity: Identity) -> Identity:
    """Add denies, or remove grants of one kind."""

    def fewer(values: Any, is_deny: Any = lambda _: False) -> Any:
        return values and tuple(each for each in values if is_deny(each) or random.random() < 0.4)

    denying = replace(identity, rules=(*identity.rules, *_draw_rules(random, "r2", "deny", 0.2)))
    choices = (
        *(replace(denying, roles=(*identity.roles, ("r2", each))) for each in VHOSTS),
        replace(identity, roles=(*identity.roles, ("DENY", random.choice(VHOSTS)))),
        replace(identity, roles=fewer(identity.roles, lambda each: each[0] in ("r1", "DENY"))),
        replace(identity, rules=fewer(identity.rules, lambda each: each[2] == "deny")),
        replace(identity, expressions=None),
        *(replace(identity, **{name: fewer(getattr(identity, name))}) for name in ("tags", "scopes", "listed")),
    )
    return random.choice([each for each in choices if each != identity])


def draw_attempt(random: Random) -> Attempt:
    queue, exchange, key = random.choice([*QUEUES]), random.choice([*EXCHANGES]), random.choice(KEYS)
    if random.random() < 0.3:
        exchange, key, queue = random.choice(BINDINGS)
    route, named = f"{exchange}/{key}", random.choice(("new", queue))
    to, path = {"exchange": exchange, "routing_key": key}, f"/queues/VHOST/{quote(queue, safe='')}"
    binding, own_key = to | {"queue": queue}, {"name": queue, "routing_key": "post"}
    dead_letters = random.choice(({"dead_letter_exchange": exchange}, {"dead_letter_routing_key": queue}))
    message = {"routing_key": key, "payload": "x", "payload_encoding": "string", "properties": {}}
    rpc = partial(Attempt, random.choice(("grpc", "grpc", "rest")))
    native, amqp, http = (partial(Attempt, each) for each in ("grpc", "amqp", "management"))
    routes = ("/nodes", "/users", "/policies/VHOST", "/operator-policies", "/aliveness-test/VHOST", path)
    attempts = (
        native("PublishMessage", to | {"body": b"1"}, (PUBLISH, route)),
        native("PublishMessage", {"routing_key": QUEUES[queue], "body": b"1"}, (PUBLISH, QUEUES[queue])),
        native("FetchMessages", {"queue": queue}, ("GetMessages", queue)),
        rpc("PeekMessages", {"name": queue}, ("PeekQueue", queue)),
        rpc("PurgeQueue", {"name": queue, "all": True}, ("PurgeQueue", queue)),
        rpc("RedriveMessages", {"name": "jobs-dlq", "target": queue}, ("RedriveQueue", "jobs-dlq", queue)),
        rpc("DeclareQueue", {"name": "new"}, ("CreateQueue", "new")),
        rpc("DeclareQueue", {"name": "new", "routing_keys": ["post"], "dead_letters": random.random() < 0.5}),
        rpc("DeclareQueue", {"name": "new", "options": dead_letters}),
        rpc("UpdateExchange", {"name": "events", "alternate": "all"}),
        rpc("DeleteQueue", {"name": queue}, ("DeleteQueue", queue)),
        rpc("DeleteExchange", {"name": exchange}, ("DeleteQueue", exchange)),
        rpc("Bind", binding, (BIND, route, queue)),
        rpc("Unbind", binding, (UNBIND, route, queue)),
        rpc("BindQueue", own_key, (BIND, "post", queue)),
        rpc("DeletePolicy", {"name": "p"}, ("ChangePolicies",)),
        rpc("ListPolicies"),
        rpc("ListQueues", sought=queue),
        rpc("ListExchanges", sought=exchange),
        rpc("ListBindings", sought=queue),
        rpc("ListUsers", {}, ("ListAccounts",)),
        amqp("basic.qos"),
        amqp("basic.publish", {"exchange": exchange, "key": key}, (PUBLISH, route)),
        amqp("basic.publish", {"key": queue}, (PUBLISH, queue)),
        amqp("basic.publish", {"key": "jobs-dlq"}, (PUBLISH, "jobs-dlq")),
        amqp("basic.publish", {"key": "amq.gen-gone"}, (PUBLISH, "amq.gen-gone")),
        amqp("basic.publish", {"exchange": exchange, "key": "a", "headers": {"CC": [key]}}),
        amqp("basic.publish", {"key": queue, "user_id": "bob"}),
        amqp("basic.get", {"queue": queue}, ("GetMessages", queue)),
        amqp("queue.declare", {"queue": named, "durable": True}, ("CreateQueue", named)),
        amqp("queue.declare", {"queue": queue, "passive": True}),
        amqp("queue.declare", {"queue": "", "exclusive": True}),
        amqp("exchange.declare", {"exchange": "events", "exchange_type": "topic"}, ("CreateQueue", "events")),
        amqp("queue.bind", binding, (BIND, route, queue)),
        amqp("queue.bind", {"queue": queue, "exchange": "sybline", "routing_key": "post"}, (BIND, "post", queue)),
        amqp("queue.unbind", binding, (UNBIND, route, queue)),
        amqp("queue.delete", {"queue": queue}, ("DeleteQueue", queue)),
        http("GET /whoami", {}, ("UseManagement",)),
        http("GET /queues", sought=queue),
        *(http(f"GET {each}") for each in random.sample(routes, 3)),
        http(f"PUT {path}", {"durable": True}, ("CreateQueue", queue)),
        http(f"DELETE {path}/contents", {}, ("PurgeQueue", queue)),
        http(f"POST /exchanges/VHOST/{exchange}/publish", message, (PUBLISH, route)),
    )
    return random.choice(attempts)


def draw(seed: int) -> tuple[Identity, Identity, list[Attempt]]:
    """Return an identity, the same with fewer permissions, and what both try."""
    identity = draw_identity(random := Random(seed))
    return identity, restrict(random, identity), [draw_attempt(random) for _ in range(ATTEMPTS)]


class Trials:
    """A member whose queues and exchanges are the same before each attempt."""

    def __init__(self, site: Site, admin: Client, client: Client) -> None:
        self._site, self._admin, self._client = site, admin, client
        self._admins = {"/": site.api.admin, "eu": add_vhost(site.api, "eu")}
        self._identity, self._secret, self._subjects = Identity(), "", 0

    def _apply(self, *commands: Any) -> None:
        for each in commands:
            assert not isinstance(reply := self._site.api.log.apply(each), Rejected), (each, reply)

    async def begin(self, identity: Identity) -> None:
        """Act as a new user."""
        self._site.api.log.apply(c.DeleteUser(self._admins["/"], "ann"))
        await self._site.api.add_user("ann")
        self._identity = Identity()
        await self.change(identity)

    async def change(self, identity: Identity) -> None:
        before, root, admin = self._identity, self._admins["/"], self._admins[identity.vhost]
        for role in CUSTOM:
            rights: dict[str, Any] = {"CreateUser": {"deny": ["*"]}}  # A role cannot be empty.
            for _, action, kind, name in dict.fromkeys(each for each in identity.rules if each[0] == role):
                rights.setdefault(action, {}).setdefault(kind, []).append(name)
            await call(self._admin, "", "PutRole", name=role, rights=[{"action": k, **v} for k, v in rights.items()])
        self._apply(*(c.UnassignRole(self._admins[v], "ann", r) for r, v in {*before.roles} - {*identity.roles}))
        self._apply(*(c.AssignRole(self._admins[v], "ann", r) for r, v in {*identity.roles} - {*before.roles}))
        if identity.expressions != before.expressions:
            self._apply(c.SetPermissions(admin, "ann", identity.expressions and c.Expressions(*identity.expressions)))
        if identity.topic:
            self._apply(c.SetTopicPermissions(admin, "ann", "events", c.TopicExpressions(*identity.topic, "/")))
        if identity.tags is not None:
            self._apply(c.SetUserTags(root, "ann", identity.tags))
        self._identity, self._secret, self._subjects = identity, "ann", self._subjects + 1
        if identity.scopes is None:
            self._client.metadata = ()
            await self._client.login("ann", "ann")
        else:
            scopes = [*identity.scopes, *(f"sybline.tag:{each}" for each in identity.tags or ())]
            groups = [role + vhost.strip("/") for role, vhost in identity.roles]
            self._secret = self._site.provider.token(sub=str(self._subjects), scope=" ".join(scopes), groups=groups)
            self._client.metadata = (("authorization", f"Bearer {self._secret}"),)
        for vhost in VHOSTS:
            self._reset(vhost)

    def _reset(self, vhost: str) -> None:
        admin, log, listed = self._admins[vhost], self._site.api.log, ("role:ROOT", *self._identity.listed)
        for name in log.machine.vhost(admin.vhost).queue_names():
            log.apply(c.DeleteQueue(admin, name))
        self._apply(
            *(c.DeleteExchange(admin, name) for name in EXCHANGES),
            *(c.DeclareExchange(admin, *each) for each in EXCHANGES.items()),
            *(c.DeclareQueue(admin, name, key, 100, 3, name == "jobs") for name, key in QUEUES.items()),
            *(c.AddBinding(admin, *each) for each in BINDINGS),
            c.SetQueueAccess(admin, "listed", listed, listed),
        )

    async def ask(self, attempt: Attempt) -> bool:
        """Return what CheckAccess says. A route of the management API needs what AMQP does, and the API itself."""
        fields = dict(zip(("action", "entity", "target"), attempt.question, strict=False))
        client, user = (self._admin, "ann") if self._identity.scopes is None else (self._client, "")
        check = partial(call, client, self._vhost_of(attempt), "CheckAccess", username=user)
        is_amqp = attempt.interface in ("amqp", "management") and "entity" in fields
        try:
            if attempt.interface == "management" and not (await check(action="UseManagement")).allowed:
                return False
            return (await check(**fields, amqp=is_amqp)).allowed
        except grpc.aio.AioRpcError as error:
            if user or not _is_denial(error.code().name, str(error.details())):
                raise
            return False

    def _vhost_of(self, attempt: Attempt) -> str:
        return "/" if attempt.method in ("ListUsers", "GET /whoami") else self._identity.vhost

    async def run(self, attempt: Attempt) -> Outcome:
        outcome = await getattr(self, f"_by_{attempt.interface}")(attempt, self._vhost_of(attempt))
        if outcome.is_allowed and not attempt.method.startswith(("List", "GET")):
            self._reset(self._identity.vhost)
        return outcome

    async def _by_grpc(self, attempt: Attempt, vhost: str) -> Outcome:
        try:
            return _find(attempt, str(await call(self._client, vhost, attempt.method, **attempt.fields)))
        except grpc.aio.AioRpcError as error:
            return Outcome(not _is_denial(error.code().name, str(error.details())), str(error.details()))

    @property
    def _basic(self) -> str:
        return "Basic " + base64.b64encode(f"ann:{self._secret}".encode()).decode()

    async def _by_rest(self, attempt: Attempt, vhost: str) -> Outcome:
        service = next(each for each in METHODS if each.name == attempt.method).containing_service.name
        headers = {"Authorization": self._basic, "syb-vhost": quote(vhost, safe="")}
        response = await self._site.rest.ask("POST", f"/{service}/{attempt.method}", attempt.fields, **headers)
        if response.status == 200:
            return _find(attempt, response.text)
        assert response.status in (401, 403) or "VHOST_NOT_FOUND" in response.text, (attempt, response.text)
        return Outcome(False)

    async def _by_management(self, attempt: Attempt, vhost: str) -> Outcome:
        method, path = attempt.method.replace("VHOST", quote(vhost, safe="")).split()
        response = await self._site.management.ask(path, "", method, attempt.fields or None, authorization=self._basic)
        if response.status < 300:
            return _find(attempt, response.text)
        assert response.status in (401, 403) or "ACCESS_REFUSED" in response.text, (attempt, response.text)
        return Outcome(False)

    async def _by_amqp(self, attempt: Attempt, vhost: str) -> Outcome:
        client = await self._site.amqp.dial()
        if (await client.log_in("ann", self._secret, virtual_host=vhost)).name != "connection.openok":
            await client.drop()
            return Outcome(False)
        channel = await client.channel()
        if attempt.method == "basic.publish":
            await channel.call("confirm.select")
            channel.publish(**attempt.fields)
            reply = await channel.receive()
        else:
            reply = await channel.ask(attempt.method, **attempt.fields)
        await client.close()
        is_closed = reply.name == "channel.close"
        assert not is_closed or reply["reply_code"] == 403 or "user_id" in attempt.fields, (attempt, reply)
        return Outcome(not is_closed)


def _is_denial(code: str, text: str) -> bool:
    assert code in ("PERMISSION_DENIED", "UNAUTHENTICATED", "NOT_FOUND"), text
    return code != "NOT_FOUND" or "'eu'" in text


def _find(attempt: Attempt, response: str) -> Outcome:
    return Outcome(not attempt.sought or f'"{attempt.sought}"' in response)


@contextlib.asynccontextmanager
async def serving_trials(directory: Path) -> AsyncIterator[Trials]:
    roles = ", ".join(f"{each}={each}, {each}eu={each}@eu" for each in (*CUSTOM, *BUILT_IN))
    async with (
        serving_logins(directory, oidc={"roles": roles}) as site,
        site.api.client() as admin,
        Client(site.api.address) as client,
    ):
        yield Trials(site, admin, client)
