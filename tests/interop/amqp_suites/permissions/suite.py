"""Gives random users the same expressions, topic permissions and tags on Sybline and RabbitMQ, and compares them."""

import random
from collections import Counter
from collections.abc import Iterator
from itertools import product
from pathlib import Path
from typing import Any, NamedTuple
from urllib.parse import quote

import pika
from pika.exceptions import ChannelClosedByBroker, ProbableAccessDeniedError

from tests.interop.amqp_suites import brokers
from tests.interop.amqp_suites.brokers import GUEST, Broker
from tests.interop.amqp_suites.management.scene import ALL, ask, change
from tests.interop.amqp_suites.outcomes import FAILED, PASSED, Outcomes, Selection
from tests.interop.amqp_suites.permissions import operations, patterns
from tests.interop.amqp_suites.permissions.operations import EXCHANGES, USERS, VHOSTS, Method, Request
from tests.interop.amqp_suites.sequences.suite import Plan
from tests.support.expressions import random_expression

ALLOWED, DENIED = "allowed", "denied"
_TAGS = ("management", "policymaker", "monitoring", "administrator", "impersonator", "other")
_EXPRESSIONS = (
    *(".*", ".*", ".*", ".*", ".+", "", "^$", r"^shop\.", "shop.*", r"^amq\.default$", r"^(amq\.gen.*|amq\.default)$"),
    *(
        "^(orders|events)$",
        r"^(?!amq\.)",
        r"^.*(?<!\.dlq)$",
        r"^\w+$",
        "(?i)EVENTS",
        "^{vhost}|^z..r",
        r"^((?!\.pay).)*$",
    ),
)
_TOPIC_EXPRESSIONS = (".*", "", r"^shop\.", r"^{username}\.", "^{vhost}.*", "^[^#]*$", r"^(?!payroll)")
_METHODS, _REQUESTS = 10, 6  # Of each example.
_PATTERNS_PER_EXAMPLE = 50
_LISTS = ("/vhosts", "/queues", "/exchanges", "/bindings", "/policies", "/operator-policies", "/vhost-limits")


class Example(NamedTuple):
    user: str
    vhost: str
    tags: list[str]
    permissions: dict[str, str] | None
    topics: list[dict[str, str]]
    is_imported: bool  # Whether the permissions come in a definitions file.

    @property
    def path(self) -> str:
        return f"{quote(self.vhost, safe='')}/{self.user}"


def _random_example(rng: random.Random) -> Example:
    def choose(usual: tuple[str, ...], *sides: str) -> dict[str, str]:
        return {side: rng.choice(usual) if rng.random() < 0.8 else random_expression(rng) for side in sides}

    restricted = rng.sample((*EXCHANGES, "amq.topic"), rng.randint(0, 3))
    return Example(
        rng.choice(USERS),
        rng.choice(VHOSTS),
        rng.sample(_TAGS, rng.choice((0, 1, 1, 1, 2))),
        choose(_EXPRESSIONS, "configure", "write", "read") if rng.random() < 0.85 else None,
        [{"exchange": each, **choose(_TOPIC_EXPRESSIONS, "write", "read")} for each in restricted],
        rng.random() < 0.2,
    )


