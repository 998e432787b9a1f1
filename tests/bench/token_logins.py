"""`python -m tests.bench.token_logins`: 1,000 AMQP clients log in at once, each with a token of its own.

For comparison, clients log in with passwords that no member has verified yet. It fails after an error or an election.
"""

import asyncio
import sys
import tempfile
import time
from pathlib import Path

from cryptography.hazmat.primitives.asymmetric import rsa

from sybline.v1 import mq_pb2
from tests.bench.connection_soak import read_term
from tests.support.amqp import AmqpClient
from tests.support.client import logged_in
from tests.support.cluster import Cluster
from tests.support.issuer import Issuer

TOKENS = 1_000
PASSWORDS = 18  # Enough for every hashing thread, and few enough for the timeout of a login.


async def _measure(cluster: Cluster, what: str, logins: list[tuple[str, str]]) -> float:
    """Open all connections at once, and return how many that was in a second."""
    ports = [each.amqp_port for each in cluster.members.values()]

    async def connect(number: int) -> AmqpClient:
        client = AmqpClient(*await asyncio.open_connection("127.0.0.1", ports[number % len(ports)]))
        reply = await client.log_in(*logins[number])
        assert reply.name == "connection.openok", reply
        return client

    began_s = time.monotonic()
    clients = await asyncio.gather(*map(connect, range(len(logins))))
    took_s = time.monotonic() - began_s
    await asyncio.gather(*(each.close() for each in clients))
    print(f"{len(logins):,} logins with {what}: {took_s:.2f} s, {len(logins) / took_s:,.1f} a second", flush=True)
    return len(logins) / took_s


async def main(directory: Path) -> int:
    with (
        Issuer(directory / "issuer") as issuer,
        Cluster(directory, amqp=True, settings=issuer.environment()) as cluster,
    ):
        issuer.rotate(rsa.generate_private_key(65_537, 2_048), "RS256")
        tokens = [("", issuer.token(sub=f"pod-{n}", scope=f"sybline.read:*/q{n}-*")) for n in range(TOKENS)]
        passwords = [(f"user-{n}", f"password-{n}") for n in range(PASSWORDS)]
        await cluster.start_and_wait()
        async with await logged_in(cluster.addresses[0]) as admin:
            for user, password in passwords:
                await admin.call("CreateUser", mq_pb2.UserCreds(username=user, password=password))
        term = await read_term(cluster)
        factor = await _measure(cluster, "tokens", tokens) / await _measure(cluster, "passwords", passwords)
        elections = await read_term(cluster) - term
    print(f"tokens are {factor:.0f} times as fast; {elections:g} elections")
    return int(bool(elections))


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as temporary:
        sys.exit(asyncio.run(main(Path(temporary))))
