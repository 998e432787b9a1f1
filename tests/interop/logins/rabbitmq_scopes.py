"""The same token must be allowed the same on Sybline and on RabbitMQ: `make test SUITE=logins`."""

import os
import random
import secrets
from collections import Counter
from pathlib import Path

import pika
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import rsa
from pika.exceptions import ChannelClosedByBroker, ProbableAccessDeniedError

from tests.interop.amqp_suites import brokers
from tests.interop.amqp_suites.brokers import GUEST, Broker
from tests.interop.amqp_suites.management.scene import ask, change
from tests.interop.amqp_suites.permissions import operations
from tests.interop.amqp_suites.permissions.operations import VHOSTS, Method
from tests.support.issuer import Issuer

_CONFIGURATION = """
auth_backends.1 = rabbit_auth_backend_oauth2
auth_backends.2 = internal
auth_oauth2.resource_server_id = sybline
auth_oauth2.signing_keys.{kid} = {path}
"""
_VHOSTS = ("*", "*", "*", "%2F", "%2f", "shop", "s*p", "sho", "{team}", "")
# RabbitMQ tries only the first place for the text after a `*`, so there `*s` does not match `shops`.
_NAMES = (
    "*",
    "*",
    "*",
    "*",
    "shop.*",
    "*ts",
    "*o*e*",
    "amq.*",
    "amq%2Edefault",
    "events",
    "EVENTS",
    ".*",
    "%2A",
    "{team}.*",
    "",
)
_KEYS = ("", "", "", "/*", "/shop.*", "/{team}.*", "/{vhost}.*", "/%23", "/pay*", "/", "/*/*")
_OTHERS = (
    "sybline.tag:management",
    "sybline.tag:monitoring",
    "sybline.tag:administrator",
    "sybline.tag:impersonator",
    "other.read:*/*",
    "write:*/*",
    "sybline.read:*",
)


def _random_scopes(rng: random.Random) -> list[str]:
    kinds = rng.choices(("configure", "write", "read"), k=rng.randint(0, 14))
    own = [f"sybline.{each}:{rng.choice(_VHOSTS)}/{rng.choice(_NAMES)}{rng.choice(_KEYS)}" for each in kinds]
    return own + rng.sample(_OTHERS, 2)


class _Side:
    def __init__(self, broker: Broker) -> None:
        self._broker = broker
        change(broker, "PUT", "/vhosts/shop")
        self._channels = {vhost: self._connect(GUEST, GUEST, vhost).channel() for vhost in VHOSTS}
        for channel in self._channels.values():
            operations.restore(channel)

    def _connect(self, user: str, password: str, vhost: str) -> pika.BlockingConnection:
        parameters = pika.URLParameters(self._broker.urls[0] + "?heartbeat=0&stack_timeout=120")
        parameters.virtual_host, parameters.credentials = vhost, pika.PlainCredentials(user, password)
        return pika.BlockingConnection(parameters)

    def play(self, token: str, vhost: str, methods: list[Method]) -> dict[str, int]:
        """Return the status or the reply code of each operation."""
        codes = {
            path: ask(self._broker, path, "GET", f"any:{token}").status for path in ("/whoami", "/nodes", "/users")
        }
        try:
            connection = self._connect("any", token, vhost)
        except ProbableAccessDeniedError:
            return codes | {"connect": 530}
        codes |= {str(each): self._try(connection, vhost, each) for each in methods}
        connection.close()
        return codes

    def _try(self, connection: pika.BlockingConnection, vhost: str, method: Method) -> int:
        channel = connection.channel()
        channel.confirm_delivery()
        try:
            getattr(channel, method.name)(*method.arguments)
        except ChannelClosedByBroker as error:
            return 403 if "user_id" in error.reply_text else int(error.reply_code)
        channel.close()
        operations.restore(self._channels[vhost], method)
        return 200


def test_random_scopes_give_the_same_permissions_as_in_rabbitmq(tmp_path: Path) -> None:
    first, count = int(os.environ.get("SEED") or secrets.randbelow(10**6)), int(os.environ.get("N") or 150)
    key, path = rsa.generate_private_key(65_537, 2_048), tmp_path / "key.pem"
    path.write_bytes(
        key.public_key().public_bytes(serialization.Encoding.PEM, serialization.PublicFormat.SubjectPublicKeyInfo)
    )
    differences, codes = [], Counter[int]()
    with Issuer(tmp_path / "issuer") as issuer:
        issuer.rotate(key, "RS256")
        oauth2 = _CONFIGURATION.format(kid=issuer.kid, path=path)
        with (
            brokers.sybline(tmp_path / "sybline", members=1, management=True, settings=issuer.environment()) as ours,
            brokers.rabbitmq(tmp_path / "rabbitmq", management=True, oauth2=oauth2) as theirs,
        ):
            sides = _Side(ours), _Side(theirs)
            for seed in range(first, first + count):
                rng = random.Random(seed)
                scope, vhost = " ".join(_random_scopes(rng)), rng.choice(VHOSTS)
                drawn = (operations.random_method(rng, "ann") for _ in range(12))
                # Each broker invents another name for a server-named queue.
                methods = [each for each in drawn if (each.name, each.arguments[0]) != ("queue_declare", "")]
                own, reference = (each.play(issuer.token(scope=scope, team="shop"), vhost, methods) for each in sides)
                codes.update(reference.values())
                differences += [
                    f"SEED={seed} {what}: {own.get(what)}, but RabbitMQ has {code}; in {vhost} with {scope}"
                    for what, code in reference.items()
                    if own.get(what) != code
                ]
    print(f"SEED={first} N={count}: RabbitMQ's codes were {dict(codes)}", *differences, sep="\n")
    assert not differences
