"""One member with all its interfaces, which trusts a provider and a Kubernetes cluster."""

import base64
import contextlib
from collections.abc import AsyncIterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import grpc

from sybline.auth.signing_keys import RETRY_S
from sybline.conventions.identities import KUBERNETES
from sybline.state_machine.commands import ClientIdentity, SetIdentities
from sybline.state_machine.replies import Done
from tests.support.amqp import Amqp, serving_amqp
from tests.support.api_server import Api
from tests.support.client import Client
from tests.support.cluster import ADMIN
from tests.support.issuer import Issuer
from tests.unit.broker.management import management_site
from tests.unit.broker.rest import rest_site

WORKER = "system:serviceaccount:shop:worker"
INTERFACES = (
    "amqp",
    "grpc login",
    "grpc bearer",
    "rest login",
    "rest basic",
    "rest bearer",
    "management basic",
    "management bearer",
)
OK, DENIED, REJECTED, UNAVAILABLE = "ok", "denied", "rejected", "unavailable"
_OUTCOMES = {200: OK, 202: OK, 401: REJECTED, 403: DENIED, 503: UNAVAILABLE}
_CODES = {"UNAUTHENTICATED": REJECTED, "PERMISSION_DENIED": DENIED, "UNAVAILABLE": UNAVAILABLE}


@dataclass
class Site:
    api: Api
    amqp: Amqp
    rest: rest_site.Site
    management: management_site.Site
    provider: Issuer
    kubernetes: Issuer
    errors: set[str]  # All texts that clients have received.

    def causes(self) -> str:
        return "\n".join(each["reason"] for each in self.amqp.logs if each["event"] == "login_rejected")

    def counts(self) -> tuple[int, int]:
        """Return how many sessions there are, and how many token users."""
        machine = self.api.log.machine
        machine.check_invariants()
        return machine.session_count(), len(list(machine._state.accounts.token_user_names()))

    async def bind(self, user: str, *roles: str, issuer: str = KUBERNETES, subject: str = WORKER) -> None:
        await self.api.add_user(user, *roles)
        assert self.api.log.apply(SetIdentities(self.api.admin, user, (ClientIdentity(issuer, subject),))) == Done()

    def allow_refresh(self) -> None:
        self.api.log.advance(RETRY_S)

    async def expect(self, outcome: str, token: str) -> None:
        """Publish to the queue `q` through every interface. The user name is that of the administrator."""
        found = {each: await self._publish(*each.partition(" ")[::2], token) for each in INTERFACES}
        assert found == dict.fromkeys(INTERFACES, outcome), (self.causes(), self.errors)

    async def _publish(self, protocol: str, way: str, token: str) -> str:
        if protocol == "amqp":
            return await self._by_amqp(token)
        if protocol == "grpc":
            return await self._by_grpc(way, token)
        if way == "login":
            response = await self.rest.ask("POST", "/login", {"username": ADMIN, "password": token})
            if response.status != 200:
                self.errors.add(response.text)
                return _OUTCOMES[response.status]
            token = response.data["token"]
        header = (
            f"Bearer {token}" if way == "bearer" else "Basic " + base64.b64encode(f"{ADMIN}:{token}".encode()).decode()
        )
        if protocol == "rest":
            batch = {"messages": [{"routingKey": "q", "data": "x"}]}
            response = await self.rest.ask("POST", "/broker/submit/batch", batch, Authorization=header)
        else:
            body = {"routing_key": "q", "payload": "x", "payload_encoding": "string", "properties": {}}
            response = await self.management.ask(
                "/exchanges/%2F/amq.default/publish", method="POST", body=body, authorization=header
            )
            if response.status in (400, 401) and "not accepted" not in response.text:
                return DENIED
        self.errors.add(response.text)
        return _OUTCOMES[response.status]

    async def _by_amqp(self, token: str) -> str:
        client = await self.amqp.dial()
        if (reply := await client.log_in(ADMIN, token)).name != "connection.openok":
            self.errors.add(reply["reply_text"])
            return {403: REJECTED, 530: DENIED}.get(reply["reply_code"], UNAVAILABLE)
        channel = await client.channel()
        await channel.call("confirm.select")
        channel.publish("q")
        reply = await channel.receive()
        await client.close()
        return OK if reply.name == "basic.ack" else _OUTCOMES[reply["reply_code"]]

    async def _by_grpc(self, way: str, token: str) -> str:
        async with Client(self.api.address) as client:
            client.metadata = (("authorization", f"Bearer {token}"),)
            try:
                if way == "login":
                    await client.login(ADMIN, token)
                await client.publish("q", b"x")
            except grpc.aio.AioRpcError as error:
                self.errors.add(str(error.details()))
                return _CODES[error.code().name]
        return OK


@contextlib.asynccontextmanager
async def serving_logins(
    directory: Path, *, oidc: dict[str, Any] | None = None, service_accounts: dict[str, Any] | None = None
) -> AsyncIterator[Site]:
    with Issuer(directory / "provider") as provider, Issuer(directory / "kubernetes") as kubernetes:
        logins = {
            "oidc": provider.as_provider() | (oidc or {}),
            "service_accounts": kubernetes.as_kubernetes() | (service_accounts or {}),
        }
        async with (
            serving_amqp(logins=logins) as amqp,
            rest_site.serving_rest_of(amqp.api) as rest,
            management_site.serving_management(amqp.api) as management,
        ):
            provider.now_s = kubernetes.now_s = amqp.api.clock.monotonic_s
            management.declare("q")
            yield Site(amqp.api, amqp, rest, management, provider, kubernetes, set())
            assert amqp.api.metrics.panics == 0