class _Side:
    """A broker with the queues, exchanges and users of all examples."""

    def __init__(self, broker: Broker) -> None:
        self._broker = broker
        change(broker, "PUT", "/vhosts/shop")
        for user in (*USERS, "other"):
            change(broker, "PUT", f"/users/{user}", {"password": user, "tags": ""})
        self._channels = {vhost: self._connect(GUEST, vhost).channel() for vhost in VHOSTS}
        for vhost, channel in self._channels.items():
            operations.restore(channel)
            for kind in ("policies", "operator-policies"):
                change(broker, "PUT", f"/{kind}/{quote(vhost, safe='')}/kept", operations.POLICY)
            change(broker, "PUT", f"/vhost-limits/{quote(vhost, safe='')}/max-queues", {"value": 1000})

    def _connect(self, user: str, vhost: str) -> pika.BlockingConnection:
        parameters = pika.URLParameters(self._broker.urls[0] + "?heartbeat=0&stack_timeout=120")
        parameters.virtual_host, parameters.credentials = vhost, pika.PlainCredentials(user, user)
        return pika.BlockingConnection(parameters)

    def play(self, example: Example, methods: list[Method], requests: list[Request]) -> dict[str, Any]:
        """Return the verdict of each operation, and what the broker shows of the user."""
        verdicts: dict[str, Any] = {"provisioning": [each < 300 for each in self._provision(example)]}
        verdicts |= self._try_methods(example, methods)
        verdicts |= {str(each): self._try_request(example, each) for each in requests}
        for kind in ("permissions", "topic-permissions"):
            shown = ask(self._broker, f"/users/{example.user}/{kind}").data
            verdicts[f"GET {kind}"] = sorted(sorted(each.items()) for each in shown)
            verdicts[f"DELETE {kind}"] = ask(self._broker, f"/{kind}/{example.path}", "DELETE").status
        return verdicts

    def _provision(self, example: Example) -> Iterator[int]:
        yield ask(
            self._broker, f"/users/{example.user}", "PUT", body={"password": example.user, "tags": example.tags}
        ).status
        sections = {"topic_permissions": example.topics, "permissions": list(filter(None, [example.permissions]))}
        if example.is_imported:
            owner = {"user": example.user, "vhost": example.vhost}
            file = {name: [each | owner for each in entries] for name, entries in sections.items()}
            yield ask(self._broker, "/definitions", "POST", body=file).status
            return
        for name, entries in sections.items():
            for each in entries:
                yield ask(self._broker, f"/{name.replace('_', '-')}/{example.path}", "PUT", body=each).status

    def _restore(self, example: Example, operation: Method | Request) -> None:
        operations.restore(self._channels[example.vhost], operation)
        # RabbitMQ 4.2 drops topic permissions with their exchange, so a user could lift its own. Sybline keeps them.
        if self._broker.name == "rabbitmq" and "delete" in operation[0].lower():
            for each in example.topics:
                change(self._broker, "PUT", f"/topic-permissions/{example.path}", each)

    def _try_methods(self, example: Example, methods: list[Method]) -> dict[str, str]:
        try:
            connection = self._connect(example.user, example.vhost)
        except ProbableAccessDeniedError:
            return {"connect": DENIED}
        verdicts = {str(each): self._try_method(connection, example, each) for each in methods}
        connection.close()  # Not after an interrupt, because pika would wait for ever. It ends with its broker then.
        return {"connect": ALLOWED} | verdicts

    def _try_method(self, connection: pika.BlockingConnection, example: Example, method: Method) -> str:
        channel = connection.channel()
        channel.confirm_delivery()
        try:
            getattr(channel, method.name)(*method.arguments)
        except ChannelClosedByBroker as error:
            return DENIED if error.reply_code == 403 or "user_id" in error.reply_text else f"error {error.reply_code}"
        channel.close()
        self._restore(example, method)
        return ALLOWED

    def _try_request(self, example: Example, request: Request) -> str:
        status, data = ask(self._broker, request.path, request.method, f"{example.user}:{example.user}", request.body)
        if status >= 300:
            return DENIED if status == 401 or "ACCESS_REFUSED" in str(data) else f"error {status}"
        self._restore(example, request)
        if request.path in _LISTS:
            return f"{ALLOWED} in {sorted({each.get('vhost') or each['name'] for each in data})}"
        return ALLOWED


def _compare(seed: int, ours: _Side, theirs: _Side, counts: Counter[str]) -> list[str]:
    rng = random.Random(seed)
    example = _random_example(rng)
    methods = [operations.random_method(rng, example.user) for _ in range(_METHODS)]
    if example.permissions and example.permissions["configure"] not in _EXPRESSIONS:
        # Each broker invents another name for a server-named queue, which a random expression may tell apart.
        methods = [each for each in methods if (each.name, each.arguments[0]) != ("queue_declare", "")]
    requests = [operations.random_request(rng, example.vhost) for _ in range(_REQUESTS)]
    own, reference = (side.play(example, methods, requests) for side in (ours, theirs))
    counts.update(each.split()[0] for each in reference.values() if isinstance(each, str))
    return _differ(example, own, reference)


def _compare_tags(ours: _Side, theirs: _Side) -> Iterator[str]:
    """Try every route that reads with every tag, with and without permissions."""
    for tag, vhost, permissions in product(_TAGS[:4], VHOSTS, (None, ALL)):
        example = Example(USERS[0], vhost, [tag], permissions, [], is_imported=False)
        requests = [Request("GET", each.format(vhost=quote(vhost, safe=""))) for each in operations.READS]
        yield from _differ(example, *(side.play(example, [], requests) for side in (ours, theirs)))


def _differ(example: Example, own: dict[str, Any], reference: dict[str, Any]) -> list[str]:
    return [
        f"{what}: {own.get(what)}, but RabbitMQ has {verdict}; {example}"
        for what, verdict in reference.items()
        if own.get(what) != verdict
    ]


def run(plan: Plan, broker: Broker, work_dir: Path, selection: Selection) -> Outcomes:
    """Run the examples with the seeds from the plan's on. `SEED=n N=1` repeats one."""
    outcomes: Outcomes = {}
    seed = plan.seed

    def record(name: str, differences: list[str]) -> None:
        outcomes[name] = FAILED if differences else PASSED
        print("".join(f"{name}: {each}\n" for each in differences), end="", flush=True)

    if selection.includes(name := f"patterns {seed}"):
        record(name, patterns.compare(seed, plan.count * _PATTERNS_PER_EXAMPLE, work_dir))
    counts = Counter[str]()
    with brokers.rabbitmq(work_dir / "rabbitmq", management=True) as reference:
        ours, theirs = _Side(broker), _Side(reference)
        if selection.includes("user tags"):
            record("user tags", list(_compare_tags(ours, theirs)))
        for each, _ in enumerate(plan.names(), seed):
            if selection.includes(name := f"user {each}"):
                record(name, _compare(each, ours, theirs, counts))
    print(f"SEED={seed}: RabbitMQ's verdicts were {dict(counts)}")
    return outcomes
