"""The clients that leave rows behind for some minutes: acks, sessions, logouts, tokens and polls."""

import asyncio
import secrets
from functools import partial
from typing import Final

import sybline
from sybline.service.call import IN_LOG_KEY
from sybline.v1 import mq_pb2
from tests.bench.plateau import keyed
from tests.bench.plateau.clients import repeat
from tests.bench.plateau.levels import Levels
from tests.bench.plateau.residents import IDLE_QUEUES
from tests.support.client import Client, Metadata
from tests.support.cluster import ADMIN, ADMIN_PASSWORD
from tests.support.issuer import Issuer
from tests.support.refusals import refused

# These tables follow the rate of calls. Beside the keyed publishes, they are kept at the sizes of about 33 single acks
# and one login a second, with the default lifetime of tokens.
HELD: Final = {"idempotency keys": keyed.KEYS, "remembered acks": 4_000, "sessions": 2_000, "logouts": 2_000}
_REPLACED_TOKENS: Final = 64
_ACKS_PER_CALL: Final = 1_000
_WRONG_PASSWORDS: Final = 6  # They take longer than the interval at which a member measures its memory.


class Visitors:
    """Refills what has expired."""

    def __init__(self, client: Client, broker: sybline.Broker, issuer: Issuer) -> None:
        self._client, self._broker, self._issuer = client, broker, issuer

    async def declare(self) -> None:
        await self._broker.create_queue("acked", job_figures="never")

    async def top_up(self, levels: Levels) -> None:
        missing = {name: max(0, HELD.get(name, bound) - size) for name, (size, bound) in levels.items()}
        await self._ack(missing["remembered acks"])
        await repeat(missing["sessions"], partial(self._log_in, more=((IN_LOG_KEY, "true"),)))
        await repeat(missing.get("logouts", 0), partial(self._log_in_and_out, ADMIN_PASSWORD))
        count = max(missing["tokens"], _REPLACED_TOKENS)
        await repeat(count, lambda: self._log_in_and_out(self._issuer.token(sub=secrets.token_hex(16))))
        await repeat(levels["pollers"][1] // len(IDLE_QUEUES), self._poll)  # They expire within a few rounds.

    async def send_wrong_passwords(self) -> None:
        async def fail() -> None:
            with refused("UNAUTHENTICATED"):
                await self._log_in(secrets.token_hex(8), "wrong")

        await asyncio.gather(*(fail() for _ in range(_WRONG_PASSWORDS)))

    async def _ack(self, count: int) -> None:
        """Ack messages through the original API. Neighbours would share a row, so they are acked in separate calls."""
        await self._client.login()
        for _ in range(-(-count // _ACKS_PER_CALL)):
            await self._broker.publish_many("acked", [b"x"] * _ACKS_PER_CALL)
            ids = [each for each, _ in await self._client.fetch("acked", _ACKS_PER_CALL)]
            await self._client.batch_ack("acked", ids[::2])
            await self._client.batch_ack("acked", ids[1::2])

    async def _log_in(self, user: str = ADMIN, password: str = ADMIN_PASSWORD, more: Metadata = ()) -> Metadata:
        call = self._client.stub.Login(mq_pb2.Credentials(username=user, password=password), metadata=more)
        await call
        return tuple((key, str(value)) for key, value in await call.initial_metadata())

    async def _log_in_and_out(self, password: str) -> None:
        await self._client.stub.LogOut(mq_pb2.LogOutRequest(), metadata=await self._log_in(password=password))

    async def _poll(self) -> None:
        session = await self._log_in()
        for queue in IDLE_QUEUES:
            await self._client.stub.GetMessages(mq_pb2.RequestMessageData(queueName=queue, amount=1), metadata=session)
